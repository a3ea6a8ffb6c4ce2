//! A lifecycle rule can delete restored objects at once: by a date, or by the age that they have in a
//! restored cluster. A restore therefore disables such rules, and any S3 client can enable
//! them again.

use bytes::Bytes;
use quorate_namespace::objects::{ObjectChange, key_start};
use quorate_namespace::{Inode, Namespace};

use crate::rules::{self, ROOT, Rule, SETTING};
use crate::xml::Element;

/// The lifecycle rules of one bucket that a restore has disabled.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Paused {
    /// The path of the bucket's directory.
    pub path: String,
    /// The rules' IDs.
    pub rules: Vec<String>,
}

/// The new value of the setting, if any rule was disabled.
fn pause(
    path: &str,
    bucket: &Inode,
    is_selected: impl Fn(&Element) -> bool,
) -> Option<(Bytes, Paused)> {
    let mut root = Element::parse(bucket.settings().get(SETTING)?, ROOT).ok()?;
    let rules = rules::disable(&mut root, is_selected);
    (!rules.is_empty()).then(|| (root.to_document().into(), Paused { path: path.into(), rules }))
}

/// Disables all rules of a directory that is about to be restored to a path.
pub fn pause_bucket(path: &str, bucket: &mut Inode) -> Option<Paused> {
    let (value, paused) = pause(path, bucket, |_| true)?;
    bucket.replace_setting(SETTING, value);
    Some(paused)
}

/// Disables all rules of a namespace that is about to be restored.
pub fn pause_all(names: &mut Namespace) -> Vec<Paused> {
    let mut paused = Vec::new();
    names.amend_buckets(|path, bucket| paused.extend(pause_bucket(path, bucket)));
    paused
}

/// If a path lies in a bucket whose rules can delete what is restored there, returns the change that
/// disables them.
pub fn pause_rules_for(names: &Namespace, path: &str) -> Option<(ObjectChange, Paused)> {
    let (name, rest) = path.strip_prefix('/')?.split_once('/')?;
    let bucket_path = format!("/{name}");
    let (_, bucket) = names.subtree(&bucket_path).ok()?.next()?;
    let start = key_start(rest);
    let can_delete = |rule: Rule| {
        rule.expires_objects()
            && (start.starts_with(&rule.prefix) || rule.prefix.starts_with(start))
    };
    let (value, paused) = pause(&bucket_path, &bucket, |it| Rule::parse(it).is_ok_and(can_delete))?;
    Some((ObjectChange::Configure { name: SETTING.into(), value: Some(value) }, paused))
}
