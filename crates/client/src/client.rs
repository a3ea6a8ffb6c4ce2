//! The client handle, with one method per operation.

use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use quorate_zookeeper::command::{AclEntry, CreateMode, ErrorCode, Op, SessionId, Stat};
use quorate_zookeeper::wire::{BadPacket, opcode};
use tokio::sync::{mpsc, oneshot, watch};

use crate::Tls;
use crate::call::{Acl, Call, Multi, create_opcode};
use crate::failure::{Cause, ConnectError, Failure, Refusal};
use crate::reply::{self, MultiRefused, MultiReply};
use crate::session::{Session, SessionOptions, State};
use crate::task::{Command, Task};
use crate::watches::{Event, EventKind, WatchId};

/// The maximum number of queued requests. Further requests are rejected.
const QUEUE_MAX: usize = 8192;

/// Client settings.
#[derive(Clone, Debug)]
pub struct Options {
    /// The requested session timeout. The server clamps it to its configured range.
    pub session_timeout: Duration,
    /// The timeout for each connection attempt.
    pub connect_timeout: Duration,
    /// How long [`Client::connect`] keeps trying, and how long a request waits for a connection
    /// before failing. If certificates are rejected, `connect` gives up after trying each server
    /// once.
    pub patience: Duration,
    /// The maximum size of a request or reply, in bytes.
    pub packet_bytes_max: usize,
    /// TLS settings, or `None` for plaintext.
    pub tls: Option<Tls>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            session_timeout: Duration::from_secs(10),
            connect_timeout: Duration::from_secs(2),
            patience: Duration::from_secs(30),
            packet_bytes_max: 8 * 1024 * 1024,
            tls: None,
        }
    }
}

/// The state of the session.
pub type SessionState = State;

/// A handle to a session with a cluster. All clones share the same session. Call [`Client::close`]
/// to end it. If the last clone is dropped first, the session is closed in the background.
#[derive(Clone, Debug)]
pub struct Client {
    commands: mpsc::Sender<Command>,
    state: watch::Receiver<State>,
    watches: Arc<AtomicU64>,
    notifications: Arc<AtomicU64>,
    last_zxid: Arc<AtomicU64>,
    timeout_ms: Arc<AtomicU64>,
    servers: Arc<Vec<String>>,
}

impl Client {
    /// Opens a session with one of the servers (`host:port`).
    pub async fn connect<S: AsRef<str>>(
        servers: &[S],
        options: Options,
    ) -> Result<Self, ConnectError> {
        let servers = addresses(servers)?;
        let (state_sender, state) = watch::channel(State::Connecting);
        let session = Session::new(session_options(servers.len(), &options));
        let (commands, requests) = mpsc::channel(QUEUE_MAX);
        let task = Task::new(
            session,
            servers.clone(),
            options.tls,
            options.packet_bytes_max,
            state_sender,
        );
        let notifications = task.notifications.clone();
        let last_zxid = task.last_zxid.clone();
        let timeout_ms = task.timeout_ms.clone();
        let distrust = task.distrust.clone();
        tokio::spawn(task.run(requests));
        let mut client = Self {
            commands,
            state,
            watches: Arc::new(AtomicU64::new(0)),
            notifications,
            last_zxid,
            timeout_ms,
            servers: Arc::new(servers),
        };
        client.wait_for_session(options.patience, &distrust).await?;
        Ok(client)
    }

    async fn wait_for_session(
        &mut self,
        timeout: Duration,
        distrust: &OnceLock<String>,
    ) -> Result<(), ConnectError> {
        let settled = self.state.wait_for(|state| *state != State::Connecting);
        if let Ok(Ok(state)) = tokio::time::timeout(timeout, settled).await
            && matches!(*state, State::Connected { .. })
        {
            return Ok(());
        }
        let servers = self.servers.join(",");
        Err(match distrust.get() {
            Some(cause) => ConnectError::Distrusted { servers, cause: cause.clone() },
            None => ConnectError::Unreachable { servers, patience: timeout },
        })
    }

    /// Creates a znode and returns its path and Stat. The path includes the sequence suffix, if
    /// there is one.
    pub fn create(
        &self,
        path: &str,
        data: &[u8],
        mode: CreateMode,
        acl: Acl,
    ) -> Pending<(String, Stat)> {
        let op = Op::Create { path, data: Some(data), acl: acl.0, mode };
        self.ask(Call::write(create_opcode(mode, opcode::CREATE2), &op), |body| {
            reply::created(body)
        })
    }

    /// Deletes a znode. Version -1 matches any version.
    pub fn delete(&self, path: &str, version: i32) -> Pending<()> {
        self.ask(Call::write(opcode::DELETE, &Op::Delete { path, version }), nothing)
    }

    /// Returns a znode's Stat, or `None` if the znode does not exist.
    pub fn exists(&self, path: &str) -> Pending<Option<Stat>> {
        let decode = |body: Option<&Bytes>| body.map(|body| reply::stat(body)).transpose();
        let pending = self.send(Call::exists(path, None), None, Box::new(decode));
        Pending { absence_is_an_answer: true, ..pending }
    }

    /// Like [`exists`](Self::exists), but sets a watch that fires when the znode is created, changed or deleted.
    pub fn exists_and_watch(&self, path: &str) -> Pending<(Option<Stat>, Watch)> {
        let (id, sender, watch) = self.new_watch();
        let decode =
            |body: Option<&Bytes>| Ok((body.map(|body| reply::stat(body)).transpose()?, watch));
        let pending = self.send(Call::exists(path, Some(id)), Some((id, sender)), Box::new(decode));
        Pending { absence_is_an_answer: true, ..pending }
    }

    /// Returns a znode's data and Stat.
    pub fn get_data(&self, path: &str) -> Pending<(Bytes, Stat)> {
        self.ask(Call::get_data(path, None), reply::data)
    }

    /// Like [`get_data`](Self::get_data), but distinguishes null data (`None`) from empty data.
    pub fn data_or_null(&self, path: &str) -> Pending<(Option<Bytes>, Stat)> {
        self.ask(Call::get_data(path, None), reply::data_or_null)
    }

    /// Like [`get_data`](Self::get_data), but sets a watch that fires when the data is set or the znode is deleted.
    pub fn get_data_and_watch(&self, path: &str) -> Pending<(Bytes, Stat, Watch)> {
        let (id, sender, watch) = self.new_watch();
        let decode = record(|body| reply::data(body).map(|(data, stat)| (data, stat, watch)));
        self.send(Call::get_data(path, Some(id)), Some((id, sender)), decode)
    }

    /// Sets a znode's data if its version matches. Version -1 matches any version.
    pub fn set_data(&self, path: &str, data: &[u8], version: i32) -> Pending<Stat> {
        let op = Op::SetData { path, data: Some(data), version };
        self.ask(Call::write(opcode::SET_DATA, &op), |body| reply::stat(body))
    }

    /// Returns a znode's Stat and the names of its children. The names are not sorted.
    pub fn children(&self, path: &str) -> Pending<(Vec<String>, Stat)> {
        self.ask(Call::children(path, None), |body| reply::children(body))
    }

    /// Like [`children`](Self::children), but sets a watch that fires when a child is added or removed, or the znode is
    /// deleted.
    pub fn children_and_watch(&self, path: &str) -> Pending<(Vec<String>, Stat, Watch)> {
        let (id, sender, watch) = self.new_watch();
        let decode = record(|body| reply::children(body).map(|(names, stat)| (names, stat, watch)));
        self.send(Call::children(path, Some(id)), Some((id, sender)), decode)
    }

    /// Returns a znode's access control list and Stat.
    pub fn acl(&self, path: &str) -> Pending<(Vec<AclEntry>, Stat)> {
        self.ask(Call::get_acl(path), |body| reply::acl(body))
    }

    /// Sets a znode's access control list if its `aversion` matches. Version -1 matches any version.
    pub fn set_acl(&self, path: &str, acl: Acl, version: i32) -> Pending<Stat> {
        let op = Op::SetAcl { path, acl: acl.0, version };
        self.ask(Call::write(opcode::SET_ACL, &op), |body| reply::stat(body))
    }

    /// Ensures that later reads see every write that completed before this call, regardless of
    /// which server handled the write (ZK-8).
    pub fn sync(&self, path: &str) -> Pending<()> {
        self.ask(Call::sync(path), nothing)
    }

    /// Runs a transaction atomically. If it fails, the inner error identifies the failed operation.
    pub fn multi(&self, multi: Multi) -> Pending<Result<Vec<MultiReply>, MultiRefused>> {
        self.ask(multi.into_call(), |body| reply::multi(body))
    }

    /// Authenticates the client. For example, the `digest` scheme takes credentials of the form
    /// `user:password`. The credentials are resent after every reconnect.
    pub fn authenticate(&self, scheme: &str, credentials: &[u8]) -> Pending<()> {
        self.ask(Call::auth(scheme, credentials), nothing)
    }

    /// Closes the session, which immediately deletes its ephemeral znodes. Earlier requests are answered first.
    pub async fn close(&self) -> Result<(), Failure> {
        let (answer, answered) = oneshot::channel();
        if self.commands.send(Command::Close(answer)).await.is_err() {
            return Ok(());
        }
        match tokio::time::timeout(crate::task::LINGER, answered).await {
            Ok(Ok(result)) => result.map(drop),
            _ => Err(Failure::Unknown(Cause::ConnectionLost)),
        }
    }

    /// Subscribes to changes in the session's state.
    pub fn state(&self) -> watch::Receiver<SessionState> {
        self.state.clone()
    }

    /// The session id, or `None` while disconnected.
    pub fn session(&self) -> Option<SessionId> {
        match *self.state.borrow() {
            State::Connected { session, .. } => Some(session),
            _ => None,
        }
    }

    /// The server that the session is attached to.
    pub fn server(&self) -> Option<&str> {
        match *self.state.borrow() {
            State::Connected { server, .. } => Some(&self.servers[server.0]),
            _ => None,
        }
    }

    /// Returns the number of watches that have fired on this client.
    pub fn notifications(&self) -> u64 {
        self.notifications.load(Ordering::Relaxed)
    }

    /// The highest zxid that a server has sent to this client.
    pub fn last_zxid(&self) -> quorate_zookeeper::command::Zxid {
        quorate_zookeeper::command::Zxid(self.last_zxid.load(Ordering::Relaxed).cast_signed())
    }

    /// The session timeout that the server has granted.
    pub fn session_timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms.load(Ordering::Relaxed))
    }

    fn new_watch(&self) -> (WatchId, oneshot::Sender<Event>, Watch) {
        let (sender, fired) = oneshot::channel();
        (WatchId(self.watches.fetch_add(1, Ordering::Relaxed)), sender, Watch { fired })
    }

    fn ask<T>(
        &self,
        call: Call,
        decode: impl FnOnce(&Bytes) -> Result<T, BadPacket> + Send + 'static,
    ) -> Pending<T> {
        self.send(call, None, record(decode))
    }

    fn send<T>(
        &self,
        call: Call,
        fired: Option<crate::task::Fired>,
        decode: Decode<T>,
    ) -> Pending<T> {
        let (answer, answered) = oneshot::channel();
        let sent = self.commands.try_send(Command::Call(call, answer, fired));
        let refused = sent.err().map(|error| match error {
            mpsc::error::TrySendError::Full(_) => Refusal::TooManyInFlight,
            mpsc::error::TrySendError::Closed(_) => Refusal::Closed,
        });
        Pending { answered, refused, decode: Some(decode), absence_is_an_answer: false }
    }
}

/// Decodes a reply body. The argument is `None` if the znode is missing and the operation does not
/// treat that as an error.
type Decode<T> = Box<dyn FnOnce(Option<&Bytes>) -> Result<T, BadPacket> + Send>;

fn record<T>(decode: impl FnOnce(&Bytes) -> Result<T, BadPacket> + Send + 'static) -> Decode<T> {
    Box::new(|body| decode(body.ok_or(BadPacket("no record"))?))
}

/// An in-flight request. Dropping it does not cancel the request.
#[must_use = "the request is on its way; await its outcome"]
pub struct Pending<T> {
    answered: oneshot::Receiver<Result<Bytes, Failure>>,
    refused: Option<Refusal>,
    decode: Option<Decode<T>>,
    absence_is_an_answer: bool,
}

impl<T> Future for Pending<T> {
    type Output = Result<T, Failure>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        if let Some(refusal) = self.refused.take() {
            return Poll::Ready(Err(Failure::Refused(refusal)));
        }
        let answer = ready!(Pin::new(&mut self.answered).poll(context));
        // The channel should never close without a reply, because the task runs until the session
        // ends and answers all requests before it exits.
        let answer = answer.unwrap_or(Err(Failure::Unknown(Cause::ConnectionLost)));
        Poll::Ready(self.decoded(answer))
    }
}

impl<T> Pending<T> {
    fn decoded(&mut self, answer: Result<Bytes, Failure>) -> Result<T, Failure> {
        let body = match answer {
            Ok(body) => Some(body),
            Err(failure) if self.absence_is_an_answer && failure.is(ErrorCode::NoNode) => None,
            Err(failure) => return Err(failure),
        };
        let decode = self.decode.take().expect("a future is not polled after its end");
        decode(body.as_ref()).map_err(|_| Failure::Unknown(Cause::MalformedAnswer))
    }
}

fn nothing(_: &Bytes) -> Result<(), BadPacket> {
    Ok(())
}

/// A one-shot watch (ZK-12). It stays registered across reconnects until it fires or the session
/// ends.
#[derive(Debug)]
pub struct Watch {
    fired: oneshot::Receiver<Event>,
}

impl Watch {
    /// Whether the watch has fired. The event arrives before any reply that reflects the change.
    pub fn has_fired(&self) -> bool {
        !self.fired.is_empty() || self.fired.is_terminated()
    }

    /// Waits for the event.
    pub async fn fired(self) -> Event {
        let over = Event { kind: EventKind::SessionOver, path: String::new() };
        self.fired.await.unwrap_or(over)
    }
}

fn addresses<S: AsRef<str>>(servers: &[S]) -> Result<Vec<String>, ConnectError> {
    let servers: Vec<_> = servers.iter().map(|server| server.as_ref().trim().to_owned()).collect();
    if let Some(bad) = servers.iter().find(|server| !is_address(server)) {
        return Err(ConnectError::BadAddress(bad.clone()));
    }
    if servers.is_empty() { Err(ConnectError::NoServers) } else { Ok(servers) }
}

fn is_address(server: &str) -> bool {
    server
        .rsplit_once(':')
        .is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok())
}

fn session_options(servers: usize, options: &Options) -> SessionOptions {
    SessionOptions {
        servers,
        timeout: options.session_timeout,
        connect_timeout: options.connect_timeout,
        queue_timeout: options.patience,
        packet_bytes_max: options.packet_bytes_max,
        // Randomize the order to spread clients across the servers.
        seed: std::hash::BuildHasher::hash_one(&std::hash::RandomState::new(), servers),
    }
}
