//! The service's requests and replies, expressed in the API's message types.

use bytes::Bytes;
use quorate_contracts::{ClusterId, NodeId, RequestId};

use crate::command::{AuthChange, Caller, Tag};
use crate::messages::etcdserverpb as pb;
use crate::store::is_read_only;
use crate::{ClientId, Held, Limits, Refusal};

/// Identifies a call. The driver assigns ids and never reuses them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct CallId(pub u64);

/// Identifies a watch or keep-alive stream. The driver assigns ids and never reuses them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct StreamId(pub u64);

/// The client's credentials and options for a call, mostly from gRPC metadata.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Context {
    /// The client's auth token.
    pub token: Option<Token>,
    /// The user named in the client's TLS certificate. This identity is used if the call has no
    /// token.
    pub certified: Option<String>,
    /// Identifies the call for deduplication, so that it takes effect only once.
    pub tag: Option<Tag>,
    /// Whether the call should fail if the server has no leader.
    pub requires_leader: bool,
    /// The caller's grants, if the cluster has users of its own (in addition to etcd's).
    pub rights: Option<std::sync::Arc<super::Rights>>,
}

/// An auth token presented by a client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Token {
    /// An opaque token that the server must look up.
    Secret(String),
    /// The identity from a signed token, which the driver has verified.
    Signed(Caller),
}

/// A unary request.
#[derive(Clone, PartialEq, Debug)]
#[expect(missing_docs, reason = "each is the API's request of that name")]
pub enum Request {
    Range(pb::RangeRequest),
    Put(pb::PutRequest),
    DeleteRange(pb::DeleteRangeRequest),
    Txn(pb::TxnRequest),
    Compact(pb::CompactionRequest),
    LeaseGrant(pb::LeaseGrantRequest),
    LeaseRevoke(pb::LeaseRevokeRequest),
    LeaseTimeToLive(pb::LeaseTimeToLiveRequest),
    LeaseLeases(pb::LeaseLeasesRequest),
    Alarm(pb::AlarmRequest),
    Hash(pb::HashRequest),
    HashKv(pb::HashKvRequest),
    AuthStatus(pb::AuthStatusRequest),
    Authenticate(pb::AuthenticateRequest),
    AuthChange(AuthChange),
    UserGet(pb::AuthUserGetRequest),
    UserList(pb::AuthUserListRequest),
    RoleGet(pb::AuthRoleGetRequest),
    RoleList(pb::AuthRoleListRequest),
    /// Quorate extension: registers a client id (KV-4).
    OpenClient(ClientId),
    /// Internal: reads one piece of a range in key order.
    RangePiece {
        /// The part of the range that has not been read yet.
        range: pb::RangeRequest,
        /// The target size of the piece, which may be exceeded slightly.
        bytes_max: usize,
        /// Whether this is the first piece. Only the first piece includes the total key count.
        is_first: bool,
    },
    /// Internal: measures the encoded size of a range. The scan runs in key order and examines at
    /// most the given number of keys.
    RangeBytes(pb::RangeRequest, u64),
    /// Internal: succeeds only if the caller is an administrator. The driver uses it to authorize administrative
    /// actions.
    Admin,
    /// Internal: fails if authentication is enabled and the caller is anonymous. This check works
    /// without a leader.
    Known,
}

impl Request {
    /// Whether the request can change the store.
    pub fn is_write(&self) -> bool {
        match self {
            Self::Txn(txn) => !is_read_only(txn),
            Self::Alarm(alarm) => alarm.action() != pb::alarm_request::AlarmAction::Get,
            Self::Put(_)
            | Self::DeleteRange(_)
            | Self::Compact(_)
            | Self::LeaseGrant(_)
            | Self::LeaseRevoke(_)
            | Self::AuthChange(_) => true,
            _ => false,
        }
    }
}

/// The reply to a call, including its response header.
#[derive(Clone, PartialEq, Debug)]
#[expect(missing_docs, reason = "each is the API's reply of that name")]
pub enum Response {
    Range(pb::RangeResponse),
    /// Internal: a piece of a range, and the first key of the next piece.
    RangePiece(pb::RangeResponse, Option<Bytes>),
    /// Internal: the encoded size of the keys and values, the number of keys examined, and the next key.
    RangeBytes(u64, u64, Option<Bytes>),
    Put(pb::PutResponse),
    DeleteRange(pb::DeleteRangeResponse),
    Txn(pb::TxnResponse),
    LeaseGrant(pb::LeaseGrantResponse),
    LeaseTimeToLive(pb::LeaseTimeToLiveResponse),
    LeaseLeases(pb::LeaseLeasesResponse),
    Alarm(pb::AlarmResponse),
    Hash(pb::HashResponse),
    HashKv(pb::HashKvResponse),
    AuthStatus(pb::AuthStatusResponse),
    Authenticate(pb::AuthenticateResponse),
    UserGet(pb::AuthUserGetResponse),
    UserList(pb::AuthUserListResponse),
    RoleGet(pb::AuthRoleGetResponse),
    RoleList(pb::AuthRoleListResponse),
    /// Quorate extension: the reply to a duplicate call if the original reply was too large to
    /// cache (KV-4). It reports the outcome but omits any data that the call read. If only the
    /// revision is known, it contains [`Response::Done`].
    DoneBefore(Box<Response>),
    /// A reply that contains only a header. Its protobuf message type depends on the request.
    Done(pb::ResponseHeader),
}

/// A token for a newly authenticated user.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum NewToken {
    /// A token made of random bytes from the operating system. It must be replicated to every
    /// server.
    Secret([u8; 16]),
    /// A signed, self-contained token.
    Signed(String),
}

/// New values for the fields of [`ServerConfig`] with the same names. The store reads none of them:
/// the leader writes its limits into each entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "`ServerConfig` explains the fields")]
pub struct Tuning {
    pub request_bytes_max: usize,
    pub limits: Limits,
    pub progress_notify_ms: u64,
    pub client_idle_ms: u64,
    pub history_ms: u64,
    pub compacts_when_full: bool,
}

impl ServerConfig {
    /// Applies new settings.
    pub fn tune(&mut self, tuning: Tuning) {
        self.request_bytes_max = tuning.request_bytes_max;
        self.limits = tuning.limits;
        self.progress_notify_ms = tuning.progress_notify_ms;
        self.client_idle_ms = tuning.client_idle_ms;
        self.history_ms = tuning.history_ms;
        self.compacts_when_full = tuning.compacts_when_full;
    }
}

/// A client event reported by the driver.
#[derive(Clone, PartialEq, Debug)]
pub enum ClientRequest {
    /// A call.
    Call {
        /// The call.
        call: CallId,
        /// The caller's credentials and options.
        context: Context,
        /// The request.
        request: Box<Request>,
    },
    /// A client opened a watch stream.
    WatchOpened {
        /// The stream.
        stream: StreamId,
        /// The caller's credentials and options.
        context: Context,
    },
    /// A message on a watch stream.
    Watch {
        /// The stream.
        stream: StreamId,
        /// The message.
        request: pb::WatchRequest,
    },
    /// Watch responses have been sent to the client.
    WatchSent {
        /// The stream.
        stream: StreamId,
        /// The total size of the responses, as reported in [`ClientReply::Watch`].
        bytes: usize,
    },
    /// A message on a keep-alive stream.
    KeepAlive {
        /// The stream.
        stream: StreamId,
        /// The caller's credentials and options.
        context: Context,
        /// The request, which names the lease to renew.
        request: pb::LeaseKeepAliveRequest,
    },
    /// A stream was closed.
    StreamClosed {
        /// The stream.
        stream: StreamId,
    },
    /// A step of an import or a restore. All members must be able to apply it.
    Load {
        /// The call.
        call: CallId,
        /// The step.
        step: Box<quorate_contracts::load::Step>,
    },
    /// The key prefixes that are granted to users. The store tracks the size of each.
    Prefixes(Vec<String>),
    /// The settings have changed.
    Tune(Box<Tuning>),
    /// The driver has finished verifying a password.
    PasswordChecked {
        /// The call.
        call: CallId,
        /// The user's new token, if the password was correct.
        token: Result<NewToken, Refusal>,
    },
    /// The driver has finished hashing a password.
    PasswordHashed {
        /// The call.
        call: CallId,
        /// The password hash.
        hash: String,
    },
}

/// An action for the driver.
#[derive(Clone, PartialEq, Debug)]
pub enum ClientReply {
    /// Answer a call.
    Answer {
        /// The call.
        call: CallId,
        /// The reply. Any error other than 'unavailable' means that the call had no effect.
        result: Result<Box<Response>, Refusal>,
        /// The reply's memory. The driver keeps this until it has encoded the reply.
        held: Held,
    },
    /// Answer [`ClientRequest::Load`].
    Loaded {
        /// The call.
        call: CallId,
        /// The step's result, or `None` if the step may have been lost and must be retried.
        reply: Option<Box<quorate_contracts::load::Reply>>,
    },
    /// Send a message on a watch stream.
    Watch {
        /// The stream.
        stream: StreamId,
        /// The message.
        response: Box<pb::WatchResponse>,
        /// The message's size in bytes, which the driver reports back in [`ClientRequest::WatchSent`].
        bytes: usize,
        /// The message's memory. The driver keeps this until it has sent the message.
        held: Held,
    },
    /// Send a message on a keep-alive stream.
    KeepAlive {
        /// The stream.
        stream: StreamId,
        /// The message.
        response: pb::LeaseKeepAliveResponse,
    },
    /// End a stream.
    End {
        /// The stream.
        stream: StreamId,
        /// The error to report.
        refusal: Refusal,
    },
    /// Verify a password and respond with [`ClientRequest::PasswordChecked`]. Verification is
    /// deliberately slow.
    CheckPassword {
        /// The call.
        call: CallId,
        /// The password that the caller supplied.
        password: String,
        /// The stored hash.
        hash: String,
        /// The identity to put in a signed token if the password is correct.
        caller: Caller,
    },
    /// Hash a password and respond with [`ClientRequest::PasswordHashed`].
    HashPassword {
        /// The call.
        call: CallId,
        /// The password.
        password: String,
    },
}

/// Service settings.
#[derive(Clone, Debug)]
pub struct ServerConfig {
    /// This server's id.
    pub node: NodeId,
    /// The cluster id reported in response headers.
    pub cluster_id: ClusterId,
    /// The maximum size of a request or watch response fragment, in bytes.
    pub request_bytes_max: usize,
    /// The limits for this server's reads, and for all writes while this server is the leader.
    pub limits: Limits,
    /// The memory for this server's watches, in bytes.
    pub watch_memory_bytes: u64,
    /// The memory for this server's unsent watch responses, in bytes.
    pub event_memory_bytes: u64,
    /// The interval between progress notifications on an idle watch, in milliseconds.
    pub progress_notify_ms: u64,
    /// The idle time after which a client id expires, in milliseconds.
    pub client_idle_ms: u64,
    /// How long history is retained, in milliseconds. A value of 0 disables automatic compaction.
    pub history_ms: u64,
    /// Whether the oldest history is compacted before the store fills.
    pub compacts_when_full: bool,
    /// How long a call may take, in milliseconds.
    pub call_timeout_ms: u64,
    /// The first request id. Its upper 32 bits are random.
    pub first_request: RequestId,
}

impl ServerConfig {
    /// Creates a configuration with etcd's default settings.
    pub fn new(node: NodeId, first_request: RequestId) -> Self {
        Self {
            node,
            cluster_id: ClusterId(1),
            request_bytes_max: 3 << 19,
            limits: Limits::default(),
            watch_memory_bytes: 1 << 30,
            event_memory_bytes: 1 << 30,
            progress_notify_ms: 600_000,
            client_idle_ms: 3_600_000,
            history_ms: 0,
            compacts_when_full: false,
            call_timeout_ms: 7_000,
            first_request,
        }
    }
}
