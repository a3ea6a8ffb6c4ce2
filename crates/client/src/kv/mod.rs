//! The client for the key/value service. It runs the [`Clerk`](quorate_etcd::clerk::Clerk) over gRPC, so writes take effect exactly once despite
//! server crashes and lost replies (KV-3, KV-4). It also provides watch and keep-alive streams.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use quorate_client::kv::{Kv, Options, pb};
//!
//! let kv = Kv::new(&["127.0.0.1:2379", "127.0.0.1:2380"], Options::default())?;
//! let put = pb::PutRequest { key: "k".into(), value: "v".into(), ..Default::default() };
//! let revision = kv.put(put).await?.header.map(|header| header.revision);
//! # Ok(()) }
//! ```
//!
//! | file | what it does |
//! | --- | --- |
//! | `connection` | one gRPC connection |
//! | `multiplexer` | the task that shares a connection among calls |
//! | `channel` | calls to one server, with reconnection |
//! | `shell` | the Clerk's network driver |
//! | `streams` | watches and keep-alives |

mod channel;
mod connection;
mod multiplexer;
mod shell;
mod streams;
#[cfg(test)]
mod tests;

use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use quorate_etcd::ClientId;
use quorate_etcd::clerk::Answer;
use quorate_etcd::grpc::Status;
use quorate_etcd::server::{Request, Response};
use thiserror::Error;
use tokio::sync::{mpsc, oneshot};

use crate::Tls;
use shell::{PendingCall, Servers};

pub use channel::{CallError, Channel, Metadata, Reply};
pub use connection::{Connection, StreamEvent};
pub use quorate_etcd::messages::etcdserverpb as pb;
pub use quorate_etcd::messages::{mvccpb, v3electionpb, v3lockpb};
pub use quorate_etcd::{Code, Refusal, prefix_end};
pub use streams::{Received, Watching};

/// Client settings.
#[derive(Clone, Debug)]
pub struct Options {
    /// The user name and password, if the servers require authentication.
    pub user: Option<(String, String)>,
    /// The total timeout for a call, including retries.
    pub patience: Duration,
    /// Whether to attach sequence numbers to writes, so that a retried write takes effect exactly
    /// once. Only Quorate servers support this. When disabled, writes are not retried, so the
    /// outcome of a write is unknown if its reply is lost.
    pub exactly_once: bool,
    /// TLS settings, or `None` for plaintext.
    pub tls: Option<Tls>,
}

impl Default for Options {
    fn default() -> Self {
        Self { user: None, patience: Duration::from_secs(10), exactly_once: true, tls: None }
    }
}

/// The reason why a call did not return a reply.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum KvError {
    /// The service rejected the call. It did not take effect and never will.
    #[error("{0}")]
    Refused(Refusal),
    /// The call had no effect. The server returned a status that does not map to a known key/value
    /// error.
    #[error("{0}")]
    Failed(Status),
    /// No server could be reached, so nothing happened.
    #[error("{0}")]
    Unreachable(String),
    /// A watch or a lease has ended.
    #[error("{0}")]
    Ended(String),
    /// The call took effect exactly once, but its reply was lost. The servers cannot resend the
    /// reply, because it contained too much key data to cache.
    #[error("{0}")]
    DoneBefore(DoneBefore),
    /// The call may have taken effect, or may take effect later. It will not be applied more than
    /// once.
    #[error("the outcome is unknown: no server answered in time")]
    Unknown,
}

/// A summary of a successful write whose reply was lost.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DoneBefore {
    /// The store's revision immediately after the write.
    pub revision: i64,
    /// For a transaction, whether its comparisons succeeded.
    pub succeeded: Option<bool>,
    /// For a deletion, the number of keys deleted.
    pub deleted: Option<i64>,
}

impl DoneBefore {
    fn new(left: &Response) -> Self {
        let (succeeded, deleted) = match left {
            Response::Txn(reply) => (Some(reply.succeeded), None),
            Response::DeleteRange(reply) => (None, Some(reply.deleted)),
            _ => (None, None),
        };
        Self { revision: shell::header(left).revision, succeeded, deleted }
    }
}

/// Example: `it was done, once, at revision 7: the comparison held; what it read was lost with the
/// first answer`
impl fmt::Display for DoneBefore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "it was done, once, at revision {}: ", self.revision)?;
        match (self.succeeded, self.deleted) {
            (Some(true), _) => f.write_str("the comparison held; ")?,
            (Some(false), _) => f.write_str("the comparison was false; ")?,
            (_, Some(deleted)) => write!(f, "{deleted} deleted; ")?,
            _ => {}
        }
        f.write_str("what it read was lost with the first answer")
    }
}

impl From<CallError> for KvError {
    fn from(error: CallError) -> Self {
        match error {
            CallError::NotSent(cause) | CallError::Lost(cause) => Self::Unreachable(cause),
            CallError::Refused(status) => match status.refusal() {
                Some(refusal) => Self::Refused(refusal),
                None => Self::Failed(status),
            },
        }
    }
}

/// A key/value client. Clones share the client id and connections.
#[derive(Clone)]
pub struct Kv {
    servers: Arc<Servers>,
    asked: mpsc::UnboundedSender<PendingCall>,
    timeout: Duration,
    exactly_once: bool,
}

macro_rules! calls {
    ($($(#[$doc:meta])* $name:ident $request:ident($message:ident) -> $response:ident($reply:ident);)*) => {$(
        $(#[$doc])*
        pub async fn $name(&self, request: pb::$message) -> Result<pb::$reply, KvError> {
            match self.call(Request::$request(request)).await? {
                Response::$response(reply) => Ok(reply),
                Response::DoneBefore(left) => Err(KvError::DoneBefore(DoneBefore::new(&left))),
                _ => Err(KvError::Failed(Status::new(Code::Internal, "the server sent another call's reply"))),
            }
        }
    )*};
}

impl Kv {
    /// Creates a client without connecting yet. Its tasks run on the current runtime.
    pub fn new<S: AsRef<str>>(servers: &[S], options: Options) -> io::Result<Self> {
        if servers.is_empty() {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "a client needs a server"));
        }
        let mut id = [0; 16];
        getrandom::fill(&mut id).map_err(io::Error::other)?;
        let channel = |server: &S| Channel::new(server.as_ref()).through(options.tls.clone());
        let channels = servers.iter().map(channel).collect();
        let servers = Arc::new(Servers::new(channels, options.user));
        let (asked, asks) = mpsc::unbounded_channel();
        tokio::spawn(shell::run(servers.clone(), ClientId(u128::from_be_bytes(id)), asks));
        let Options { patience: timeout, exactly_once, .. } = options;
        Ok(Self { servers, asked, timeout, exactly_once })
    }

    calls! {
        /// Reads a range of keys.
        range Range(RangeRequest) -> Range(RangeResponse);
        /// Sets a key.
        put Put(PutRequest) -> Put(PutResponse);
        /// Deletes a range of keys.
        delete_range DeleteRange(DeleteRangeRequest) -> DeleteRange(DeleteRangeResponse);
        /// Runs a transaction. It evaluates its comparisons and then executes either the success or
        /// the failure branch.
        txn Txn(TxnRequest) -> Txn(TxnResponse);
        /// Grants a lease.
        lease_grant LeaseGrant(LeaseGrantRequest) -> LeaseGrant(LeaseGrantResponse);
        /// Returns a lease's remaining TTL.
        lease_time_to_live LeaseTimeToLive(LeaseTimeToLiveRequest) -> LeaseTimeToLive(LeaseTimeToLiveResponse);
        /// Lists all leases.
        lease_leases LeaseLeases(LeaseLeasesRequest) -> LeaseLeases(LeaseLeasesResponse);
        /// Lists, raises or clears alarms.
        alarm Alarm(AlarmRequest) -> Alarm(AlarmResponse);
    }

    /// Discards the history before this revision.
    pub async fn compact(&self, revision: i64) -> Result<pb::ResponseHeader, KvError> {
        let request = pb::CompactionRequest { revision, ..Default::default() };
        self.done(Request::Compact(request)).await
    }

    /// Revokes a lease and deletes its keys.
    pub async fn lease_revoke(&self, id: i64) -> Result<pb::ResponseHeader, KvError> {
        self.done(Request::LeaseRevoke(pb::LeaseRevokeRequest { id })).await
    }

    async fn done(&self, request: Request) -> Result<pb::ResponseHeader, KvError> {
        match self.call(request).await? {
            Response::Done(header) => Ok(header),
            // No information was lost, because the original reply contained only a header.
            Response::DoneBefore(left) => Ok(shell::header(&left)),
            _ => Err(KvError::Failed(Status::new(
                Code::Internal,
                "the server sent another call's reply",
            ))),
        }
    }

    /// Makes a call, retrying as needed. A write takes effect at most once.
    pub async fn call(&self, request: Request) -> Result<Response, KvError> {
        if request.is_write() && !self.exactly_once {
            let done = tokio::time::timeout(self.timeout, self.servers.write_once(&request));
            return done.await.unwrap_or(Err(KvError::Unknown));
        }
        let (reply_to, answer) = oneshot::channel();
        let asked = PendingCall { request, timeout: self.timeout, reply_to };
        self.asked.send(asked).map_err(|_| KvError::Unknown)?;
        match answer.await.unwrap_or(Answer::Unknown) {
            Answer::Done(response) => Ok(*response),
            Answer::Refused(Refusal::Timeout) => match self.servers.last_error() {
                Some(cause) => Err(KvError::Unreachable(cause)),
                None => Err(KvError::Refused(Refusal::Timeout)),
            },
            Answer::Refused(refusal) => Err(KvError::Refused(refusal)),
            Answer::Unknown => Err(KvError::Unknown),
        }
    }

    /// Like [`Self::once`], for a change. If its reply is lost, the error is [`KvError::Unknown`].
    pub async fn change_once<M: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
    ) -> Result<M, KvError> {
        match self.servers.once(method, &request.encode_to_vec()).await {
            Err(CallError::Lost(_)) => Err(KvError::Unknown),
            reply => quorate_etcd::grpc::decode(reply?).map_err(KvError::Failed),
        }
    }

    /// Calls any API method by its gRPC name, without retries. Use this for calls that concern a single server or can
    /// block indefinitely. Unreachable servers are skipped, but the call fails if a server stops responding after
    /// accepting it.
    pub async fn once<M: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
    ) -> Result<M, KvError> {
        let reply = self.servers.once(method, &request.encode_to_vec()).await?;
        quorate_etcd::grpc::decode(reply).map_err(KvError::Failed)
    }
}
