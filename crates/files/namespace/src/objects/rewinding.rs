//! Finds the changes that give each key the version that it had at some time. They only add
//! versions, so a rewind can be repeated, and can itself be undone.

use quorate_contracts::wire_format;

use super::requests::{ObjectAnswer, ObjectChange};
use super::version_listing::Keys;
use super::versioning::VersionId;
use crate::codec::Ordered;
use crate::command::Caller;
use crate::error::{Result, ensure};
use crate::inode::Inode;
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
    pub(super) fn plan_rewind(
        &self,
        caller: &Caller,
        path: &str,
        rewind: &Rewind,
    ) -> Result<ObjectAnswer> {
        let Rewind { prefix, to_ms, from } = rewind;
        let bucket = self.bucket(path)?;
        caller.check_owner(&bucket, path)?;
        check_enabled(&bucket)?;
        let has_history =
            bucket.versioning()?.and_then(|it| it.since_ms).is_some_and(|it| it <= *to_ms);
        ensure!(has_history, Other, "The bucket's versioning was enabled only after that time");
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
            let below = from.below.filter(|_| key == from.key).unwrap_or(u64::MAX);
            let mut wanted = None;
            for version in keys.versions(&key, file, below)? {
                let (stamp, inode) = version?;
                visited += 1;
                if inode.modified_ms <= *to_ms {
                    wanted =
                        inode.file().filter(|_| !stamp.is_marker).map(|file| (stamp.id(), file));
                    break;
                }
                if visited >= PAGE_VERSIONS {
                    break 'page Some(Position { key, below: Some(stamp.sequence) });
                }
            }
            bound = format!("{key}\0");
            if wanted.map(|(_, file)| file.content) != current.map(|file| file.content) {
                let length = wanted.map_or(0, |(_, file)| file.length);
                steps.push(RewindStep { key, version: wanted.map(|(id, _)| id), length });
            }
            if steps.len() == PAGE_STEPS || visited >= PAGE_VERSIONS || keys.has_read_enough() {
                break Some(Position { key: bound, below: None });
            }
        };
        Ok(ObjectAnswer::Rewind { steps, next })
    }
}
