//! Accepts and serves connections from ZooKeeper clients.

use std::cell::Cell;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::BytesMut;
use quorate_runtime::budget::{Budgets, Meter, Unit};
use quorate_runtime::cluster::users::{Lobby, UserWatch};
use quorate_runtime::net::{
    Accepted, Channel, ClientMemory, Eviction, Outbox, Reserved, STALL_MAX, StallDetector, time_for,
};
use quorate_runtime::threads::Remote;
use quorate_runtime::threads::event_loop::RequestQueue;
use quorate_runtime::threads::tasks::spawn_local;
use quorate_runtime::tls::subject;
use quorate_zookeeper::server::{ClientRequest, ConnectionId};
use quorate_zookeeper::wire::framing::{Frame, Framer, LARGE_PACKET_BYTES};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::budget::Budget;
use super::users::{ConnectionAuth, GRANT};
use crate::{Config, DESCRIPTOR};

/// The size of each read. A connection buffers at most this much input in addition to one packet.
const READ_BYTES: usize = 16 << 10;
/// How long a large packet may wait for the memory that other clients' packets hold.
const MEMORY_WAIT_MAX: Duration = Duration::from_secs(600);
/// How often a connection reports a slow client's progress to the group.
const REPORT_EVERY: Duration = Duration::from_millis(500);

/// A message to the group from a client connection.
pub(crate) enum GroupMessage {
    /// A client connected; its requests follow.
    Connected { connection: ConnectionId, client: Client },
    /// A client request.
    Request(ClientRequest),
}

/// The handle through which the server controls one client connection.
#[derive(Debug)]
pub(crate) struct Client {
    pub(super) outbox: Rc<Outbox>,
    switch: Rc<ReadSwitch>,
    lingering: Meter,
    pub(super) auth: Option<Rc<ConnectionAuth>>,
}

/// Pauses and resumes reading from a connection.
#[derive(Debug, Default)]
struct ReadSwitch {
    closed: Cell<bool>,
    changed: Notify,
    /// Notified when the group starts waiting for the client to read its backlog.
    awaited: Notify,
}

impl Client {
    pub(crate) fn pause(&self, paused: bool) {
        self.switch.closed.set(paused);
        self.switch.changed.notify_one();
    }

    /// Makes the connection report the client's progress until it has read its backlog.
    pub(super) fn watch_reading(&self) {
        self.switch.awaited.notify_one();
    }

    /// Closes the connection once pending output is sent, or the client stalls. A large backlog is dropped
    /// at once if the memory budget for closing connections has no room for it.
    pub(crate) fn end(self) {
        self.outbox.flush();
        self.outbox.close();
        let large = self.outbox.backlog().saturating_sub(READ_BYTES) as u64;
        match self.lingering.try_take(large.min(self.lingering.limit())) {
            _ if self.outbox.is_broken() => {}
            Some(taken) => drop(spawn_local(async move {
                tokio::select! {
                    () = self.outbox.ended() => {}
                    () = StallDetector::new(self.outbox.progress(), STALL_MAX).wait_for_stall() => {}
                }
                self.outbox.abort();
                drop(taken);
            })),
            None => self.outbox.abort(),
        }
    }
}

/// The limits that apply outside the group.
#[derive(Clone)]
pub(crate) struct ClientLimits {
    /// The maximum packet size. It is shared, so that a change also applies to open connections.
    pub(crate) packet_bytes_max: Arc<AtomicUsize>,
    backlog_bytes_max: usize,
    /// A connection yields after reading this many bytes, so that the group can see its requests and pause
    /// it.
    turn_bytes: usize,
    /// The memory for large packets.
    requests: ClientMemory,
    /// The memory budget for the unsent output of closing connections.
    lingering: Meter,
    has_read_only_mode: bool,
}

impl ClientLimits {
    pub(crate) fn new(config: &Config, budget: &Budget, budgets: &Budgets) -> Self {
        let bytes = budget.request_bytes;
        let requests = budgets.meter(DESCRIPTOR.name, "requests", Unit::Bytes, bytes);
        Self {
            packet_bytes_max: Arc::new(config.packet_bytes_max.into()),
            backlog_bytes_max: config.client_backlog_bytes_max,
            turn_bytes: (bytes as usize / 512).max(READ_BYTES),
            requests: ClientMemory::new(requests, "`request_bytes_max` of `[zookeeper]`"),
            lingering: Meter::unlisted("lingering", Unit::Bytes, budget.limits.reply_bytes / 4),
            has_read_only_mode: config.read_only_mode,
        }
    }
}

/// Numbers new connections, and distributes them among the threads that serve them.
pub(crate) struct Dispatcher {
    limits: ClientLimits,
    /// The request queue of each thread.
    queues: Vec<Remote<RequestQueue<GroupMessage>>>,
    last_id: Cell<u64>,
    users: Option<UserWatch>,
    lobby: Lobby,
}

impl Dispatcher {
    pub(crate) fn new(
        limits: ClientLimits,
        queues: Vec<Remote<RequestQueue<GroupMessage>>>,
        users: &UserWatch,
        lobby: Lobby,
    ) -> Self {
        let users = users.is_enforced().then(|| users.clone());
        Self { limits, queues, last_id: Cell::default(), users, lobby }
    }

    pub(crate) fn dispatch(&self, accepted: Accepted, is_encrypted: bool) {
        self.last_id.update(|id| id + 1);
        let connection = ConnectionId(self.last_id.get());
        let limits = self.limits.clone();
        let users = self.users.clone().map(|users| (users, self.lobby.clone()));
        self.queues[thread_of(connection, self.queues.len())].run(move |queue| {
            let mut new = NewConnection { connection, limits, queue: queue.clone(), user: None };
            spawn_local(async move {
                let peer = accepted.peer;
                let Some((channel, _slot)) = accepted.into_channel().await else { return };
                if let Some((users, lobby)) = users {
                    let certificate = channel.peer_certificate();
                    let entry = users.admit(
                        certificate.as_deref(),
                        GRANT,
                        peer,
                        is_encrypted.then_some(&lobby),
                    );
                    let Some(entry) = entry else { return };
                    new.user = Some(Rc::new(ConnectionAuth::new(users, peer, entry)));
                }
                new.serve(channel, peer).await;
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
    user: Option<Rc<ConnectionAuth>>,
}

impl NewConnection {
    /// Completes when the connection must close, because its login is overdue or has been revoked.
    async fn access_ended(&self) {
        match &self.user {
            Some(auth) => Box::pin(auth.access_ended()).await,
            None => std::future::pending().await,
        }
    }

    async fn serve(&self, channel: Channel, peer: SocketAddr) {
        let mut secret = [0; 16];
        let Ok(()) = getrandom::fill(&mut secret) else { return };
        let certificate = channel.peer_certificate().and_then(|shown| subject(&shown));
        let connection = self.connection;
        let channel = Rc::new(channel);
        let outbox = Outbox::start(channel.clone(), self.limits.backlog_bytes_max);
        // Send each packet in its own TLS record. kazoo waits for its socket to become readable after each
        // packet, so it would not see a second packet in the same record.
        outbox.separate_packets();
        let switch = Rc::new(ReadSwitch::default());
        let lingering = self.limits.lingering.clone();
        let auth = self.user.clone();
        let client = Client { outbox: outbox.clone(), switch: switch.clone(), lingering, auth };
        self.queue.push(GroupMessage::Connected { connection, client });
        let port = peer.port();
        let peer = peer.ip();
        let opened = ClientRequest::Opened { connection, peer, port, secret, certificate };
        self.queue.push(GroupMessage::Request(opened));
        if let Some(auth) = &self.user {
            self.queue.push(GroupMessage::Request(auth.confine(connection)));
        }

        let eviction = Eviction::new(outbox.progress());
        let end = tokio::select! {
            end = self.read(&channel, &switch, &eviction) => end,
            () = eviction.wait() => End::Broken,
            () = self.report_reading(&outbox, &switch) => End::Broken,
            () = self.access_ended() => End::Broken,
            () = outbox.ended() => End::Broken,
        };
        if end == End::HalfClosed {
            // Keep the connection open, because a client that half-closes still expects its
            // responses.
            self.queue.push(GroupMessage::Request(ClientRequest::HalfClosed { connection }));
            tokio::select! {
                () = self.report_reading(&outbox, &switch) => {}
                () = outbox.ended() => {}
            }
        }
        self.queue.push(GroupMessage::Request(ClientRequest::Closed { connection }));
        // The connection counts towards the port's limit until its socket is closed.
        outbox.ended().await;
    }

    /// Tells the group that a slow client still reads. This never completes.
    async fn report_reading(&self, outbox: &Outbox, switch: &ReadSwitch) {
        loop {
            switch.awaited.notified().await;
            let progress = outbox.progress();
            let mut bytes = progress.acknowledged_bytes();
            let mut reported_at = Instant::now();
            while outbox.backlog() > 0 {
                Box::pin(sleep(REPORT_EVERY)).await;
                let read = progress.acknowledged_bytes().saturating_sub(bytes);
                if time_for(read) >= reported_at.elapsed().min(STALL_MAX) {
                    bytes += read;
                    reported_at = Instant::now();
                    let reading = ClientRequest::Reading { connection: self.connection };
                    self.queue.push(GroupMessage::Request(reading));
                }
            }
        }
    }

    fn report_sending(&self) {
        let sending = ClientRequest::Sending { connection: self.connection };
        self.queue.push(GroupMessage::Request(sending));
    }

    /// Moves the received part of a large packet to a larger buffer. First reserves memory for that buffer
    /// and for the command that the packet becomes. Returns false if the reservation times out.
    async fn make_room(
        &self,
        packet_bytes: usize,
        buffer: &mut BytesMut,
        memory: &mut Option<Reserved>,
    ) -> bool {
        let ClientLimits { requests, packet_bytes_max, .. } = &self.limits;
        // If one packet can need more than half of the memory, reserve all of it at once. Two such packets
        // could deadlock if each held a partial reservation.
        let may_grow = packet_bytes_max.load(Relaxed) as u64 <= requests.limit() / 4;
        let step = 4 * buffer.len().max(READ_BYTES);
        let bytes = if may_grow { packet_bytes.min(step) } else { packet_bytes };
        let mut grown = pin!(requests.grow(memory, 2 * bytes, 2 * packet_bytes, MEMORY_WAIT_MAX));
        loop {
            match timeout(REPORT_EVERY, grown.as_mut()).await {
                Ok(true) => break,
                Ok(false) => return false,
                Err(_) => self.report_sending(),
            }
        }
        let begun = std::mem::replace(buffer, BytesMut::with_capacity(bytes));
        buffer.extend_from_slice(&begun);
        true
    }

    /// Reads packets until EOF, an error or a malformed packet.
    async fn read(&self, channel: &Channel, switch: &ReadSwitch, eviction: &Eviction) -> End {
        let mut framer = Framer::new(self.limits.packet_bytes_max.load(Relaxed));
        let mut buffer = BytesMut::new();
        // Check for buffered data, because the first request may have arrived together with the end
        // of the TLS handshake.
        let mut more = channel.may_hold_more();
        let mut large = None;
        let mut turn = 0;
        // When the progress of the incoming packet was last reported to the group.
        let mut reported_at = None;
        loop {
            if turn >= self.limits.turn_bytes {
                turn = 0;
                tokio::task::yield_now().await;
            }
            // Apply backpressure by not reading while the service has paused this client.
            while large.is_none() && switch.closed.get() {
                switch.changed.notified().await;
            }
            let needs_room = large.is_none() || buffer.len() == buffer.capacity();
            if needs_room
                && let Some(bytes) = Framer::awaited_bytes(&buffer)
                && bytes > LARGE_PACKET_BYTES
            {
                if self.user.as_ref().is_some_and(|auth| auth.is_anonymous())
                    || !Box::pin(self.make_room(bytes, &mut buffer, &mut large)).await
                {
                    return End::Broken;
                }
                large.iter_mut().for_each(|reserved| reserved.await_client(eviction));
            }
            if more {
                tokio::task::coop::consume_budget().await;
            } else if channel.readable().await.is_err() {
                return End::Broken;
            }
            buffer.reserve(if large.is_some() { 0 } else { READ_BYTES });
            match channel.try_read(&mut buffer) {
                Ok(0) => return End::HalfClosed,
                Ok(_) if large.is_some() => more = channel.may_hold_more(),
                // With TLS, the read that follows frees the buffer.
                Ok(bytes) => {
                    more = channel.has_tls();
                    turn += bytes;
                }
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
            framer.set_limit(self.limits.packet_bytes_max.load(Relaxed));
            if !self.take_packets(&mut framer, &mut buffer, &mut large).await {
                return End::Broken;
            }
            if buffer.is_empty() {
                reported_at = None;
            } else if reported_at.get_or_insert_with(Instant::now).elapsed() >= REPORT_EVERY {
                reported_at = Some(Instant::now());
                self.report_sending();
            }
        }
    }

    /// Forwards all complete packets. Returns false if one is malformed, or its user cannot be confirmed.
    /// `large` is the memory of the first packet, if it has a buffer of its own.
    async fn take_packets(
        &self,
        framer: &mut Framer,
        buffer: &mut BytesMut,
        large: &mut Option<Reserved>,
    ) -> bool {
        let connection = self.connection;
        loop {
            let request = match framer.next(buffer) {
                Ok(Some(Frame::Packet(mut packet))) => {
                    if let Some(mut reserved) = large.take() {
                        reserved.client_is_done();
                        packet = reserved.attach(packet);
                        *buffer = BytesMut::from(&buffer[..]);
                    }
                    if let Some(auth) = &self.user
                        && !auth.is_confirmed()
                        && !Box::pin(auth.confirm(&packet, self.limits.has_read_only_mode)).await
                    {
                        return false;
                    }
                    if let Some(login) =
                        self.user.as_ref().and_then(|it| it.inspect(connection, &packet))
                    {
                        self.queue.push(GroupMessage::Request(login));
                    }
                    ClientRequest::Packet { connection, packet }
                }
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
    /// The connection failed, the client sent a malformed packet, or there was no memory for a
    /// large one.
    Broken,
}
