//! The Clerk's network driver, which runs each call in a separate task.
//!
//! If a server is paused or its host disappears, a call can hang without an error. The client
//! therefore probes the server periodically during long calls, and switches to the next server if a
//! probe fails.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_contracts::{Input, NodeId, Output, Process, Time};
use quorate_etcd::clerk::{
    Answer, Clerk, ClerkMessage, ClerkReply, ClerkRequest, ClerkRequestId, SILENCE,
};
use quorate_etcd::command::Tag;
use quorate_etcd::grpc::{CLIENT_ID_KEY, Left, SEQUENCE_KEY, Status, sequence_text};
use quorate_etcd::methods::{decode_response, encode_request, method};
use quorate_etcd::server::{Request, Response};
use quorate_etcd::{ClientId, Code, Refusal};
use tokio::sync::{mpsc, oneshot};

use super::channel::{CallError, Channel, Metadata, Responses};
use super::{KvError, pb};

/// The capacity of a stream's send queue.
const REQUESTS_AHEAD: usize = 16;
/// The gRPC health check method. Servers answer it immediately and do not require authentication.
const HEALTH: &str = "/grpc.health.v1.Health/Check";

/// A request from the caller.
pub(super) struct PendingCall {
    pub(super) request: Request,
    pub(super) timeout: Duration,
    pub(super) reply_to: oneshot::Sender<Answer>,
}

/// The servers, in the order in which they are tried.
pub(super) struct Servers {
    channels: Vec<Arc<Channel>>,
    /// The index of the server that responded most recently. Calls that bypass the Clerk try it
    /// first.
    preferred: AtomicUsize,
    user: Option<(String, String)>,
    /// The cached auth token.
    token: tokio::sync::Mutex<Option<String>>,
    /// The most recent error, cleared on success.
    last_error: Mutex<Option<String>>,
}

impl Servers {
    pub(super) fn new(channels: Vec<Channel>, user: Option<(String, String)>) -> Self {
        Self {
            channels: channels.into_iter().map(Arc::new).collect(),
            preferred: AtomicUsize::new(0),
            user,
            token: tokio::sync::Mutex::new(None),
            last_error: Mutex::new(None),
        }
    }

    /// The latest connection error, if no server is reachable.
    pub(super) fn last_error(&self) -> Option<String> {
        self.last_error.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn note(&self, last_error: Option<String>) {
        *self.last_error.lock().unwrap_or_else(PoisonError::into_inner) = last_error;
    }

    fn channel(&self, server: NodeId) -> &Arc<Channel> {
        &self.channels[server.0 as usize - 1]
    }

    /// The ids that the Clerk uses for the servers.
    fn ids(&self) -> Vec<NodeId> {
        (1..=self.channels.len() as u64).map(NodeId).collect()
    }

    /// Returns the server indexes, starting with the server that responded most recently.
    fn in_turn(&self) -> impl Iterator<Item = usize> + use<> {
        let first = self.preferred.load(Ordering::Relaxed);
        let count = self.channels.len();
        (first..first + count).map(move |at| at % count)
    }

    /// Probes a server and returns the auth metadata for calls to it.
    async fn reach(&self, at: usize) -> Result<Metadata, CallError> {
        probe(&self.channels[at]).await?;
        let metadata = self.metadata(&self.channels[at]).await?;
        self.preferred.store(at, Ordering::Relaxed);
        Ok(metadata)
    }

    /// Sends a call to the first server that accepts it. There is no timeout as long as that server
    /// remains responsive.
    pub(super) async fn once(&self, method: &str, message: &[u8]) -> Result<Bytes, CallError> {
        let mut failure = CallError::NotSent("there is no server".to_string());
        for at in self.in_turn() {
            let channel = &self.channels[at];
            let called = async {
                let metadata = self.reach(at).await?;
                while_alive(channel, channel.unary(method, &metadata, message)).await
            };
            match called.await {
                Err(error @ CallError::NotSent(_)) => failure = error,
                done => {
                    self.forget_stale_token(&done).await;
                    return done.map(|reply| reply.message);
                }
            }
        }
        Err(failure)
    }

    /// Opens a stream to the first server that accepts it.
    pub(super) async fn stream(&self, method: &str, first: &Bytes) -> Result<Stream, CallError> {
        let mut failure = CallError::NotSent("there is no server".to_string());
        for at in self.in_turn() {
            let channel = &self.channels[at];
            let (requests, sent) = mpsc::channel(REQUESTS_AHEAD);
            let _ = requests.try_send(first.clone()); // the channel is empty
            let called = async {
                let metadata = self.reach(at).await?;
                while_alive(channel, channel.stream(method, &metadata, sent)).await
            };
            match called.await {
                Err(error @ (CallError::NotSent(_) | CallError::Lost(_))) => failure = error,
                done => {
                    self.forget_stale_token(&done).await;
                    let server = channel.clone();
                    return done.map(|responses| Stream { server, requests, responses });
                }
            }
        }
        Err(failure)
    }

    /// Discards the cached token if the server rejected it as stale, so that the next call fetches
    /// a new one. Returns true in that case. A token becomes stale when it expires or when user
    /// accounts are modified.
    async fn forget_stale_token<T>(&self, done: &Result<T, CallError>) -> bool {
        let stale = [Some(Refusal::InvalidAuthToken), Some(Refusal::AuthOldRevision)];
        let is_stale = stale.contains(&refusal(done));
        if is_stale {
            *self.token.lock().await = None;
        }
        is_stale
    }

    /// Returns the auth metadata for a call, authenticating first if necessary.
    async fn metadata(&self, channel: &Channel) -> Result<Metadata, CallError> {
        let Some((name, password)) = &self.user else { return Ok(Metadata::new()) };
        let mut token = self.token.lock().await;
        if token.is_none() {
            let request = Request::Authenticate(pb::AuthenticateRequest {
                name: name.clone(),
                password: password.clone(),
            });
            // Password verification is slow, so keep waiting as long as the server responds to
            // probes.
            match while_alive(channel, call(channel, &Metadata::new(), &request)).await {
                Ok(Response::Authenticate(reply)) => *token = Some(reply.token),
                Ok(_) => return Err(CallError::NotSent("the server gave no token".to_string())),
                // Only the authentication request was lost. The caller's request was never sent.
                Err(CallError::Lost(cause)) => return Err(CallError::NotSent(cause)),
                Err(error) => return Err(error),
            }
        }
        Ok(token.iter().map(|token| ("token", token.clone())).collect())
    }

    /// Sends a write without a sequence number to the first reachable server. The write is not
    /// retried.
    pub(super) async fn write_once(&self, request: &Request) -> Result<Response, KvError> {
        let mut last_error = String::new();
        for at in self.in_turn() {
            let called = async {
                self.reach(at).await?;
                self.attempt(&self.channels[at], None, request).await
            };
            match called.await {
                Err(CallError::NotSent(cause)) => last_error = cause,
                Err(CallError::Lost(_)) => return Err(KvError::Unknown),
                Err(CallError::Refused(status)) if is_outcome_unknown(&status) => {
                    return Err(KvError::Unknown);
                }
                done => return done.map_err(KvError::from),
            }
        }
        Err(KvError::Unreachable(last_error))
    }

    /// Makes one attempt at a call, refreshing the token if it is stale.
    async fn attempt(
        &self,
        channel: &Channel,
        tag: Option<Tag>,
        request: &Request,
    ) -> Result<Response, CallError> {
        let done = self.attempt_once(channel, tag.as_ref(), request).await;
        let is_stale = self.forget_stale_token(&done).await;
        // If a user or role was modified while a write was in flight, the store permanently rejects
        // that write's sequence number. The Clerk will retry with a new number.
        let is_final = tag.is_some() && refusal(&done) == Some(Refusal::AuthOldRevision);
        if !is_stale || is_final {
            return done;
        }
        self.attempt_once(channel, tag.as_ref(), request).await
    }

    async fn attempt_once(
        &self,
        channel: &Channel,
        tag: Option<&Tag>,
        request: &Request,
    ) -> Result<Response, CallError> {
        let mut metadata = self.metadata(channel).await?;
        if let Some(tag) = tag {
            metadata.push((CLIENT_ID_KEY, tag.client.to_string()));
            metadata.push((SEQUENCE_KEY, sequence_text(tag)));
        } else if let Request::OpenClient(id) = request {
            metadata.push((CLIENT_ID_KEY, id.to_string()));
        }
        while_alive(channel, call(channel, &metadata, request)).await
    }
}

/// A stream on one server.
pub(super) struct Stream {
    pub(super) server: Arc<Channel>,
    pub(super) requests: mpsc::Sender<Bytes>,
    pub(super) responses: Responses,
}

/// Checks that a server responds.
async fn probe(server: &Channel) -> Result<(), CallError> {
    let none = Metadata::new();
    match tokio::time::timeout(SILENCE, server.unary(HEALTH, &none, &[])).await {
        // Even an error status shows that the server is reachable.
        Ok(Ok(_) | Err(CallError::Refused(_))) => Ok(()),
        Ok(Err(error)) => Err(CallError::NotSent(error.to_string())),
        Err(_) => {
            let silent = format!("{}: it does not answer in time", server.address());
            Err(CallError::NotSent(silent))
        }
    }
}

/// Waits for a reply, and gives up if the server stops responding to probes.
pub(super) async fn while_alive<T>(
    server: &Channel,
    answer: impl Future<Output = Result<T, CallError>>,
) -> Result<T, CallError> {
    let silent = async {
        loop {
            tokio::time::sleep(SILENCE).await;
            if let Err(error) = probe(server).await {
                return CallError::Lost(error.to_string());
            }
        }
    };
    tokio::select! {
        biased;
        answer = answer => answer,
        lost = silent => Err(lost),
    }
}

fn refusal<T>(done: &Result<T, CallError>) -> Option<Refusal> {
    match done {
        Err(CallError::Refused(status)) => status.refusal(),
        _ => None,
    }
}

async fn call(
    channel: &Channel,
    metadata: &Metadata,
    request: &Request,
) -> Result<Response, CallError> {
    let method = method(request);
    let reply = channel.unary(method, metadata, &encode_request(request)).await?;
    let response = decode_response(method, reply.message).map_err(CallError::Refused)?;
    Ok(match reply.left {
        None => response,
        Some(Left::Outcome) => Response::DoneBefore(Box::new(response)),
        Some(Left::Header) => Response::DoneBefore(Box::new(Response::Done(header(&response)))),
    })
}

/// Returns the header of a write's reply.
pub(super) fn header(response: &Response) -> pb::ResponseHeader {
    match response {
        Response::Put(reply) => reply.header,
        Response::DeleteRange(reply) => reply.header,
        Response::Txn(reply) => reply.header,
        Response::LeaseGrant(reply) => reply.header,
        Response::Done(header) => Some(*header),
        _ => None,
    }
    .unwrap_or_default()
}

/// The result of an attempt.
struct Attempted {
    from: NodeId,
    message: ClerkMessage,
    lost: bool,
}

/// Runs a Clerk until all client handles are dropped.
pub(super) async fn run(
    servers: Arc<Servers>,
    client: ClientId,
    mut asks: mpsc::UnboundedReceiver<PendingCall>,
) {
    let start = Instant::now();
    let now = || Time::from_nanos(u64::try_from(start.elapsed().as_nanos()).unwrap_or(u64::MAX));
    let mut clerk = Clerk::new(servers.ids(), client);
    let (answered, mut answers) = mpsc::unbounded_channel();
    let mut callers: BTreeMap<ClerkRequestId, oneshot::Sender<Answer>> = BTreeMap::new();
    let mut next = ClerkRequestId(1);
    let mut out = Vec::new();
    loop {
        let wait = clerk.deadline().map_or(Duration::MAX, |(at, _)| at.since(now()));
        tokio::select! {
            asked = asks.recv() => {
                let Some(PendingCall { request, timeout, reply_to }) = asked else { return };
                callers.insert(next, reply_to);
                clerk.step(now(), Input::Requested(ClerkRequest { id: next, request, timeout }), &mut out);
                next = ClerkRequestId(next.0 + 1);
            }
            Some(Attempted { from, message, lost }) = answers.recv() => {
                clerk.step(now(), Input::Received { from, message }, &mut out);
                if lost {
                    clerk.step(now(), Input::MemberLost { member: from }, &mut out);
                }
            }
            () = tokio::time::sleep(wait) => clerk.step(now(), Input::Wake, &mut out),
        }
        for output in out.drain(..) {
            match output {
                Output::Send { to, message, .. } => {
                    let servers = servers.clone();
                    let answered = answered.clone();
                    tokio::spawn(async move {
                        let attempted = attempt(&servers, to, message).await;
                        let _ = answered.send(attempted); // the Clerk may have stopped
                    });
                }
                Output::Reply { reply: ClerkReply { id, answer }, .. } => {
                    if let Some(caller) = callers.remove(&id) {
                        let _ = caller.send(answer); // the caller may have stopped waiting
                    }
                }
                _ => {}
            }
        }
    }
}

async fn attempt(servers: &Servers, to: NodeId, message: ClerkMessage) -> Attempted {
    let ClerkMessage::Call { attempt, tag, request } = message else {
        return Attempted { from: to, message, lost: false };
    };
    let done = servers.attempt(servers.channel(to), tag, &request).await;
    let (result, lost) = match done {
        Ok(response) => {
            servers.note(None);
            (Ok(Box::new(response)), false)
        }
        Err(CallError::Refused(status)) => {
            servers.note(None);
            let opening = matches!(*request, Request::OpenClient(_));
            let unknown = opening && status.code == Code::Unimplemented;
            (
                Err(if unknown { Refusal::CallsNotCounted } else { refusal_from_status(&status) }),
                false,
            )
        }
        // It is safe to retry whether or not the call took effect, because the retry uses the same
        // sequence number.
        Err(CallError::NotSent(cause) | CallError::Lost(cause)) => {
            servers.note(Some(cause));
            (Err(Refusal::Timeout), true)
        }
    };
    Attempted { from: to, message: ClerkMessage::Answer { attempt, result }, lost }
}

/// Whether a write that failed with this status may have taken effect. A write rejected because of
/// overload had no effect, since it never reached the log.
fn is_outcome_unknown(status: &Status) -> bool {
    let open = [Code::Unavailable, Code::DeadlineExceeded, Code::Canceled, Code::Unknown];
    open.contains(&status.code) && status.refusal() != Some(Refusal::TooManyRequests)
}

/// Converts a gRPC status to a service error.
fn refusal_from_status(status: &Status) -> Refusal {
    status.refusal().unwrap_or(match status.code {
        Code::ResourceExhausted => Refusal::RequestTooLarge,
        Code::PermissionDenied => Refusal::PermissionDenied,
        Code::Unauthenticated => Refusal::InvalidAuthToken,
        Code::Unimplemented => Refusal::NotSupported,
        // Any other code leaves the outcome unknown, so treat it as a timeout.
        _ => Refusal::Timeout,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// KV-9: etcd uses the same status code for unknown outcomes and for writes rejected under load.
    #[test]
    fn a_rejected_write_does_not_have_an_unknown_outcome() {
        assert!(!is_outcome_unknown(&Refusal::TooManyRequests.into()));
        assert!(!is_outcome_unknown(&Refusal::LeaseNotFound.into()));
        assert!(is_outcome_unknown(&Refusal::Timeout.into()));
        assert!(is_outcome_unknown(&Status::new(Code::Unknown, "why")));
    }
}
