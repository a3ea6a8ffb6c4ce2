//! The commands in the coordination group's log, and their outcomes and events.
//!
//! The server that holds the client's connection encodes each [`Command`] once. A command carries
//! every nondeterministic input: the wall-clock time, the session password and the caller's
//! identities. ACLs and versions are checked when the command is applied.
//!
//! **FIFO client order (ZK-6).** Every [`Body::Attach`] increments the session's attachment number.
//! Within an attachment, writes have consecutive sequence numbers that start at 1. A write is
//! applied only if it has the next expected number. This filters out duplicate commands
//! ([`Outcome::Duplicate`]), out-of-order commands ([`Outcome::Gap`]) and commands from an older
//! attachment ([`Outcome::Moved`]).

use std::sync::Arc;

use bytes::Bytes;
use quorate_contracts::{NodeId, Proposal, RequestId, load};

use crate::limits::Limit;

/// A session id, which is never 0. The top byte is the id of the server that created the session.
/// The other bytes come from the zxid at which it was created, so ids stay unique across restarts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct SessionId(pub i64);

/// Counts how many times a session has attached to a server, starting at 1.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Attachment(pub u64);

/// A ZooKeeper transaction id. It equals the log index plus an offset that is stored in the
/// replicated state.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Zxid(pub i64);

impl Zxid {
    /// The placeholder that is used if the zxid of an event is unknown.
    pub const UNKNOWN: Self = Self(-1);
}

/// An authenticated identity or the subject of an ACL entry, such as `digest` `bob:hash` or `ip` `10.0.0.1`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Identity {
    /// The scheme: `world`, `digest`, `ip`, `x509`, `sasl` or `super`.
    pub scheme: String,
    /// The id within the scheme.
    pub id: String,
}

impl Identity {
    /// The identity that bypasses all ACLs.
    pub(crate) fn superuser() -> Self {
        Self { scheme: "super".into(), id: String::new() }
    }
}

/// One entry of an access control list.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct AclEntry {
    /// A bit mask of READ (1), WRITE (2), CREATE (4), DELETE (8) and ADMIN (16).
    pub perms: i32,
    /// The identity that has these permissions.
    pub identity: Identity,
}

/// The kind of znode to create. The numbers in parentheses are the flag values in the wire
/// protocol.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CreateMode {
    /// A persistent znode (0).
    Persistent,
    /// An ephemeral znode (1).
    Ephemeral,
    /// A persistent znode with a sequential suffix (2).
    PersistentSequential,
    /// An ephemeral znode with a sequential suffix (3).
    EphemeralSequential,
    /// A container znode (4).
    Container,
    /// A znode with a TTL in milliseconds (5).
    Ttl(i64),
    /// A sequential znode with a TTL in milliseconds (6).
    SequentialTtl(i64),
}

/// A command in the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Command<'a> {
    /// The wall-clock time at the server that received the request, in Unix milliseconds.
    pub unix_ms: i64,
    /// The action to apply.
    pub body: Body<'a>,
}

/// Builds the last entry of a recovered cluster's log. It makes the zxid jump ahead, because clients may
/// have seen the zxids of writes that were lost.
pub fn recovery_entry(node: NodeId, unix_ms: u64) -> Bytes {
    let command = Command { unix_ms: unix_ms as i64, body: Body::JumpZxid };
    Proposal::encode(node, RequestId(0), |out| command.encode(out)).into_data()
}

/// What a command does.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Body<'a> {
    /// Creates a session with attachment number 1. `server` and `nonce` are used to detect a
    /// duplicate command, which would otherwise create an orphaned session.
    CreateSession {
        /// The server that the client is connected to.
        server: NodeId,
        /// The proposal's id.
        nonce: RequestId,
        /// The password required to reattach.
        password: [u8; 16],
        /// The negotiated timeout in milliseconds.
        timeout_ms: u32,
    },
    /// Attaches a session to a server and increments its attachment number. `server` and `nonce` make retries
    /// idempotent.
    Attach {
        /// The session.
        session: SessionId,
        /// The server that the client is connected to.
        server: NodeId,
        /// The proposal's id.
        nonce: RequestId,
        /// The password that the client presented.
        password: [u8; 16],
        /// The newly negotiated timeout in milliseconds.
        timeout_ms: u32,
    },
    /// The next write of a session.
    Write {
        /// The session.
        session: SessionId,
        /// The session's attachment number at the time the write was submitted.
        attachment: Attachment,
        /// The write's sequence number within the attachment, starting at 1.
        sequence: u64,
        /// The caller's authenticated identities, including `ip`. Every caller implicitly has the
        /// identity `world:anyone`.
        identities: Vec<Identity>,
        /// The operation to apply.
        op: Op<'a>,
    },
    /// Deletes a container that has become empty, or a znode whose TTL has expired. The leader
    /// proposes this command, and the condition is checked again when the command is applied.
    Reap {
        /// The znode.
        path: &'a str,
        /// The zxid that created the znode. It distinguishes this znode from one that is created
        /// later at the same path.
        czxid: Zxid,
    },
    /// Updates `/zookeeper/config`. The leader proposes this command when the server list is out of
    /// date.
    Publish {
        /// The new content.
        config: &'a str,
    },
    /// A step of an import or a restore.
    Load(load::Step),
    /// Advances the zxid beyond those of lost writes. The new zxid is derived from the command's timestamp.
    /// Only a recovery logs this.
    JumpZxid,
    /// Expires a session that timed out on the leader. The command has no effect if the session has
    /// reattached in the meantime.
    Expire {
        /// The session.
        session: SessionId,
        /// The session's attachment number when the leader detected the timeout.
        attachment: Attachment,
    },
}

/// A client's write. A `version` of -1 matches any version.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Op<'a> {
    /// Creates a znode (opcodes 1, 15, 19 and 21). The opcode affects only the format of the reply.
    Create {
        /// The path without the sequential suffix.
        path: &'a str,
        /// The data. `None` represents null, which the protocol distinguishes from empty data.
        data: Option<&'a [u8]>,
        /// The access control list as the client sent it.
        acl: Vec<AclEntry>,
        /// The kind of znode.
        mode: CreateMode,
    },
    /// Deletes a znode (opcode 2).
    Delete {
        /// The znode.
        path: &'a str,
        /// The expected version.
        version: i32,
    },
    /// Sets a znode's data (opcode 5).
    SetData {
        /// The znode.
        path: &'a str,
        /// The new data.
        data: Option<&'a [u8]>,
        /// The expected version.
        version: i32,
    },
    /// Sets a znode's ACL (opcode 7).
    SetAcl {
        /// The znode.
        path: &'a str,
        /// The new ACL.
        acl: Vec<AclEntry>,
        /// The expected ACL version (`aversion`).
        version: i32,
    },
    /// Checks a znode's version as part of a multi (opcode 13).
    Check {
        /// The znode.
        path: &'a str,
        /// The expected version.
        version: i32,
    },
    /// A create operation with invalid flags. In a multi, it fails only after the preceding
    /// operations have been checked.
    BadFlags,
    /// A placeholder for a write that the leader has refused. Applying it fails with the limit's error.
    Refused(Limit),
    /// Applies several operations atomically (opcode 14).
    Multi(Vec<Op<'a>>),
    /// Waits until all previously committed writes have been applied, without changing anything
    /// (opcode 9).
    Sync {
        /// The path, which is echoed in the reply.
        path: &'a str,
    },
    /// Closes the session (opcode -11).
    CloseSession,
}

/// The result of applying a command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// The session was created, with attachment number 1.
    SessionCreated {
        /// The new session's id.
        session: SessionId,
    },
    /// The session is now attached to the server that proposed the command.
    Attached {
        /// The new attachment number.
        attachment: Attachment,
    },
    /// The session does not exist, or the password is wrong.
    AttachRefused,
    /// The write was executed or rejected. In both cases, its sequence number has been used up.
    Done(Result<OpReply, ErrorCode>),
    /// This write or session creation has already been applied. Nothing was changed.
    Duplicate,
    /// A write with an earlier sequence number is missing and may still arrive. Nothing was
    /// changed.
    Gap,
    /// The session has reattached since the write was submitted. Nothing was changed.
    Moved,
    /// The session does not exist. Nothing was changed.
    SessionExpired,
    /// Whether the command expired the session.
    Expired(bool),
    /// `/zookeeper/config` is up to date.
    Published,
    /// The zxids have moved ahead.
    Jumped,
    /// Whether the znode was deleted.
    Reaped(bool),
    /// The answer to a step of an import or a restore.
    Loaded(Box<load::Reply>),
}

/// The reply to a successful write.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum OpReply {
    /// A znode was created.
    Created {
        /// The new znode's path, including any sequential suffix.
        path: String,
        /// The new znode's Stat.
        stat: Stat,
    },
    /// A delete or check succeeded.
    Nothing,
    /// The new Stat after setData or setACL.
    Stat(Stat),
    /// The path that was synced.
    Synced(String),
    /// The result of a multi. It contains one reply per operation on success, and otherwise
    /// identifies the failed operation and its error. In both cases, the error code in the reply
    /// header is 0.
    Multi(Result<Vec<OpReply>, MultiFailure>),
}

/// Describes a multi that failed and therefore changed nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MultiFailure {
    /// The zero-based index of the operation that failed.
    pub at: usize,
    /// The number of operations in the multi.
    pub ops: usize,
    /// The error of the failed operation.
    pub error: ErrorCode,
}

/// A znode's Stat. The fields have the same order and widths as in the protocol.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Stat {
    /// The transaction that created the znode.
    pub czxid: Zxid,
    /// The transaction that last changed the znode's data.
    pub mzxid: Zxid,
    /// The creation time, in Unix milliseconds.
    pub ctime: i64,
    /// The time of the last change to the data.
    pub mtime: i64,
    /// The number of changes to the znode's data.
    pub version: i32,
    /// The number of times that a child was created or deleted. This equals twice the number of
    /// children ever created, minus the current number of children.
    pub cversion: i32,
    /// The number of changes to the znode's ACL.
    pub aversion: i32,
    /// The session that owns the znode, or 0 if the znode is not ephemeral.
    pub ephemeral_owner: i64,
    /// The length of the data in bytes.
    pub data_length: i32,
    /// The current number of children.
    pub num_children: i32,
    /// The transaction that last created or deleted a child.
    pub pzxid: Zxid,
}

/// The error codes that a server can send to a client (`KeeperException`).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[repr(i32)]
#[expect(missing_docs, reason = "the names are ZooKeeper's own")]
pub enum ErrorCode {
    RuntimeInconsistency = -2,
    Marshalling = -5,
    Unimplemented = -6,
    OperationTimeout = -7,
    BadArguments = -8,
    NewConfigNoQuorum = -13,
    ReconfigInProgress = -14,
    NoNode = -101,
    NoAuth = -102,
    BadVersion = -103,
    NoChildrenForEphemerals = -108,
    NodeExists = -110,
    NotEmpty = -111,
    SessionExpired = -112,
    InvalidAcl = -114,
    AuthFailed = -115,
    SessionMoved = -118,
    NotReadOnly = -119,
    NoWatcher = -121,
    ReconfigDisabled = -123,
    QuotaExceeded = -125,
    Throttled = -127,
}

/// A state change that affects watches or connections. The events of a transaction are listed in
/// the order in which watchers must receive them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    /// A znode was created.
    Created {
        /// The znode.
        path: String,
        /// The znode's ACL.
        acl: AclList,
    },
    /// A znode was deleted.
    Deleted {
        /// The znode.
        path: String,
        /// The ACL that the znode had.
        acl: AclList,
    },
    /// A znode's data was set.
    DataChanged {
        /// The znode.
        path: String,
        /// The znode's ACL.
        acl: AclList,
    },
    /// A child was created or deleted.
    ChildrenChanged {
        /// The parent.
        path: String,
        /// The parent's ACL.
        acl: AclList,
    },
    /// A session was closed or has expired.
    SessionEnded {
        /// The session.
        session: SessionId,
        /// True if the session expired rather than being closed.
        expired: bool,
    },
    /// A session was attached to a server, so its connections to other servers are now stale.
    SessionAttached {
        /// The session.
        session: SessionId,
        /// The session's new server.
        server: NodeId,
        /// The new attachment number.
        attachment: Attachment,
    },
}

/// An access control list, shared by all znodes that use it.
pub type AclList = Arc<[AclEntry]>;
