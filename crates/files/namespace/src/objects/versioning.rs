//! The ids of versions, what is stored with each version, and a bucket's versioning state.

use std::fmt;

use quorate_contracts::wire_format;

use super::keys::HISTORY;
use super::locks::{Lock, LockSettings};
use super::requests::Settings;
use super::stored::decode;
use crate::codec::{Ordered, encoded};
use crate::command::{DONE, Done, Edit, Outcome};
use crate::error::{Result, ensure};
use crate::inode::Inode;
use crate::resolve::ResolvedPath;
use crate::state::Namespace;
use crate::xattrs::Xattrs;

const STAMP: &str = "system.s3.version";
/// The attribute of a bucket that holds [`Versioning::SETTING`].
const VERSIONING: &str = "system.s3.setting.versioning";
/// A restored version with a greater number would leave too few for new ones.
const SEQUENCE_MAX: u64 = 1 << 62;

/// Names one version of a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum VersionId {
    /// The version that was written while versioning was off or suspended. A key has at most one.
    Null,
    /// The version with this [`Stamp::sequence`].
    Numbered(u64),
}
wire_format!(Ordered: enum VersionId { 1 => Null, 2 => Numbered(sequence) });

impl VersionId {
    /// Reads the text that `Display` writes.
    pub fn parse(text: &str) -> Option<Self> {
        let id = u64::from_str_radix(text, 16).map_or(Self::Null, Self::Numbered);
        (id.to_string() == text).then_some(id)
    }
}

impl fmt::Display for VersionId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => out.write_str("null"),
            Self::Numbered(sequence) => write!(out, "{sequence:016x}"),
        }
    }
}

/// The version metadata of a file. The default describes a file that was written before versioning was
/// enabled.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Stamp {
    /// Orders the versions of a key as the log does. A later version has a greater number.
    pub sequence: u64,
    /// Whether that number is the version's id. Otherwise the id is `null`.
    pub is_numbered: bool,
    /// Whether the version is a delete marker, which is an empty file.
    pub is_marker: bool,
    /// What protects the version.
    pub lock: Lock,
}
wire_format!(Ordered: struct Stamp { sequence, is_numbered, is_marker, lock });

impl Stamp {
    /// The version's id.
    pub fn id(&self) -> VersionId {
        if self.is_numbered { VersionId::Numbered(self.sequence) } else { VersionId::Null }
    }

    pub(super) fn of(inode: &Inode) -> Result<Self> {
        decode(STAMP, inode.xattrs.get(STAMP)).map(Option::unwrap_or_default)
    }

    pub(super) fn store(&self, xattrs: &mut Xattrs) {
        xattrs.insert(STAMP.into(), encoded(self).into());
    }
}

/// A bucket's versioning state.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Versioning {
    /// Whether new versions get ids. Otherwise versioning is suspended.
    pub is_enabled: bool,
    /// When it was first enabled.
    pub since_ms: Option<i64>,
}
wire_format!(Ordered: struct Versioning { is_enabled, since_ms });

impl Versioning {
    /// The name of the bucket's setting.
    pub const SETTING: &str = "versioning";

    /// Reads a bucket's settings.
    pub fn of(settings: &Settings) -> Result<Option<Self>> {
        decode(Self::SETTING, settings.get(Self::SETTING))
    }
}

impl Inode {
    /// The versioning state, if this is a bucket's directory that has one.
    pub(super) fn versioning(&self) -> Result<Option<Versioning>> {
        decode(Versioning::SETTING, self.xattrs.get(VERSIONING))
    }

    /// Whether this is a bucket's directory with versioning, enabled or suspended.
    pub fn has_versioning(&self) -> bool {
        self.xattrs.contains_key(VERSIONING)
    }
}

impl ResolvedPath<'_> {
    /// Refuses a change from outside S3 in a bucket that keeps versions.
    pub(crate) fn check_unversioned(&self) -> Result<()> {
        let Some(top) = self.inodes.get(1) else { return Ok(()) };
        ensure!(
            !top.has_versioning() || !super::is_bucket_name(self.steps[1].name),
            Denied,
            "Permission denied: {} is a bucket with versioning, which only S3 can change",
            self.steps[1].path
        );
        Ok(())
    }
}

impl Namespace {
    pub(super) fn set_versioning(&mut self, edit: &Edit, is_enabled: bool) -> Outcome {
        let bucket = self.bucket(&edit.path)?;
        ensure!(
            is_enabled || bucket.setting(LockSettings::SETTING).is_none(),
            Other,
            "Versioning cannot be suspended in a bucket with object lock"
        );
        let since_ms = bucket.versioning()?.and_then(|it| it.since_ms);
        let since_ms = since_ms.or(is_enabled.then_some(edit.unix_ms));
        let value = encoded(&Versioning { is_enabled, since_ms });
        self.store_setting(edit, Versioning::SETTING, value.into())?;
        DONE
    }

    pub(super) fn end_versioning(&mut self, edit: &Edit) -> Outcome {
        let bucket = self.bucket(&edit.path)?;
        let has_history = self.history(&bucket).is_some();
        // If versioning was never enabled, the history has only markers, which hide nothing.
        let can_end = |it: Versioning| !it.is_enabled && (it.since_ms.is_none() || !has_history);
        if !bucket.versioning()?.is_some_and(can_end) {
            return Ok(Done::Bool(false));
        }
        if has_history {
            self.remove(edit, &format!("{}/{HISTORY}", edit.path))?;
        }
        self.update(self.at(&edit.caller, &edit.path)?, |inode| {
            _ = inode.xattrs.remove(VERSIONING)
        });
        DONE
    }

    /// Advances the sequence counter, so that new versions sort after a version that is restored from another
    /// cluster.
    pub(crate) fn reserve_sequence(&mut self, restored: &Inode) -> Result<()> {
        let Stamp { sequence, .. } = Stamp::of(restored)?;
        ensure!(sequence < SEQUENCE_MAX, InvalidArgument, "The version's id is out of range");
        self.counters.id = self.counters.id.max(sequence);
        Ok(())
    }
}
