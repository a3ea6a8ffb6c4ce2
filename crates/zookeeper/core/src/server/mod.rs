//! The per-server service that handles ZooKeeper client connections.
//!
//! | file | what it does |
//! | --- | --- |
//! | `config` | the settings |
//! | `connection` | a connection's state and request queue |
//! | `pipeline` | the states that hold back queued requests |
//! | `handshake` | session creation and attachment |
//! | `requests` | request dispatch, authentication and backpressure |
//! | `applied` | replies and notifications for applied entries |
//! | `reads` | answers from the local tree |
//! | `admission` | the leader's decision to refuse a write |
//! | `replies` | the memory and time that replies take |
//! | `disk_full` | behaviour on a full disk |
//! | `reconfig` | ensemble changes requested by clients |
//! | `read_only` | read-only mode without a quorum |
//! | `watches` | the watch tables |
//! | `liveness` | session liveness and expiry |
//! | `tick` | periodic timeouts and retries |
//! | `rights` | the subtrees that a user of the cluster may use |
//! | `loads` | the steps of imports and restores |
//! | `logins` | connections that log in with a user's token |
//! | `sasl` | SASL DIGEST-MD5 authentication |
//! | `statistics` | counters and latencies |
//! | `time_of_day` | command timestamps |
//! | `four_letter`, `dump` | four-letter commands |
//! | `allowlist` | the allowlist of four-letter commands |
//! | `admin`, `json` | ZooKeeper's AdminServer commands |
//! | `monitor` | the `mntr` metrics |
//! | `views` | clients and watches for status pages |
//! | `messages` | what the servers exchange outside the log |
//!
//! Writes are proposed immediately, without waiting for earlier writes. A read waits only for the
//! earlier writes on its connection, and sees the state immediately after those writes. Replies are
//! sent in request order. The exceptions are replies to pings and authentication requests, which
//! clients recognize by their xids.
//!
//! The driver handles sockets, framing and the log.

mod admin;
mod admission;
mod allowlist;
mod applied;
mod config;
mod connection;
mod disk_full;
mod dump;
mod four_letter;
mod handshake;
mod json;
mod liveness;
mod loads;
mod logins;
mod messages;
mod monitor;
mod pipeline;
mod read_only;
mod reads;
mod reconfig;
mod replies;
mod requests;
mod rights;
mod sasl;
mod statistics;
mod tick;
mod time_of_day;
mod views;
mod watches;

use std::cell::{Cell, RefCell};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{
    Memory, NodeId, Proposal, RaftService, Refusal, RequestId, Service, ServiceInput,
    ServiceOutput, Time, load,
};

use crate::codec::time_of;
use crate::command::{Body, Command, ErrorCode, Identity, SessionId};
use crate::ensemble::{Reconfiguration, config_version};
use crate::limits::Limit;
use crate::tree::{CONFIG, Tree};
pub use admin::admin_commands;
use admission::InFlight;
pub use allowlist::{OpenWords, Word};
pub use config::{ServerConfig, Tuning};
use connection::{Connection, Stage};
pub use four_letter::HostFacts;
use liveness::Liveness;
pub use messages::ServerMessage;
use monitor::Precision;
use replies::Replies;
pub use rights::{Rights, Ungranted};
pub use statistics::Statistics;
use time_of_day::{TimeOfDay, clamp_timestamp};
pub use views::{ClientView, WatchView};
use watches::Watches;

/// The id of a client connection. The driver assigns ids and never reuses them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ConnectionId(pub u64);

/// An input from the driver.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ClientRequest {
    /// A client connected.
    Opened {
        /// The connection.
        connection: ConnectionId,
        /// The client's address.
        peer: IpAddr,
        /// The client's port.
        port: u16,
        /// Random bytes from the operating system, used as the password of a new session.
        secret: [u8; 16],
        /// The subject of the verified client certificate, in RFC 2253 format.
        certificate: Option<String>,
    },
    /// Restricts a newly opened connection to its user's grants.
    Confined {
        /// The connection.
        connection: ConnectionId,
        /// The user's grants.
        rights: Box<Rights>,
    },
    /// Marks a newly opened connection as anonymous. Its requests are refused until it has logged in.
    Anonymous {
        /// The connection.
        connection: ConnectionId,
    },
    /// The driver has verified the token in an anonymous connection's next packet.
    LoggedIn {
        /// The connection.
        connection: ConnectionId,
        /// The user's grants.
        rights: Box<Rights>,
        /// The subject of the user's certificates. It becomes the client's `x509` identity, so that the
        /// same ACLs apply whether the user logs in with a token or a certificate.
        subject: String,
    },
    /// A packet, without its length prefix.
    Packet {
        /// The connection.
        connection: ConnectionId,
        /// The packet.
        packet: Bytes,
    },
    /// A four-letter command. The connection need not be registered with the service.
    FourLetterWord {
        /// The connection.
        connection: ConnectionId,
        /// The command's four letters.
        word: Word,
        /// Whether the request came from the HTTP admin interface, where all commands are allowed.
        by_administrator: bool,
    },
    /// Requests a reply once this server has applied all previously acknowledged writes. The
    /// connection is not registered with the service.
    Barrier {
        /// The connection.
        connection: ConnectionId,
    },
    /// An AdminServer command. The reply is in JSON, and the connection is not registered with the
    /// service.
    AdminCommand {
        /// The connection.
        connection: ConnectionId,
        /// The command's name or an alias.
        name: String,
    },
    /// A step of an import or a restore. The connection is not registered with the service, and is
    /// closed if the step must be repeated.
    Load {
        /// The connection.
        connection: ConnectionId,
        /// The step.
        step: Box<load::Step>,
    },
    /// The client half-closed the connection, as `nc -N` does. The client can still receive
    /// replies.
    HalfClosed {
        /// The connection.
        connection: ConnectionId,
    },
    /// The connection was closed.
    Closed {
        /// The connection.
        connection: ConnectionId,
    },
    /// All data written before [`ClientReply::NotifyWhenSent`] has been sent.
    Out {
        /// The connection.
        connection: ConnectionId,
    },
    /// The client is still sending a large packet, or the packet is waiting for memory. This counts as
    /// activity, because the client's pings are queued behind that packet.
    Sending {
        /// The connection.
        connection: ConnectionId,
    },
    /// The socket is full, but the client has been reading at the minimum transfer rate or faster since the
    /// last such report.
    Reading {
        /// The connection.
        connection: ConnectionId,
    },
    /// Host information, sent about once a second.
    HostFacts(Box<HostFacts>),
    /// The replica has caught up and can serve clients. The driver sends this once, and only if
    /// clients were admitted before the replica had caught up.
    Serving,
    /// The settings have changed.
    Tune(Box<Tuning>),
    /// The ensemble has changed.
    Ensemble {
        /// The new content of `/zookeeper/config`.
        config: String,
    },
    /// The result of a [`ClientReply::Reconfigure`].
    Reconfigured {
        /// The id of the reconfig request.
        id: RequestId,
        /// The new configuration version, or an error.
        outcome: Result<i64, ErrorCode>,
    },
}

/// An instruction to the driver.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ClientReply {
    /// Send these bytes, which consist of complete packets with their length prefixes.
    Write {
        /// The connection.
        connection: ConnectionId,
        /// The bytes.
        bytes: Bytes,
    },
    /// Respond with [`ClientRequest::Out`] once the socket has accepted all data written so far. Reads are deferred
    /// until then. At most one such request is pending per connection.
    NotifyWhenSent {
        /// The connection.
        connection: ConnectionId,
    },
    /// Close the connection after sending pending data.
    Close {
        /// The connection.
        connection: ConnectionId,
    },
    /// Stop reading from the connection.
    Pause {
        /// The connection.
        connection: ConnectionId,
    },
    /// Resume reading from the connection.
    Resume {
        /// The connection.
        connection: ConnectionId,
    },
    /// A request was refused for lack of a grant.
    Refused {
        /// The connection.
        connection: ConnectionId,
        /// What was refused.
        what: Box<Ungranted>,
    },
    /// The answer to [`ClientRequest::Load`].
    Loaded {
        /// The connection.
        connection: ConnectionId,
        /// The answer.
        reply: Box<load::Reply>,
    },
    /// Change the ensemble. The driver must respond with [`ClientRequest::Reconfigured`].
    Reconfigure {
        /// The request id, which the driver echoes in its response.
        id: RequestId,
        /// The requested change. The client's permissions have already been checked.
        wanted: Reconfiguration,
    },
}

/// The context of one call to [`Service::step`].
struct Step<'a> {
    now: Time,
    tree: &'a Tree,
    out: &'a mut Outputs,
}

type Outputs = Vec<ServiceOutput<Server>>;

impl Step<'_> {
    /// Sends an instruction to the driver.
    fn reply(&mut self, reply: ClientReply) {
        self.out.push(ServiceOutput::Reply(reply));
    }
}

/// One server's instance of the ZooKeeper service.
#[derive(Debug)]
pub struct Server {
    /// Whether any connection has ever been anonymous or restricted to grants. If not, requests skip these
    /// checks.
    has_confined: bool,
    /// How often each session has been attached here since its last login.
    anonymous_attachments: BTreeMap<SessionId, u8>,
    config: ServerConfig,
    connections: BTreeMap<ConnectionId, Connection>,
    /// The sessions that are attached to this server.
    sessions: BTreeMap<SessionId, ConnectionId>,
    /// Maps each pending proposal to the connection that is waiting for it.
    pending: BTreeMap<RequestId, ConnectionId>,
    watches: Watches,
    replies: Replies,
    /// Changed by `before_append`, which has only a shared reference.
    in_flight: RefCell<InFlight>,
    /// The number of refusals at each limit.
    refusals: [Cell<u64>; Limit::ALL.len()],
    liveness: Liveness,
    statistics: Statistics,
    host: HostFacts,
    next_request: RequestId,
    time_of_day: TimeOfDay,
    /// The wall-clock time of the current step.
    unix_ms: i64,
    leader: Option<NodeId>,
    /// When this server became leader.
    leads_since: Option<Time>,
    elections: statistics::Elections,
    /// Clients waiting for this server to catch up, ordered by the last zxid that each has seen.
    ahead: BTreeSet<(i64, ConnectionId)>,
    /// The number of connections from each address.
    per_address: BTreeMap<IpAddr, usize>,
    /// The total size of all queued requests.
    waiting_bytes: usize,
    /// The time of the next timeout check.
    tick_at: Time,
    /// The time of the next check for expired containers and TTL znodes.
    reap_at: Time,
    /// The earliest time to propose another update of `/zookeeper/config`.
    publish_at: Time,
    /// The barriers that linearizable reads are waiting for.
    barriers: BTreeMap<RequestId, ConnectionId>,
    /// Barriers that failed and must be retried.
    refused_barriers: Vec<RequestId>,
    /// Reconfigs in progress.
    reconfiguring: BTreeMap<RequestId, ConnectionId>,
    /// The import and restore steps that were proposed but not yet applied, oldest first.
    loads: VecDeque<(RequestId, ConnectionId)>,
    /// The number of voting members.
    voters: usize,
    /// The number of non-voting members.
    observers: usize,
    /// This server's role in the ensemble.
    part: Part,
    quorum: read_only::Quorum,
}

/// A server's role in the ensemble.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Part {
    Voter,
    Observer,
    /// The server was removed or has not been added yet, so it does not accept clients.
    NotMember,
}

/// The interval between timeout checks.
const TICK: Duration = Duration::from_millis(250);
/// The initial retry delay for an unanswered proposal.
const PROPOSE_AGAIN: Duration = Duration::from_millis(1_000);
/// The initial retry delay for a refused proposal.
const PROBE_AGAIN: Duration = Duration::from_millis(200);
/// The batch size for deleting expired containers and TTL znodes.
const REAP_MAX: usize = 1_000;
/// The estimated time per byte to format the output of a four-letter command.
const WORD_NS_PER_BYTE: u64 = 10;
/// The handshake timeout.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long an idle connection stays open after its session timeout has passed.
const SILENCE_MARGIN: Duration = Duration::from_secs(2);

impl Server {
    /// Creates a server with no clients.
    pub fn new(config: ServerConfig) -> Self {
        let quorum = read_only::Quorum::new(config.read_only_mode);
        Self {
            has_confined: false,
            anonymous_attachments: BTreeMap::new(),
            next_request: config.first_request,
            config,
            connections: BTreeMap::new(),
            sessions: BTreeMap::new(),
            pending: BTreeMap::new(),
            watches: Watches::default(),
            replies: Replies::default(),
            in_flight: RefCell::default(),
            refusals: Default::default(),
            liveness: Liveness::default(),
            statistics: Statistics::default(),
            host: HostFacts::default(),
            time_of_day: TimeOfDay::default(),
            unix_ms: 0,
            leader: None,
            leads_since: None,
            elections: statistics::Elections::default(),
            ahead: BTreeSet::new(),
            per_address: BTreeMap::new(),
            waiting_bytes: 0,
            tick_at: Time::ZERO,
            reap_at: Time::ZERO,
            publish_at: Time::ZERO,
            barriers: BTreeMap::new(),
            refused_barriers: Vec::new(),
            reconfiguring: BTreeMap::new(),
            loads: VecDeque::new(),
            voters: 0,
            observers: 0,
            part: Part::Voter,
            quorum,
        }
    }

    /// The server's statistics.
    pub fn statistics(&self) -> &Statistics {
        &self.statistics
    }

    /// How many clients are connected.
    pub fn connections(&self) -> usize {
        self.connections.len()
    }

    /// The number of watches on this server.
    pub fn watches(&self) -> usize {
        self.watches.len()
    }

    fn leads(&self) -> bool {
        self.leader == Some(self.config.node)
    }

    fn new_request(&mut self) -> RequestId {
        let id = self.next_request;
        self.next_request = id.next();
        id
    }

    /// Encodes a command as a proposal with a new id.
    fn new_proposal<'a>(&mut self, body: impl FnOnce(RequestId) -> Body<'a>) -> Proposal {
        let id = self.new_request();
        let command = Command { unix_ms: self.unix_ms, body: body(id) };
        let proposal = Proposal::encode(self.config.node, id, |out| command.encode(out));
        self.statistics.proposals.add(proposal.len());
        proposal
    }

    /// Closes a connection after sending pending data.
    fn close(&mut self, connection: ConnectionId, step: &mut Step) {
        if self.connections.contains_key(&connection) {
            self.end_anonymous_session(connection, step);
            self.forget(connection);
            step.reply(ClientReply::Close { connection });
        }
    }

    /// Closes a half-closed connection once all its requests are answered.
    fn close_if_answered(&mut self, connection: ConnectionId, step: &mut Step) {
        if self.connections.get(&connection).is_some_and(Connection::is_over) {
            self.close(connection, step);
        }
    }

    /// Drops a closed connection's pending requests and watches. The session stays alive until it
    /// expires.
    fn forget(&mut self, connection: ConnectionId) {
        let Some(gone) = self.connections.remove(&connection) else { return };
        self.watches.forget(connection);
        self.waiting_bytes -= gone.waiting_bytes;
        self.replies.unread_bytes -= gone.unread_bytes;
        if let Stage::Ahead { request, .. } = &gone.stage {
            self.ahead.remove(&(request.last_zxid_seen, connection));
        }
        if let Entry::Occupied(mut count) = self.per_address.entry(gone.peer) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
        for id in gone.proposals().map(Proposal::id) {
            self.pending.remove(&id);
        }
        for id in gone.barriers() {
            self.barriers.remove(&id);
        }
        if let Stage::Attached { session, .. } = gone.stage
            && self.sessions.get(&session) == Some(&connection)
        {
            self.sessions.remove(&session);
        }
    }

    /// Closes all connections that match a condition.
    fn close_where(&mut self, matches: impl Fn(&Connection) -> bool, step: &mut Step) {
        let matching = self.connections.iter().filter(|(_, known)| matches(known));
        let matching: Vec<ConnectionId> = matching.map(|(connection, _)| *connection).collect();
        matching.into_iter().for_each(|connection| self.close(connection, step));
    }

    /// Resends all pending proposals to a new leader, in order. Writes that were already applied
    /// are recognized by their sequence numbers and ignored.
    fn propose_all_again(&mut self, step: &mut Step) {
        for connection in self.connections.values_mut() {
            connection.forget_retries();
            step.out
                .extend(connection.propose_again(step.now).cloned().map(ServiceOutput::Propose));
        }
    }

    /// Handles a refused proposal. Later proposals are held back to avoid a gap in the sequence
    /// numbers (ZK-6).
    fn handle_refusal(&mut self, id: RequestId, reason: Refusal, step: &mut Step) {
        self.answer_load(id, None, step);
        let Some(connection) = self.pending.get(&id).copied() else { return };
        if reason == Refusal::NoRoom {
            return self.handle_no_room(connection, id, step);
        }
        self.with(connection, Connection::start_probing);
    }

    /// Proposes the deletion of a batch of expired containers and TTL znodes. If more remain, they
    /// are handled on the next tick.
    fn reap(&mut self, step: &mut Step) {
        if step.now < self.reap_at {
            return;
        }
        let reapable = step.tree.reapable(self.unix_ms, REAP_MAX);
        self.reap_at =
            step.now + if reapable.len() < REAP_MAX { self.config.reap_interval } else { TICK };
        for (path, czxid) in reapable {
            let proposal = self.new_proposal(|_| Body::Reap { path, czxid });
            step.out.push(ServiceOutput::Propose(proposal));
        }
    }

    fn publish(&mut self, step: &mut Step) {
        let published = step.tree.znode(CONFIG).and_then(|znode| znode.data()).unwrap_or_default();
        let wanted = self.config.ensemble.as_bytes();
        let is_new =
            published != wanted && config_version(Some(published)) <= config_version(Some(wanted));
        if step.now >= self.publish_at && is_new {
            self.publish_at = step.now + PROPOSE_AGAIN;
            let config = self.config.ensemble.clone();
            let proposal = self.new_proposal(|_| Body::Publish { config: &config });
            step.out.push(ServiceOutput::Propose(proposal));
        }
    }

    /// Retries each failed barrier if a connection is still waiting for it.
    fn ask_barriers_again(&mut self, step: &mut Step) {
        let refused = std::mem::take(&mut self.refused_barriers).into_iter();
        let wanted = refused.filter(|id| self.barriers.contains_key(id));
        step.out.extend(wanted.map(|id| ServiceOutput::ReadBarrier { id }));
    }

    /// Updates this server's role in the ensemble. If the server is not a member, it disconnects
    /// all clients.
    fn set_members(&mut self, voters: &[NodeId], learners: &[NodeId], step: &mut Step) {
        self.voters = voters.len();
        self.observers = learners.len();
        let node = self.config.node;
        self.part = if voters.contains(&node) {
            Part::Voter
        } else if learners.contains(&node) {
            Part::Observer
        } else {
            Part::NotMember
        };
        if self.part == Part::NotMember {
            self.close_where(|_| true, step);
        }
    }
}

impl Service for Server {
    type Machine = Tree;
    type Message = ServerMessage;
    type Request = ClientRequest;
    type Reply = ClientReply;

    fn before_append(
        &self,
        now: Time,
        proposal: Proposal,
        newest: Option<&[u8]>,
        tree: &Tree,
    ) -> Proposal {
        let proposal = self.admit(proposal, newest.is_none(), tree);
        let newest = newest.and_then(time_of).unwrap_or_else(|| tree.newest_ms());
        clamp_timestamp(proposal, newest, self.time_of_day.unix_ms(now))
    }

    fn deadline(&self) -> Option<(Time, &'static str)> {
        let held = self.held_reads_due().filter(|due| *due < self.tick_at);
        Some(held.map_or((self.tick_at, "session timeout check"), |due| (due, "held reads")))
    }

    fn step(&mut self, now: Time, input: ServiceInput<'_, Self>, tree: &Tree, out: &mut Outputs) {
        self.liveness.advance(now);
        self.replies.advance(now);
        if let ServiceInput::WallClock { unix_ms } = input {
            self.time_of_day = TimeOfDay::set(now, unix_ms);
        }
        self.unix_ms = self.time_of_day.unix_ms(now);
        let step = &mut Step { now, tree, out };
        match input {
            ServiceInput::Wake if self.tick_at <= now => self.tick(step),
            ServiceInput::Wake | ServiceInput::WallClock { .. } => {}
            ServiceInput::Requested(request) => self.handle_request(request, step),
            ServiceInput::Applied { at, id, outcome, events } => {
                self.liveness.note_progress();
                self.in_flight.get_mut().applied(at.term);
                self.replies.events += events.len();
                self.dispatch_events(events, step);
                self.handle_applied(id, outcome, step);
                self.admit_waiting_clients(step);
                self.answer_reconfigured(step);
            }
            ServiceInput::Restored => {
                self.close_where(|_| true, step);
                self.watch_over_sessions(tree);
            }
            ServiceInput::Refused { id, reason } => self.handle_refusal(id, reason, step),
            ServiceInput::ReadReady { id } => self.handle_read_ready(id, step),
            ServiceInput::ReadRefused { id, .. } => self.refused_barriers.push(id),
            ServiceInput::Members { voters, learners, .. } => {
                self.set_members(&voters, &learners, step);
            }
            ServiceInput::Leader { leader, term } => {
                *self.in_flight.get_mut() = InFlight::new(term);
                self.elections.observe(step.now, leader.is_some(), term);
                self.set_leader(leader, step);
            }
            ServiceInput::Received { from, message } => self.handle_message(from, message, step),
        }
        self.release_held_reads(step);
    }
}

impl RaftService for Server {
    fn restarted(&self, seed: u64) -> Option<Self> {
        Some(Self::new(ServerConfig {
            first_request: RequestId::first(seed),
            ..self.config.clone()
        }))
    }

    fn memory(&self, tree: &Tree) -> Memory {
        let used_bytes = tree.occupied_bytes() + tree.snapshot_memory_bytes();
        Memory::with_headroom(used_bytes, self.config.limits.data_bytes)
    }

    fn is_vital(command: &[u8]) -> bool {
        disk_full::is_vital(command)
    }

    fn postpones_applying(&self, now: Time) -> Option<Time> {
        self.replies.has_enough_events(now).then(|| now.next())
    }
}

impl Server {
    fn handle_request(&mut self, request: ClientRequest, step: &mut Step) {
        match request {
            ClientRequest::Opened { connection, peer, port, secret, certificate } => {
                let like = self.per_address.get(&peer).copied().unwrap_or(0);
                let limit = self.config.connections_per_address_max;
                if limit > 0 && like >= limit || self.part == Part::NotMember {
                    step.reply(ClientReply::Close { connection });
                    return;
                }
                self.per_address.insert(peer, like + 1);
                let mut opened = Connection::new(peer, port, secret, self.liveness.steady());
                let proven = certificate.map(|id| Identity { scheme: "x509".into(), id });
                let is_super = proven.is_some()
                    && proven.as_ref().map(|own| &own.id) == self.config.x509_super_user.as_ref();
                opened.identities.extend(proven);
                opened.identities.extend(is_super.then(Identity::superuser));
                opened.linearizable = self.config.linearizable_reads;
                self.connections.insert(connection, opened);
            }
            ClientRequest::Confined { connection, rights } => {
                self.has_confined = true;
                self.with(connection, |c| c.rights = Some(rights));
            }
            ClientRequest::Anonymous { connection } => self.await_login(connection),
            ClientRequest::LoggedIn { connection, rights, subject } => {
                self.log_in(connection, rights, subject, step);
            }
            ClientRequest::Packet { connection, packet } => {
                self.handle_packet(connection, packet, step);
            }
            ClientRequest::FourLetterWord { connection, word, by_administrator } => {
                self.statistics.received += 1;
                self.with(connection, |c| c.statistics.received += 1);
                let answer = if by_administrator {
                    self.answer_word(step.now, word, Precision::Microseconds, step.tree)
                } else if self.is_anonymous(connection) {
                    "This command needs a user's certificate.\n".to_owned()
                } else if !self.is_word_granted(connection, word) {
                    let what = Box::new(Ungranted::whole(&String::from_utf8_lossy(&word)));
                    step.reply(ClientReply::Refused { connection, what });
                    "This command needs the grant `zookeeper` without a scope.\n".to_owned()
                } else if self.exhausted() == Some(Limit::Work) {
                    self.count_refusal(Limit::Work);
                    "The server is busy (request_work_ms_max); try again.\n".to_owned()
                } else {
                    self.answer_client(step.now, word, step.tree)
                };
                self.replies.ns += WORD_NS_PER_BYTE * answer.len() as u64;
                let bytes = answer.into();
                self.statistics.sent += 1;
                step.reply(ClientReply::Write { connection, bytes });
                self.close(connection, step);
            }
            ClientRequest::Barrier { connection } => {
                self.start_barrier(connection, step);
            }
            ClientRequest::AdminCommand { connection, name } => {
                let bytes = self.answer_admin(step.now, &name, step.tree).into();
                step.reply(ClientReply::Write { connection, bytes });
            }
            ClientRequest::Load { connection, step: load } => {
                self.propose_load(connection, *load, step);
            }
            ClientRequest::HalfClosed { connection } => {
                self.with(connection, |c| c.half_closed = true);
                self.close_if_answered(connection, step);
            }
            ClientRequest::Closed { connection } => {
                self.end_anonymous_session(connection, step);
                self.forget(connection);
            }
            ClientRequest::Out { connection } => self.handle_drained(connection, step),
            ClientRequest::Sending { connection } => self.note_progress(connection),
            ClientRequest::Reading { connection } => self.handle_reading(connection),
            ClientRequest::HostFacts(facts) => self.set_host_facts(*facts, step),
            ClientRequest::Tune(tuning) => self.tune(step.now, *tuning),
            ClientRequest::Serving => self.quorum.start_serving(),
            ClientRequest::Ensemble { config } => {
                self.config.ensemble = config;
                self.publish_at = step.now;
                if self.leads() {
                    self.publish(step);
                }
            }
            ClientRequest::Reconfigured { id, outcome } => {
                self.handle_reconfigured(id, outcome, step);
            }
        }
    }
}
