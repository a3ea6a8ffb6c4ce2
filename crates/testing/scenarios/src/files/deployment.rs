//! Runs the masters as a simulated Raft group. Each master shares a machine with a data node, so a
//! crash, pause or partition affects both of them.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::rc::Rc;
use std::time::Duration;

use quorate_contracts::{NodeId, Random, RequestId, Time};
use quorate_files::{
    Config, DataDriver, DataNode, Health, Input, Master, Message, Request, State, Ticket,
};
use quorate_namespace::Namespace;
use quorate_sim::{World, WorldOptions};

use super::host::Host;
use super::io::{Connection, Effect, Reader, Response, SimIo};
use super::model::require;
use crate::Failure;

/// How long a driver may take to start a round. Inputs that arrive meanwhile share the round.
const ROUND_DELAY_MICROS_MAX: u64 = 200;

enum Event {
    Accept(Rc<Connection>),
    Arrive(Rc<Connection>, Message),
    /// A late or duplicate message, which arrives even if its connection has ended.
    Stray(NodeId, Message),
    ReaderClosed(Rc<Connection>),
    WriterClosed(Rc<Connection>),
    Master(Request),
    Disk(u64),
    Round,
}

pub(super) struct Deployment {
    pub(super) world: World<Master>,
    pub(super) hosts: BTreeMap<NodeId, Host>,
    /// The probability that a data message is lost. The same probability applies to duplication,
    /// long delays and bit flips.
    pub(super) message_fault_ppm: u32,
    /// Pending notifications for clients, each with its operation's id.
    pub(super) news: Vec<(u64, Response)>,
    /// The nodes that have crashed since this list was last cleared.
    pub(super) crashed: Vec<NodeId>,
    /// A warning about a disk or a replica whose cause is a shortage of memory or descriptors.
    false_alarm: Option<String>,
    random: Random,
    /// Scheduled events, each with its target node and that node's process generation.
    events: BTreeMap<(Time, u64), (NodeId, u64, Event)>,
    serial: u64,
    /// The connections of which at least one end is open.
    connections: Vec<Rc<Connection>>,
}

pub(super) fn address(node: NodeId) -> String {
    format!("host{}", node.0)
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
        scrub_pause: ms(3_000),
        ..Config::default()
    }
}

impl Deployment {
    pub(super) fn new(seed: u64, options: WorldOptions, hosts: Vec<Host>) -> Self {
        let configs: Vec<Config> = hosts.iter().map(|host| host.config.clone()).collect();
        let options = WorldOptions { nodes: hosts.len() as u64, ..options };
        let world = World::new(seed, options, move |node, seed| {
            let config = configs[node.0 as usize - 1].clone();
            (State::default(), Master::new(node, config, RequestId(seed & !0xffff_ffff)))
        });
        Self {
            hosts: world.ids().into_iter().zip(hosts).collect(),
            world,
            message_fault_ppm: 0,
            news: Vec::new(),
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

    fn schedule(&mut self, at: Time, node: NodeId, event: Event) {
        self.serial += 1;
        self.events.insert((at, self.serial), (node, self.hosts[&node].generation, event));
    }

    /// Runs until `end`, or until a client has a notification to handle.
    pub(super) fn run_until(&mut self, end: Time) -> Result<(), Failure> {
        loop {
            self.follow_masters();
            let now = self.world.now();
            if !self.news.is_empty() || now >= end {
                return Ok(());
            }
            if let Some(due) = self.events.first_entry().filter(|first| first.key().0 <= now) {
                let (node, generation, event) = due.remove();
                self.happen(node, generation, event)?;
                let alarm = self.false_alarm.take();
                require(alarm.is_none(), "a shortage is not damage", || alarm.unwrap_or_default())?;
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
            self.drive(node, |driver, io| driver.master_replied(reply, io));
        }
        let generation = |node| self.world.is_up(node).then(|| self.world.generation(node));
        let changed = self
            .hosts
            .iter()
            .filter(|(id, it)| it.driver.as_ref().map(|_| it.generation) != generation(**id));
        for node in changed.map(|(node, _)| *node).collect::<Vec<_>>() {
            self.reboot(node);
        }
    }

    fn reboot(&mut self, node: NodeId) {
        let mut random = Random::new(self.random.next_u64());
        if self.host(node).driver.is_some() {
            let connections = self.connections(node);
            self.host(node).crash(&mut random);
            self.crashed.push(node);
            for connection in connections.into_iter().filter(|_| random.chance_ppm(500_000)) {
                self.reset(connection, true);
            }
        }
        if self.world.is_up(node) {
            let (generation, host) = (self.world.generation(node), self.host(node));
            let data =
                DataNode::new(node, host.config.clone(), host.volumes.len(), random.next_u64());
            (host.generation, host.driver) = (generation, Some(DataDriver::new(data)));
            let members = self.hosts.keys().map(|member| (*member, address(*member))).collect();
            self.drive(node, |driver, _| driver.set_members(members));
        }
    }

    fn happen(&mut self, node: NodeId, generation: u64, event: Event) -> Result<(), Failure> {
        let (now, host) = (self.world.now(), self.host(node));
        let resumes = host.paused_until;
        match event {
            _ if host.driver.is_none() || host.generation != generation => {}
            _ if now < resumes => self.schedule(resumes, node, event),
            Event::Master(request) => {
                assert!(self.world.request(node, request)?, "{node} is awake")
            }
            Event::Accept(it) => {
                self.drive(node, |driver, _| driver.accept(it.from, || Reader::new(it)));
            }
            Event::Arrive(it, _) if !it.has_reader.get() => self.reset(it, false),
            Event::Arrive(it, message) => self.input(node, Input::Received(it.from, message)),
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
            Event::Disk(id) => {
                let job = host.jobs.remove(&id).expect("a job completes once");
                let volume = &mut host.volumes[job.disk()];
                let done = job.run(volume);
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
            Effect::Disk(job) => {
                let end = self.after(if job.is_read() { 2 } else { 30 });
                let (id, stalled) = (self.serial, self.host(node).disks_stalled_until);
                self.host(node).jobs.insert(id, job);
                self.schedule(end.max(stalled), node, Event::Disk(id));
            }
            Effect::Respond(id, response) => self.news.push((id, response)),
            Effect::Warn(text) => {
                if text.ends_with(&ErrorKind::OutOfMemory.to_string()) {
                    self.false_alarm = Some(format!("{node}: {text}"));
                }
                self.world.say(Some(node), || text);
            }
        }
    }

    fn after(&mut self, ms_max: u64) -> Time {
        self.world.now() + Duration::from_micros(self.random.between(50, ms_max * 1_000))
    }

    fn is_cut(&mut self, from: NodeId, to: NodeId) -> bool {
        let is_isolated = self.hosts[&from].is_isolated || self.hosts[&to].is_isolated;
        is_isolated || self.world.network().is_cut(from, to)
    }

    /// Opens a connection. If the other node cannot be reached, the attempt fails within a second.
    fn connect(&mut self, connection: Rc<Connection>, dialled: &str, delay: Duration) {
        let Connection { from, to, .. } = *connection;
        self.connections.retain(|it| it.has_writer.get() || it.has_reader.get());
        self.connections.push(connection.clone());
        let fails = self.is_cut(from, to) || !self.world.is_up(to) || dialled != address(to);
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
