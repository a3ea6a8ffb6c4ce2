//! Accepts clients and reads from their sockets, with one task per connection.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use quorate_redis::{ConnectionId, Peer, Port as PortKind, Request};
use quorate_runtime::net::{Accepted, Channel, Outbox, Port, Slot};
use quorate_runtime::threads::tasks::{spawn_essential, spawn_local};
use rustc_hash::FxHashMap;
use tokio::sync::Notify;
use tokio::task::JoinHandle;

/// The minimum free buffer space for each read.
const READ_BYTES: usize = 16 << 10;
/// Once this much input is queued for the next round, each client is read only once more before that round.
const ROUND_BYTES: usize = 256 << 10;
/// A subscriber or monitor that falls this far behind is disconnected.
const BACKLOG_BYTES_MAX: usize = 128 << 20;
/// The idle time before TCP keepalive probes start. Redis uses the same value.
pub(super) const KEEPALIVE: Duration = Duration::from_secs(300);
pub(super) const TOO_MANY_CLIENTS: &[u8] = b"-ERR max number of clients reached\r\n";

pub(super) struct Socket {
    pub(super) outbox: Rc<Outbox>,
    /// Whether the socket connects a gateway with a replica.
    is_link: bool,
    is_throttled: Cell<bool>,
    resumed: Notify,
}

/// The state shared by the connection tasks and the front end.
#[derive(Default)]
pub(super) struct Sockets {
    pub(super) open: RefCell<FxHashMap<ConnectionId, Rc<Socket>>>,
    requests: RefCell<Vec<Request>>,
    /// The size of the input in `requests`.
    received_bytes: Cell<usize>,
    taken: Notify,
    is_round_awaited: Cell<bool>,
    /// Whether clients have an allowance, as they do at a gateway.
    limits_reads: Cell<bool>,
    /// While clients have a small allowance, they read into this buffer, which has that capacity.
    small_buffer: RefCell<Option<BytesMut>>,
    /// All connections read into this shared buffer, so an idle connection needs no buffer of its
    /// own.
    buffer: RefCell<BytesMut>,
    last_id: Cell<u64>,
    waker: Arc<Notify>,
}

impl Socket {
    /// Closes the socket. A link does not wait for its output to be read, since the other node may have
    /// failed.
    pub(super) fn close(&self) {
        if self.is_link {
            self.outbox.flush();
            self.outbox.abort();
        } else {
            self.outbox.close();
        }
    }

    pub(super) fn throttle(&self, is_throttled: bool) {
        self.is_throttled.set(is_throttled);
        self.resumed.notify_one();
    }
}

impl Sockets {
    pub(super) fn new(waker: Arc<Notify>) -> Rc<Self> {
        Rc::new(Self { waker, ..Self::default() })
    }

    pub(super) fn push(&self, request: Request) {
        let mut requests = self.requests.borrow_mut();
        if requests.is_empty() {
            self.waker.notify_one();
        }
        requests.push(request);
    }

    pub(super) fn take_requests(&self) -> Vec<Request> {
        self.received_bytes.set(0);
        if self.is_round_awaited.take() {
            self.taken.notify_waiters();
        }
        self.requests.take()
    }

    async fn next_round(&self) {
        self.is_round_awaited.set(true);
        self.taken.notified().await;
    }

    /// Sets how much is read from one client before a round has seen it.
    pub(super) fn limit_reads(&self, bytes: usize) {
        self.limits_reads.set(true);
        let limit = (bytes < 4 * READ_BYTES).then_some(bytes);
        if limit != self.read_limit() {
            self.small_buffer.replace(limit.map(BytesMut::with_capacity));
        }
    }

    fn read_limit(&self) -> Option<usize> {
        self.small_buffer.borrow().as_ref().map(BytesMut::capacity)
    }

    pub(super) fn accept(self: Rc<Self>, kind: PortKind, port: Rc<Port>) -> JoinHandle<()> {
        spawn_essential("Redis port", async move {
            let serve = |accepted| drop(spawn_local(self.clone().serve(accepted, kind)));
            port.clone_when_possible().await.accept(serve).await;
        })
    }

    pub(super) async fn serve(self: Rc<Self>, accepted: Accepted, port: PortKind) {
        let Some((channel, peer, _slot)) = Box::pin(open(accepted, port)).await else { return };
        let id = self.next_id();
        self.push(Request::Connected(id, Box::new(peer)));
        self.run(id, Rc::new(channel), false).await;
    }

    /// Serves a client that another thread has accepted. `input` holds the bytes that that thread has already
    /// read.
    pub(super) async fn adopt(self: Rc<Self>, channel: Channel, peer: Peer, input: Vec<u8>) {
        let id = self.next_id();
        self.push(Request::Connected(id, Box::new(peer)));
        self.push(Request::Received(id, input.into()));
        self.run(id, Rc::new(channel), false).await;
    }

    pub(super) fn next_id(&self) -> ConnectionId {
        self.last_id.update(|id| id + 1);
        ConnectionId(self.last_id.get())
    }

    /// Serves a connection between a gateway and a replica, at either end.
    pub(super) async fn serve_link(self: Rc<Self>, id: ConnectionId, channel: Channel) {
        self.run(id, Rc::new(channel), true).await;
    }

    async fn run(self: Rc<Self>, id: ConnectionId, channel: Rc<Channel>, is_link: bool) {
        let limit = if is_link { usize::MAX } else { BACKLOG_BYTES_MAX };
        let outbox = Outbox::without_writer(channel.clone(), limit);
        let socket = Rc::new(Socket {
            outbox: outbox.clone(),
            is_link,
            is_throttled: Cell::new(false),
            resumed: Notify::new(),
        });
        self.open.borrow_mut().insert(id, socket.clone());
        let sockets = self.clone();
        let mut reader = spawn_local(async move {
            match sockets.read(id, &channel, &socket).await {
                Ok(()) => sockets.push(Request::Ended(id)),
                Err(_) => socket.outbox.abort(),
            }
        });
        tokio::select! {
            () = outbox.run_writer() => {}
            () = outbox.ended() => {}
            Err(_panic) = &mut reader => outbox.abort(),
        }
        reader.abort();
        self.open.borrow_mut().remove(&id);
        self.push(Request::Closed(id));
    }

    /// Reads until the client closes its side of the connection.
    async fn read(&self, id: ConnectionId, channel: &Channel, socket: &Socket) -> io::Result<()> {
        // The limit for reads does not count this client until a round has seen it.
        if self.limits_reads.get() && !socket.is_link && !self.requests.borrow().is_empty() {
            self.next_round().await;
        }
        let mut unseen_bytes = 0;
        loop {
            while socket.is_throttled.get() {
                socket.resumed.notified().await;
            }
            let read = self.try_read(id, channel, socket.is_link);
            unseen_bytes += read.as_ref().unwrap_or(&0);
            let has_sent_enough = self.received_bytes.get() > ROUND_BYTES
                || self.read_limit().is_some_and(|limit| unseen_bytes >= limit);
            match read {
                Ok(0) => return Ok(()),
                // A round may be several yields away, and only a round can throttle the client.
                Ok(_) if !socket.is_link && has_sent_enough => {
                    unseen_bytes = 0;
                    self.next_round().await
                }
                // Yield before reading more, so that the server can run and apply backpressure.
                Ok(bytes) if bytes >= READ_BYTES || channel.may_hold_more() => {
                    tokio::task::yield_now().await
                }
                Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error),
                // With only one reader, this is cheaper than `readable`.
                _ => poll_fn(|context| channel.socket().poll_read_ready(context)).await?,
            }
        }
    }

    fn try_read(&self, id: ConnectionId, channel: &Channel, is_link: bool) -> io::Result<usize> {
        let mut buffer = self.buffer.borrow_mut();
        if buffer.capacity() < READ_BYTES {
            buffer.reserve(4 * READ_BYTES);
        }
        let bytes = match self.small_buffer.borrow_mut().as_mut() {
            Some(small) if !is_link => {
                small.clear();
                channel.try_read(small).inspect(|_| buffer.extend_from_slice(small))?
            }
            _ => channel.try_read(&mut buffer)?,
        };
        self.received_bytes.update(|sum| sum + bytes);
        self.push(Request::Received(id, buffer.split().freeze()));
        Ok(bytes)
    }
}

pub(super) async fn open(accepted: Accepted, port: PortKind) -> Option<(Channel, Peer, Slot)> {
    let remote = accepted.peer;
    let (channel, slot) = accepted.into_channel().await?;
    let local = channel.socket().local_addr().ok()?;
    let has_certificate = channel.peer_certificate().is_some();
    Some((channel, Peer { remote, local, port, has_certificate }, slot))
}
