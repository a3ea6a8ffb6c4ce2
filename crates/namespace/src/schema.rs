//! The tables of the namespace. Each function returns a prefix of keys, and its comment names the rest of the key.
//! Snapshots contain the rows as they are, so numbers and encodings must not change within a format version.

use crate::codec::{fields, variants};
use crate::command::Outcome;
use crate::extent::{Chunk, ChunkId, Extent};
use crate::inode::Inode;
use crate::query::Trashed;
use crate::store::Key;

/// The parent of the root directory, whose name is empty.
pub(crate) const ABOVE_ROOT: u64 = 0;

/// The digest omits this table, because the wording of errors may differ between releases.
pub(crate) const OUTCOMES: usize = 15;

/// Name: a current directory entry.
pub(crate) fn entries(directory: u64) -> Key<Inode> {
    Key::table(0).number(directory)
}

/// Name, epoch of its replacement: an old entry that a snapshot can see.
pub(crate) fn old_entries(directory: u64) -> Key<Inode> {
    Key::table(1).number(directory)
}

/// Epoch: the directory must stay readable as of that epoch.
pub(crate) fn pins(directory: u64) -> Key<()> {
    Key::table(2).number(directory)
}

/// Name: the directory's attributes at the time of a snapshot, and the snapshot's epoch.
pub(crate) fn snapshots(directory: u64) -> Key<(Inode, u64)> {
    Key::table(3).number(directory)
}

/// Position in the file at which the extent ends: the extent.
pub(crate) fn extents(content: u64) -> Key<Extent> {
    Key::table(4).number(content)
}

/// The number of entries that refer to a content, minus one. The row is absent if that is zero.
pub(crate) fn shares(content: u64) -> Key<u64> {
    Key::table(5).number(content)
}

/// Writer: the sequence number and position of its latest record.
pub(crate) fn writers(file: u64) -> Key<(u64, u64)> {
    Key::table(6).number(file)
}

/// Id: a chunk.
pub(crate) fn chunks() -> Key<Chunk> {
    Key::table(7)
}

/// Offset in the chunk, then the key in [`extents`]: the length of an extent. Compaction uses this index.
pub(crate) fn uses(chunk: ChunkId) -> Key<u32> {
    Key::table(8).number(chunk.0)
}

/// Id: a trash entry.
pub(crate) fn trash() -> Key<Trashed> {
    Key::table(9)
}

/// Trash entries at or below `path`. Key suffix: the rest of the path and the inverted id. Value: the deleting user.
pub(crate) fn trash_below(path: &str) -> Key<String> {
    Key::table(10).bytes(path.trim_end_matches('/')).bytes("/")
}

/// Time of expiry, id: a trash entry exists.
pub(crate) fn expiries() -> Key<()> {
    Key::table(11)
}

/// Height in the stack: unfinished garbage collection.
pub(crate) fn garbage() -> Key<Garbage> {
    Key::table(12)
}

/// Client: the sequence number and the serial number of its latest request.
pub(crate) fn clients() -> Key<(u64, u64)> {
    Key::table(13)
}

/// Serial number of a client's latest request: the client.
pub(crate) fn clients_by_age() -> Key<u64> {
    Key::table(14)
}

/// The outcome of a client's latest request.
pub(crate) fn outcome(client: u64) -> Key<Outcome> {
    Key::table(OUTCOMES).number(client)
}

/// Rows that must be freed.
#[derive(Debug)]
pub(crate) enum Garbage {
    /// The entries of a deleted directory.
    Entries(u64),
    /// The extents of an unused content.
    Extents(u64),
    /// The writers of a deleted file.
    Writers(u64),
    /// The old entries, from the key suffix `start` on, that no pin of the directory can see.
    OldEntries { directory: u64, start: Vec<u8> },
    /// Expunged trash entries.
    Trash(Expunge),
}
variants!(Garbage:
    1 Entries(directory), 2 Extents(content), 3 Writers(file), 4 OldEntries { directory, start },
    5 Trash(expunge),
);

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
fields!(Expunge: path, user, id_max, start);

/// The state outside the tables.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Counters {
    /// The latest id of an inode, a content or a trash entry.
    pub(crate) id: u64,
    /// The latest chunk id.
    pub(crate) chunk: u64,
    /// The current epoch. It is greater than that of any pin.
    pub(crate) epoch: u64,
    /// The latest serial number of a request with an id.
    pub(crate) request: u64,
}
fields!(Counters: id, chunk, epoch, request);
