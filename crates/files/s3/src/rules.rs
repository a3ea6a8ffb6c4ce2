//! Lifecycle rules. A rule deletes data, so one that Amazon S3 refuses is refused here too.

use std::collections::BTreeSet;

use quorate_namespace::objects::{Object, Tags};

use crate::attributes::{OBJECT_TAGS_MAX, tags_in};
use crate::dates::{self, DAY_MS};
use crate::error::{Error, Result, ensure, error};
use crate::xml::Child::{Group, Groups, Text, Unsupported};
use crate::xml::{Element, malformed};

pub(crate) const SETTING: &str = "lifecycle";
pub(crate) const ROOT: &str = "LifecycleConfiguration";
/// The default for the size below which objects keep their storage class. Without transitions it has
/// no effect, but Terraform waits until it reads back what it has sent.
pub(crate) const MINIMUM_SIZE: &str = "all_storage_classes_128K";
/// The stored element that holds any other value. Clients never see it.
const OTHER_MINIMUM_SIZE: &str = "TransitionDefaultMinimumObjectSize";
/// A marker element, which says that the rules were stored by a release that supports versioning. Earlier
/// releases accepted actions on old versions but ignored them, so users may never have checked those actions.
const KNOWS_VERSIONS: &str = "KnowsVersions";
const RULES_MAX: usize = 1_000;

const ABORT: &str = "AbortIncompleteMultipartUpload";
const NONCURRENT: &str = "NoncurrentVersionExpiration";
const MARKER: &str = "ExpiredObjectDeleteMarker";
const LONGER: &str = "ObjectSizeGreaterThan";
const SHORTER: &str = "ObjectSizeLessThan";

#[derive(Default)]
pub(crate) struct Rule {
    pub(crate) id: String,
    pub(crate) prefix: String,
    pub(crate) tags: Tags,
    longer_than: Option<u64>,
    shorter_than: Option<u64>,
    days: Option<u32>,
    date_ms: Option<i64>,
    pub(crate) abort_days: Option<u32>,
    noncurrent_days: Option<u32>,
    /// How many of a key's newest old versions are kept, whatever their age is.
    noncurrent_kept: u32,
    removes_markers: bool,
}

fn positive(element: &Element, name: &str) -> Result<Option<u32>> {
    let number = element.number::<i32>(name)?;
    ensure!(number.is_none_or(|it| it > 0), InvalidArgument, "{name} must be at least 1");
    Ok(number.map(i32::unsigned_abs))
}

fn midnight(text: &str) -> Result<i64> {
    let unix_ms = dates::parse_iso(text).filter(|unix_ms| unix_ms % DAY_MS == 0);
    unix_ms.ok_or_else(|| error!(InvalidArgument, "A Date must be at midnight UTC"))
}

/// The first midnight that is at least `days` after a time.
pub(crate) fn after_days(unix_ms: i64, days: u32) -> i64 {
    (unix_ms.div_euclid(DAY_MS) + i64::from(days) + 1).saturating_mul(DAY_MS)
}

impl Rule {
    pub(crate) fn parse(element: &Element) -> Result<Self> {
        element.only(&[
            Text("ID"),
            Text("Status"),
            Text("Prefix"),
            Group("Filter"),
            Group("Expiration"),
            Group(NONCURRENT),
            Group(ABORT),
            Unsupported("Transition"),
            Unsupported("NoncurrentVersionTransition"),
        ])?;
        let id = element.text("ID").unwrap_or_default().to_owned();
        ensure!(id.len() <= 255, InvalidArgument, "A rule's ID has at most 255 bytes");
        if !matches!(element.required("Status")?, "Enabled" | "Disabled") {
            return Err(malformed("Status must be Enabled or Disabled"));
        }
        let mut rule = Self { id, ..Self::default() };
        match (element.text("Prefix"), element.child("Filter")) {
            (Some(prefix), None) => rule.prefix = prefix.into(),
            (None, Some(filter)) => rule.set_filter(filter)?,
            _ => {
                let why =
                    "a rule needs either Filter or Prefix; an empty Filter selects all objects";
                return Err(malformed(why));
            }
        }
        rule.set_actions(element).map(|()| rule)
    }

    fn set_filter(&mut self, filter: &Element) -> Result<()> {
        filter.only(&[Text("Prefix"), Groups("Tag"), Text(LONGER), Text(SHORTER), Group("And")])?;
        if filter.children.len() > 1 {
            return Err(malformed("Filter has one condition at most; put several into And"));
        }
        let conditions = match filter.child("And") {
            Some(and) if and.children.is_empty() => return Err(malformed("And has no condition")),
            Some(and) => and.only(&[Text("Prefix"), Groups("Tag"), Text(LONGER), Text(SHORTER)])?,
            None => filter,
        };
        self.prefix = conditions.text("Prefix").unwrap_or_default().into();
        self.tags = tags_in(conditions, OBJECT_TAGS_MAX)?;
        self.longer_than = conditions.number(LONGER)?;
        self.shorter_than = conditions.number(SHORTER)?;
        ensure!(
            self.shorter_than.is_none_or(|it| it > self.longer_than.unwrap_or(0)),
            InvalidRequest,
            "{SHORTER} must exceed both 0 and {LONGER}"
        );
        Ok(())
    }

    fn set_actions(&mut self, rule: &Element) -> Result<()> {
        let has_action =
            ["Expiration", NONCURRENT, ABORT].iter().any(|it| rule.child(it).is_some());
        ensure!(has_action, InvalidRequest, "A rule needs at least one action");
        if let Some(expiration) = rule.child("Expiration") {
            self.set_expiration(expiration)?;
        }
        if let Some(noncurrent) = rule.child(NONCURRENT) {
            let names = ["NoncurrentDays", "NewerNoncurrentVersions"];
            noncurrent.only(&names.map(Text))?.required("NoncurrentDays")?;
            self.noncurrent_days = positive(noncurrent, names[0])?;
            self.noncurrent_kept = positive(noncurrent, names[1])?.unwrap_or(0);
        }
        if let Some(abort) = rule.child(ABORT) {
            abort.only(&[Text("DaysAfterInitiation")])?.required("DaysAfterInitiation")?;
            self.abort_days = positive(abort, "DaysAfterInitiation")?;
            self.check_only_prefix(ABORT)?;
        }
        Ok(())
    }

    fn set_expiration(&mut self, expiration: &Element) -> Result<()> {
        expiration.only(&["Days", "Date", MARKER].map(Text))?;
        self.days = positive(expiration, "Days")?;
        self.date_ms = expiration.text("Date").map(midnight).transpose()?;
        match (self.days, self.date_ms, expiration.text(MARKER)) {
            (Some(_), None, None | Some("false"))
            | (None, Some(_), None | Some("false"))
            | (None, None, Some("false")) => Ok(()),
            (None, None, Some("true")) => {
                self.removes_markers = true;
                self.check_only_prefix(MARKER)
            }
            _ => Err(malformed(format_args!("Expiration needs one of Days, Date and {MARKER}"))),
        }
    }

    fn check_only_prefix(&self, action: &str) -> Result<()> {
        let is_by_key = self.tags.is_empty() && self.longer_than.or(self.shorter_than).is_none();
        ensure!(is_by_key, InvalidRequest, "{action} can only be filtered by prefix");
        Ok(())
    }

    pub(crate) fn expires_objects(&self) -> bool {
        self.days.is_some() || self.date_ms.is_some()
    }

    pub(crate) fn expires_by_age(&self) -> bool {
        self.days.is_some()
    }

    /// Whether the rule can delete old versions or delete markers.
    pub(crate) fn expires_versions(&self) -> bool {
        self.noncurrent_days.is_some() || self.removes_markers || self.days.is_some()
    }

    fn selects(&self, key: &str, object: &Object) -> bool {
        let length = object.version.length;
        self.longer_than.is_none_or(|it| length > it)
            && self.shorter_than.is_none_or(|it| length < it)
            && key.starts_with(&self.prefix)
    }

    /// When an object expires, if it has the rule's tags. Its age counts from its arrival.
    pub(crate) fn due_ms(&self, key: &str, object: &Object) -> Option<i64> {
        let due_ms = self.date_ms.or(self.days.map(|days| after_days(object.created_ms(), days)));
        if self.selects(key, object) { due_ms } else { None }
    }

    /// When an old version expires, if it has the rule's tags. Its age counts from its replacement.
    pub(crate) fn noncurrent_due_ms(
        &self,
        key: &str,
        object: &Object,
        replaced_ms: i64,
        newer: u32,
    ) -> Option<i64> {
        let due_ms =
            self.noncurrent_days.map(|days| after_days(replaced_ms.max(object.created_ms()), days));
        if newer >= self.noncurrent_kept && self.selects(key, object) { due_ms } else { None }
    }

    /// The expiry time of a delete marker that has no older versions behind it.
    pub(crate) fn marker_due_ms(&self, key: &str, marker: &Object) -> Option<i64> {
        if self.removes_markers {
            Some(i64::MIN)
        } else if self.days.is_some() && self.tags.is_empty() {
            self.due_ms(key, marker)
        } else {
            None
        }
    }

    pub(crate) fn has_tags(&self, object: &Object) -> bool {
        self.tags.iter().all(|(key, value)| object.attributes.tags.get(key) == Some(value))
    }
}

/// Checks a configuration, and returns it as it is stored. Rules without an ID get one.
pub(crate) fn check(document: &[u8], minimum_size: &str) -> Result<Vec<u8>> {
    let mut root = Element::parse(document, ROOT)?;
    let count = root.only(&[Groups("Rule")])?.children.len();
    ensure!((1..=RULES_MAX).contains(&count), MalformedXML, "There must be 1 to {RULES_MAX} rules");
    let mut ids = BTreeSet::new();
    for (number, rule) in (1..).zip(&mut root.children) {
        let id = Element::leaf("ID", format!("unnamed-{number}"));
        rule.children.extend(rule.child("ID").is_none().then_some(id));
        ensure!(ids.insert(Rule::parse(rule)?.id), InvalidArgument, "Two rules have the same ID");
    }
    match minimum_size {
        MINIMUM_SIZE => {}
        "varies_by_storage_class" => {
            root.children.push(Element::leaf(OTHER_MINIMUM_SIZE, minimum_size.into()));
        }
        _ => return Err(error!(InvalidRequest, "{minimum_size} is not a minimum object size")),
    }
    root.children.push(Element::leaf(KNOWS_VERSIONS, String::new()));
    Ok(root.to_document())
}

/// The ID of an enabled rule that acts on old versions, but was stored when there were none.
pub(crate) fn dormant(stored: &[u8]) -> Option<String> {
    let root = Element::parse(stored, ROOT).ok().filter(|it| it.child(KNOWS_VERSIONS).is_none())?;
    let mut rules = root.all("Rule").filter(|rule| is_enabled(rule)).flat_map(Rule::parse);
    rules.find(|rule| rule.noncurrent_days.is_some() || rule.removes_markers).map(|rule| rule.id)
}

fn is_enabled(rule: &Element) -> bool {
    rule.text("Status") == Some("Enabled")
}

/// The enabled rules of a stored configuration. An earlier release may have stored invalid ones.
pub(crate) fn enabled(stored: &[u8]) -> Vec<Result<Rule>> {
    let parse = |rule: &Element| {
        Rule::parse(rule).map_err(|Error { code, message }| {
            let id = rule.text("ID").unwrap_or_default();
            Error { code, message: format!("the lifecycle rule {id:?} is not applied: {message}") }
        })
    };
    let Ok(root) = Element::parse(stored, ROOT) else {
        return vec![Err(Error::malformed_setting(SETTING))];
    };
    let knows_versions = root.child(KNOWS_VERSIONS).is_some();
    let as_stored = |rule: Rule| match knows_versions {
        true => rule,
        false => Rule { noncurrent_days: None, removes_markers: false, ..rule },
    };
    root.all("Rule")
        .filter(|rule| is_enabled(rule))
        .map(|rule| parse(rule).map(as_stored))
        .collect()
}

/// Disables the selected rules, and returns the IDs of those that were enabled.
pub(crate) fn disable(root: &mut Element, is_selected: impl Fn(&Element) -> bool) -> Vec<String> {
    let mut ids = Vec::new();
    for rule in root.children.iter_mut().filter(|rule| is_enabled(rule) && is_selected(rule)) {
        ids.push(rule.text("ID").unwrap_or_default().to_owned());
        let statuses = rule.children.iter_mut().filter(|child| child.name == "Status");
        statuses.for_each(|status| status.text = "Disabled".into());
    }
    ids
}

/// A stored configuration as clients see it, and its minimum size. An invalid rule is not applied, so
/// it is shown as disabled.
pub(crate) fn shown(stored: &[u8]) -> Result<(Vec<u8>, String)> {
    let mut root = Element::parse(stored, ROOT)?;
    root.children.pop_if(|child| child.name == KNOWS_VERSIONS);
    let other = root.children.pop_if(|child| child.name == OTHER_MINIMUM_SIZE);
    disable(&mut root, |rule| Rule::parse(rule).is_err());
    Ok((root.to_document(), other.map_or(MINIMUM_SIZE.into(), |it| it.text)))
}
