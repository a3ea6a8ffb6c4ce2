//! The commands that are replicated through the log. The variant tags are part of the log format.

use quorate_contracts::wire_format;

use crate::acl::AclChange;
use crate::chunks::Place;
use crate::codec::Ordered;
use crate::error::Error;
use crate::extent::{ChunkId, Extent};
use crate::inode::Inode;
use crate::objects::{ObjectChange, Terms, VersionId};
use crate::stripes::{FragmentHash, Layout};
use crate::xattrs::XattrChange;

/// An authenticated user.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Caller {
    /// The user name. New files are owned by this user.
    pub user: String,
    /// The user's groups.
    pub groups: Vec<String>,
    /// A superuser passes all permission checks.
    pub superuser: bool,
}
wire_format!(Ordered: struct Caller { user, groups, superuser });

impl Caller {
    /// A superuser with this name.
    pub fn superuser(user: &str) -> Self {
        Self { user: user.to_owned(), groups: Vec::new(), superuser: true }
    }
}

/// Identifies a request or a record across retries. A client has at most one call in flight.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CallId {
    /// A random number chosen by the client.
    pub client: u64,
    /// Increases with each new call. Gaps are allowed.
    pub sequence: u64,
}
wire_format!(Ordered: struct CallId { client, sequence });

/// A change to the namespace or the chunk table.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Command {
    /// A change that a user makes at a path.
    Edit(Box<Edit>),
    /// Creates an open chunk. The result is [`Done::Chunk`].
    Allocate { replication: u16 },
    /// Seals chunks, and abandons the open stripes with these fragments. Other ids are skipped.
    Seal { chunks: Vec<ChunkId> },
    /// Moves every extent in the range `from` to the range `to`, as part of compaction. `to` must
    /// be in an open chunk and hold a copy of the data.
    Relocate { from: Extent, to: Extent },
    /// Performs a bounded amount of garbage collection. This includes freeing trash that expired at
    /// or before `unix_ms`.
    Collect { unix_ms: i64 },
    /// Skips 2^32 chunk ids and file ids. This is needed after recovering from an older state,
    /// because the next ids may already be in use.
    SkipIds,
    /// Like `Edit`, for files with any number of extents. Repeat it for as long as it fails with
    /// [`Unfinished`](crate::ErrorKind::Unfinished).
    Step(Box<Edit>),
    /// Keeps the freed chunks with ids less than `below` on disk for a backup. 0 ends its lease.
    Lease { backup: u64, until_ms: i64, below: ChunkId },
    /// Records that a backup has taken its snapshot.
    Mark { backup: u64 },
    /// Examines `count` extents, starting at `first`, and joins those that are adjacent both in their file
    /// and in their chunk.
    Coalesce { first: Place, count: u16 },
    /// Enables the features of cluster level 15. After this command, edits record arrival times and gaps in
    /// the history of keys, and a new directory in the root blocks public ACLs. Chunks with dead bytes are
    /// tracked, and a namespace without data is erasure-coded by default. Repeating the command has no
    /// effect. This variant and all that follow it need cluster level 15.
    Protect { unix_ms: i64 },
    /// Reserves the ids of a sealed chunk's fragments. The result is the first, as [`Done::Chunk`].
    BeginStripe { chunk: ChunkId, layout: Layout },
    /// Switches a chunk to an open stripe, which becomes its current form. The fragments must be durable and
    /// verified.
    CommitStripe { first: ChunkId, hashes: Vec<FragmentHash> },
    /// Switches a chunk from its current stripe back to replicas.
    RetireStripe { first: ChunkId },
    /// Forgets a stripe that has been replaced, or that outlives its chunk.
    DropStripe { first: ChunkId },
    /// Points a bounded number of the extents that start in `ranges` at `extents`, which must be in open chunks
    /// and hold a copy of those ranges. An extent that goes beyond its range is split.
    Move { ranges: Vec<Extent>, extents: Vec<Extent> },
    /// Records that a chunk has dead bytes. This is for dead bytes that were not recorded when an extent was
    /// removed.
    NoteDeadBytes { chunk: ChunkId },
    /// Clears the record that a chunk has dead bytes, if extents cover the whole chunk.
    RecheckDeadBytes { chunk: ChunkId },
}
wire_format!(Ordered: enum Command {
    1 => Edit(edit), 2 => Allocate { replication }, 3 => Seal { chunks }, 4 => Relocate { from, to },
    5 => Collect { unix_ms }, 6 => SkipIds, 7 => Step(edit), 8 => Lease { backup, until_ms, below },
    9 => Mark { backup }, 10 => Coalesce { first, count }, 11 => Protect { unix_ms },
    12 => BeginStripe { chunk, layout }, 13 => CommitStripe { first, hashes }, 14 => RetireStripe { first },
    15 => DropStripe { first }, 16 => Move { ranges, extents }, 17 => NoteDeadBytes { chunk },
    18 => RecheckDeadBytes { chunk },
});

impl From<Edit> for Command {
    fn from(edit: Edit) -> Self {
        Self::Edit(Box::new(edit))
    }
}

/// A change that a user makes at a path. It is applied atomically.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Edit {
    /// If an id is set, a retry has no effect and returns the original outcome.
    pub id: Option<CallId>,
    /// The proposer's wall-clock time.
    pub unix_ms: i64,
    /// The user.
    pub caller: Caller,
    /// An absolute path.
    pub path: String,
    /// The change to make at the path.
    pub change: Change,
}
wire_format!(Ordered: struct Edit { id, unix_ms, caller, path, change });

impl Edit {
    /// Sets the extents of a change that commits an upload. Does nothing for other changes.
    pub fn set_extents(&mut self, uploaded: Vec<Extent>) {
        match &mut self.change {
            Change::Create { extents, .. }
            | Change::Append { extents, .. }
            | Change::Refill { extents, .. }
            | Change::Import { extents, .. } => *extents = uploaded,
            Change::Object(change) | Change::ObjectWith { change, .. } => {
                change.set_extents(uploaded)
            }
            _ => {}
        }
    }
}

/// An operation on a path. The result is `Done::Bool(true)` unless documented otherwise.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Change {
    /// Creates a file from `extents` and assigns it a new file id. The extents must be in open
    /// chunks.
    Create { options: CreateOptions, extents: Vec<Extent> },
    /// Appends `extents`, which must be in open chunks, to a file. The result is
    /// [`Done::Appended`]. Nothing is added if the writer has already appended this `record` or a
    /// later one to the file.
    Append { record: Option<CallId>, extents: Vec<Extent> },
    /// Creates a directory and its missing parents.
    MakeDirectory { mode: Mode },
    /// Moves a file or directory.
    Rename { destination: String, mode: RenameMode },
    /// Moves a file or directory to the trash for `keep_ms`, or frees it if `keep_ms` is 0. Returns
    /// false if the path does not exist.
    Delete { recursive: bool, keep_ms: u64 },
    /// Restores a trash entry. If `id` is not set, the entry most recently deleted from the path is
    /// used. By default the entry is restored to its original path.
    Undelete { id: Option<u64>, destination: Option<String> },
    /// Permanently deletes the caller's trash entries that were originally at or below the path.
    Expunge,
    /// Appends the content of other files, and deletes them.
    Concat { sources: Vec<String> },
    /// Shortens a file.
    Truncate { length: u64 },
    /// Like `Copy`, but the copy of a private S3 object gets the access of its bucket. It occurs only in old
    /// logs.
    Clone { destination: String },
    /// Sets a file's number of replicas. Returns false for a directory.
    SetReplication { replication: u16 },
    /// Sets the owner, the group or both.
    SetOwner { owner: Option<String>, group: Option<String> },
    /// Sets the permission bits and the sticky bit.
    SetPermission { permission: u16 },
    /// Sets the modification time, the access time or both.
    SetTimes { modified_ms: Option<i64>, accessed_ms: Option<i64> },
    /// Changes the access control list.
    SetAcl(AclChange),
    /// Sets a directory's name quota and space quota (bytes times replication). `None` leaves a
    /// quota unchanged, and `Some(None)` removes it.
    SetQuota { names: Option<Option<u64>>, space: Option<Option<u64>> },
    /// Allows or forbids snapshots of a directory.
    AllowSnapshots { allowed: bool },
    /// Creates a read-only snapshot of a directory at `.snapshot/name`, in constant time. The
    /// result is [`Done::Snapshot`].
    CreateSnapshot { name: String },
    /// Renames a snapshot.
    RenameSnapshot { old: String, new: String },
    /// Deletes a snapshot.
    DeleteSnapshot { name: String },
    /// Changes an extended attribute.
    Xattr { name: String, change: XattrChange },
    /// Changes a bucket or its objects.
    Object(Box<ObjectChange>),
    /// Points a bounded number of the restored extents that start in `ranges` at `extents`, which
    /// hold a copy of those ranges.
    Refill { ranges: Vec<Extent>, extents: Vec<Extent> },
    /// Creates a file or an empty directory with the attributes of `inode`, unless the path exists.
    /// The parent's time stays as it is, and quotas are not checked.
    Import { inode: Box<Inode>, extents: Vec<Extent> },
    /// Copies a file by sharing its chunks. The source may be in a snapshot. The copy of a private S3
    /// object is private.
    Copy { destination: String },
    /// Like `Object`, with additional preconditions and options.
    ObjectWith { change: Box<ObjectChange>, terms: Box<Terms> },
}
wire_format!(Ordered: enum Change {
    1 => Create { options, extents }, 2 => Append { record, extents }, 3 => MakeDirectory { mode },
    4 => Rename { destination, mode }, 5 => Delete { recursive, keep_ms }, 6 => Undelete { id, destination },
    7 => Expunge, 8 => Concat { sources }, 9 => Truncate { length }, 10 => Clone { destination },
    11 => SetReplication { replication }, 12 => SetOwner { owner, group }, 13 => SetPermission { permission },
    14 => SetTimes { modified_ms, accessed_ms }, 15 => SetAcl(change), 16 => SetQuota { names, space },
    17 => AllowSnapshots { allowed }, 18 => CreateSnapshot { name }, 19 => RenameSnapshot { old, new },
    20 => DeleteSnapshot { name }, 21 => Xattr { name, change }, 22 => Object(change),
    23 => Refill { ranges, extents }, 24 => Import { inode, extents }, 25 => Copy { destination },
    26 => ObjectWith { change, terms },
});

impl Change {
    /// Wraps a change in a bucket. It uses the oldest variant that can express it, so that older releases can
    /// read the entry.
    pub fn of_object(change: ObjectChange, terms: Terms) -> Self {
        match terms == Terms::default() {
            true => Self::Object(change.into()),
            false => Self::ObjectWith { change: change.into(), terms: terms.into() },
        }
    }

    /// The change in a bucket, if this is one.
    pub fn object(&self) -> Option<&ObjectChange> {
        match self {
            Self::Object(change) | Self::ObjectWith { change, .. } => Some(change),
            _ => None,
        }
    }

    /// Whether the work grows with the extents of existing files, so that it may need
    /// [`Command::Step`].
    pub fn handles_extents(&self) -> bool {
        matches!(
            self,
            Self::Concat { .. }
                | Self::Truncate { .. }
                | Self::Clone { .. }
                | Self::Copy { .. }
                | Self::SetReplication { .. }
        ) || self.object().is_some_and(ObjectChange::copies)
    }
}

/// The permission bits of a new file or directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Mode {
    /// The permission bits with the client's umask applied.
    pub masked: u16,
    /// The permission bits without the umask applied. These are used if the parent has a default
    /// ACL.
    pub unmasked: u16,
}
wire_format!(Ordered: struct Mode { masked, unmasked });

impl From<u16> for Mode {
    fn from(bits: u16) -> Self {
        Self { masked: bits, unmasked: bits }
    }
}

/// How to create a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CreateOptions {
    /// Whether to replace an existing file.
    pub overwrite: bool,
    /// Whether to create missing parents.
    pub parents: bool,
    /// The permission bits.
    pub mode: Mode,
    /// The target number of replicas.
    pub replication: u16,
    /// HDFS's block size. It determines splits and the file checksum, and has no effect on chunks.
    pub block_size: u64,
}
wire_format!(Ordered: struct CreateOptions { overwrite, parents, mode, replication, block_size });

impl Default for CreateOptions {
    fn default() -> Self {
        let mode = Mode::from(0o644);
        Self { overwrite: false, parents: true, mode, replication: 3, block_size: 128 << 20 }
    }
}

/// How a rename treats its destination.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RenameMode {
    /// Moves the source into the destination if that is a directory. Returns false if the new name
    /// is taken or is inside the source.
    Into,
    /// The destination is the new name, and must not exist.
    Exact,
    /// Like `Exact`, but replaces a file or an empty directory.
    Overwrite,
    /// Like `Exact`, but the source must have this file id. The rename also succeeds if the
    /// destination already has that id, so it is always safe to retry.
    Repeatable(u64),
}
wire_format!(Ordered: enum RenameMode { 1 => Into, 2 => Exact, 3 => Overwrite, 4 => Repeatable(id) });

/// The result of a command that was not refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Done {
    /// Whether the change took place.
    Bool(bool),
    /// A chunk was allocated.
    Chunk(ChunkId),
    /// A snapshot was taken at this wall-clock time.
    Snapshot(i64),
    /// The bytes are in the file.
    Appended {
        /// The offset of the bytes in the file. For a duplicate, this is the position of the
        /// writer's latest record.
        offset: u64,
        /// Whether the record had been appended before.
        duplicate: bool,
    },
    /// A version of an object was added, changed or deleted.
    Version {
        /// The version's id.
        id: VersionId,
        /// Whether it is a delete marker.
        is_marker: bool,
    },
}
wire_format!(Ordered: enum Done {
    1 => Bool(value), 2 => Chunk(id), 3 => Appended { offset, duplicate }, 4 => Snapshot(unix_ms),
    5 => Version { id, is_marker },
});

/// The result of a command. A command that fails does not change any file.
pub type Outcome = Result<Done, Error>;

/// The default outcome of a successful command.
pub(crate) const DONE: Outcome = Ok(Done::Bool(true));
