//! Finds the changes that give each key the version that it had at some time. They only add
//! versions, so a rewind can be repeated, and can itself be undone.

use quorate_contracts::wire_format;

use super::gaps::Gaps;
use super::requests::{ObjectAnswer, ObjectChange};
use super::version_listing::Keys;
use super::versioning::VersionId;
use crate::codec::Ordered;
use crate::command::Caller;
use crate::error::{Result, ensure};
use crate::inode::Inode;
use crate::schema;
use crate::state::Namespace;

const PAGE_STEPS: usize = 250;
const PAGE_VERSIONS: usize = 5_000;

/// Selects a page of a rewind.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Rewind {
    /// Only keys that start with this are rewound.
    pub prefix: String,
    /// The time to return to.
    pub to_ms: i64,
    /// Where the page starts.
    pub from: Position,
}
wire_format!(Ordered: struct Rewind { prefix, to_ms, from });

/// A place among the versions of a bucket.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Position {
    /// The least key that is not done.
    pub key: String,
    /// If some of that key's versions are done, the number of the oldest of them.
    pub below: Option<u64>,
}
wire_format!(Ordered: struct Position { key, below });

/// What a rewind does to one key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RewindStep {
    /// The key.
    pub key: String,
    /// The version that becomes current, or `None` if the key had a delete marker then, or has
    /// no version that old.
    pub version: Option<VersionId>,
    /// The length of that version.
    pub length: u64,
}
wire_format!(Ordered: struct RewindStep { key, version, length });

/// The versions that a page of a rewind needs, but that may have been deleted permanently.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LostVersions {
    /// The keys that stay as they are, because their version of that time may have been deleted.
    pub keys: Vec<String>,
    /// The common prefix of the keys that existed at that time and may have lost all their versions, if there
    /// are any.
    pub erased_prefix: Option<String>,
}
wire_format!(Ordered: struct LostVersions { keys, erased_prefix });

impl RewindStep {
    /// The change that takes the step.
    pub fn change(&self) -> ObjectChange {
        ObjectChange::Reinstate { key: self.key.clone(), version: self.version }
    }
}

/// With versioning suspended, a new version would replace the null version.
pub(super) fn check_enabled(bucket: &Inode) -> Result<()> {
    let is_enabled = bucket.versioning()?.is_some_and(|it| it.is_enabled);
    ensure!(is_enabled, Other, "Versioning is not enabled in the bucket");
    Ok(())
}

impl Namespace {
    /// Fails if versions of that time may have been deleted before the namespace recorded gaps.
    fn check_gaps_are_known(&self, to_ms: i64) -> Result<()> {
        let is_known = self.store.get(&schema::protected_since()).is_some_and(|it| it <= to_ms);
        ensure!(
            is_known,
            Other,
            "At that time, the cluster did not record which versions are deleted for good, so a key \
             could get an older version or be hidden; --accept-lost-versions rewinds anyway"
        );
        Ok(())
    }

    pub(super) fn plan_rewind(
        &self,
        caller: &Caller,
        path: &str,
        rewind: &Rewind,
        is_exact: bool,
    ) -> Result<ObjectAnswer> {
        let Rewind { prefix, to_ms, from } = rewind;
        let bucket = self.bucket(path)?;
        caller.check_owner(&bucket, path)?;
        check_enabled(&bucket)?;
        let has_history =
            bucket.versioning()?.and_then(|it| it.since_ms).is_some_and(|it| it <= *to_ms);
        ensure!(has_history, Other, "The bucket's versioning was enabled only after that time");
        let mut lost = LostVersions::default();
        if is_exact {
            self.check_gaps_are_known(*to_ms)?;
            let erased = Gaps::of(&bucket.xattrs).at(*to_ms);
            lost.erased_prefix = erased
                .filter(|erased| erased.starts_with(prefix) || prefix.starts_with(erased))
                .map(|erased| erased.max(prefix.clone()));
        }
        let mut keys = Keys::new(self, &bucket);
        let mut bound = from.key.clone().max(prefix.clone());
        let mut steps = Vec::new();
        let mut visited = 0;
        let next = 'page: loop {
            let Some((key, file)) = keys.seek(&bound)?.filter(|(key, _)| key.starts_with(prefix))
            else {
                break None;
            };
            let current = file.as_ref().and_then(Inode::file);
            let below = if key == from.key { from.below.unwrap_or(u64::MAX) } else { u64::MAX };
            // If the key has no version that is old enough, it may have been erased completely and then
            // written again.
            let mut is_lost = current.is_some()
                && lost.erased_prefix.as_ref().is_some_and(|erased| key.starts_with(erased));
            let mut wanted = None;
            for version in keys.versions(&key, file, below)? {
                let (stamp, inode) = version?;
                visited += 1;
                if is_exact && Gaps::of(&inode.xattrs).at(*to_ms).is_some() {
                    is_lost = true;
                    break;
                }
                if inode.modified_ms <= *to_ms {
                    if !stamp.is_marker {
                        wanted = inode.file().map(|file| (stamp.id(), file));
                    }
                    is_lost = false;
                    break;
                }
                if visited >= PAGE_VERSIONS {
                    break 'page Some(Position { key, below: Some(stamp.sequence) });
                }
            }
            bound = format!("{key}\0");
            if is_lost {
                lost.keys.push(key);
            } else if wanted.map(|(_, file)| file.content) != current.map(|file| file.content) {
                let length = wanted.map_or(0, |(_, file)| file.length);
                steps.push(RewindStep { key, version: wanted.map(|(id, _)| id), length });
            }
            let is_full = steps.len() + lost.keys.len() == PAGE_STEPS;
            if is_full || visited >= PAGE_VERSIONS || keys.has_read_enough() {
                break Some(Position { key: bound, below: None });
            }
        };
        Ok(match is_exact {
            true => ObjectAnswer::ExactRewind { steps, lost, next },
            false => ObjectAnswer::Rewind { steps, next },
        })
    }
}
