//! A bucket's rules for the expiry of objects and of abandoned uploads.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use quorate_namespace::objects::{
    Condition, Object, ObjectAnswer, ObjectAsk, ObjectChange, Selection, Settings, Span, Tags,
};

use crate::attributes::tag;
use crate::dates::{self, DAY_MS};
use crate::error::{Code, Result, ensure, error};
use crate::host::{ObjectStore, answer, ask, edit};
use crate::request::encode;
use crate::xml::{Element, malformed};

pub(crate) const SETTING: &str = "lifecycle";
const ROOT: &str = "LifecycleConfiguration";
const ABORT: &str = "AbortIncompleteMultipartUpload";
const FILTERS: [&str; 5] = ["Prefix", "Tag", "ObjectSizeGreaterThan", "ObjectSizeLessThan", "And"];
/// Pages are small, so that expiry leaves room for clients.
const PAGE_KEYS: u16 = 200;

#[derive(Default)]
struct Rule {
    id: String,
    is_enabled: bool,
    prefix: String,
    tags: Tags,
    longer_than: Option<u64>,
    shorter_than: Option<u64>,
    days: Option<u32>,
    date_ms: Option<i64>,
    abort_days: Option<u32>,
}

fn days(element: &Element, name: &str) -> Result<Option<u32>> {
    let days = element.number(name)?;
    ensure!(days != Some(0), InvalidArgument, "{name} must be at least 1");
    Ok(days)
}

fn midnight(text: &str) -> Result<i64> {
    let unix_ms = dates::parse_iso(text).filter(|unix_ms| unix_ms % DAY_MS == 0);
    unix_ms.ok_or_else(|| error!(InvalidArgument, "A Date must be at midnight UTC"))
}

/// The first midnight that is at least `days` after a time.
fn after_days(unix_ms: i64, days: u32) -> i64 {
    (unix_ms.div_euclid(DAY_MS) + i64::from(days) + 1).saturating_mul(DAY_MS)
}

impl Rule {
    /// Rules for old versions and delete markers are accepted, and hold because there are none.
    fn parse(element: &Element) -> Result<Self> {
        element.only(&[
            "ID",
            "Status",
            "Prefix",
            "Filter",
            "Expiration",
            "NoncurrentVersionExpiration",
            ABORT,
        ])?;
        let (id, status) =
            (element.text("ID").unwrap_or_default().to_owned(), element.required("Status")?);
        ensure!(id.len() <= 255, InvalidArgument, "A rule's ID has at most 255 bytes");
        ensure!(
            matches!(status, "Enabled" | "Disabled"),
            MalformedXML,
            "Status must be Enabled or Disabled"
        );
        let mut rule = Self {
            id,
            is_enabled: status == "Enabled",
            prefix: element.text("Prefix").unwrap_or_default().into(),
            ..Self::default()
        };
        element.all("Filter").try_for_each(|filter| rule.add_filter(filter))?;
        element.all("Expiration").try_for_each(|expiration| rule.add_expiration(expiration))?;
        rule.abort_days =
            element.child(ABORT).map(|it| days(it, "DaysAfterInitiation")).transpose()?.flatten();
        let is_by_key = rule.tags.is_empty() && rule.longer_than.or(rule.shorter_than).is_none();
        ensure!(
            is_by_key || rule.abort_days.is_none(),
            InvalidRequest,
            "{ABORT} can only be filtered by prefix"
        );
        Ok(rule)
    }

    fn add_filter(&mut self, filter: &Element) -> Result<()> {
        filter
            .only(&FILTERS)?
            .text("Prefix")
            .into_iter()
            .for_each(|prefix| self.prefix = prefix.into());
        self.tags.extend(filter.all("Tag").map(tag).collect::<Result<Vec<_>>>()?);
        self.longer_than = filter.number("ObjectSizeGreaterThan")?.or(self.longer_than);
        self.shorter_than = filter.number("ObjectSizeLessThan")?.or(self.shorter_than);
        filter.all("And").try_for_each(|inner| self.add_filter(inner))
    }

    fn add_expiration(&mut self, expiration: &Element) -> Result<()> {
        self.days = days(expiration.only(&["Days", "Date", "ExpiredObjectDeleteMarker"])?, "Days")?;
        self.date_ms = expiration.text("Date").map(midnight).transpose()?;
        if self.days.and(self.date_ms).is_some() {
            Err(malformed("Expiration has both Days and Date"))
        } else {
            Ok(())
        }
    }

    /// When an object expires, if it has the rule's tags.
    fn due_ms(&self, key: &str, object: &Object) -> Option<i64> {
        let length = object.version.length;
        let fits = self.longer_than.is_none_or(|it| length > it)
            && self.shorter_than.is_none_or(|it| length < it);
        let due_ms = self.date_ms.or(self.days.map(|days| after_days(object.modified_ms, days)));
        due_ms.filter(|_| fits && key.starts_with(&self.prefix))
    }

    fn has_tags(&self, object: &Object) -> bool {
        self.tags.iter().all(|(key, value)| object.attributes.tags.get(key) == Some(value))
    }

    fn first_page(&self) -> Selection {
        Selection { prefix: self.prefix.clone(), count: PAGE_KEYS, ..Selection::default() }
    }
}

/// Checks a configuration, and returns it as it is stored. Rules without an ID get one.
pub(crate) fn check(document: &[u8]) -> Result<Vec<u8>> {
    let (mut root, mut ids) = (Element::parse(document, ROOT)?, BTreeSet::new());
    ensure!(!root.only(&["Rule"])?.children.is_empty(), MalformedXML, "There must be a rule");
    for (number, rule) in (1..).zip(&mut root.children) {
        let id =
            Element { name: "ID".into(), text: format!("unnamed-{number}"), children: Vec::new() };
        rule.children.extend(rule.child("ID").is_none().then_some(id));
        ensure!(ids.insert(Rule::parse(rule)?.id), InvalidArgument, "Two rules have the same ID");
    }
    Ok(root.to_document())
}

fn enabled_rules(settings: &Settings) -> Vec<Rule> {
    let root =
        settings.get(SETTING).and_then(|it| Element::parse(it, ROOT).ok()).unwrap_or_default();
    root.children.iter().filter_map(|it| Rule::parse(it).ok()).filter(|it| it.is_enabled).collect()
}

/// The value of `x-amz-expiration`.
pub(crate) fn expiration(settings: &Settings, key: &str, object: &Object) -> Option<String> {
    let rules = enabled_rules(settings).into_iter().filter(|rule| rule.has_tags(object));
    let (due_ms, id) = rules.filter_map(|rule| Some((rule.due_ms(key, object)?, rule.id))).min()?;
    Some(format!("expiry-date=\"{}\", rule-id=\"{}\"", dates::http(due_ms), encode(&id)))
}

/// Deletes the objects and uploads that have expired, in all buckets. A failure in one bucket does
/// not hold up the others, and the last failure is returned.
pub async fn expire(store: &impl ObjectStore) -> Result<()> {
    let (mut page, mut result) = (Some(String::new()), Ok(()));
    while let Some(after) = page {
        answer!(
            ObjectAnswer::Buckets { buckets, next } =
                ask(store, "", ObjectAsk::Buckets { after }).await?
        );
        for bucket in buckets.iter().filter(|bucket| bucket.settings.contains_key(SETTING)) {
            result = Sweep { store, bucket: &bucket.name }.run().await.and(result);
        }
        page = next;
    }
    result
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
        for rule in enabled_rules(&stored.iter().map(|it| (SETTING.into(), it.clone())).collect()) {
            let mut page =
                (rule.days.is_some() || rule.date_ms.is_some()).then(|| rule.first_page());
            while let Some(selection) = page.take() {
                if self.rules().await? == stored {
                    page = self.expire_page(&rule, selection).await?;
                }
            }
            if let Some(days) = rule.abort_days {
                self.abort_uploads(&rule, days).await?;
            }
        }
        Ok(())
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
