//! Runs the masters as a simulated Raft group. Each master shares a machine with a data node, so a
//! crash, pause or partition affects both of them. Workers have only a data node.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate_contracts::{NodeId, Random, RequestId, Time};
use quorate_files::{
    Config, DataDriver, DataNode, Health, Input, Master, Message, NodeInfo, Reply, Request, Role,
    State, Ticket, Topology,
};
use quorate_namespace::Namespace;
use quorate_sim::{World, WorldOptions};

use super::host::Host;
use super::io::{Connection, Effect, Reader, Response, SimIo};
use super::links::{Link, LinkEvent, Traffic};
use crate::Failure;

/// How long a driver may take to start a round. Inputs that arrive meanwhile share the round.
const ROUND_DELAY_MICROS_MAX: u64 = 200;

pub(super) enum Event {
    Accept(Rc<Connection>),
    Arrive(Rc<Connection>, Message),
    /// A late or duplicate message, which arrives even if its connection has ended.
    Stray(NodeId, Message),
    ReaderClosed(Rc<Connection>),
    WriterClosed(Rc<Connection>),
    Master(Request),
    Link(LinkEvent),
    /// The node learns the current topology.
    Topology,
    Disk(u64),
    Round,
}

struct FalseAlarm {
    property: &'static str,
    warning: String,
}

impl FalseAlarm {
    fn of(node: NodeId, warning: &str) -> Option<Self> {
        let is_caused_by = |error: ErrorKind| warning.ends_with(&error.to_string());
        let property = if is_caused_by(ErrorKind::OutOfMemory) {
            "a shortage is not damage"
        } else if is_caused_by(ErrorKind::TimedOut) && warning.contains("is damaged") {
            "a hang is not damage"
        } else {
            return None;
        };
        Some(Self { property, warning: format!("{node}: {warning}") })
    }
}

pub(super) struct Deployment {
    pub(super) world: World<Master>,
    pub(super) hosts: BTreeMap<NodeId, Host>,
    /// The probability that a data message is lost. The same probability applies to duplication,
    /// long delays and bit flips.
    pub(super) message_fault_ppm: u32,
    /// The probability that a message breaks its link.
    pub(super) link_fault_ppm: u32,
    pub(super) topology: Arc<Topology>,
    /// The latest link of each worker and voter.
    pub(super) links: BTreeMap<(NodeId, NodeId), Rc<Link>>,
    pub(super) control: Traffic,
    /// The bytes that voters have sent to workers on data connections.
    pub(super) relayed_bytes: usize,
    /// Pending notifications for clients, each with its operation's id.
    pub(super) responses: Vec<(u64, Response)>,
    /// The nodes that have crashed since this list was last cleared.
    pub(super) crashed: Vec<NodeId>,
    /// A warning that blames a disk or a replica for something that says nothing about it.
    false_alarm: Option<FalseAlarm>,
    pub(super) random: Random,
    /// The workers that have yet to start for the first time.
    unstarted: Vec<NodeId>,
    /// Scheduled events, each with its target node and that node's process generation.
    events: BTreeMap<(Time, u64), (NodeId, u64, Event)>,
    serial: u64,
    /// The connections of which at least one end is open.
    connections: Vec<Rc<Connection>>,
}

pub(super) fn address(node: NodeId) -> String {
    format!("host{}", node.0)
}

/// Describes a chunkserver's message for the player, which has lanes only for voters.
fn chunk_message(message: &Message) -> String {
    let fields = format!("{message:?}");
    let name = fields.trim_start_matches("Message { head: ").split(' ').next().unwrap_or_default();
    format!("Chunk{name} {} B", message.encode().1.len())
}

pub(super) fn describe(node: NodeId, host: &Host) -> NodeInfo {
    let role = if host.is_worker { Role::Worker } else { Role::Voter };
    NodeInfo { address: address(node), rack: host.config.rack.clone(), role, is_draining: false }
}

/// Returns a configuration with small sizes and short timers, so that even a short run involves
/// many chunks and repairs.
pub(super) fn quick_config() -> Config {
    let ms = Duration::from_millis;
    Config {
        chunk_bytes: 200_000,
        piece_bytes: 40_000,
        small_bytes: 4_000,
        window_bytes: 100_000,
        memory_bytes: 500_000,
        heartbeat: ms(400),
        slow_after: ms(500),
        stale_after: ms(1_200),
        dead_after: ms(2_500),
        lease: ms(3_000),
        timeout: ms(5_000),
        collect_after: ms(2_000),
        scrub_pause: Some(ms(3_000)),
        idle_after: ms(1_000),
        sweep_block_ids: 4,
        ..Config::default()
    }
}

impl Deployment {
    /// The workers must come last among the hosts.
    pub(super) fn new(seed: u64, options: WorldOptions, hosts: Vec<Host>) -> Self {
        Self::with_states(seed, options, hosts, |_, _| State::default())
    }

    /// `state` gets a node and a seed at each start of a master.
    pub(super) fn with_states(
        seed: u64,
        options: WorldOptions,
        hosts: Vec<Host>,
        state: impl Fn(NodeId, u64) -> State + 'static,
    ) -> Self {
        let configs: Vec<Config> = hosts.iter().map(|host| host.config.clone()).collect();
        let nodes = hosts.iter().filter(|host| !host.is_worker).count() as u64;
        let options = WorldOptions { nodes, ..options };
        let world = World::new(seed, options, move |node, seed| {
            let config = configs[node.0 as usize - 1].clone();
            (state(node, seed), Master::new(node, config, RequestId::first(seed)))
        });
        let hosts: BTreeMap<NodeId, Host> = (1..).map(NodeId).zip(hosts).collect();
        let nodes = hosts.iter().map(|(node, host)| (*node, describe(*node, host))).collect();
        Self {
            topology: Arc::new(Topology { nodes, knows_workers: true }),
            unstarted: hosts
                .iter()
                .filter(|(_, host)| host.is_worker)
                .map(|(node, _)| *node)
                .collect(),
            hosts,
            link_fault_ppm: 0,
            links: BTreeMap::new(),
            control: Traffic::default(),
            relayed_bytes: 0,
            world,
            message_fault_ppm: 0,
            responses: Vec::new(),
            crashed: Vec::new(),
            false_alarm: None,
            random: Random::new(seed).derive("data path"),
            events: BTreeMap::new(),
            serial: 0,
            connections: Vec::new(),
        }
    }

    pub(super) fn host(&mut self, node: NodeId) -> &mut Host {
        self.hosts.get_mut(&node).expect("every node has a host")
    }

    pub(super) fn ids(&self) -> Vec<NodeId> {
        self.hosts.keys().copied().collect()
    }

    pub(super) fn is_up(&self, node: NodeId) -> bool {
        let host = &self.hosts[&node];
        if host.is_worker { host.driver.is_some() } else { self.world.is_up(node) }
    }

    pub(super) fn crash(&mut self, node: NodeId) {
        if self.hosts[&node].is_worker {
            return self.stop(node);
        }
        self.world.crash(node, true);
        self.follow_masters();
    }

    /// Starts a node, unless it is running.
    pub(super) fn restart(&mut self, node: NodeId) {
        if !self.hosts[&node].is_worker {
            self.world.restart(node);
            self.follow_masters();
        } else if !self.is_up(node) {
            self.start(node, self.hosts[&node].generation + 1);
        }
    }

    /// Changes the topology. Each node learns of that at its own time.
    pub(super) fn change_topology(&mut self, change: impl FnOnce(&mut Topology)) {
        change(Arc::make_mut(&mut self.topology));
        for node in self.ids() {
            let at = self.after(200);
            self.schedule(at, node, Event::Topology);
        }
    }

    pub(super) fn ask_master(&mut self, node: NodeId, request: Request) -> Result<(), Failure> {
        assert!(self.world.request(node, request)?, "{node} is awake");
        Ok(())
    }

    /// Returns the namespace of a running master that has applied every committed entry, if there
    /// is one.
    pub(super) fn namespace(&self) -> Option<&Namespace> {
        let committed = self.world.safety().committed();
        let current = self.world.up().find(|replica| replica.applied().index >= committed);
        current.map(|replica| replica.machine().namespace())
    }

    pub(super) fn health(&self, node: NodeId) -> Option<Health> {
        let replica = self.world.replica(node)?;
        Some(replica.service().health(self.world.clock(node), replica.machine()))
    }

    /// Calls a node's driver, unless the node is down. Then executes what the driver has asked for,
    /// and schedules its next round.
    pub(super) fn drive<T>(
        &mut self,
        node: NodeId,
        call: impl FnOnce(&mut DataDriver<SimIo>, &mut SimIo) -> T,
    ) -> Option<T> {
        let mut io = SimIo { node, effects: Vec::new() };
        let soon = self.world.now()
            + Duration::from_micros(self.random.between(1, ROUND_DELAY_MICROS_MAX));
        let host = self.host(node);
        let driver = host.driver.as_mut()?;
        let result = call(driver, &mut io);
        let due = driver.deadline().map(|due| due.max(soon));
        if let Some(due) = due.filter(|due| host.round_at.is_none_or(|set| *due < set)) {
            host.round_at = Some(due);
            self.schedule(due, node, Event::Round);
        }
        io.effects.into_iter().for_each(|effect| self.perform(node, effect));
        Some(result)
    }

    /// Sends a request to a node's master on behalf of an operation.
    pub(super) fn request(&mut self, node: NodeId, id: u64, make: impl FnOnce(Ticket) -> Request) {
        self.drive(node, |driver, _| driver.request(id, make));
    }

    /// Returns the connections from and to a node.
    pub(super) fn connections(&self, node: NodeId) -> Vec<Rc<Connection>> {
        self.connections.iter().filter(|it| it.from == node || it.to == node).cloned().collect()
    }

    /// Tells the writer that its connection has failed, and possibly the reader too.
    pub(super) fn reset(&mut self, connection: Rc<Connection>, tells_reader: bool) {
        let at = self.after(3);
        if tells_reader {
            let at = at.max(connection.last_arrival.get());
            self.schedule(at, connection.to, Event::ReaderClosed(connection.clone()));
        }
        self.schedule(at, connection.from, Event::WriterClosed(connection));
    }

    pub(super) fn schedule(&mut self, at: Time, node: NodeId, event: Event) {
        self.serial += 1;
        self.events.insert((at, self.serial), (node, self.hosts[&node].generation, event));
    }

    /// Runs until `end`, or until a client has a notification to handle.
    pub(super) fn run_until(&mut self, end: Time) -> Result<(), Failure> {
        loop {
            self.follow_masters();
            let now = self.world.now();
            if !self.responses.is_empty() || now >= end {
                return Ok(());
            }
            if let Some(due) = self.events.first_entry().filter(|first| first.key().0 <= now) {
                let (node, generation, event) = due.remove();
                self.happen(node, generation, event)?;
                if let Some(FalseAlarm { property, warning }) = self.false_alarm.take() {
                    return Err(Failure::safety(property, warning));
                }
            } else {
                let next = self.events.keys().next().map_or(end, |(at, _)| end.min(*at));
                self.world.run_until_reply(next)?;
            }
        }
    }

    /// Collects the masters' replies. If a master has crashed or started, this also crashes or
    /// starts the data node on the same machine.
    pub(super) fn follow_masters(&mut self) {
        for (node, reply) in self.world.take_replies() {
            match reply {
                Reply::Worker(worker, message) => self.send_to_worker(node, worker, &message),
                reply => _ = self.drive(node, |driver, io| driver.master_replied(reply, io)),
            }
        }
        let generation = |node| self.world.is_up(node).then(|| self.world.generation(node));
        let members = self.hosts.iter().take_while(|(_, host)| !host.is_worker);
        let changed = members
            .filter(|(id, it)| it.driver.as_ref().map(|_| it.generation) != generation(**id));
        for (node, generation) in
            changed.map(|(node, _)| (*node, generation(*node))).collect::<Vec<_>>()
        {
            self.stop(node);
            generation.into_iter().for_each(|generation| self.start(node, generation));
        }
        std::mem::take(&mut self.unstarted).into_iter().for_each(|worker| self.restart(worker));
    }

    fn stop(&mut self, node: NodeId) {
        let mut random = Random::new(self.random.next_u64());
        if self.host(node).driver.is_some() {
            let connections = self.connections(node);
            self.host(node).crash(&mut random);
            self.crashed.push(node);
            for connection in connections.into_iter().filter(|_| random.chance_ppm(500_000)) {
                self.reset(connection, true);
            }
            self.links_of(node).into_iter().for_each(|link| self.break_link(link));
        }
    }

    fn start(&mut self, node: NodeId, generation: u64) {
        let seed = self.random.next_u64();
        let topology = self.topology.clone();
        let host = self.host(node);
        let mut data = DataNode::new(node, host.config.clone(), host.volumes.len(), seed);
        data.resume_scrub(host.scrub);
        let driver =
            if host.is_worker { DataDriver::on_worker(data) } else { DataDriver::new(data) };
        host.generation = generation;
        host.driver = Some(driver);
        if host.is_worker {
            self.dial_voters(node);
        } else {
            self.schedule(
                self.world.now(),
                node,
                Event::Master(Request::Topology(topology.clone())),
            );
        }
        self.drive(node, |driver, _| driver.set_topology(topology));
    }

    fn happen(&mut self, node: NodeId, generation: u64, event: Event) -> Result<(), Failure> {
        let now = self.world.now();
        let host = self.host(node);
        let resumes = host.paused_until;
        match event {
            _ if host.driver.is_none() || host.generation != generation => {}
            _ if now < resumes => self.schedule(resumes, node, event),
            Event::Master(request) => self.ask_master(node, request)?,
            Event::Link(event) => self.on_link(node, event)?,
            Event::Topology => {
                let is_worker = host.is_worker;
                let topology = self.topology.clone();
                self.drive(node, |driver, _| driver.set_topology(topology.clone()));
                if !is_worker {
                    self.ask_master(node, Request::Topology(topology))?;
                }
            }
            Event::Accept(it) => {
                self.drive(node, |driver, _| driver.accept(it.from, || Reader::new(it)));
            }
            Event::Arrive(it, _) if !it.has_reader.get() => self.reset(it, false),
            Event::Arrive(it, message) => {
                let are_voters = [it.from, node].iter().all(|id| !self.hosts[id].is_worker);
                if are_voters && !message.is_control() {
                    self.world.trace_message(it.from, node, || chunk_message(&message));
                }
                self.input(node, Input::Received(it.from, message));
            }
            Event::Stray(from, message) => self.input(node, Input::Received(from, message)),
            Event::ReaderClosed(it) if it.has_reader.get() => {
                self.drive(node, |driver, _| driver.reader_closed(it.from));
            }
            Event::WriterClosed(it) if it.has_writer.get() => {
                self.drive(node, |driver, _| driver.writer_closed(it.to));
            }
            Event::Round if host.round_at.is_some_and(|at| at <= now) => {
                host.round_at = None;
                self.drive(node, |driver, io| driver.round(now, io));
            }
            Event::ReaderClosed(_) | Event::WriterClosed(_) | Event::Round => {}
            Event::Disk(id) if host.holds_up(id) => {
                self.schedule(now + Duration::from_millis(50), node, event)
            }
            Event::Disk(id) => {
                let job = host.jobs.remove(&id).expect("a job completes once");
                let disk = job.disk();
                let stock = host.stock.as_mut();
                let done = match stock {
                    Some(stock) => job.run(stock),
                    None => job.run(&mut host.volumes[disk]),
                };
                self.input(node, Input::Disk(done));
            }
        }
        Ok(())
    }

    pub(super) fn input(&mut self, node: NodeId, input: Input) {
        self.drive(node, |driver, _| driver.input(input));
    }

    fn perform(&mut self, node: NodeId, effect: Effect) {
        match effect {
            Effect::Connect { connection, address, delay } => {
                self.connect(connection, &address, delay)
            }
            Effect::Write(connection, message) => self.send(connection, &message),
            Effect::Master(batch) => {
                let now = self.world.now();
                batch.into_iter().for_each(|it| self.schedule(now, node, Event::Master(it)));
            }
            Effect::Voter(voter, message) => self.send_to_voter(node, voter, &message),
            Effect::Disk(job) => {
                let end = self.after(if job.is_read() { 2 } else { 30 });
                let id = self.serial;
                let stalled = self.host(node).disks_stalled_until;
                self.host(node).jobs.insert(id, job);
                self.schedule(end.max(stalled), node, Event::Disk(id));
            }
            Effect::Respond(id, response) => self.responses.push((id, response)),
            Effect::Warn(text) => {
                self.false_alarm = self.false_alarm.take().or(FalseAlarm::of(node, &text));
                self.world.annotate(Some(node), || text);
            }
        }
    }

    pub(super) fn after(&mut self, ms_max: u64) -> Time {
        self.world.now() + Duration::from_micros(self.random.between(50, ms_max * 1_000))
    }

    pub(super) fn is_cut(&mut self, from: NodeId, to: NodeId) -> bool {
        let is_isolated = self.hosts[&from].is_isolated || self.hosts[&to].is_isolated;
        let are_members = !self.hosts[&from].is_worker && !self.hosts[&to].is_worker;
        is_isolated || (are_members && self.world.network().is_cut(from, to))
    }

    /// Opens a connection. If the other node cannot be reached, the attempt fails within a second.
    fn connect(&mut self, connection: Rc<Connection>, dialled: &str, delay: Duration) {
        let Connection { from, to, .. } = *connection;
        if self.connections.len() < 256 || self.connections.len() == self.connections.capacity() {
            self.connections.retain(|it| it.has_writer.get() || it.has_reader.get());
            self.connections.reserve(self.connections.len());
        }
        self.connections.push(connection.clone());
        let fails = self.is_cut(from, to) || !self.is_up(to) || dialled != address(to);
        let at = self.after(if fails { 1_000 } else { 3 }) + delay;
        connection.last_arrival.set(at);
        if fails {
            self.schedule(at, from, Event::WriterClosed(connection));
        } else {
            self.schedule(at, to, Event::Accept(connection));
        }
    }

    fn send(&mut self, connection: Rc<Connection>, message: &Message) {
        let Connection { from, to, .. } = *connection;
        let [is_lost, is_late, is_doubled, is_garbled] =
            [(); 4].map(|()| self.random.chance_ppm(self.message_fault_ppm));
        if is_lost || self.is_cut(from, to) {
            return;
        }
        let (header, mut payload) = message.encode();
        if message.is_control() {
            self.control.count(header.len());
        } else if !self.hosts[&from].is_worker && self.hosts[&to].is_worker {
            self.relayed_bytes += payload.len();
        }
        if let Some((last, rest)) = payload.split_last().filter(|_| is_garbled) {
            payload = [rest, &[last ^ 1]].concat().into();
        }
        let Ok(message) = Message::decode(&header, payload) else { return };
        if is_late || is_doubled {
            let at = self.after(3_000);
            self.schedule(at, to, Event::Stray(from, message.clone()));
        }
        if !is_late {
            let at = self.after(3).max(connection.last_arrival.get());
            connection.last_arrival.set(at);
            self.schedule(at, to, Event::Arrive(connection, message));
        }
    }
}
