//! Accepts and serves connections from ZooKeeper clients.

use std::cell::Cell;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorate_runtime::event_loop::RequestQueue;
use quorate_runtime::net::{Accepted, Channel, Outbox};
use quorate_runtime::threads::Remote;
use quorate_runtime::tls::subject;
use quorate_zk::server::{ClientRequest, ConnectionId};
use quorate_zk::wire::framing::{Frame, Framer};
use tokio::sync::{Notify, mpsc};

/// The size of each read. A connection buffers at most this much input in addition to one packet.
const READ_BYTES: usize = 16 << 10;
/// How long a closing connection waits for the client to read pending output.
const LINGER: Duration = Duration::from_secs(5);

/// A message to the group from a client connection or the admin port.
pub(crate) enum GroupMessage {
    /// A client connected; its requests follow.
    Connected { connection: ConnectionId, client: Client },
    /// A client request.
    Request(ClientRequest),
    /// A four-letter word from the admin port.
    Word { word: [u8; 4], answer: Answer },
    /// Calls `answer` once this node has applied all previously acknowledged writes.
    Barrier { answer: Answer },
    /// A command of ZooKeeper's AdminServer.
    Command { name: String, answer: Answer },
    /// The dashboard's in-process client has connected. Its output goes to `output`.
    LocalConnection { connection: ConnectionId, output: mpsc::UnboundedSender<Bytes> },
}

/// Receives the output of an admin command.
pub(super) type Answer = Box<dyn FnOnce(String)>;

/// The handle through which the server controls one client connection.
#[derive(Debug)]
pub(crate) struct Client {
    pub(super) outbox: Rc<Outbox>,
    switch: Rc<ReadSwitch>,
}

/// Pauses and resumes reading from a connection.
#[derive(Debug, Default)]
struct ReadSwitch {
    closed: Cell<bool>,
    changed: Notify,
}

impl Client {
    pub(crate) fn pause(&self, paused: bool) {
        self.switch.closed.set(paused);
        self.switch.changed.notify_one();
    }

    /// Closes the connection once pending output is sent, or after `LINGER`.
    pub(crate) fn end(self) {
        self.outbox.flush();
        self.outbox.close();
        if !self.outbox.is_broken() {
            tokio::task::spawn_local(async move {
                tokio::time::sleep(LINGER).await;
                self.outbox.abort();
            });
        }
    }
}

/// Per-connection limits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClientLimits {
    pub(crate) packet_bytes_max: usize,
    pub(crate) backlog_bytes_max: usize,
}

/// Numbers new connections, and distributes them among the threads that serve them.
pub(crate) struct Dispatcher {
    limits: ClientLimits,
    /// The request queue of each thread.
    queues: Vec<Remote<RequestQueue<GroupMessage>>>,
    last_id: Cell<u64>,
}

impl Dispatcher {
    pub(crate) fn new(
        limits: ClientLimits,
        queues: Vec<Remote<RequestQueue<GroupMessage>>>,
    ) -> Self {
        Self { limits, queues, last_id: Cell::default() }
    }

    pub(crate) fn dispatch(&self, accepted: Accepted) {
        self.last_id.update(|id| id + 1);
        let (connection, limits) = (ConnectionId(self.last_id.get()), self.limits);
        self.queues[thread_of(connection, self.queues.len())].run(move |queue| {
            let new = NewConnection { connection, limits, queue: queue.clone() };
            tokio::task::spawn_local(async move {
                let peer = accepted.peer;
                if let Some((channel, _slot)) = accepted.into_channel().await {
                    new.serve(channel, peer).await;
                }
            });
        });
    }
}

/// The index of the thread that serves a connection.
pub(super) fn thread_of(connection: ConnectionId, threads: usize) -> usize {
    connection.0 as usize % threads
}

/// A newly accepted connection that has been handed to the thread that will serve it.
struct NewConnection {
    connection: ConnectionId,
    limits: ClientLimits,
    queue: Rc<RequestQueue<GroupMessage>>,
}

impl NewConnection {
    async fn serve(&self, channel: Channel, peer: SocketAddr) {
        let mut secret = [0; 16];
        let Ok(()) = getrandom::fill(&mut secret) else { return };
        let certificate = channel.peer_certificate().and_then(|shown| subject(&shown));
        let connection = self.connection;
        let channel = Rc::new(channel);
        let outbox = Outbox::start(channel.clone(), self.limits.backlog_bytes_max);
        let switch = Rc::new(ReadSwitch::default());
        let client = Client { outbox: outbox.clone(), switch: switch.clone() };
        self.queue.push(GroupMessage::Connected { connection, client });
        let (peer, port) = (peer.ip(), peer.port());
        let opened = ClientRequest::Opened { connection, peer, port, secret, certificate };
        self.queue.push(GroupMessage::Request(opened));

        let end = tokio::select! {
            end = self.read(&channel, &switch) => end,
            () = outbox.ended() => End::Broken,
        };
        if end == End::HalfClosed {
            // Keep the connection open, because a client that half-closes still expects its
            // responses.
            self.queue.push(GroupMessage::Request(ClientRequest::HalfClosed { connection }));
            outbox.ended().await;
        }
        self.queue.push(GroupMessage::Request(ClientRequest::Closed { connection }));
    }

    /// Reads packets until EOF, an error or a malformed packet.
    async fn read(&self, channel: &Channel, switch: &ReadSwitch) -> End {
        let mut framer = Framer::new(self.limits.packet_bytes_max);
        let mut buffer = BytesMut::new();
        // Check for buffered data, because the first request may have arrived together with the end
        // of the TLS handshake.
        let mut more = channel.may_hold_more();
        loop {
            // Apply backpressure by not reading while the service has paused this client.
            while switch.closed.get() {
                switch.changed.notified().await;
            }
            if more {
                tokio::task::coop::consume_budget().await;
            } else if channel.readable().await.is_err() {
                return End::Broken;
            }
            buffer.reserve(READ_BYTES);
            match channel.try_read(&mut buffer) {
                Ok(0) => return End::HalfClosed,
                Ok(_) => more = channel.may_hold_more(),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    more = false;
                    // Free the buffer when it is empty, so that idle connections do not hold on to
                    // memory.
                    if buffer.is_empty() {
                        buffer = BytesMut::new();
                    }
                    continue;
                }
                // Treat this as a normal EOF, because many TLS clients close without sending
                // close_notify.
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => return End::HalfClosed,
                Err(_) => return End::Broken,
            }
            if !self.take_packets(&mut framer, &mut buffer) {
                return End::Broken;
            }
        }
    }

    /// Forwards all complete packets. Returns false if one is malformed.
    fn take_packets(&self, framer: &mut Framer, buffer: &mut BytesMut) -> bool {
        let connection = self.connection;
        loop {
            let request = match framer.next(buffer) {
                Ok(Some(Frame::Packet(packet))) => ClientRequest::Packet { connection, packet },
                Ok(Some(Frame::FourLetterWord(word))) => {
                    ClientRequest::FourLetterWord { connection, word, by_administrator: false }
                }
                Ok(None) => return true,
                Err(reason) => {
                    tracing::info!(connection = connection.0, %reason, "closing a client connection after an invalid packet");
                    return false;
                }
            };
            self.queue.push(GroupMessage::Request(request));
        }
    }
}

/// The reason that reading stopped.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum End {
    /// The socket reached EOF. The client may still be reading, because a half-close looks the same
    /// as a full close to the receiver.
    HalfClosed,
    /// The connection failed, or the client sent a malformed packet.
    Broken,
}
