//! A test cluster with clients that use the wire protocol. The log is a plain list, so a test controls when proposals
//! are applied or lost.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use bytes::{Bytes, BytesMut};
use quorate_contracts::{
    EntryId, LogIndex, NodeId, Proposal, Refusal, RequestId, Service, ServiceInput, ServiceOutput,
    StateMachine, Term, Time,
};
use quorate_zookeeper::command::{AclEntry, Body, Command, CreateMode, ErrorCode, Op, Stat, Zxid};
use quorate_zookeeper::ensemble::Reconfiguration;
use quorate_zookeeper::limits::{Limit, LimitUse};
use quorate_zookeeper::server::{
    ClientReply, ClientRequest, ConnectionId, Server, ServerConfig, ServerMessage,
};
use quorate_zookeeper::tree::{Tree, anyone, perms};
use quorate_zookeeper::wire::framing::{Frame, Framer};
use quorate_zookeeper::wire::{
    ConnectRequest, ConnectResponse, JuteReader, JuteWriter, ReplyHeader, opcode,
};

/// A cluster without Raft.
pub(crate) struct Bench {
    servers: Vec<TestServer>,
    /// Proposals that are not in the log yet.
    pub(crate) proposed: Vec<Proposal>,
    log: Vec<Proposal>,
    messages: Vec<(NodeId, NodeId, ServerMessage)>,
    pub(crate) now: Time,
    next_connection: u64,
    replies: BTreeMap<ConnectionId, Vec<u8>>,
    pub(crate) loaded: Vec<quorate_contracts::load::Reply>,
    closed: Vec<ConnectionId>,
    paused: Vec<ConnectionId>,
    /// Clients that have stopped reading.
    stalled: Vec<ConnectionId>,
    /// Pending `NotifyWhenSent` requests.
    asked: Vec<(usize, ConnectionId)>,
    /// The pending read barriers, each with the server that requested it.
    pub(crate) barriers: Vec<(usize, RequestId)>,
    /// The pending reconfigs, each with the server that requested it.
    pub(crate) reconfigures: Vec<(usize, RequestId, Reconfiguration)>,
    /// Whether to hold back all proposals.
    pub(crate) keep_proposals: bool,
    /// Whether to drop client writes.
    pub(crate) lossy: bool,
    /// The index of a server that has stopped applying entries, if any.
    pub(crate) hanging: Option<usize>,
    /// Whether server 0 sees each proposal before it is appended, as a leader does.
    pub(crate) admits: bool,
}

/// A server with its own copy of the tree.
struct TestServer {
    server: Server,
    tree: Tree,
    applied: usize,
}

/// A client's end of a connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Client {
    pub(crate) connection: ConnectionId,
    pub(crate) server: usize,
}

/// A message received by a client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Received {
    /// A reply's xid, error code and body.
    Reply(i32, i32, Bytes),
    /// A watch event's type and path.
    Event(i32, String),
}

impl Bench {
    /// Creates servers numbered from 0, with server 0 as leader.
    pub(crate) fn new(servers: u64) -> Self {
        Self::without_leader(servers).led()
    }

    fn led(mut self) -> Self {
        self.elect(0, 1);
        self.run_until_idle();
        self
    }

    /// Like `new`, with custom settings.
    pub(crate) fn configured(servers: u64, change: impl Fn(&mut ServerConfig)) -> Self {
        Self::leaderless(servers, change).led()
    }

    /// Creates servers without a leader.
    pub(crate) fn without_leader(servers: u64) -> Self {
        Self::leaderless(servers, |_| {})
    }

    /// Like `configured`, but without a leader.
    pub(crate) fn leaderless(servers: u64, change: impl Fn(&mut ServerConfig)) -> Self {
        let site = |id: u64| {
            let first = RequestId(id << 32);
            let mut config = ServerConfig::new(NodeId(id + 1), first);
            config.requests_in_flight_max = 10;
            config.bytes_in_flight_max = 100_000;
            config.watch_bytes_max = 10_000;
            change(&mut config);
            config.unread_bytes_quiet = 20_000;
            config.unread_bytes_max = 200_000;
            config.super_digest = Some("super:D/InIHSb7yEEbrWz8b9l71RjZJU=".to_string());
            TestServer { server: Server::new(config), tree: Tree::new(), applied: 0 }
        };
        Self {
            servers: (0..servers).map(site).collect(),
            proposed: Vec::new(),
            log: Vec::new(),
            messages: Vec::new(),
            now: Time::from_millis(1_000),
            next_connection: 1,
            replies: BTreeMap::new(),
            loaded: Vec::new(),
            closed: Vec::new(),
            paused: Vec::new(),
            stalled: Vec::new(),
            asked: Vec::new(),
            barriers: Vec::new(),
            reconfigures: Vec::new(),
            keep_proposals: false,
            lossy: false,
            hanging: None,
            admits: false,
        }
    }

    /// Announces a leader to all servers.
    pub(crate) fn elect(&mut self, leader: u64, term: u64) {
        for at in 0..self.servers.len() {
            let leader = Some(NodeId(leader + 1));
            self.step(at, ServiceInput::Leader { leader, term: Term(term) });
        }
    }

    /// Completes or fails the oldest barrier.
    pub(crate) fn end_barrier(&mut self, passed: bool) {
        let (at, id) = self.barriers.remove(0);
        let reason = Refusal::NoLeader;
        self.step(
            at,
            if passed {
                ServiceInput::ReadReady { id }
            } else {
                ServiceInput::ReadRefused { id, reason }
            },
        );
    }

    /// Fails the oldest reconfig.
    pub(crate) fn end_reconfig(&mut self) {
        if !self.reconfigures.is_empty() {
            let (at, id, _) = self.reconfigures.remove(0);
            let outcome = Err(ErrorCode::ReconfigInProgress);
            self.submit(at, ClientRequest::Reconfigured { id, outcome });
        }
    }

    /// Announces a new membership.
    pub(crate) fn members(&mut self, voters: &[u64], learners: &[u64]) {
        let ids = |ids: &[u64]| ids.iter().copied().map(NodeId).collect();
        for at in 0..self.servers.len() {
            let voters = ids(voters);
            let learners = ids(learners);
            self.step(at, ServiceInput::Members { since: LogIndex(1), voters, learners });
        }
    }

    /// Delivers a driver input to a server.
    pub(crate) fn submit(&mut self, at: usize, request: ClientRequest) {
        self.step(at, ServiceInput::Requested(request));
    }

    pub(crate) fn step(&mut self, at: usize, input: ServiceInput<'_, Server>) {
        let mut out = Vec::new();
        let site = &mut self.servers[at];
        site.server.step(self.now, input, &site.tree, &mut out);
        for output in out {
            match output {
                ServiceOutput::ReadBarrier { id } => self.barriers.push((at, id)),
                ServiceOutput::Reply(ClientReply::Reconfigure { id, wanted }) => {
                    self.reconfigures.push((at, id, wanted));
                }
                ServiceOutput::Reply(ClientReply::Refused { .. }) => {}
                ServiceOutput::Reply(ClientReply::Loaded { reply, .. }) => self.loaded.push(*reply),
                ServiceOutput::Propose(proposal) => self.proposed.push(proposal),
                ServiceOutput::Send { to, message } => {
                    self.messages.push((NodeId(at as u64 + 1), to, message));
                }
                ServiceOutput::Reply(ClientReply::Write { connection, bytes }) => {
                    self.replies.entry(connection).or_default().extend_from_slice(&bytes);
                }
                ServiceOutput::Reply(ClientReply::NotifyWhenSent { connection }) => {
                    self.asked.push((at, connection));
                }
                ServiceOutput::Reply(ClientReply::Close { connection }) => {
                    self.closed.push(connection)
                }
                ServiceOutput::Reply(ClientReply::Pause { connection }) => {
                    self.paused.push(connection)
                }
                ServiceOutput::Reply(ClientReply::Resume { connection }) => {
                    self.paused.retain(|paused| *paused != connection);
                }
            }
        }
    }

    /// Moves pending proposals into the log.
    pub(crate) fn commit(&mut self) {
        if self.keep_proposals {
            return;
        }
        let is_write = |proposal: &Proposal| {
            let command = Command::decode(proposal.command()).expect("it is a command");
            matches!(command.body, Body::Write { .. })
        };
        let lossy = self.lossy;
        for mut proposal in self.proposed.drain(..).filter(|it| !(lossy && is_write(it))) {
            if self.admits {
                let TestServer { server, tree, applied } = &self.servers[0];
                let newest = self.log[*applied..].last().map(Proposal::command);
                proposal = server.before_append(self.now, proposal, newest, tree);
            }
            self.log.push(proposal);
        }
    }

    /// Makes the leader refuse a proposal.
    pub(crate) fn refuse(&mut self, nth: usize) {
        self.refuse_for(nth, Refusal::Busy);
    }

    /// Like `refuse`, with a specific reason.
    pub(crate) fn refuse_for(&mut self, nth: usize, reason: Refusal) {
        let proposal = self.proposed.remove(nth);
        let id = proposal.id();
        self.step(proposal.origin().0 as usize - 1, ServiceInput::Refused { id, reason });
    }

    /// Makes a client stop or resume reading.
    pub(crate) fn stall(&mut self, client: Client, stalled: bool) {
        self.stalled.retain(|connection| *connection != client.connection);
        self.stalled.extend(stalled.then_some(client.connection));
    }

    /// Answers the pending `NotifyWhenSent` requests, except for those of stalled clients. Returns
    /// whether any were answered.
    fn take_all(&mut self) -> bool {
        let (kept, asked): (Vec<_>, Vec<_>) = std::mem::take(&mut self.asked)
            .into_iter()
            .partition(|(_, connection)| self.stalled.contains(connection));
        self.asked = kept;
        for (at, connection) in &asked {
            let out = ClientRequest::Out { connection: *connection };
            self.submit(*at, out);
        }
        !asked.is_empty()
    }

    /// The number of bytes that a client has not read yet.
    pub(crate) fn unread(&self, client: Client) -> usize {
        self.replies.get(&client.connection).map_or(0, Vec::len)
    }

    /// Applies the log on one server.
    pub(crate) fn apply(&mut self, at: usize) {
        while self.hanging != Some(at)
            && let Some(proposal) = self.log.get(self.servers[at].applied).cloned()
        {
            let site = &mut self.servers[at];
            site.applied += 1;
            let index = LogIndex(site.applied as u64);
            let mut events = Vec::new();
            let outcome = site.tree.apply(index, proposal.command(), &mut events);
            let own = proposal.origin() == NodeId(at as u64 + 1);
            let at_entry = EntryId::new(index, Term(1));
            let id = own.then(|| proposal.id());
            self.step(at, ServiceInput::Applied { at: at_entry, id, outcome, events: &events });
        }
    }

    /// Commits and applies proposals and delivers messages until the cluster is idle.
    pub(crate) fn run_until_idle(&mut self) {
        while (!self.proposed.is_empty() && !self.keep_proposals)
            || !self.messages.is_empty()
            || self.take_all()
        {
            self.commit();
            (0..self.servers.len()).for_each(|at| self.apply(at));
            for (from, to, message) in std::mem::take(&mut self.messages) {
                self.step(to.0 as usize - 1, ServiceInput::Received { from, message });
            }
        }
    }

    /// Advances time on all servers in steps of 250 ms. A barrier from one of these steps passes in
    /// the next, if its server is up to date.
    pub(crate) fn pass(&mut self, millis: u64) {
        let earlier = self.barriers.len();
        for _ in 0..millis / 250 {
            for (at, id) in self.barriers.split_off(earlier) {
                if self.servers[at].applied == self.log.len() {
                    self.step(at, ServiceInput::ReadReady { id });
                }
            }
            self.now += std::time::Duration::from_millis(250);
            let unix_ms = (self.now.as_nanos() / 1_000_000) as i64;
            for at in 0..self.servers.len() {
                self.step(at, ServiceInput::WallClock { unix_ms });
                self.step(at, ServiceInput::Wake);
            }
            self.run_until_idle();
        }
    }

    pub(crate) fn limit_use(&self, at: usize, limit: Limit) -> LimitUse {
        self.servers[at].server.limit_use(self.tree(at))[limit as usize]
    }

    pub(crate) fn tree(&self, at: usize) -> &Tree {
        &self.servers[at].tree
    }

    /// The header of the next packet that a client will read.
    pub(crate) fn peek_header(&self, client: Client) -> ReplyHeader {
        let packet = &self.replies[&client.connection][4..];
        ReplyHeader::decode(&mut JuteReader::new(packet)).expect("every reply has a header")
    }

    pub(crate) fn is_closed(&self, client: Client) -> bool {
        self.closed.contains(&client.connection)
    }

    pub(crate) fn is_paused(&self, client: Client) -> bool {
        self.paused.contains(&client.connection)
    }

    /// Opens a connection without a handshake.
    pub(crate) fn open(&mut self, server: usize) -> Client {
        self.open_as(server, None)
    }

    /// Connects a client with a verified certificate for this subject and creates its session.
    pub(crate) fn client_with_certificate(&mut self, server: usize, subject: &str) -> Client {
        let client = self.open_as(server, Some(subject.to_string()));
        self.join(client, &new_session()).expect("a session is created");
        client
    }

    fn open_as(&mut self, server: usize, certificate: Option<String>) -> Client {
        let connection = ConnectionId(self.next_connection);
        self.next_connection += 1;
        let peer = IpAddr::V4(Ipv4Addr::LOCALHOST);
        let port = 4_000;
        let secret = [self.next_connection as u8; 16];
        let opened = ClientRequest::Opened { connection, peer, port, secret, certificate };
        self.submit(server, opened);
        Client { connection, server }
    }

    /// Closes the connection from the client's side.
    pub(crate) fn hang_up(&mut self, client: Client) {
        let closed = ClientRequest::Closed { connection: client.connection };
        self.submit(client.server, closed);
    }

    /// Advances time, while the driver reports every second that the clients are making progress.
    pub(crate) fn pass_with_progress(
        &mut self,
        seconds: u64,
        sending: &[Client],
        reading: &[Client],
    ) {
        for _ in 0..seconds {
            for Client { server, connection, .. } in sending.iter().copied() {
                self.submit(server, ClientRequest::Sending { connection });
            }
            for Client { server, connection, .. } in reading.iter().copied() {
                self.submit(server, ClientRequest::Reading { connection });
            }
            self.pass(1_000);
        }
    }

    /// Half-closes the client's connection.
    pub(crate) fn half_close(&mut self, client: Client) {
        let half_closed = ClientRequest::HalfClosed { connection: client.connection };
        self.submit(client.server, half_closed);
    }

    /// Sends a packet from the client.
    pub(crate) fn send(&mut self, client: Client, packet: impl Into<Bytes>) {
        let connection = client.connection;
        let request = ClientRequest::Packet { connection, packet: packet.into() };
        self.submit(client.server, request);
    }

    pub(crate) fn word(&mut self, server: usize, word: [u8; 4]) -> String {
        self.ask_word(server, word, false)
    }

    /// Runs a four-letter command as an administrator.
    pub(crate) fn administrators_word(&mut self, server: usize, word: [u8; 4]) -> String {
        self.ask_word(server, word, true)
    }

    /// Runs an AdminServer command and returns its output.
    pub(crate) fn admin_command(&mut self, server: usize, name: &str) -> String {
        let connection = ConnectionId(u64::MAX);
        self.submit(server, ClientRequest::AdminCommand { connection, name: name.to_string() });
        String::from_utf8(self.replies.remove(&connection).unwrap_or_default()).expect("it is text")
    }

    fn ask_word(&mut self, server: usize, word: [u8; 4], by_administrator: bool) -> String {
        let client = self.open(server);
        let connection = client.connection;
        self.submit(server, ClientRequest::FourLetterWord { connection, word, by_administrator });
        assert!(self.is_closed(client), "the connection ends with the answer");
        String::from_utf8(self.replies.remove(&connection).unwrap_or_default()).expect("it is text")
    }

    pub(crate) fn begin_handshake(&mut self, client: Client, request: &ConnectRequest) {
        self.send(client, request.encode().slice(4..));
    }

    /// Performs the handshake and returns the response.
    pub(crate) fn join(
        &mut self,
        client: Client,
        request: &ConnectRequest,
    ) -> Option<ConnectResponse> {
        self.begin_handshake(client, request);
        self.run_until_idle();
        let bytes = self.replies.remove(&client.connection)?;
        ConnectResponse::decode(&bytes[4..]).ok()
    }

    /// Connects a client and creates its session.
    pub(crate) fn client(&mut self, server: usize) -> (Client, ConnectResponse) {
        let client = self.open(server);
        let response = self.join(client, &new_session()).expect("a session is created");
        (client, response)
    }

    /// Sends a request whose body is written by `body`.
    pub(crate) fn ask(
        &mut self,
        client: Client,
        xid: i32,
        opcode: i32,
        body: impl FnOnce(&mut JuteWriter),
    ) {
        let mut out = JuteWriter::with_capacity(64);
        out.int(xid);
        out.int(opcode);
        body(&mut out);
        self.send(client, out.finish().slice(4..));
    }

    pub(crate) fn send_credentials(&mut self, client: Client, xid: i32, scheme: &str, text: &str) {
        self.ask(client, xid, opcode::AUTH, |out| {
            out.int(0);
            out.str(scheme);
            out.buffer(Some(text.as_bytes()));
        });
    }

    /// Authenticates the client as `user:password`.
    pub(crate) fn auth(&mut self, client: Client, user_and_password: &str) {
        self.send_credentials(client, -4, "digest", user_and_password);
        assert_eq!(self.transcript(client), ["-4 ok"]);
    }

    pub(crate) fn write(&mut self, client: Client, xid: i32, op: &Op<'_>) {
        self.ask(client, xid, opcode_of(op), |out| op.encode_request(out));
    }

    /// Completes a write, and returns the client's transcript, which must hold only the reply.
    pub(crate) fn run(&mut self, client: Client, xid: i32, op: &Op<'_>) -> String {
        self.write(client, xid, op);
        self.run_until_idle();
        let [reply]: [String; 1] = self.transcript(client).try_into().expect("one reply");
        reply
    }

    pub(crate) fn multi(&mut self, client: Client, xid: i32, ops: &[&Op<'_>]) {
        self.ask(client, xid, opcode::MULTI, |out| {
            for op in ops {
                out.int(opcode_of(op));
                out.bool(false);
                out.int(-1);
                op.encode_request(out);
            }
            out.int(-1);
            out.bool(true);
            out.int(-1);
        });
    }

    /// The errors of a failed multi, one for each operation.
    pub(crate) fn multi_errors(&mut self, client: Client) -> Vec<i32> {
        let heard = self.heard(client);
        let [Received::Reply(_, 0, record)] = &heard[..] else { panic!("{heard:?}") };
        let mut reader = JuteReader::new(record);
        let mut errors = Vec::new();
        loop {
            let kind = reader.int().expect("kind");
            let done = reader.bool().expect("done");
            assert_eq!((kind, reader.int().is_ok()), (-1, true), "an error, or the end");
            if done {
                return errors;
            }
            errors.push(reader.int().expect("error"));
        }
    }

    pub(crate) fn set(&mut self, client: Client, xid: i32, path: &str, data: &str) {
        let op = Op::SetData { path, data: Some(data.as_bytes()), version: -1 };
        self.write(client, xid, &op);
    }

    pub(crate) fn read(&mut self, client: Client, xid: i32, opcode: i32, path: &str, watch: bool) {
        self.ask(client, xid, opcode, |out| {
            out.str(path);
            out.bool(watch);
        });
    }

    pub(crate) fn add_watch(&mut self, client: Client, xid: i32, path: &str, mode: i32) {
        self.ask(client, xid, opcode::ADD_WATCH, |out| {
            out.str(path);
            out.int(mode);
        });
    }

    /// The messages that the client received since the last call, in order.
    pub(crate) fn heard(&mut self, client: Client) -> Vec<Received> {
        let bytes = self.replies.remove(&client.connection).unwrap_or_default();
        let mut input = BytesMut::from(&bytes[..]);
        let mut framer = Framer::new(1 << 20);
        let mut heard = Vec::new();
        while let Some(Frame::Packet(packet)) =
            framer.next(&mut input).expect("servers send packets")
        {
            let mut reader = JuteReader::new(&packet);
            let header = ReplyHeader::decode(&mut reader).expect("every reply has a header");
            heard.push(if header.xid == -1 {
                let kind = reader.int().expect("kind");
                reader.int().expect("state");
                Received::Event(kind, reader.str().expect("path").to_string())
            } else {
                Received::Reply(header.xid, header.error, packet.slice(16..))
            });
        }
        heard
    }

    /// Summarizes what the client received: the xid and error code of each reply, and the type and
    /// path of each event.
    pub(crate) fn transcript(&mut self, client: Client) -> Vec<String> {
        let describe = |heard| match heard {
            Received::Reply(xid, 0, _) => format!("{xid} ok"),
            Received::Reply(xid, error, _) => format!("{xid} error {error}"),
            Received::Event(kind, path) => format!("event {kind} {path}"),
        };
        self.heard(client).into_iter().map(describe).collect()
    }
}

fn opcode_of(op: &Op<'_>) -> i32 {
    match op {
        Op::Create { mode: CreateMode::Container, .. } => opcode::CREATE_CONTAINER,
        Op::Create { mode: CreateMode::Ttl(_), .. } => opcode::CREATE_TTL,
        Op::Create { .. } => opcode::CREATE,
        Op::Delete { .. } => opcode::DELETE,
        Op::SetData { .. } => opcode::SET_DATA,
        Op::SetAcl { .. } => opcode::SET_ACL,
        Op::Check { .. } => opcode::CHECK,
        Op::CloseSession => opcode::CLOSE_SESSION,
        other => panic!("no test sends {other:?}"),
    }
}

pub(crate) fn new_session() -> ConnectRequest {
    ConnectRequest { timeout_ms: 6_000, password: vec![0; 16], ..Default::default() }
}

pub(crate) fn attach_to(session: &ConnectResponse) -> ConnectRequest {
    ConnectRequest {
        session: session.session,
        password: session.password.to_vec(),
        ..new_session()
    }
}

pub(crate) fn open_acl() -> Vec<AclEntry> {
    vec![AclEntry { perms: perms::ALL, identity: anyone() }]
}

pub(crate) fn create(path: &str, mode: CreateMode) -> Op<'_> {
    Op::Create { path, data: Some(b""), acl: open_acl(), mode }
}

/// The data and Stat in a getData reply.
pub(crate) fn data_of(heard: &Received) -> (String, Stat) {
    let Received::Reply(_, 0, record) = heard else { panic!("{heard:?}") };
    let mut reader = JuteReader::new(record);
    let data = reader.buffer().expect("data").unwrap_or_default();
    (String::from_utf8_lossy(data).into_owned(), reader.stat().expect("stat"))
}

/// Returns a zxid greater than `zxid`, for use as a client's last seen zxid.
pub(crate) fn beyond(zxid: Zxid) -> i64 {
    zxid.0 + 1
}
