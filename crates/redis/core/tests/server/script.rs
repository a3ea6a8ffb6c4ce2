//! Two servers that share a log, a gateway as node 3, and a script that drives them.
//!
//! | line | meaning |
//! | --- | --- |
//! | `1a> GET k; PING` | client `a` of node 1 sends a pipeline. Client `r` is remote, and `s` uses the Sentinel port |
//! | `1a< $-1 +PONG` | the output expected since the last check; a trailing `...` matches anything |
//! | `1a ends`, `1a closes`, `1a reads` | the client half-closes, disconnects, or drains its socket |
//! | `1a begins 100`, `1a sends 102` | the client begins a `SET` of 100 bytes; sends bytes of it, of which the last two end it |
//! | `1a streams 3 100` | the client adds an `MSET` of three values of 100 bytes to its stream, which sends 50 kB every 10 ms unless it is throttled |
//! | `hold`, `release` | delays proposals and strong read barriers until `release` |
//! | `delay`, `commit` | the head executes proposals, but their entries wait until `commit` |
//! | `count`, `logged 2` | begins to count the entries of the log; expects at most this many since then |
//! | `fatal` | tells the nodes that a head died on the last operation that it began |
//! | `lose`, `refuse` | drops the waiting proposals; fails the waiting barriers |
//! | `pass` | passes the newest waiting barrier |
//! | `mute`, `cut` | loses the output on the gateway's link; breaks the link, which only the gateway notices |
//! | `old`, `upgrade` | as the first line, keeps the dialect of level 14; tells node 2 that all members have the newest |
//! | `scopes` | gives node 1 the user `ann`, with the password `secret` and the scope `a:*` |
//! | `view 2 1` | the serving nodes, head first |
//! | `room 100` | tells node 1 that its sockets can take 100 more bytes |
//! | `gateway-room 100` | tells the gateway the same |
//! | `wait 100` | advances the clock by 100 ms |
//! | `freeze 100` | the same, but nothing runs meanwhile |

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{
    ChainService, EntryId, Execution, ExecutionTurn, LogIndex, NodeId, Progress, Proposal, Refusal,
    RequestId, Service, ServiceInput, ServiceOutput, Snapshottable, StateMachine, Term, Time,
};
use quorate_keyspace::Event;
use quorate_redis::{
    Applied, Config, ConnectionId, Gateway, GatewayAction, GatewayConfig, Guards, Message, Peer,
    Port, Request, Response, Server, Store,
};

pub(crate) const NODES: [NodeId; 2] = [NodeId(1), NodeId(2)];
pub(crate) const GATEWAY: NodeId = NodeId(3);

#[derive(Default)]
pub(crate) struct Cluster {
    nodes: BTreeMap<NodeId, (Server, Store)>,
    pub(crate) now_ms: u64,
    applied: LogIndex,
    counted_from: LogIndex,
    is_held: bool,
    proposals: VecDeque<Proposal>,
    /// The paused proposal, its events so far, and its resume time.
    paused: Option<(Proposal, Vec<Event>, Time)>,
    is_delayed: bool,
    uncommitted: VecDeque<(Proposal, Applied, Vec<Event>)>,
    /// The committed entries that the second node has not applied, because it runs a script.
    backlog: VecDeque<Proposal>,
    messages: VecDeque<(NodeId, NodeId, Message)>,
    barriers: VecDeque<(NodeId, RequestId)>,
    received: BTreeMap<ConnectionId, String>,
    gateway: Option<Gateway>,
    pub(crate) to_gateway: Vec<Request>,
    /// The gateway's links and their replicas. A link has the same id at both ends.
    pub(crate) links: BTreeMap<ConnectionId, NodeId>,
    muted: Option<ConnectionId>,
    streams: BTreeMap<ConnectionId, Stream>,
}

#[derive(Default)]
struct Stream {
    unsent: Bytes,
    is_throttled: bool,
}

pub(crate) fn run(script: &str) {
    run_with(|_| {}, script);
}

pub(crate) fn run_with(configure: impl Fn(&mut Config), script: &str) {
    let mut cluster = Cluster::new(configure);
    let guards = Guards::default();
    let input_bytes = usize::MAX;
    let reply_bytes = usize::MAX;
    let gateway = Gateway::new(GatewayConfig { guards, input_bytes, reply_bytes }, 0);
    cluster.gateway.insert(gateway).set_replicas(NODES.into());
    let start =
        if script.starts_with("old") { &["view 1 2"][..] } else { &["view 1 2", "upgrade"] };
    for line in start.iter().copied().chain(script.trim().lines()) {
        cluster.run_line(line.trim());
        cluster.run_until_idle();
    }
    let [first, second] = NODES.map(|node| cluster.nodes[&node].1.digest());
    assert_eq!(first, second, "the replicas differ");
}

impl Cluster {
    pub(crate) fn new(configure: impl Fn(&mut Config)) -> Self {
        let mut cluster = Self::default();
        for node in NODES {
            let mut config = Config::new(node);
            config.addresses.client = format!("{node}:6379");
            config.script_slice = 10;
            config.script_pause = Duration::from_millis(1);
            configure(&mut config);
            cluster.nodes.insert(node, (Server::new(config, node.0), Store::default()));
        }
        cluster
    }

    pub(crate) fn now(&self) -> Time {
        Time::from_millis(self.now_ms)
    }

    pub(crate) fn run_line(&mut self, line: &str) {
        let (word, rest) = line.split_once(' ').unwrap_or((line, ""));
        let mut numbers = rest.split(' ').map(|it| it.parse::<u64>().expect("a number"));
        match word {
            "hold" | "release" => self.is_held = word == "hold",
            "delay" | "commit" => self.is_delayed = word == "delay",
            "old" => {}
            "count" => self.counted_from = self.applied,
            "logged" => {
                let entries = self.applied.0 - self.counted_from.0;
                assert!(
                    entries <= numbers.next().expect("a count"),
                    "{entries} entries are logged"
                );
            }
            "upgrade" => {
                let request = Request::UpgradeDialect(quorate_redis::Dialect::NEWEST);
                self.step(NODES[1], ServiceInput::Requested(vec![request]));
            }
            "scopes" => {
                let mut accounts = quorate_redis::Accounts::default();
                let sha256 = "2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b";
                accounts.add("ann", "1", sha256, Some(&["a:*".into()]));
                self.step(
                    NODES[0],
                    ServiceInput::Requested(vec![Request::Accounts(accounts.into())]),
                );
            }
            "room" => {
                let room = Request::OutputWindow(numbers.next().expect("a size") as usize);
                self.step(NODES[0], ServiceInput::Requested(vec![room]));
            }
            "gateway-room" => self
                .to_gateway
                .push(Request::OutputWindow(numbers.next().expect("a size") as usize)),
            "fatal" => self.die(),
            "lose" => self.proposals.clear(),
            "refuse" => {
                for (node, id) in std::mem::take(&mut self.barriers) {
                    self.step(node, ServiceInput::ReadRefused { id, reason: Refusal::NoLeader });
                }
            }
            "pass" => {
                let last = self.barriers.pop_back();
                last.into_iter().for_each(|(node, id)| self.pass_barrier(node, id));
            }
            "mute" => self.muted = self.links.keys().last().copied(),
            "cut" => self.to_gateway.extend(self.links.keys().last().copied().map(Request::Closed)),
            "view" => self.set_view(&numbers.map(NodeId).collect::<Vec<_>>()),
            "freeze" => self.now_ms += numbers.next().expect("a duration"),
            "wait" => {
                for _ in 0..numbers.next().expect("a duration") / 10 {
                    self.now_ms += 10;
                    self.send_streams();
                    self.run_until_idle();
                }
            }
            _ => self.run_client(word, rest),
        }
    }

    fn send_streams(&mut self) {
        let pieces: Vec<_> = (self.streams.iter_mut())
            .filter(|(_, it)| !it.is_throttled && !it.unsent.is_empty())
            .map(|(id, it)| (*id, it.unsent.split_to(it.unsent.len().min(50_000))))
            .collect();
        for (id, piece) in pieces {
            self.request(NodeId(id.0 / 36), Request::Received(id, piece));
        }
    }

    /// Executes the next proposal on a copy of the head, which is then lost.
    fn die(&mut self) {
        let now = self.now();
        let last = Arc::new(Mutex::new(None));
        let (_, store) = self.nodes.get_mut(&NODES[0]).expect("a node");
        let mut snapshot = Vec::new();
        store.begin_snapshot();
        while store.snapshot_slice(1 << 20, &mut snapshot) == Progress::More {}
        let mut copy = Store::restore(&mut &snapshot[..]).expect("a snapshot");
        let mut config = Config::new(NODES[0]);
        let noted = last.clone();
        config.executing = Arc::new(move |at| _ = at.map(|at| noted.lock().unwrap().replace(at)));
        let turn = ExecutionTurn { proposal: &self.proposals[0], at: self.applied, is_last: false };
        Server::new(config, 0).execute(now, turn, &mut copy, &mut Vec::new());
        let position = last.lock().unwrap().expect("an operation");
        self.step(NODES[0], ServiceInput::Requested(vec![Request::Fatal(position)]));
    }

    fn set_view(&mut self, serving: &[NodeId]) {
        for node in NODES {
            let leader = serving.contains(&node).then_some(serving[0]);
            self.step(node, ServiceInput::Leader { leader, term: Term(1) });
            let since = self.applied;
            let voters = serving.to_vec();
            self.step(node, ServiceInput::Members { since, voters, learners: Vec::new() });
        }
    }

    fn run_client(&mut self, word: &str, rest: &str) {
        let (node, id) = self.connect(&word[..2]);
        let request = match (&word[2..], rest) {
            (">", _) => Request::Received(id, format!("{rest}; ").replace("; ", "\r\n").into()),
            ("<", _) => {
                let got = self.received.insert(id, String::new()).unwrap_or_default();
                let matches =
                    rest.strip_suffix("...").map_or(got.trim() == rest, |it| got.starts_with(it));
                return assert!(matches, "expected `{word} {rest}`, got `{got}`");
            }
            (_, _) if let Some(length) = rest.strip_prefix("begins ") => {
                Request::Received(id, format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${length}\r\n").into())
            }
            (_, _) if let Some(count) = rest.strip_prefix("sends ") => {
                Request::Received(id, vec![b'x'; count.parse().expect("a count")].into())
            }
            (_, _) if let Some(sizes) = rest.strip_prefix("streams ") => {
                let sizes: [&str; 2] = sizes.split_once(' ').expect("two numbers").into();
                let [count, length] = sizes.map(|it| it.parse().expect("a number"));
                let pair = format!("$1\r\nk\r\n${length}\r\n{}\r\n", "x".repeat(length));
                let request = format!("*{}\r\n$4\r\nMSET\r\n{}", 1 + 2 * count, pair.repeat(count));
                let stream = self.streams.entry(id).or_default();
                stream.unsent = [&stream.unsent, request.as_bytes()].concat().into();
                return;
            }
            (_, "ends") => Request::Ended(id),
            (_, "closes") => Request::Closed(id),
            (_, "reads") => Request::Writable(id),
            _ => panic!("unknown line: {word} {rest}"),
        };
        self.request(node, request);
    }

    pub(crate) fn request(&mut self, node: NodeId, request: Request) {
        match node {
            GATEWAY => self.to_gateway.push(request),
            _ => self.step(node, ServiceInput::Requested(vec![request])),
        }
    }

    /// Lets the gateway handle its input and its timers. Returns whether it had any.
    fn run_gateway(&mut self) -> bool {
        let now = self.now();
        let mut out = Vec::new();
        let Some(gateway) = &mut self.gateway else { return false };
        if self.to_gateway.is_empty() && gateway.deadline().is_none_or(|at| at > now) {
            return false;
        }
        gateway.step(now, std::mem::take(&mut self.to_gateway), &mut out);
        for action in out {
            match action {
                GatewayAction::Dial(id, node) => {
                    self.links.insert(id, node);
                    self.request(node, Request::Gateway(id));
                }
                GatewayAction::Respond(Response::Send(id, bytes))
                    if self.links.contains_key(&id) =>
                {
                    self.request(self.links[&id], Request::Received(id, bytes.into()));
                }
                GatewayAction::Respond(Response::Close(id)) if self.links.contains_key(&id) => {}
                GatewayAction::Respond(response) => self.receive(response),
            }
        }
        true
    }

    fn connect(&mut self, name: &str) -> (NodeId, ConnectionId) {
        let id = ConnectionId(u64::from_str_radix(name, 36).expect("a digit and a letter"));
        let node = NodeId(id.0 / 36);
        if !self.received.contains_key(&id) {
            let local = ([127, 0, 0, 1], 1).into();
            let remote = if name.ends_with('r') { ([192, 0, 2, 1], 1).into() } else { local };
            let port = if name.ends_with('s') { Port::Sentinel } else { Port::Data };
            let connected = Request::Connected(
                id,
                Box::new(Peer { remote, local, port, has_certificate: false }),
            );
            self.request(node, connected);
        }
        self.received.entry(id).or_default();
        (node, id)
    }

    pub(crate) fn run_until_idle(&mut self) {
        loop {
            let is_due = |node: &NodeId| {
                self.nodes[node].0.deadline().is_some_and(|(at, _)| at <= self.now())
            };
            if let Some(node) = NODES.into_iter().find(is_due) {
                self.step(node, ServiceInput::Wake);
            } else if let Some((from, to, message)) = self.messages.pop_front() {
                self.step(to, ServiceInput::Received { from, message });
            } else if self.execute() || self.commit() || self.run_gateway() {
            } else if let Some((node, id)) = self.barriers.pop_front_if(|_| !self.is_held) {
                self.pass_barrier(node, id);
            } else {
                return;
            }
        }
    }

    /// Lets the first node execute a proposal or a slice of a script. Returns whether it did.
    fn execute(&mut self) -> bool {
        let now = self.now();
        let (head, store) = self.nodes.get_mut(&NODES[0]).expect("a node");
        let may_begin = !self.is_held && self.paused.is_none() && !head.is_reading();
        let next = self.proposals.pop_front_if(|_| may_begin).map(|it| (it, Vec::new(), now));
        let Some((proposal, mut events, _)) = next.or(self.paused.take_if(|it| it.2 <= now)) else {
            return false;
        };
        let turn = ExecutionTurn { proposal: &proposal, at: self.applied, is_last: false };
        match head.execute(now, turn, store, &mut events) {
            Execution::Done { entry, outcome } => {
                self.uncommitted.push_back((entry, outcome, events))
            }
            Execution::Dropped => {}
            Execution::Paused(at) => self.paused = Some((proposal, events, at)),
        }
        true
    }

    /// Reports an entry to one node. Returns whether there was one.
    fn commit(&mut self) -> bool {
        let (second, store) = self.nodes.get_mut(&NODES[1]).expect("a node");
        let (node, entry, outcome, events) =
            if let Some(entry) = self.backlog.pop_front_if(|_| !second.is_reading()) {
                let mut events = Vec::new();
                let outcome = store.apply(self.applied, entry.command(), &mut events);
                (NODES[1], entry, outcome, events)
            } else if let Some((entry, outcome, events)) =
                self.uncommitted.pop_front_if(|_| !self.is_delayed)
            {
                self.applied = self.applied.next();
                self.backlog.push_back(entry.clone());
                (NODES[0], entry, outcome, events)
            } else {
                return false;
            };
        let at = EntryId::new(self.applied, Term(1));
        let id = (entry.origin() == node).then(|| entry.id());
        self.step(node, ServiceInput::Applied { at, id, outcome, events: &events });
        true
    }

    /// Any uncommitted entry counts as a change to any object except the users.
    fn pass_barrier(&mut self, node: NodeId, id: RequestId) {
        let (server, _) = self.nodes.get_mut(&node).expect("a node");
        let reads_users = server.read_options(id).object.is_some_and(|it| it.0 == u64::MAX);
        if node == NODES[0] && !self.uncommitted.is_empty() && !reads_users {
            server.reads_uncommitted(id);
        }
        self.step(node, ServiceInput::ReadReady { id });
    }

    fn step(&mut self, node: NodeId, input: ServiceInput<'_, Server>) {
        let now = self.now();
        let mut out = Vec::new();
        let (server, store) = self.nodes.get_mut(&node).expect("a node");
        server.step(now, input, store, &mut out);
        let mut ready = Vec::new();
        for output in out {
            match output {
                ServiceOutput::Propose(proposal) => self.proposals.push_back(proposal),
                ServiceOutput::ReadBarrier { id } => {
                    match self.nodes[&node].0.read_options(id).staleness_max {
                        Duration::ZERO => self.barriers.push_back((node, id)),
                        _ => ready.push(id),
                    }
                }
                ServiceOutput::Send { to, message } => self.messages.push_back((node, to, message)),
                ServiceOutput::Reply(response) => self.receive(response),
            }
        }
        ready.into_iter().for_each(|id| self.pass_barrier(node, id));
    }

    pub(crate) fn receive(&mut self, response: Response) {
        let (id, text) = match response {
            Response::Send(id, _) if self.muted == Some(id) => return,
            Response::Send(id, bytes) if self.links.contains_key(&id) => {
                return self.to_gateway.push(Request::Received(id, bytes.into()));
            }
            Response::Close(id) if self.links.contains_key(&id) => {
                return self.to_gateway.push(Request::Closed(id));
            }
            Response::Send(id, bytes) if bytes.len() > 1 << 20 => {
                (id, format!("({} MiB) ", bytes.len() >> 20))
            }
            Response::Send(id, bytes) => (id, String::from_utf8_lossy(&bytes).replace("\r\n", " ")),
            Response::Close(id) => (id, "(closed) ".into()),
            Response::Throttle(id, is_on) if let Some(stream) = self.streams.get_mut(&id) => {
                stream.is_throttled = is_on;
                return;
            }
            Response::Throttle(id, is_on) => (id, format!("(throttle {is_on}) ")),
            Response::AwaitWritable(id) => (id, "(must read) ".into()),
            Response::AwaitRoom | Response::CaughtUp(..) => return,
        };
        self.received.entry(id).or_default().push_str(&text);
    }
}
