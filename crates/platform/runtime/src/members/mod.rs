//! Connections between members.
//!
//! Each member connects to every other member. It writes to its outgoing connections and reads from
//! its incoming ones. No tie-break is therefore needed when two members connect to each other at
//! the same time. A crashed process is detected when its connection closes.
//!
//! ```text
//! hello    "QRTM" | version 4 | cluster 8 | node 8 | incarnation 8 | to node 8        (`handshake`, with the secret)
//! frame    bytes 4 | CRC-32C 4 | group 8 | message
//! ```
//!
//! Members send keepalives on idle connections. A connection is considered lost if nothing arrives
//! for an election timeout. One stream of keepalives is therefore enough to detect failures for all
//! hibernating groups (RAFT-23).
//!
//! | file | what it does |
//! | --- | --- |
//! | here | outgoing connections and their send queues |
//! | `handshake` | the handshake: identity and shared secret |
//! | `credentials` | lets a child process connect on behalf of its node |
//! | `certified` | refuses revoked certificates, also on open connections |
//! | `inbound` | incoming connections |
//! | `introduction` | tells a member that has missed this node's join where it is |
//! | `keepalive` | timestamps for adaptive failure detection |
//! | `rejection` | tells a node why its connection is rejected |
//! | `group_connection` | a busy group's own connection |
//! | `lanes` | further connections, for bulk data |
//! | `second_session` | moves a TLS connection to a child process |
//! | `passing` | hands an admitted connection to a child process |
//! | `links` | the connections between workers and voters |
//! | `known` | where the other nodes are, and which may connect |
//! | `traffic` | byte counters |
//! | `frame_progress` | measures the speed of a frame that takes long to arrive |
//! | `moves` | the new addresses of members, while the roster has the old ones |
//! | `revocation` | the record of a CA that the member port refuses |

mod certified;
mod credentials;
mod frame_progress;
mod group_connection;
mod handshake;
mod inbound;
mod introduction;
mod keepalive;
mod known;
mod lanes;
mod links;
mod moves;
pub mod passing;
mod rejection;
pub mod revocation;
pub(crate) mod second_session;
mod traffic;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::rc::Rc;
use std::time::{Duration, Instant};

use quorate_contracts::{ClusterId, GroupId, NodeId, Random, WireFormat, WireWriter};
use quorate_node::Router;
use quorate_raft::ReplicaMessage;
use quorate_storage::Identity;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ServerConfig};
use tokio::net::TcpStream;
use tokio::sync::Notify;

use crate::budget::Buffers;
use crate::disk::DataDir;
use crate::net::{Channel, Outbox};
use crate::os::boot_clock;
use crate::threads::tasks::spawn_essential;
use crate::tls::Reloadable;
use group_connection::GroupConnection;
use handshake::LocalMember;
use keepalive::Keepalive;
use rejection::LastRejection;

pub use certified::Certified;
pub use credentials::Credentials;
pub use handshake::Secret;
pub use inbound::MemberEvents;
pub use inbound::{Acceptor, Inbound, MemberEvent};
pub(crate) use introduction::Introduction;
pub use known::{KnownMembers, PlacementWatch};
pub use lanes::listen_on_lane;
pub use lanes::{Lane, Lanes};
pub use links::{Connection, Link, LinkEvent, Links};
pub use moves::{Move, Moves};
pub use rejection::Rejection;
pub use traffic::{MemberTraffic, Traffic};

/// The maximum number of bytes to queue for a slow member. Further large messages are dropped, which
/// is safe because Raft tolerates message loss. Closing the connection would start an election.
const BACKLOG_BYTES_MAX: usize = 64 << 20;
/// Messages up to this size, such as votes and heartbeats, are queued even if the backlog is over its limit.
const SMALL_FRAME_BYTES: usize = 4 << 10;
/// The reserved group id that marks a frame as a keepalive.
const KEEPALIVE_GROUP: GroupId = GroupId(u64::MAX - 1);
/// The number of keepalives to send per timeout period.
const KEEPALIVES: u32 = 4;
/// The number of keepalives to send per timeout period when adaptive failure detection is on.
const ADAPTIVE_KEEPALIVES: u32 = 10;
/// The handshake timeout.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);
/// A connection is closed if the other host acknowledges nothing for this long. After an outage,
/// TCP's retransmission backoff could otherwise stall it for minutes.
const UNACKNOWLEDGED_MS_MAX: u32 = 10_000;
/// A connection is treated as refused if it closes within this time.
const REFUSED_WITHIN: Duration = Duration::from_millis(200);
/// For this long after the first attempt, a closed port is tried again after [`EAGER_PAUSE`]. Nodes
/// that start together are then connected before their first election.
const EAGER_FOR: Duration = Duration::from_millis(100);
const EAGER_PAUSE: Duration = Duration::from_millis(5);
/// The maximum number of times that the reconnect delay is doubled after consecutive refusals.
const REFUSALS_MAX: u32 = 3;

/// The credentials that members use to authenticate each other. They are checked in addition to the
/// identity of the data directory (RPC-8).
#[derive(Clone, Default)]
pub struct MemberAuth {
    /// A secret that all members know.
    pub secret: Option<Secret>,
    /// The mutual TLS configurations for incoming and outgoing connections.
    pub tls: Option<(Reloadable<ServerConfig>, Reloadable<ClientConfig>)>,
}

impl MemberAuth {
    /// Whether authentication is disabled, in which case anyone who knows the cluster and node ids
    /// can connect.
    pub fn is_disabled(&self) -> bool {
        self.secret.is_none() && self.tls.is_none()
    }
}

/// The outgoing connections to the other members.
pub struct Members {
    connector: Connector,
    seed: u64,
    backlog_bytes: usize,
    connections: Connections,
    /// Signalled when the first member is dialled. Keepalives start only then, so a single node needs no
    /// timer for them.
    has_dialled: Rc<Notify>,
    introduction: Rc<RefCell<Option<Introduction>>>,
    packets_sent: Rc<Cell<u64>>,
    traffic: Traffic,
}

type Connections = Rc<RefCell<BTreeMap<NodeId, Rc<Outbound>>>>;

/// The outgoing connection to one member.
#[derive(Debug, Default)]
struct Outbound {
    address: String,
    backlog_bytes: usize,
    outbox: RefCell<Option<Rc<Outbox>>>,
    /// The dedicated connections of busy groups. They close when `outbox` does.
    router: RefCell<Router<Rc<GroupConnection>>>,
    /// Whether anything has been sent since the keepalive timer last fired.
    used: Cell<bool>,
    /// Signalled when the member is removed or changes its address.
    closed: Notify,
    rejection: LastRejection,
}

impl Outbound {
    /// The number of bytes queued on the groups' dedicated connections.
    fn backlog_of_groups(&self) -> usize {
        self.router.borrow().connections().map(|it| it.backlog()).sum()
    }
}

impl Members {
    /// Creates an empty set of connections. Other members consider this node unreachable if it
    /// sends nothing for `silence`.
    pub fn new(
        connector: Connector,
        silence: Duration,
        is_adaptive: bool,
        seed: u64,
        traffic: Traffic,
    ) -> Self {
        let connections = Connections::default();
        let packets_sent = Rc::new(Cell::new(0));
        let every = silence / if is_adaptive { ADAPTIVE_KEEPALIVES } else { KEEPALIVES };
        let has_dialled = Rc::new(Notify::new());
        let dialled = has_dialled.clone();
        let keepalives = send_keepalives(
            connections.clone(),
            every,
            is_adaptive,
            packets_sent.clone(),
            traffic.clone(),
        );
        spawn_essential("keepalives", async move {
            dialled.notified().await;
            keepalives.await;
        });
        Self {
            connector,
            seed,
            backlog_bytes: BACKLOG_BYTES_MAX,
            connections,
            has_dialled,
            introduction: Rc::default(),
            packets_sent,
            traffic,
        }
    }

    /// Shortens the send queues on a node with little memory.
    pub fn within(self, buffers: Buffers) -> Self {
        Self { backlog_bytes: buffers.backlog_bytes(BACKLOG_BYTES_MAX), ..self }
    }

    /// Sets the members that this node keeps connections to. The entry for this node itself is
    /// ignored.
    pub fn dial(&self, mut addresses: BTreeMap<NodeId, String>) {
        addresses.remove(&self.connector.identity().node);
        self.connections.borrow_mut().retain(|to, outbound| {
            let stays = addresses.get(to) == Some(&outbound.address);
            if !stays {
                outbound.closed.notify_one();
            }
            stays
        });
        for (to, address) in addresses {
            self.connections.borrow_mut().entry(to).or_insert_with(|| self.outbound(to, address));
        }
    }

    /// Sets the introduction that this node sends to a member that refuses its connection without giving a
    /// reason.
    pub(crate) fn set_introduction(&self, introduction: Option<Introduction>) {
        self.introduction.replace(introduction);
    }

    fn outbound(&self, to: NodeId, address: String) -> Rc<Outbound> {
        self.has_dialled.notify_one();
        let outbound = Rc::new(Outbound {
            address: address.clone(),
            backlog_bytes: self.backlog_bytes,
            ..Outbound::default()
        });
        let introduction = self.introduction.clone();
        let dialler = Dialler { connector: self.connector.clone(), to, address, introduction };
        let random = Random::new(self.seed ^ to.0);
        let dialled = outbound.clone();
        spawn_essential("connection to a member", async move {
            tokio::select! {
                () = dialler.keep_dialling(&dialled, random) => {}
                () = dialled.closed.notified() => {}
            }
            if let Some(outbox) = dialled.outbox.borrow_mut().take() {
                outbox.abort();
            }
        });
        outbound
    }

    /// The cluster's id.
    pub(crate) fn cluster(&self) -> ClusterId {
        self.connector.identity().cluster
    }

    /// The address of each member that this node connects to.
    pub fn addresses(&self) -> BTreeMap<NodeId, String> {
        self.connections
            .borrow()
            .iter()
            .map(|(to, outbound)| (*to, outbound.address.clone()))
            .collect()
    }

    /// The members that this node has no outgoing connection to. A connected member may still be dead; see
    /// [`KnownMembers::heard`].
    pub(crate) fn dialling(&self) -> BTreeSet<NodeId> {
        let connections = self.connections.borrow();
        let closed = connections.iter().filter(|(_, outbound)| outbound.outbox.borrow().is_none());
        closed.map(|(to, _)| *to).collect()
    }

    /// The members that currently reject this node's connections, and the reason that each one
    /// gave.
    pub(crate) fn rejections(&self) -> Vec<(NodeId, String)> {
        let connections = self.connections.borrow();
        connections
            .iter()
            .filter_map(|(by, outbound)| Some((*by, outbound.rejection.current()?.to_string())))
            .collect()
    }

    /// Adds a message to a member's batch. If the member is not connected, or its queue has no room
    /// for the message, drops the message and returns false.
    pub fn push(&self, to: NodeId, group: GroupId, message: &impl WireFormat) -> bool {
        self.push_with(to, group, true, |out| out.put(message))
    }

    /// Like [`Self::push`], but a busy group's entries use a dedicated connection, so that they do not delay
    /// the other groups on the control connection.
    pub(crate) fn push_of_replica<M: WireFormat>(
        &self,
        to: NodeId,
        group: GroupId,
        message: &ReplicaMessage<M>,
    ) {
        self.push_with(to, group, message.may_overtake(), |out| out.put(message));
    }

    /// Like [`Self::push_of_replica`], for a message that another thread has encoded.
    pub(crate) fn push_encoded(&self, to: NodeId, group: GroupId, may_overtake: bool, body: &[u8]) {
        self.push_with(to, group, may_overtake, |out| out.raw(body));
    }

    fn push_with(
        &self,
        to: NodeId,
        group: GroupId,
        may_overtake: bool,
        encode: impl FnOnce(&mut WireWriter),
    ) -> bool {
        let connections = self.connections.borrow();
        let Some(outbound) = connections.get(&to) else { return false };
        let control = outbound.outbox.borrow();
        let is_queued = control.as_ref().is_some_and(|control| {
            let push =
                |frame: &[u8]| self.queue((to, group), outbound, control, may_overtake, frame);
            with_frame(group, encode, push)
        });
        if !is_queued {
            self.traffic.lost(to);
        }
        is_queued
    }

    fn queue(
        &self,
        (to, group): (NodeId, GroupId),
        outbound: &Rc<Outbound>,
        control: &Rc<Outbox>,
        may_overtake: bool,
        frame: &[u8],
    ) -> bool {
        if frame.len() > SMALL_FRAME_BYTES
            && control.backlog() + outbound.backlog_of_groups() > outbound.backlog_bytes
        {
            return false;
        }
        self.traffic.sent(to, frame.len());
        let open = || {
            GroupConnection::open(&self.connector, (to, group), outbound.clone(), control.clone())
        };
        let mut router = outbound.router.borrow_mut();
        let own = (!may_overtake).then(|| router.route(boot_clock(), group, frame.len(), open));
        match own.flatten() {
            Some(own) => own.push(frame),
            None => control.push(frame),
        }
        true
    }

    /// Sends all batches.
    pub fn flush(&self) {
        let flush = |outbox: &Outbox| {
            let has_batch = outbox.backlog() > 0;
            if has_batch {
                self.packets_sent.update(|count| count + 1);
                outbox.flush();
            }
            has_batch
        };
        for outbound in self.connections.borrow().values() {
            if outbound.outbox.borrow().as_deref().is_some_and(flush) {
                outbound.used.set(true);
            }
            let router = outbound.router.borrow();
            router.connections().filter_map(|it| it.outbox()).for_each(|it| _ = flush(it));
        }
    }

    /// The total time since startup for which busy groups' entries were held back by a saturated link.
    pub(crate) fn held_back(&self) -> Duration {
        self.traffic.held_back.get()
    }

    /// The number of packets sent since startup. Each batch of messages to a member counts as one
    /// packet.
    pub(crate) fn packets_sent(&self) -> u64 {
        self.packets_sent.get()
    }

    /// The traffic exchanged with each member since startup.
    pub(crate) fn traffic(&self) -> Vec<MemberTraffic> {
        self.traffic.counted()
    }
}

/// Sends keepalives on idle connections. With adaptive failure detection, they are sent on busy
/// connections too, because they are used to measure the round-trip time. A group's connection
/// always gets an empty one.
async fn send_keepalives(
    connections: Connections,
    interval: Duration,
    is_adaptive: bool,
    packets_sent: Rc<Cell<u64>>,
    traffic: Traffic,
) {
    loop {
        let due = boot_clock() + interval;
        tokio::time::sleep(interval).await;
        let timestamp = boot_clock();
        let mut is_link_full = false;
        for outbound in connections.borrow().values() {
            for outbox in outbound.router.borrow().connections().filter_map(|it| it.outbox()) {
                is_link_full |= outbox.backlog() > 0;
                with_frame(KEEPALIVE_GROUP, |_| {}, |frame| outbox.push(frame));
                outbox.flush();
            }
        }
        if is_link_full {
            traffic.held_back.update(|total| total + interval);
        }
        for (to, outbound) in
            connections.borrow().iter().filter(|(_, outbound)| is_adaptive || !outbound.used.take())
        {
            let Some(outbox) = &*outbound.outbox.borrow() else { continue };
            let delay = timestamp.since(due);
            let echo = traffic.take_echo(*to, timestamp);
            let body = is_adaptive.then_some(Keepalive { interval, delay, timestamp, echo });
            let encode = |out: &mut WireWriter| body.iter().for_each(|body| out.put(body));
            packets_sent.set(packets_sent.get() + 1);
            with_frame(KEEPALIVE_GROUP, encode, |frame| {
                traffic.sent(*to, frame.len());
                outbox.push(frame);
            });
            outbox.flush();
        }
    }
}

/// Encodes a frame in a buffer that the thread reuses, and passes it to `send`.
fn with_frame<T>(
    group: GroupId,
    encode: impl FnOnce(&mut WireWriter),
    send: impl FnOnce(&[u8]) -> T,
) -> T {
    const KEPT_BYTES_MAX: usize = 1 << 20;
    thread_local!(static BUFFER: Cell<Vec<u8>> = Cell::default());
    let mut frame = BUFFER.take();
    frame.resize(8, 0);
    WireWriter::append(&mut frame, |out| {
        out.u64(group.0);
        encode(out);
    });
    let (header, body) = frame.split_at_mut(8);
    header[..4].copy_from_slice(&(body.len() as u32).to_be_bytes());
    header[4..].copy_from_slice(&crc32c::crc32c(body).to_be_bytes());
    let sent = send(&frame);
    if frame.capacity() <= KEPT_BYTES_MAX {
        BUFFER.set(frame);
    }
    sent
}

/// Keeps a connection to one member open.
struct Dialler {
    connector: Connector,
    to: NodeId,
    address: String,
    introduction: Rc<RefCell<Option<Introduction>>>,
}

impl Dialler {
    /// Connects to the member, and reconnects whenever the connection is lost. The host name is
    /// resolved again for each attempt.
    async fn keep_dialling(self, outbound: &Outbound, mut random: Random) {
        let mut logged = None;
        let mut refused = 0;
        let eager_until = Instant::now() + EAGER_FOR;
        loop {
            match self.connector.connect_to_send(self.to, &self.address).await {
                Ok(channel) => {
                    logged = None;
                    let begun = Instant::now();
                    let rejection = use_until_closed(Rc::new(channel), outbound).await;
                    let lasted = begun.elapsed();
                    refused = if lasted < REFUSED_WITHIN { refused + 1 } else { 0 };
                    match rejection {
                        Some(reason) => self.report(outbound, reason),
                        None if lasted < HELLO_TIMEOUT => self.introduce().await,
                        None => {}
                    }
                }
                Err(error)
                    if error.kind() == io::ErrorKind::ConnectionRefused
                        && Instant::now() < eager_until =>
                {
                    tokio::time::sleep(EAGER_PAUSE).await;
                    continue;
                }
                // Log an authentication failure only once. Log nothing if the member is simply
                // down.
                Err(error) => {
                    if error.kind() == io::ErrorKind::InvalidData && logged != Some(error.kind()) {
                        tracing::warn!(member = %self.to, address = self.address, %error, "refused a member");
                    }
                    logged = Some(error.kind());
                }
            }
            // Back off while the member refuses this node.
            let backoff = 1 << refused.min(REFUSALS_MAX);
            tokio::time::sleep(Duration::from_millis(backoff * random.between(20, 100))).await;
        }
    }

    async fn introduce(&self) {
        let Some(introduction) = self.introduction.borrow().clone() else { return };
        introduction.send(&self.connector, self.to, &self.address).await;
    }

    /// Records a rejection, and logs it unless the reason is the same as last time.
    fn report(&self, outbound: &Outbound, reason: Rejection) {
        if outbound.rejection.current() != Some(reason) {
            tracing::error!(member = %self.to, address = self.address, %reason, "rejected by a member");
        }
        outbound.rejection.record(reason);
    }
}

/// Opens authenticated connections to other members, on one lane. Any thread can use it.
#[derive(Clone)]
pub struct Connector {
    own: LocalMember,
    auth: MemberAuth,
    moves: Moves,
    /// The bytes that are sent first on each connection, after the handshake.
    preamble: Vec<u8>,
    /// Whether the other node may pass the connection to a child process.
    offers_second_session: bool,
}

impl Connector {
    /// Connects on the control lane, with the directory's identity.
    pub fn new(data_dir: &DataDir, auth: MemberAuth) -> Self {
        let identity = data_dir.identity();
        let joined = data_dir.has_joined();
        let migrated = data_dir.is_migrated();
        Self {
            own: LocalMember { identity, joined, migrated, lane: Lane::CONTROL },
            auth,
            moves: Moves::default(),
            preamble: Vec::new(),
            offers_second_session: false,
        }
    }

    /// The address changes that this connector and its clones apply.
    pub fn moves(&self) -> &Moves {
        &self.moves
    }

    /// Returns a connector for another lane.
    pub fn on_lane(&self, lane: Lane) -> Self {
        Self { own: LocalMember { lane, ..self.own }, ..self.clone() }
    }

    /// Returns a connector that sends these bytes first, for a lane with several uses.
    pub fn with_preamble(&self, preamble: Vec<u8>) -> Self {
        Self { preamble, ..self.clone() }
    }

    /// Returns a connector to a child process of the other node.
    pub fn offering_second_session(self) -> Self {
        Self { offers_second_session: true, ..self }
    }

    /// This node's identity.
    pub fn identity(&self) -> Identity {
        self.own.identity
    }

    /// Connects to a member and runs the handshakes.
    pub async fn connect(&self, to: NodeId, address: &str) -> io::Result<Channel> {
        let address = &*self.moves.resolve(to, address);
        let handshakes = async {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            let Some((_, config)) = &self.auth.tls else {
                return self.greet(to, Channel::plain(stream)).await;
            };
            let name = crate::config::address::host_of(address).to_owned();
            let name = ServerName::try_from(name).map_err(io::Error::other)?;
            let mut first = config.current();
            if self.offers_second_session {
                first = second_session::with_offer(&first);
            }
            let channel =
                self.greet(to, Channel::connect(stream, first, name.clone()).await?).await?;
            if !second_session::is_agreed(&channel) {
                return Ok(channel);
            }
            Box::pin(second_session::dial(channel, config.current(), name)).await
        };
        tokio::time::timeout(HELLO_TIMEOUT, handshakes).await?
    }

    /// Like [`Self::connect`], for a connection on which this node only sends. There is no reply that could
    /// time out, so the kernel is told to detect an unresponsive host.
    pub async fn connect_to_send(&self, to: NodeId, address: &str) -> io::Result<Channel> {
        let channel = self.connect(to, address).await?;
        rustix::net::sockopt::set_tcp_user_timeout(channel.socket(), UNACKNOWLEDGED_MS_MAX)?;
        Ok(channel)
    }

    async fn greet(&self, to: NodeId, channel: Channel) -> io::Result<Channel> {
        handshake::send_hello(&channel, self.own, to, self.auth.secret.as_ref()).await?;
        if !self.preamble.is_empty() {
            channel.write_all(&self.preamble).await?;
        }
        Ok(channel)
    }
}

/// Sends messages on a connection until it closes. If the member rejected this node, returns the
/// reason.
async fn use_until_closed(channel: Rc<Channel>, outbound: &Outbound) -> Option<Rejection> {
    // Only small messages are queued beyond `backlog_bytes`. If the queue reaches twice that, the member has
    // stopped reading, and the connection is dropped.
    let outbox = Outbox::start(channel.clone(), 2 * outbound.backlog_bytes);
    *outbound.outbox.borrow_mut() = Some(outbox.clone());
    // After the handshake, the peer writes to this connection only to reject it.
    let mut byte = [0];
    let rejection = tokio::select! {
        biased;
        read = channel.read_exact(&mut byte) => if read.is_ok() { Rejection::decode(byte[0]) } else { None },
        () = outbox.ended() => None,
    };
    outbox.abort();
    *outbound.outbox.borrow_mut() = None;
    outbound.router.take();
    rejection
}
