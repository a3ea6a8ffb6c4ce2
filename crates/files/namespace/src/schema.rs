//! The tables of the namespace. Each function returns a key prefix, and its comment describes the
//! rest of the key. Snapshots contain the raw rows, so table numbers and encodings must not change
//! within a format version.

use quorate_contracts::wire_format;

use crate::codec::Ordered;
use crate::command::Outcome;
use crate::drafts::Draft;
use crate::extent::{Chunk, ChunkId, Extent};
use crate::inode::Inode;
use crate::query::Trashed;
use crate::store::Key;
use crate::stripes::{FragmentHash, Stripe};

/// The id of the root directory's virtual parent. The root is stored there under an empty name.
pub(crate) const ABOVE_ROOT: u64 = 0;

/// The number of tables that precede those of recent requests.
pub(crate) const DATA_TABLES: usize = 13;

/// The digest omits this table, because the wording of errors may differ between releases.
pub(crate) const OUTCOMES: usize = 15;

/// A directory's current entries, keyed by name.
pub(crate) fn entries(directory: u64) -> Key<Inode> {
    Key::table(0).number(directory)
}

/// Old entries that are still visible in a snapshot, keyed by name and by the epoch in which they
/// were replaced.
pub(crate) fn old_entries(directory: u64) -> Key<Inode> {
    Key::table(1).number(directory)
}

/// A directory's pins, keyed by epoch. The directory's state at each pinned epoch must remain
/// readable.
pub(crate) fn pins(directory: u64) -> Key<()> {
    Key::table(2).number(directory)
}

/// A directory's snapshots, keyed by name. Each row holds the directory's attributes at the time of
/// the snapshot, and the snapshot's epoch.
pub(crate) fn snapshots(directory: u64) -> Key<(Inode, u64)> {
    Key::table(3).number(directory)
}

/// The extents of a file's content, keyed by the file offset at which each ends.
pub(crate) fn extents(content: u64) -> Key<Extent> {
    all_extents().number(content)
}

/// The extents of all contents, keyed by content and as in [`extents`].
pub(crate) fn all_extents() -> Key<Extent> {
    Key::table(4)
}

/// The reference count of an extent list, minus one. The row is absent if there is only one
/// reference.
pub(crate) fn shares(content: u64) -> Key<u64> {
    Key::table(5).number(content)
}

/// Each writer's latest record, keyed by writer.
pub(crate) fn writers(file: u64) -> Key<LatestRecord> {
    Key::table(6).number(file)
}

/// All chunks, keyed by id.
pub(crate) fn chunks() -> Key<Chunk> {
    Key::table(7)
}

/// An index of the extents in a chunk, used by compaction. The key is the extent's offset in the
/// chunk, followed by its key in [`extents`]. The value is the extent's length.
pub(crate) fn uses(chunk: ChunkId) -> Key<u32> {
    Key::table(8).number(chunk.0)
}

/// Trash entries, keyed by id.
pub(crate) fn trash() -> Key<Trashed> {
    Key::table(9)
}

/// Trash entries at or below `path`, keyed by the rest of the path and the inverted id. The value
/// is the user who deleted the entry.
pub(crate) fn trash_below(path: &str) -> Key<String> {
    Key::table(10).bytes(path.trim_end_matches('/')).bytes("/")
}

/// An index of trash entries, keyed by expiry time and id.
pub(crate) fn expiries() -> Key<()> {
    Key::table(11)
}

/// Unfinished garbage collection tasks, keyed by position in the stack.
pub(crate) fn garbage() -> Key<Garbage> {
    Key::table(12)
}

/// Each client's latest request, keyed by client.
pub(crate) fn clients() -> Key<LatestRequest> {
    Key::table(13)
}

/// Clients, keyed by the serial number of their latest request.
pub(crate) fn clients_by_age() -> Key<u64> {
    Key::table(14)
}

/// The outcome of a client's latest request.
pub(crate) fn outcome(client: u64) -> Key<Outcome> {
    Key::table(OUTCOMES).number(client)
}

/// The drafts of unfinished edits, keyed by a hash of the edit.
pub(crate) fn drafts() -> Key<Draft> {
    Key::table(16)
}

/// The first field of each row of [`drafts`].
pub(crate) fn draft_expiries() -> Key<i64> {
    Key::table(16)
}

/// The leases of running backups, keyed by backup: the expiry, and the first chunk id not covered.
pub(crate) fn leases() -> Key<(i64, ChunkId)> {
    Key::table(17)
}

/// The ids of recent backups, keyed by consecutive numbers.
pub(crate) fn marks() -> Key<u64> {
    Key::table(18)
}

/// The backup that the namespace was restored from, and its next chunk id.
pub(crate) fn origin() -> Key<(u64, ChunkId)> {
    Key::table(19).number(0)
}

/// The time of the first [`Command::Protect`](crate::Command::Protect).
pub(crate) fn protected_since() -> Key<i64> {
    Key::table(19).number(1)
}

/// Exists if chunks are coded unless a setting says otherwise.
pub(crate) fn codes_by_default() -> Key<()> {
    Key::table(19).number(2)
}

/// All stripes, keyed by chunk and first fragment.
pub(crate) fn stripes() -> Key<Stripe> {
    Key::table(19).number(3)
}

/// The first fragment and the chunk of each stripe, keyed by its last fragment.
pub(crate) fn fragments() -> Key<(ChunkId, ChunkId)> {
    Key::table(19).number(4)
}

/// The hashes of a committed stripe's fragments.
pub(crate) fn fragment_hashes(first: ChunkId) -> Key<Vec<FragmentHash>> {
    Key::table(19).number(5).number(first.0)
}

/// Since when a chunk may have had dead bytes.
pub(crate) fn dead_bytes_since(chunk: ChunkId) -> Key<u64> {
    Key::table(19).number(6).number(chunk.0)
}

/// An index of [`dead_bytes_since`], keyed by time and chunk.
pub(crate) fn dead_bytes_by_age() -> Key<()> {
    Key::table(19).number(7)
}

/// Rows that must be freed.
#[derive(Debug)]
pub(crate) enum Garbage {
    /// The entries of a deleted directory.
    Entries(u64),
    /// An extent list that is no longer referenced.
    Extents(u64),
    /// The writers of a deleted file.
    Writers(u64),
    /// A directory's old entries that are no longer visible at any pinned epoch. The scan resumes
    /// at the key suffix `start`.
    OldEntries { directory: u64, start: Vec<u8> },
    /// Expunged trash entries.
    Trash(Expunge),
}
wire_format!(Ordered: enum Garbage {
    1 => Entries(directory), 2 => Extents(content), 3 => Writers(file), 4 => OldEntries { directory, start },
    5 => Trash(expunge),
});

/// Selects trash entries.
#[derive(Debug)]
pub(crate) struct Expunge {
    pub(crate) path: String,
    /// `None` selects the entries of all users.
    pub(crate) user: Option<String>,
    /// Entries with greater ids were deleted after the request, and are kept.
    pub(crate) id_max: u64,
    /// The key suffix at which to continue.
    pub(crate) start: Vec<u8>,
}
wire_format!(Ordered: struct Expunge { path, user, id_max, start });

/// The state outside the tables.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Counters {
    /// The last id assigned to an inode, an extent list or a trash entry.
    pub(crate) id: u64,
    /// The latest chunk id.
    pub(crate) chunk: u64,
    /// The current epoch. It is greater than every pinned epoch.
    pub(crate) epoch: u64,
    /// The last serial number assigned to a request. Only requests with an id get one.
    pub(crate) request: u64,
}
wire_format!(Ordered: struct Counters { id, chunk, epoch, request });

pub(crate) struct LatestRecord {
    pub(crate) sequence: u64,
    /// The record's position in the file.
    pub(crate) offset: u64,
}

wire_format!(Ordered: struct LatestRecord { sequence, offset });

pub(crate) struct LatestRequest {
    /// The number that the client gave the request.
    pub(crate) sequence: u64,
    /// The request's position among the requests of all clients.
    pub(crate) serial: u64,
}

wire_format!(Ordered: struct LatestRequest { sequence, serial });
