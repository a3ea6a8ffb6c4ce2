//! Namespace queries and their answers. Long answers are paginated.

use bytes::Bytes;
use quorate_contracts::wire_format;

use crate::codec::Ordered;
use crate::command::{CallId, Caller, Change, Done, Edit};
use crate::extent::{ChunkId, Extent};
use crate::inode::Inode;
use crate::objects::{ObjectAnswer, ObjectQuery};

/// A user's query about a path.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Query {
    /// The user.
    pub caller: Caller,
    /// An absolute path, which may contain a `.snapshot` component.
    pub path: String,
    /// What to read.
    pub ask: QueryKind,
}
wire_format!(Ordered: struct Query { caller, path, ask });

impl Query {
    /// Asks whether a `Create` or `Append` would be accepted, before its bytes are uploaded.
    pub fn admit(edit: &Edit) -> Self {
        let ask = QueryKind::Admit { id: edit.id, change: edit.change.clone() };
        Self { caller: edit.caller.clone(), path: edit.path.clone(), ask }
    }

    /// The query for the page that follows `answer`, if there is one.
    pub fn next_page(&self, answer: &Answer) -> Option<Self> {
        let ask = match answer {
            Answer::Listing { entries, remaining: 1.. } => {
                QueryKind::List { after: entries.last()?.0.clone() }
            }
            Answer::Walked { next, .. } => QueryKind::Walk { after: next.clone()? },
            Answer::Slice(slice) => slice.rest()?,
            _ => return None,
        };
        Some(Self { caller: self.caller.clone(), path: self.path.clone(), ask })
    }
}

/// What to read at a path.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum QueryKind {
    /// Returns [`Answer::Status`].
    Status,
    /// Returns [`Answer::Status`] with the subtree's usage totals. For a directory, the caller must
    /// have permission to list it.
    Summary,
    /// Returns [`Answer::Status`] if the caller has these `rwx` permissions.
    Access { bits: u8 },
    /// Returns an [`Answer::Listing`] of the names that sort after `after`. Listing a file returns
    /// a single entry with an empty name.
    List { after: String },
    /// Returns an [`Answer::Slice`] of a byte range, truncated at the end of the file. If `file_id`
    /// is set and does not match, the file is reported as not found.
    Read { offset: u64, length: u64, file_id: Option<u64> },
    /// Returns [`Answer::Trash`] with the entries that the caller deleted at or below the path.
    Trash,
    /// Returns [`Answer::Walked`] with the files at or below the path, in depth-first order.
    /// `after` is empty for the first page.
    Walk { after: String },
    /// Returns [`Answer::Admitted`] or [`Answer::Repeated`]. See [`Query::admit`].
    Admit { id: Option<CallId>, change: Change },
    /// Returns [`Answer::Object`].
    Object(Box<ObjectQuery>),
    /// Like `Object`, if the bucket's policy has this digest.
    ObjectUnder { policy: Bytes, ask: Box<ObjectQuery> },
}
wire_format!(Ordered: enum QueryKind {
    1 => Status, 2 => Summary, 3 => Access { bits }, 4 => List { after }, 5 => Read { offset, length, file_id },
    6 => Trash, 7 => Walk { after }, 8 => Admit { id, change }, 9 => Object(ask),
    10 => ObjectUnder { policy, ask },
});

/// The answer to a query.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Answer {
    /// The attributes of the file or directory.
    Status(Inode),
    /// Up to 1,000 entries, sorted by name. `remaining` is the number of further entries, capped at
    /// one page.
    Listing { entries: Vec<(String, Inode)>, remaining: u64 },
    /// A part of a file.
    Slice(Slice),
    /// Up to 10,000 trash entries, newest first.
    Trash(Vec<Trashed>),
    /// One page of files, and the position of the next page.
    Walked { files: Vec<WalkedFile>, next: Option<String> },
    /// The upload can start, and must use chunks with this replication factor.
    Admitted { replication: u16 },
    /// The request has been applied before, so nothing needs to be uploaded.
    Repeated(Done),
    /// The answer about a bucket or its objects.
    Object(ObjectAnswer),
}
wire_format!(Ordered: enum Answer {
    1 => Status(inode), 2 => Listing { entries, remaining }, 3 => Slice(slice), 4 => Trash(entries),
    5 => Walked { files, next }, 6 => Admitted { replication }, 7 => Repeated(done), 8 => Object(answer),
});

/// A range of bytes in a file.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Slice {
    /// The file's id.
    pub file_id: u64,
    /// The length of the whole file.
    pub file_length: u64,
    /// The file's HDFS block size.
    pub block_size: u64,
    /// The start of the range.
    pub offset: u64,
    /// The length of the range.
    pub length: u64,
    /// The extents that hold the data, starting at `offset`. If the range has more than 16,384
    /// extents, [`Query::next_page`] gives the rest.
    pub extents: Vec<Extent>,
}
wire_format!(Ordered: struct Slice { file_id, file_length, block_size, offset, length, extents });

impl Slice {
    fn rest(&self) -> Option<QueryKind> {
        let covered = Extent::total(&self.extents);
        let offset = self.offset + covered;
        let length = self.length - covered;
        (length > 0).then_some(QueryKind::Read { offset, length, file_id: Some(self.file_id) })
    }
}

/// A deleted file or directory that can still be restored.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Trashed {
    /// Identifies the entry. Later deletions have greater ids.
    pub id: u64,
    /// The original path.
    pub path: String,
    /// The user who deleted the file or directory. Only this user and superusers see the entry.
    pub user: String,
    /// The time of deletion.
    pub deleted_ms: i64,
    /// When the entry will be freed.
    pub expires_ms: i64,
    /// The attributes of the deleted file or directory.
    pub inode: Inode,
}
wire_format!(Ordered: struct Trashed { id, path, user, deleted_ms, expires_ms, inode });

/// A file and its chunks, for `fsck`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WalkedFile {
    /// The absolute path.
    pub path: String,
    /// The number of bytes.
    pub length: u64,
    /// The target number of replicas.
    pub replication: u16,
    /// The ids of the file's chunks, sorted and without duplicates.
    pub chunks: Vec<ChunkId>,
}
wire_format!(Ordered: struct WalkedFile { path, length, replication, chunks });
