//! Types for the replicated log: indexes, terms, entries, and the records that are written to disk.

use std::fmt;

use bytes::Bytes;

use crate::NodeId;

/// An election term (Raft, section 5.1). Terms increase monotonically; term 0 precedes the first election.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Term(pub u64);

/// Position in a Raft log. The first entry is 1 (Raft, Figure 2); 0 means "before the log".
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct LogIndex(pub u64);

/// A monotonically increasing sequence number for a group's disk writes. Log indexes cannot serve
/// this purpose because they are reused after a truncation, so the completion of an old write could
/// wrongly mark a new entry as durable.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct WriteMark(pub u64);

/// Identifies a log entry. If two logs contain the same id, they are identical up to and including
/// that entry (Log Matching, Raft Figure 3). An id with index 17 and term 3 is displayed as `17@3`.
///
/// Ids are ordered by term, then by index, so `>=` means "at least as up to date" (section 5.4.1).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct EntryId {
    /// The term in which the entry was created.
    pub term: Term,
    /// The entry's position in the log.
    pub index: LogIndex,
}

impl Term {
    /// The term after this one.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

impl LogIndex {
    /// The index that precedes the first entry.
    pub const ZERO: Self = Self(0);

    /// The position after this one.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }

    /// The previous index, or `None` if this index is 0.
    pub fn prev(self) -> Option<Self> {
        self.0.checked_sub(1).map(Self)
    }

    /// The number of indexes in `(earlier, self]`, or 0 if that range is empty.
    pub fn distance_from(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

impl WriteMark {
    /// The mark after this one.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

impl EntryId {
    /// The id that precedes the first entry.
    pub const ZERO: Self = Self { term: Term(0), index: LogIndex(0) };

    /// Creates the id of the entry with the given index and term.
    pub const fn new(index: LogIndex, term: Term) -> Self {
        Self { term, index }
    }
}

/// The type of a log entry. The discriminants are part of the disk and wire formats.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[repr(u8)]
pub enum EntryKind {
    /// The empty entry that a new leader appends in order to commit entries from earlier terms (section 8).
    Noop = 0,
    /// A command for the state machine.
    Command = 1,
    /// A membership change (section 6).
    Membership = 2,
}

impl EntryKind {
    /// Converts a discriminant to an entry kind.
    pub fn from_u8(number: u8) -> Option<Self> {
        match number {
            0 => Some(Self::Noop),
            1 => Some(Self::Command),
            2 => Some(Self::Membership),
            _ => None,
        }
    }
}

/// A log entry. Its data is encoded once, on the server that receives the command. The same reference-counted buffer is
/// then written to disk, sent to every member and passed to `apply`.
#[derive(Clone, PartialEq, Eq)]
pub struct Entry {
    /// The entry's index and term.
    pub id: EntryId,
    /// The entry's type.
    pub kind: EntryKind,
    /// The CRC-32C of `data`. It is computed once, in [`Entry::new`], and stored with the entry.
    pub checksum: u32,
    /// The encoded command or membership. Empty for a no-op.
    pub data: Bytes,
}

impl Entry {
    /// Whether the entries follow `prev` without a gap.
    pub fn are_contiguous(prev: EntryId, entries: &[Self]) -> bool {
        (1..).zip(entries).all(|(step, it)| it.id.index.0 == prev.index.0.wrapping_add(step))
    }

    /// Creates an entry and computes its checksum.
    pub fn new(id: EntryId, kind: EntryKind, data: Bytes) -> Self {
        let checksum = crc32c::crc32c(&data);
        Self { id, kind, checksum, data }
    }

    /// Whether the data matches the checksum.
    pub fn is_intact(&self) -> bool {
        crc32c::crc32c(&self.data) == self.checksum
    }
}

/// The state that a server persists in addition to its log (Raft, Figure 2).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct HardState {
    /// Latest term the server has seen (`currentTerm`).
    pub term: Term,
    /// The candidate that this server voted for in `term` (`votedFor`).
    pub voted_for: Option<NodeId>,
}

/// The changes from one protocol step, which are persisted in a single atomic write. They are
/// applied in this order: hard state, new base, truncation, entries.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Record {
    /// The new hard state, if it changed.
    pub hard_state: Option<HardState>,
    /// The new base of the log. The log starts after this entry, and a durable snapshot covers
    /// everything up to and including it. If the log did not contain this exact entry,
    /// `truncate_from` removes the entries after it.
    pub base: Option<EntryId>,
    /// If set, all entries at or after this index are removed.
    pub truncate_from: Option<LogIndex>,
    /// Contiguous entries to append after the last remaining entry. During a repair, this field
    /// instead holds intact copies of damaged entries, and nothing else changes.
    pub entries: Vec<Entry>,
    /// Whether the entries in [`Recovered::lost`] have been restored or replaced, so that the log
    /// matches a leader's log again.
    pub confirmed: bool,
    /// Set when this server learns from a leader that it has lost entries up to this index, even
    /// though storage detected no loss. After a restart, the index is reported as
    /// [`Recovered::lost`].
    pub lost: Option<LogIndex>,
}

impl Record {
    /// Whether nothing needs to be written.
    pub fn is_empty(&self) -> bool {
        self.hard_state.is_none()
            && self.base.is_none()
            && self.truncate_from.is_none()
            && self.entries.is_empty()
            && !self.confirmed
            && self.lost.is_none()
    }
}

/// How much disk space is available for the log. The variants are ordered from least to most space.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub enum DiskSpace {
    /// Only the reserved space is left. The server can persist its term, vote and log base, but
    /// accepts no entries.
    Reserve,
    /// Space is low. There is still room for in-flight entries and for essential entries, such as a
    /// new leader's first entry. New client writes must be rejected.
    Little,
    /// No shortage has been detected.
    #[default]
    Enough,
}

/// A snapshot's metadata.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SnapshotMeta {
    /// The last entry that the snapshot covers (`lastIncludedIndex`, `lastIncludedTerm`).
    pub last: EntryId,
    /// The membership as of `last`, encoded by `raft`.
    pub membership: Bytes,
}

/// The state of a group as recovered from storage. The group's process starts from this state.
///
/// Invariants: `base <= last` always holds. If there is a snapshot, then `base <= snapshot.last`,
/// and the log either contains the entry `snapshot.last` or begins right after it. `tail` is
/// contiguous, ends at `last` and contains no damaged entries.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Recovered {
    /// The latest hard state.
    pub hard_state: HardState,
    /// The highest write mark used so far. New marks continue from it.
    pub mark: WriteMark,
    /// The newest finished snapshot, and the size of its content in bytes.
    pub snapshot: Option<(SnapshotMeta, u64)>,
    /// The log begins after this entry.
    pub base: EntryId,
    /// The first entry of each term, in order. The term of any entry in the log can be derived from
    /// this list.
    pub term_starts: Vec<EntryId>,
    /// The last entry of the log, or `base` if it is empty.
    pub last: EntryId,
    /// The most recent entries, up to the memory limit.
    pub tail: Vec<Entry>,
    /// All membership entries after `base` (index and data), oldest first.
    pub memberships: Vec<(LogIndex, Bytes)>,
    /// The indexes of entries with damaged data, in ascending order. All of these entries come
    /// after the snapshot, and their terms are known.
    pub damaged: Vec<LogIndex>,
    /// If set, entries after `last` were lost along with their metadata. The value is an upper
    /// bound on their indexes. Some of the lost entries may have been acknowledged.
    pub lost: Option<LogIndex>,
}

impl Recovered {
    /// Whether no entries are damaged or lost.
    pub fn is_whole(&self) -> bool {
        self.damaged.is_empty() && self.lost.is_none()
    }
}

macro_rules! number {
    ($($name:ident)*) => {$(
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }
        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }
    )*};
}
number!(Term LogIndex WriteMark);

impl fmt::Display for EntryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.index, self.term)
    }
}

impl fmt::Debug for EntryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Formats an entry as `17@3 command 112 B`.
impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            EntryKind::Noop => return write!(f, "{} noop", self.id),
            EntryKind::Command => "command",
            EntryKind::Membership => "membership",
        };
        write!(f, "{} {kind} {} B", self.id, self.data.len())
    }
}
