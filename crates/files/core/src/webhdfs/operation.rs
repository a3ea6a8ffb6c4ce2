//! The interface to the server, which supplies a request's context and performs the resulting
//! operation.

use quorate_contracts::NodeId;
use quorate_namespace::{Caller, CreateOptions, Edit, Query};

use crate::webhdfs::response::Response;
use crate::webhdfs::xattrs::XattrsReply;

/// The settings of a node that affect requests.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The default replication factor for new files.
    pub replication: u16,
    /// How long deleted files stay in the trash. A value of 0 disables the trash.
    pub trash_ms: u64,
}

impl Default for Settings {
    fn default() -> Self {
        Self { replication: CreateOptions::default().replication, trash_ms: 3 * 24 * 3_600_000 }
    }
}

/// What the server knows about a request, besides its method and target.
#[derive(Debug)]
pub struct Context<'a> {
    /// The authenticated user.
    pub caller: Caller,
    /// The current wall-clock time.
    pub unix_ms: i64,
    /// Whether the client uses HTTPS.
    pub tls: bool,
    /// The `Host` header, or else the socket's local address. Redirects use this address, because
    /// the client has already reached the server through it. A voter may put a worker's address here.
    pub host: &'a str,
    /// The node's settings.
    pub settings: &'a Settings,
}

/// The operation that the server must perform. Any [`quorate_namespace::Error`] converts into the
/// [`Response`] to send.
#[derive(Debug)]
pub enum Operation {
    /// Send this reply without waiting for a body.
    Respond(Response),
    /// Run the query, and pass its result to [`QueryReply::reply`].
    Query(Query, QueryReply),
    /// Run the query and fetch all its pages. Pass each answer to a [`Listing`](crate::webhdfs::Listing).
    List(Query),
    /// Apply the edit, and pass its outcome to [`EditReply::reply`].
    Edit(Edit, EditReply),
    /// Store the body, set the edit's extents, and continue as for `Edit`. Use [`Query::admit`] to
    /// detect errors before the upload.
    Upload(Edit, EditReply),
    /// Like `Upload`, but the body is a single record of limited size.
    Record(Edit, EditReply),
    /// Run the query, pass its result to [`opened`](crate::webhdfs::opened), and send the bytes of the slice.
    Open(Query),
    /// Like `Open`, but pass the bytes to a [`Checksum`](crate::webhdfs::Checksum).
    Checksum(Query),
    /// Run the query, and pass the slice and the locations of its chunks to [`LocationsReply::reply`].
    Locations(Query, LocationsReply),
    /// Send the chunkserver status and the repair progress.
    Health,
    /// Send [`Response::capacity`].
    Capacity,
    /// Fetch all pages of the query, and report the under-replicated chunks.
    Fsck(Query),
    /// Run the query, verify this node's replica of the slice's first chunk, and send the result.
    CheckReplica(Query, NodeId),
    /// Run the query, which plans a page of a rewind, and send [`Response::rewound`].
    PlanRewind(Query),
    /// Like `PlanRewind`, but also apply the steps.
    Rewind(Query),
    /// Start or stop draining a node. The caller is a superuser.
    Drain {
        /// The chunkserver.
        node: NodeId,
        /// Whether to stop draining.
        cancel: bool,
    },
}

/// The form of the reply to a query.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum QueryReply {
    /// The given redirect, which is sent only if the file exists and the offset is valid.
    Redirect(Box<(Query, Response)>),
    /// No body.
    Empty,
    /// `FileStatus`.
    Status,
    /// `DirectoryListing`.
    Batch,
    /// `DirectoryListing`, with the `ContentSummary` of each directory that this user may list.
    BatchWithTotals(Box<Caller>),
    /// `XAttrs` or `XAttrNames`.
    Xattrs(Box<XattrsReply>),
    /// `ContentSummary`.
    Summary,
    /// `QuotaUsage`.
    Quota,
    /// `AclStatus`.
    Acl,
    /// `Trash`.
    Trash,
}

/// The form of the reply to an edit.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum EditReply {
    /// No body.
    Empty,
    /// `boolean`.
    Boolean,
    /// `boolean`, which is false if the path does not exist.
    BooleanIfFound,
    /// Status 201 with this `Location` header.
    Created(String),
    /// The `Path` of a snapshot of this directory. If the client gave no name, one is derived from
    /// the outcome, so a retry gets the same name.
    Snapshot(String, Option<String>),
    /// `Record`.
    Record,
}

/// The form of a reply that lists chunk locations.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LocationsReply {
    /// `BlockLocations`.
    Blocks,
    /// `BlockLocations` with the ids of nodes and chunks.
    BlocksWithIds,
    /// `LocatedBlocks`, which Hadoop 3.3 asks for.
    Located,
}
