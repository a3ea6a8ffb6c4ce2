//! Deletes the objects and abandoned uploads that a bucket's lifecycle rules select.

use futures_util::future::join_all;
use quorate_namespace::objects::{
    Condition, Object, ObjectAnswer, ObjectAsk, ObjectChange, Selection, Settings, Span,
};

use crate::dates;
use crate::error::{Code, Error, Result, ensure};
use crate::host::{ObjectStore, answer, ask, edit};
use crate::request::encode;
use crate::rules::{self, Rule, SETTING, after_days};

/// Pages are small, so that expiry leaves room for clients.
const PAGE_KEYS: u16 = 200;

impl Rule {
    fn first_page(&self) -> Selection {
        Selection { prefix: self.prefix.clone(), count: PAGE_KEYS, ..Selection::default() }
    }
}

/// The value of `x-amz-expiration`.
pub(crate) fn expiration(settings: &Settings, key: &str, object: &Object) -> Option<String> {
    let rules = rules::enabled(settings.get(SETTING)?)
        .into_iter()
        .flatten()
        .filter(|rule| rule.has_tags(object));
    let (due_ms, id) = rules.filter_map(|rule| Some((rule.due_ms(key, object)?, rule.id))).min()?;
    Some(format!("expiry-date=\"{}\", rule-id=\"{}\"", dates::http(due_ms), encode(&id)))
}

/// Deletes the objects and uploads that have expired, in all buckets. A failure in one bucket does
/// not hold up the others. The error names all failures, and the rules that are not applied.
pub async fn expire(store: &impl ObjectStore) -> Result<()> {
    let mut page = Some(String::new());
    let mut failures = Vec::new();
    while let Some(after) = page {
        answer!(
            ObjectAnswer::Buckets { buckets, next } =
                ask(store, "", ObjectAsk::Buckets { after }).await?
        );
        for bucket in buckets.iter().filter(|bucket| bucket.settings.contains_key(SETTING)) {
            let swept = Sweep { store, bucket: &bucket.name }.run().await;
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
}

impl<S: ObjectStore> Sweep<'_, S> {
    async fn rules(&self) -> Result<Option<bytes::Bytes>> {
        answer!(ObjectAnswer::Bucket(mut bucket) = ask(self.store, self.bucket, ObjectAsk::Bucket).await?);
        Ok(bucket.settings.remove(SETTING))
    }

    /// Stops as soon as the rules are changed.
    async fn run(&self) -> Result<()> {
        let stored = self.rules().await?;
        let rules = rules::enabled(stored.as_deref().unwrap_or_default());
        for rule in rules.iter().flatten() {
            let mut page = rule.expires_objects().then(|| rule.first_page());
            while let Some(selection) = page.take() {
                if self.rules().await? == stored {
                    page = self.expire_page(rule, selection).await?;
                }
            }
            if let Some(days) = rule.abort_days
                && self.rules().await? == stored
            {
                self.abort_uploads(rule, days).await?;
            }
        }
        all_of(rules.into_iter().filter_map(Result::err).collect())
    }

    async fn expire_page(&self, rule: &Rule, selection: Selection) -> Result<Option<Selection>> {
        answer!(
            ObjectAnswer::Objects { entries, has_more } =
                ask(self.store, self.bucket, ObjectAsk::List(selection.clone())).await?
        );
        let objects = entries.iter().filter_map(|(key, object)| Some((key, object.as_ref()?)));
        let due = objects.filter(|(key, it)| {
            rule.due_ms(key, it).is_some_and(|due_ms| due_ms <= self.store.unix_ms())
        });
        join_all(due.map(|(key, object)| self.delete(rule, key, object)))
            .await
            .into_iter()
            .try_for_each(unless_overtaken)?;
        Ok(entries
            .last()
            .filter(|_| has_more)
            .map(|(key, _)| Selection { after: key.clone(), ..selection }))
    }

    /// The conditions protect an object that has been written since it was listed.
    async fn delete(&self, rule: &Rule, key: &str, object: &Object) -> Result<()> {
        if !rule.tags.is_empty() {
            let open = ObjectAsk::Open { key: key.into(), span: Span::NOTHING };
            answer!(ObjectAnswer::Opened(opened) = ask(self.store, self.bucket, open).await?);
            ensure!(rule.has_tags(&opened.object), PreconditionFailed, "The object has other tags");
        }
        let conditions = vec![
            Condition::Id(object.id),
            Condition::ModifiedSecond(object.modified_ms.div_euclid(1_000)),
        ];
        self.change(ObjectChange::Delete { key: key.into(), conditions }).await
    }

    async fn abort_uploads(&self, rule: &Rule, days: u32) -> Result<()> {
        let (mut selection, mut after_upload) = (rule.first_page(), None);
        loop {
            let query = ObjectAsk::Uploads {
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
                (selection.after, after_upload) = (key.clone(), Some(upload.id.clone()));
                if after_days(upload.begun_ms, days) <= self.store.unix_ms() {
                    unless_overtaken(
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
        self.store.edit(edit(self.store, "quorate", self.bucket, change)).await.map(drop)
    }
}

fn unless_overtaken(result: Result<()>) -> Result<()> {
    let is_overtaken =
        |code| matches!(code, Code::PreconditionFailed | Code::NoSuchKey | Code::NoSuchUpload);
    result.or_else(|error| if is_overtaken(error.code) { Ok(()) } else { Err(error) })
}
