//! Limits on the namespace's size, and estimates of the time that requests take.
//!
//! A limit comes with the command, so every replica refuses the same edits. That makes
//! [`Namespace::memory_bytes`] and the classes of edits part of the log's format.

use crate::command::{Change, Command, DONE, Edit, Outcome};
use crate::error::error;
use crate::inode::{Inode, Kind};
use crate::objects::{ObjectChange, ObjectQuery};
use crate::query::{Answer, Query, QueryKind};
use crate::resolve::SNAPSHOTS;
use crate::schema::DATA_TABLES;
use crate::state::Namespace;
use crate::xattrs::{self, XattrChange};

/// A command is slow if it handles more path components, directory entries or extents than this.
const QUICK_DEPTH: usize = 32;
const QUICK_ENTRIES: u64 = 1_000;
pub(crate) const QUICK_EXTENTS: usize = 64;
/// The estimated time of a query that may scan far more rows than it returns, in microseconds.
const SCAN_US: u64 = 20_000;

fn depth(path: &str) -> usize {
    path.bytes().filter(|byte| *byte == b'/').count()
}

/// Whether a change deletes permanently.
fn deletes(change: &Change) -> bool {
    match change {
        Change::Object(change) | Change::ObjectWith { change, .. } => change.deletes(),
        Change::Delete { keep_ms: 0, .. }
        | Change::Truncate { length: 0 }
        | Change::Expunge
        | Change::DeleteSnapshot { .. } => true,
        _ => false,
    }
}

/// The size above which a change is refused. Changes that prepare a deletion get a quarter more
/// than the limit, and permanent deletion and refilling are never refused.
fn threshold(change: &Change, adds_marker: bool, limit: u64) -> u64 {
    let guards_bucket = matches!(
        change.object(),
        Some(
            ObjectChange::Tick | ObjectChange::SetPolicy { .. } | ObjectChange::SetLegalHold { .. }
        )
    );
    match change {
        _ if adds_marker || guards_bucket => limit.saturating_add(limit / 4),
        _ if deletes(change) => u64::MAX,
        Change::Refill { .. } => u64::MAX,
        Change::Delete { .. }
        | Change::Truncate { .. }
        | Change::SetReplication { .. }
        | Change::SetPermission { .. }
        | Change::SetQuota { .. }
        | Change::Xattr { change: XattrChange::Remove, .. }
        | Change::AllowSnapshots { .. } => limit.saturating_add(limit / 4),
        _ => limit,
    }
}

impl Namespace {
    /// The approximate size of the tree, its snapshots, the trash and the chunk table. The table of
    /// recent requests is left out, because it has a fixed limit and clients cannot empty it.
    pub fn memory_bytes(&self) -> u64 {
        self.store.memory_bytes(DATA_TABLES)
    }

    /// Like [`Self::memory_bytes`], but for all tables. This includes the stripes, which no limit counts
    /// because clients do not control them.
    pub fn total_bytes(&self) -> u64 {
        self.store.memory_bytes(usize::MAX)
    }

    pub(crate) fn edit_within(&mut self, edit: &Edit, limit: u64, is_step: bool) -> Outcome {
        let used = if limit == u64::MAX { 0 } else { self.memory_bytes() };
        if used <= limit || used <= threshold(&edit.change, self.adds_marker(edit), limit) {
            return self.edit(edit, is_step);
        }
        self.repetition(edit).unwrap_or_else(|| {
            Err(error!(
                MemoryFull,
                "The namespace uses {used} bytes, and the voters' free space or `namespace_bytes_max` of `[files]` allows {limit}; \
                 delete files with skiptrash, empty the trash, or delete snapshots"
            ))
        })
    }

    /// If an edit repeats one that has already taken effect, returns its outcome. This covers an existing
    /// directory and a duplicate record.
    fn repetition(&self, edit: &Edit) -> Option<Outcome> {
        let trail = self.trail(&edit.caller, &edit.path).ok()?;
        match edit.change {
            Change::MakeDirectory { .. } => trail.target()?.is_directory().then_some(DONE),
            Change::Append { record, .. } => {
                self.earlier_record(trail.target()?.id, record?).map(Ok)
            }
            _ => None,
        }
    }

    /// Whether a command may take tens of milliseconds, if it is applied to the current state.
    pub fn is_slow(&self, command: &Command) -> bool {
        let (Command::Edit(edit) | Command::Step(edit)) = command else { return false };
        let target = || {
            let caller = edit.caller.clone();
            let path = edit.path.clone();
            self.find(&Query { caller, path, ask: QueryKind::Status })
                .ok()
                .map(|(inode, _)| inode.kind)
        };
        let has_many_extents = || {
            let Some(Kind::File(file)) = target() else { return false };
            self.extents(file, 0..file.length).nth(QUICK_EXTENTS).is_some()
        };
        depth(&edit.path) > QUICK_DEPTH
            || match &edit.change {
                Change::Concat { .. } | Change::Expunge | Change::Undelete { .. } => true,
                Change::Delete { recursive: true, .. } if !edit.caller.superuser => {
                    target().is_some_and(|kind| kind.usage().names() > QUICK_ENTRIES)
                }
                Change::Truncate { .. } | Change::SetReplication { .. } => has_many_extents(),
                Change::Clone { destination } | Change::Copy { destination } => {
                    depth(destination) > QUICK_DEPTH || has_many_extents()
                }
                Change::Rename { destination, .. } => depth(destination) > QUICK_DEPTH,
                Change::Object(change) | Change::ObjectWith { change, .. } => {
                    depth(change.key()) > QUICK_DEPTH || self.copies_much(change)
                }
                _ => false,
            }
    }
}

impl Command {
    /// Whether the command leads to free disk space, and so is accepted on a nearly full disk.
    pub fn frees_space(&self) -> bool {
        match self {
            Self::Edit(edit) | Self::Step(edit) => deletes(&edit.change),
            // `Protect` must be accepted, because a node applies it before its first edit, which may be a
            // deletion.
            Self::Seal { .. } | Self::Collect { .. } | Self::Protect { .. } => true,
            _ => false,
        }
    }
}

impl Query {
    /// The estimated time that it took to find an answer, in microseconds.
    pub fn work_us(&self, answer: Option<&Answer>) -> u64 {
        let scans = match self.ask {
            QueryKind::Trash | QueryKind::Walk { .. } => true,
            QueryKind::List { .. } => self.path.contains(SNAPSHOTS),
            QueryKind::Object(ref ask) | QueryKind::ObjectUnder { ref ask, .. } => matches!(
                **ask,
                ObjectQuery::List(_)
                    | ObjectQuery::Uploads { .. }
                    | ObjectQuery::Versions { .. }
                    | ObjectQuery::Rewind(_)
                    | ObjectQuery::ExactRewind(_)
            ),
            _ => false,
        };
        let rows = depth(&self.path) + answer.map_or(0, Answer::memory_bytes) / 256;
        rows as u64 + if scans { SCAN_US } else { 0 }
    }
}

/// The approximate memory of a named inode in an answer, or of its JSON.
pub(crate) fn entry_bytes(name: &str, inode: &Inode) -> usize {
    let acl: usize = inode.acl.iter().map(|entry| 48 + entry.name.len()).sum();
    300 + name.len() + inode.owner.len() + inode.group.len() + acl + xattrs::bytes(&inode.xattrs)
}

impl Answer {
    /// The approximate memory of the answer, or of the reply that is made from it.
    pub fn memory_bytes(&self) -> usize {
        match self {
            Self::Listing { entries, .. } => {
                entries.iter().map(|(name, inode)| entry_bytes(name, inode)).sum()
            }
            Self::Trash(entries) => entries.iter().map(|it| entry_bytes(&it.path, &it.inode)).sum(),
            Self::Slice(slice) => 32 * slice.extents.len(),
            Self::Walked { files, .. } => {
                files.iter().map(|file| 64 + file.path.len() + 64 * file.chunks.len()).sum()
            }
            Self::Object(answer) => answer.memory_bytes(),
            Self::Status(_) | Self::Admitted { .. } | Self::Repeated(_) => 0,
        }
    }
}
