//! Deletes the objects, old versions and abandoned uploads that a bucket's lifecycle rules select. A separate
//! pass advances the steady clocks of the buckets with object lock.

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use futures_util::future::join_all;
use quorate_namespace::objects::{
    Condition, ListedVersion, LockSettings, Object, ObjectAnswer, ObjectChange, ObjectQuery,
    Selection, Settings, Span, Terms, VersionId, Versioning,
};

use crate::dates;
use crate::error::{Code, Error, Result, ensure};
use crate::host::{ObjectStore, answer, ask, bucket, edit};
use crate::request::encode;
use crate::rules::{self, Rule, SETTING, after_days};

/// Pages are small, so that expiry leaves room for clients.
const PAGE_KEYS: u16 = 200;
/// The size limit of the cache of parsed rules, in bytes of their XML.
const CACHED_BYTES_MAX: usize = 1 << 20;

impl Rule {
    fn first_page(&self) -> Selection {
        Selection { prefix: self.prefix.clone(), count: PAGE_KEYS, ..Selection::default() }
    }
}

/// The value of `x-amz-expiration`.
pub(crate) fn expiration(
    bucket: &str,
    settings: &Settings,
    key: &str,
    object: &Object,
) -> Option<String> {
    let rules = parsed(bucket, settings.get(SETTING)?);
    let tagged = rules.iter().filter(|rule| rule.has_tags(object));
    let (due_ms, id) =
        tagged.filter_map(|rule| Some((rule.due_ms(key, object)?, &rule.id))).min()?;
    Some(format!("expiry-date=\"{}\", rule-id=\"{}\"", dates::http(due_ms), encode(id)))
}

/// A bucket's valid and enabled rules. Every GET needs them, so each thread keeps what it has parsed,
/// and uses it while the stored text is the same.
fn parsed(bucket: &str, stored: &[u8]) -> Rc<[Rule]> {
    /// The stored text and the rules of each bucket.
    type Cache = BTreeMap<String, (Vec<u8>, Rc<[Rule]>)>;
    thread_local!(static CACHE: RefCell<Cache> = RefCell::default());
    CACHE.with_borrow_mut(|cache| {
        if let Some((_, rules)) = cache.get(bucket).filter(|(text, _)| text == stored) {
            return rules.clone();
        }
        let cached_bytes = cache.values().map(|(text, _)| text.len()).sum::<usize>();
        if cached_bytes + stored.len() > CACHED_BYTES_MAX {
            cache.clear();
        }
        let rules: Rc<[Rule]> = rules::enabled(stored).into_iter().flatten().collect();
        cache.insert(bucket.to_owned(), (stored.to_vec(), rules.clone()));
        rules
    })
}

/// Deletes the objects and uploads that have expired, in all buckets. A failure does not stop the work on
/// other objects, rules or buckets. The error names each bucket's first failure, and the rules that are not
/// applied.
pub async fn expire(store: &impl ObjectStore) -> Result<()> {
    in_buckets(store, SETTING, async |sweep| sweep.run().await).await
}

/// Advances the steady clocks of object lock. This must run at least once a day, because a longer interval
/// counts as a clock jump.
pub async fn advance_clocks(store: &impl ObjectStore) -> Result<()> {
    in_buckets(store, LockSettings::SETTING, async |sweep| sweep.change(ObjectChange::Tick).await)
        .await
}

/// Works in each bucket that has this setting.
async fn in_buckets<S: ObjectStore>(
    store: &S,
    setting: &str,
    work: impl AsyncFn(Sweep<'_, S>) -> Result<()>,
) -> Result<()> {
    let mut page = Some(String::new());
    let mut failures = Vec::new();
    while let Some(after) = page {
        answer!(
            ObjectAnswer::Buckets { buckets, next } =
                ask(store, "", ObjectQuery::Buckets { after }).await?
        );
        for bucket in buckets.iter().filter(|bucket| bucket.settings.contains_key(setting)) {
            let swept = work(Sweep { store, bucket: &bucket.name, failure: OnceCell::new() }).await;
            failures.extend(swept.err().map(|Error { code, message }| Error {
                code,
                message: format!("bucket {}: {message}", bucket.name),
            }));
        }
        page = next;
    }
    all_of(failures)
}

fn all_of(failures: Vec<Error>) -> Result<()> {
    let Some(code) = failures.first().map(|it| it.code) else { return Ok(()) };
    let message = Vec::from_iter(failures.into_iter().map(|it| it.message)).join("; ");
    Err(Error { code, message })
}

struct Sweep<'a, S> {
    store: &'a S,
    bucket: &'a str,
    /// The first failure after which the sweep has continued.
    failure: OnceCell<Error>,
}

impl<S: ObjectStore> Sweep<'_, S> {
    async fn rules(&self) -> Result<Option<bytes::Bytes>> {
        Ok(bucket(self.store, self.bucket).await?.settings.remove(SETTING))
    }

    /// Stops as soon as the rules are changed.
    async fn run(&self) -> Result<()> {
        let mut settings = bucket(self.store, self.bucket).await?.settings;
        let stored = settings.remove(SETTING);
        let is_versioned = settings.contains_key(Versioning::SETTING);
        let rules = stored.as_deref().map(rules::enabled).unwrap_or_default();
        for rule in rules.iter().flatten() {
            self.record_failure(self.apply(rule, &stored, is_versioned).await)?;
        }
        let invalid = rules.into_iter().filter_map(Result::err);
        all_of(invalid.chain(self.failure.get().cloned()).collect())
    }

    /// Notes a failure, unless a client has changed or locked what was listed. Only an outage ends the sweep.
    fn record_failure(&self, result: Result<()>) -> Result<()> {
        let Err(error) = result else { return Ok(()) };
        match error.code {
            _ if error.is_outage() => return Err(error),
            Code::PreconditionFailed
            | Code::NoSuchKey
            | Code::NoSuchUpload
            | Code::NoSuchBucket
            | Code::AccessDenied => {}
            _ => _ = self.failure.set(error),
        }
        Ok(())
    }

    async fn apply(
        &self,
        rule: &Rule,
        stored: &Option<bytes::Bytes>,
        is_versioned: bool,
    ) -> Result<()> {
        let mut page = rule.expires_objects().then(|| rule.first_page());
        while let Some(selection) = page.take() {
            if self.rules().await? == *stored {
                page = self.expire_page(rule, selection).await?;
            }
        }
        let has_versions = rule.expires_versions() && is_versioned;
        let mut walk = has_versions.then(VersionWalk::default);
        while let Some(position) = walk.take() {
            if self.rules().await? == *stored {
                walk = self.expire_versions(rule, position).await?;
            }
        }
        if let Some(days) = rule.abort_days
            && self.rules().await? == *stored
        {
            self.abort_uploads(rule, days).await?;
        }
        Ok(())
    }

    async fn expire_page(&self, rule: &Rule, selection: Selection) -> Result<Option<Selection>> {
        answer!(
            ObjectAnswer::Objects { entries, has_more } =
                ask(self.store, self.bucket, ObjectQuery::List(selection.clone())).await?
        );
        let objects = entries.iter().filter_map(|(key, object)| Some((key, object.as_ref()?)));
        let due = objects.filter(|(key, it)| {
            rule.due_ms(key, it).is_some_and(|due_ms| due_ms <= self.store.unix_ms())
        });
        join_all(due.map(|(key, object)| self.delete(rule, key, object)))
            .await
            .into_iter()
            .try_for_each(|result| self.record_failure(result))?;
        if !has_more {
            return Ok(None);
        }
        Ok(entries.last().map(|(key, _)| Selection { after: key.clone(), ..selection }))
    }

    /// The conditions protect an object that has been written since it was listed.
    async fn delete(&self, rule: &Rule, key: &str, object: &Object) -> Result<()> {
        if !rule.tags.is_empty() {
            let open = ObjectQuery::Open { key: key.into(), span: Span::NOTHING };
            answer!(ObjectAnswer::Opened(opened) = ask(self.store, self.bucket, open).await?);
            ensure!(rule.has_tags(&opened.object), PreconditionFailed, "The object has other tags");
        }
        let conditions = vec![
            Condition::Id(object.id),
            Condition::ModifiedSecond(object.modified_ms.div_euclid(1_000)),
        ];
        self.change(ObjectChange::Remove { key: key.into(), conditions }).await
    }

    async fn expire_versions(
        &self,
        rule: &Rule,
        mut walk: VersionWalk,
    ) -> Result<Option<VersionWalk>> {
        let last = walk.last.as_ref();
        let query = ObjectQuery::Versions {
            selection: Selection {
                after: last.map(|it| it.0.clone()).unwrap_or_default(),
                ..rule.first_page()
            },
            after_version: last.map(|(_, version)| VersionId::Numbered(version.stamp.sequence)),
        };
        answer!(
            ObjectAnswer::Versions { entries, has_more } =
                ask(self.store, self.bucket, query).await?
        );
        let unix_ms = self.store.unix_ms();
        let versions = entries.into_iter().filter_map(|(key, version)| Some((key, version?)));
        let mut due = Vec::new();
        for next in versions.map(Some).chain((!has_more).then_some(None)) {
            due.extend(walk.advance(rule, next, unix_ms));
        }
        let results =
            join_all(due.iter().map(|(key, version)| self.delete_version(rule, key, version)))
                .await;
        results.into_iter().try_for_each(|result| self.record_failure(result))?;
        Ok(has_more.then_some(walk))
    }

    /// The terms protect a version that has become current since it was listed.
    async fn delete_version(&self, rule: &Rule, key: &str, listed: &ListedVersion) -> Result<()> {
        let version = Some(listed.stamp.id());
        if !rule.tags.is_empty() {
            let open = ObjectQuery::OpenVersion { key: key.into(), version, span: Span::NOTHING };
            let found = ask(self.store, self.bucket, open).await?;
            let has_tags = matches!(found, ObjectAnswer::Version { opened, .. } if rule.has_tags(&opened.object));
            ensure!(has_tags, PreconditionFailed, "The version has other tags");
        }
        let change = ObjectChange::Delete {
            key: key.into(),
            conditions: vec![Condition::Id(listed.object.id)],
        };
        let is_time_agreed = self.store.is_time_agreed();
        let terms = Terms { version, is_time_agreed, spares_current: true, ..Terms::default() };
        self.change_with(change, terms).await
    }

    async fn abort_uploads(&self, rule: &Rule, days: u32) -> Result<()> {
        let mut selection = rule.first_page();
        let mut after_upload = None;
        loop {
            let query = ObjectQuery::Uploads {
                selection: selection.clone(),
                after_upload: after_upload.clone(),
            };
            answer!(
                ObjectAnswer::Uploads { entries, has_more } =
                    ask(self.store, self.bucket, query).await?
            );
            for (key, upload) in
                entries.into_iter().filter_map(|(key, upload)| Some((key, upload?)))
            {
                selection.after = key.clone();
                after_upload = Some(upload.id.clone());
                if after_days(upload.begun_ms, days) <= self.store.unix_ms() {
                    self.record_failure(
                        self.change(ObjectChange::AbortUpload { key, upload: upload.id }).await,
                    )?;
                }
            }
            if !has_more {
                return Ok(());
            }
        }
    }

    async fn change(&self, change: ObjectChange) -> Result<()> {
        self.change_with(change, Terms::default()).await
    }

    async fn change_with(&self, change: ObjectChange, terms: Terms) -> Result<()> {
        self.store.edit(edit(self.store, "quorate", self.bucket, change, terms)).await.map(drop)
    }
}

/// A pass over the versions of a bucket, in the order of their listing.
#[derive(Default)]
struct VersionWalk {
    /// The previous version, with its key.
    last: Option<(String, ListedVersion)>,
    /// How many old versions of that key have been seen.
    newer: u32,
}

impl VersionWalk {
    /// Moves to the next version, or to the end. Returns a version that is thereby known to be due.
    fn advance(
        &mut self,
        rule: &Rule,
        next: Option<(String, ListedVersion)>,
        unix_ms: i64,
    ) -> Option<(String, ListedVersion)> {
        let (last_key, last) = std::mem::replace(&mut self.last, next.clone())?;
        let Some((key, version)) = next.filter(|(key, _)| *key == last_key) else {
            self.newer = 0;
            let hides_nothing = last.is_latest && last.stamp.is_marker;
            let is_due = hides_nothing && rule.marker_due_ms(&last_key, &last.object)? <= unix_ms;
            return is_due.then_some((last_key, last));
        };
        let due_ms =
            rule.noncurrent_due_ms(&key, &version.object, last.object.modified_ms, self.newer);
        self.newer = self.newer.saturating_add(u32::from(!version.stamp.is_marker));
        let lock = version.stamp.lock;
        let is_locked =
            lock.legal_hold == Some(true) || lock.retention.is_some_and(|it| it.until_ms > unix_ms);
        // An old version can turn out to be the latest, if its successor was deleted after the previous page
        // was listed.
        (due_ms? <= unix_ms && !is_locked && !version.is_latest).then_some((key, version))
    }
}
