//! Runs a data node on each host of the cluster, and connects it to its disks and to the masters. A
//! member has its own master. A worker reaches the voters' masters through the cluster's links.
//!
//! Clients only queue their inputs at a driver. Everything else happens in [`Deployment::poll`].

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate_contracts::{BUILD_LEVEL, GroupId, NodeId, Random, RequestId, Time, WireFormat};
use quorate_files::{
    Coding, Config, DataDriver, DataNode, FromVoter, Health, Input, Master, NodeInfo, Reply,
    Request, Role, SERVICE, State, Ticket, ToVoter, Topology, VoterProgress,
};
use quorate_namespace::{Command, Namespace};
use quorate_raft::Replica;
use quorate_roster::Placement;
use quorate_sim::{Cluster, Groups, Handle, HostEvent, LinkEvent, Mailbox, WorldOptions};

use super::connections::ConnectionEvent;
use super::host::Host;
use super::io::{Connection, Effect, Response, SimIo};
use crate::Failure;
use crate::simulation::Checked;

/// The masters' group in a cluster that has no other.
const ONLY_GROUP: GroupId = GroupId(1);
/// How long a driver may take to start a round. Inputs that arrive meanwhile share the round.
const ROUND_DELAY_MICROS_MAX: u64 = 200;
const LINK_SILENCE: Duration = Duration::from_millis(600);

/// The names of coverage counters.
pub(super) const ENCODED: &str = "conversion into a stripe";
pub(super) const DECODED: &str = "decoding of a fragment";

pub(super) enum Event {
    Connection(ConnectionEvent),
    Master(Request),
    /// The node learns the current topology.
    Topology,
    Disk(u64),
    Round,
}

/// Statistics of control messages, which excludes chunk data and requests for it.
#[derive(Clone, Copy, Default)]
pub(super) struct Traffic {
    pub(super) messages: u64,
    pub(super) bytes: u64,
}

impl Traffic {
    pub(super) fn count(&mut self, bytes: usize) {
        self.messages += 1;
        self.bytes += bytes as u64;
    }
}

pub(super) struct Deployment {
    pub(super) masters: Handle<Master>,
    pub(super) hosts: BTreeMap<NodeId, Host>,
    /// The topology of a cluster without the system group. Otherwise each host derives its own.
    pub(super) fixed_topology: Option<Arc<Topology>>,
    /// The probability that a data message is lost. The same probability applies to duplication,
    /// long delays and bit flips.
    pub(super) message_fault_ppm: u32,
    /// The probability that a message breaks its link.
    pub(super) link_fault_ppm: u32,
    pub(super) control: Traffic,
    /// The bytes that voters have sent to workers on data connections.
    pub(super) relayed_bytes: usize,
    /// The time of the last poll, at which clients act.
    pub(super) now: Time,
    /// Pending notifications for clients, each with its operation's id.
    pub(super) responses: Vec<(u64, Response)>,
    /// The nodes that have crashed since this list was last cleared.
    pub(super) crashed: Vec<NodeId>,
    /// The connections of which at least one end is open.
    pub(super) connections: Vec<Rc<Connection>>,
    pub(super) random: Random,
    events: Mailbox<Event>,
    host_events: Mailbox<HostEvent>,
    link_events: Mailbox<LinkEvent>,
    /// The nodes whose driver has been called since the last poll.
    driven: Vec<NodeId>,
    last_job: u64,
}

pub(super) fn address(node: NodeId) -> String {
    format!("host{}", node.0)
}

pub(super) fn describe(node: NodeId, host: &Host) -> NodeInfo {
    let role = if host.is_worker { Role::Worker } else { Role::Voter };
    NodeInfo { address: address(node), rack: host.config.rack.clone(), role, is_draining: false }
}

/// Derives the topology as the service does.
pub(super) fn topology_of(placement: &Placement) -> Topology {
    let nodes = placement.nodes_with(SERVICE).map(|(id, address, role)| {
        let role = match role {
            quorate_roster::Role::Voter => Role::Voter,
            quorate_roster::Role::Learner => Role::Learner,
            quorate_roster::Role::Worker => Role::Worker,
        };
        let rack = placement.rack(id).to_owned();
        let is_draining = placement.is_draining(id);
        (id, NodeInfo { address: address.into(), rack, role, is_draining })
    });
    Topology { nodes: nodes.collect(), knows_workers: !placement.table.nodes.is_empty() }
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
        level: BUILD_LEVEL,
        ..Config::default()
    }
}

/// Like [`quick_config`], with stripes after two seconds.
pub(super) fn coding_config() -> Config {
    let code_after = Duration::from_secs(2);
    Config { coding: Some(Coding::Auto), code_after, coded_bytes_min: 2_000, ..quick_config() }
}

/// Fails if a warning blames a disk or a replica for an error that is not evidence of damage: a resource
/// shortage or a timeout.
fn check_warning(node: NodeId, warning: &str) -> Checked {
    let is_caused_by = |error: ErrorKind| warning.ends_with(&error.to_string());
    let property = if is_caused_by(ErrorKind::OutOfMemory) {
        "a shortage is not damage"
    } else if is_caused_by(ErrorKind::TimedOut) && warning.contains("is damaged") {
        "a hang is not damage"
    } else {
        return Ok(());
    };
    Err(Failure::safety(property, format!("{node}: {warning}")))
}

impl Deployment {
    /// `hosts` has an element for each host of the cluster, in the order of their ids.
    pub(super) fn new(
        cluster: &mut Cluster,
        masters: Handle<Master>,
        hosts: Vec<Host>,
        seed: u64,
    ) -> Self {
        Self {
            hosts: cluster.ids().into_iter().zip(hosts).collect(),
            fixed_topology: None,
            message_fault_ppm: 0,
            link_fault_ppm: 0,
            control: Traffic::default(),
            relayed_bytes: 0,
            now: Time::ZERO,
            responses: Vec::new(),
            crashed: Vec::new(),
            connections: Vec::new(),
            random: Random::new(seed).derive("data path"),
            events: Mailbox::default(),
            host_events: cluster.watch_hosts(),
            link_events: cluster.open_link(masters.id()),
            masters,
            driven: Vec::new(),
            last_job: 0,
        }
    }

    /// Creates a cluster that runs only the file system. The workers must come last among the hosts.
    /// `state` gets a node and a seed at each start of a master.
    pub(super) fn alone(
        seed: u64,
        options: WorldOptions,
        hosts: Vec<Host>,
        state: impl Fn(NodeId, u64) -> State + 'static,
    ) -> (Cluster, Self) {
        let configs: Vec<Config> = hosts.iter().map(|host| host.config.clone()).collect();
        let mut groups = Groups::default();
        let masters = groups.add(ONLY_GROUP, move |node, seed| {
            let config = configs[node.0 as usize - 1].clone();
            (state(node, seed), Master::new(node, config, RequestId::first(seed)))
        });
        let nodes = hosts.len() as u64;
        let workers = hosts.iter().filter(|host| host.is_worker).count() as u64;
        let options = WorldOptions { nodes, workers, link_silence: LINK_SILENCE, ..options };
        let mut cluster = Cluster::new(seed, options, groups);
        let mut site = Self::new(&mut cluster, masters, hosts, seed);
        let nodes = site.hosts.iter().map(|(node, host)| (*node, describe(*node, host))).collect();
        site.fixed_topology = Some(Arc::new(Topology { nodes, knows_workers: true }));
        (cluster, site)
    }

    pub(super) fn host(&mut self, node: NodeId) -> &mut Host {
        self.hosts.get_mut(&node).expect("every node has a host")
    }

    pub(super) fn is_up(&self, node: NodeId) -> bool {
        self.hosts[&node].driver.is_some()
    }

    /// Whether a process of a node has ended.
    pub(super) fn has_ended(&self, node: NodeId, generation: u64) -> bool {
        !self.is_up(node) || self.hosts[&node].generation != generation
    }

    /// Whether a node runs, and knows that it belongs to the cluster.
    pub(super) fn serves(&self, node: NodeId) -> bool {
        self.hosts[&node].driver.as_ref().is_some_and(|it| it.topology().nodes.contains_key(&node))
    }

    /// Like [`Self::is_up`], but false as soon as the host has crashed, even before the next poll.
    fn is_running(&self, cluster: &Cluster, node: NodeId) -> bool {
        !self.has_ended(node, cluster.generation(node))
    }

    pub(super) fn reboot(&mut self, cluster: &mut Cluster, node: NodeId) -> Checked {
        cluster.crash(node, true);
        cluster.restart(node);
        self.poll(cluster)
    }

    /// The topology, as a node knows it.
    pub(super) fn topology(&self, cluster: &Cluster, node: NodeId) -> Arc<Topology> {
        self.fixed_topology.clone().unwrap_or_else(|| topology_of(cluster.placement(node)).into())
    }

    /// Changes the fixed topology. Each node learns of that at its own time.
    pub(super) fn change_topology(
        &mut self,
        cluster: &mut Cluster,
        change: impl FnOnce(&mut Topology),
    ) {
        change(Arc::make_mut(self.fixed_topology.as_mut().expect("there is no system group")));
        for node in cluster.ids() {
            let at = self.after(cluster, 200);
            self.post(cluster, at, node, Event::Topology);
        }
    }

    pub(super) fn set_draining(&mut self, cluster: &mut Cluster, node: NodeId, is_draining: bool) {
        self.change_topology(cluster, |topology| {
            topology.nodes.entry(node).and_modify(|info| info.is_draining = is_draining);
        });
    }

    /// Returns a node's master, if it has applied every committed entry.
    pub(super) fn current_master<'a>(
        &self,
        cluster: &'a Cluster,
        node: NodeId,
    ) -> Option<&'a Replica<Master>> {
        let mut groups = cluster.group_ids().into_iter().zip(cluster.safeties());
        let (_, safety) = groups.find(|(group, _)| *group == self.masters.id())?;
        cluster.replica(&self.masters, node).filter(|it| it.applied().index >= safety.committed())
    }

    /// Returns the namespace of any current master.
    pub(super) fn namespace<'a>(&self, cluster: &'a Cluster) -> Option<&'a Namespace> {
        let current = self.hosts.keys().find_map(|node| self.current_master(cluster, *node));
        current.map(|replica| replica.machine().namespace())
    }

    pub(super) fn health(&self, cluster: &Cluster, node: NodeId) -> Option<Health> {
        let replica = cluster.replica(&self.masters, node)?;
        Some(replica.service().health(cluster.clock(node), replica.machine()))
    }

    /// Calls a node's driver, unless the node is down.
    pub(super) fn drive<T>(
        &mut self,
        node: NodeId,
        call: impl FnOnce(&mut DataDriver<SimIo>, &mut SimIo) -> T,
    ) -> Option<T> {
        self.driven.push(node);
        let host = self.host(node);
        Some(call(host.driver.as_mut()?, &mut host.io))
    }

    /// Sends a request to a node's master on behalf of an operation.
    pub(super) fn request(&mut self, node: NodeId, id: u64, make: impl FnOnce(Ticket) -> Request) {
        self.drive(node, |driver, _| driver.request(id, make));
    }

    pub(super) fn input(&mut self, node: NodeId, input: Input) {
        self.drive(node, |driver, _| driver.input(input));
    }

    /// Schedules an event, unless the node is down.
    pub(super) fn post(&self, cluster: &mut Cluster, at: Time, node: NodeId, event: Event) {
        if self.is_running(cluster, node) {
            cluster.post(at, node, &self.events, event);
        }
    }

    pub(super) fn after(&mut self, cluster: &Cluster, ms_max: u64) -> Time {
        cluster.now() + Duration::from_micros(self.random.between(50, ms_max * 1_000))
    }

    /// Handles all pending events, and executes the drivers' requests. Process starts are handled last, so
    /// that a new process receives nothing that was meant for its predecessor.
    pub(super) fn poll(&mut self, cluster: &mut Cluster) -> Checked {
        self.now = cluster.now();
        for (node, reply) in self.masters.take_replies() {
            match reply {
                _ if !self.is_running(cluster, node) => {}
                Reply::Worker(worker, message) => {
                    self.send_on_link(cluster, node, worker, &message)
                }
                reply => _ = self.drive(node, |driver, io| driver.master_replied(reply, io)),
            }
        }
        while let Some((node, event)) = self.link_events.pop() {
            if self.is_running(cluster, node) {
                self.on_link(cluster, node, event)?;
            }
        }
        while let Some((node, event)) = self.events.pop() {
            if self.is_running(cluster, node) {
                self.happen(cluster, node, event)?;
            }
        }
        while let Some((node, event)) = self.host_events.pop() {
            match event {
                HostEvent::Started => self.start(cluster, node),
                HostEvent::Stopped => self.stop(cluster, node),
                HostEvent::Learned if self.fixed_topology.is_some() => {}
                HostEvent::Learned if self.is_up(node) => self.learn_topology(cluster, node),
                HostEvent::Learned => self.start(cluster, node),
            }
        }
        while let Some(node) = self.driven.pop() {
            for effect in std::mem::take(&mut self.host(node).io.effects) {
                self.perform(cluster, node, effect)?;
            }
            self.schedule_round(cluster, node);
        }
        Ok(())
    }

    /// Runs a cluster that has no other workload until `end`, or until a client has a notification.
    pub(super) fn run_until(&mut self, cluster: &mut Cluster, end: Time) -> Checked {
        self.poll(cluster)?;
        while self.responses.is_empty() && cluster.run_until_mail(end)? {
            self.poll(cluster)?;
        }
        Ok(())
    }

    fn stop(&mut self, cluster: &mut Cluster, node: NodeId) {
        if !self.is_up(node) {
            return;
        }
        let mut random = Random::new(self.random.next_u64());
        let connections = self.connections(node);
        self.host(node).crash(&mut random);
        self.crashed.push(node);
        for connection in connections {
            if random.chance_ppm(500_000) {
                self.reset(cluster, connection, true);
            }
        }
    }

    /// A member has a data node if its build has the masters' group. A worker has one once the
    /// topology lists it.
    fn start(&mut self, cluster: &mut Cluster, node: NodeId) {
        let is_worker = cluster.is_worker(node);
        let topology = self.topology(cluster, node);
        let runs = match is_worker {
            true => cluster.is_up(node) && topology.nodes.contains_key(&node),
            false => cluster.replica(&self.masters, node).is_some(),
        };
        if !runs || self.is_up(node) {
            return;
        }
        let seed = self.random.next_u64();
        let host = self.host(node);
        host.mount(cluster.incarnation(node));
        if let Some(info) = topology.nodes.get(&node).filter(|it| !it.rack.is_empty()) {
            host.config.rack.clone_from(&info.rack);
        }
        let mut data = DataNode::new(node, host.config.clone(), host.volumes.len(), seed);
        data.resume_scrub(host.scrub);
        host.driver =
            Some(if is_worker { DataDriver::on_worker(data) } else { DataDriver::new(data) });
        host.is_worker = is_worker;
        host.generation = cluster.generation(node);
        host.started = cluster.clock(node);
        host.io.node = node;
        self.learn_topology(cluster, node);
        if self.hosts[&node].config.coding.is_some() {
            self.send_tuning(cluster, node);
        }
        if is_worker {
            for voter in cluster.link_peers(node) {
                self.drive(node, |driver, _| driver.voter_connected(voter));
            }
        }
    }

    fn learn_topology(&mut self, cluster: &mut Cluster, node: NodeId) {
        let topology = self.topology(cluster, node);
        if self.drive(node, |driver, _| *driver.topology() != *topology) != Some(true) {
            return;
        }
        self.drive(node, |driver, _| driver.set_topology(topology.clone()));
        if !self.hosts[&node].is_worker {
            let now = cluster.now();
            self.post(cluster, now, node, Event::Master(Request::Topology(topology)));
        }
    }

    fn schedule_round(&mut self, cluster: &mut Cluster, node: NodeId) {
        let delay = Duration::from_micros(self.random.between(1, ROUND_DELAY_MICROS_MAX));
        let host = self.host(node);
        let Some(uptime) = host.driver.as_ref().and_then(DataDriver::deadline) else { return };
        let due = cluster.true_time(node, host.started + uptime.since(Time::ZERO));
        let due = due.max(cluster.now() + delay);
        if host.round_at.is_none_or(|set| due < set) {
            host.round_at = Some(due);
            self.post(cluster, due, node, Event::Round);
        }
    }

    fn happen(&mut self, cluster: &mut Cluster, node: NodeId, event: Event) -> Checked {
        let now = cluster.now();
        cluster.record_step(now.as_nanos() ^ node.0);
        let host = self.host(node);
        match event {
            Event::Connection(event) => self.on_connection(cluster, node, event),
            Event::Master(request) => _ = cluster.request(&self.masters, node, request)?,
            Event::Topology => self.learn_topology(cluster, node),
            Event::Round if host.round_at.is_some_and(|at| at <= now) => {
                host.round_at = None;
                let uptime = Time::ZERO + cluster.clock(node).since(host.started);
                self.drive(node, |driver, io| driver.round(uptime, io));
                self.send_facts(cluster, node)?;
            }
            Event::Round => {}
            Event::Disk(id) if host.is_job_hanging(id) => {
                self.post(cluster, now + Duration::from_millis(50), node, event);
            }
            Event::Disk(id) => {
                let job = host.jobs.remove(&id).expect("a job completes once");
                let disk = job.disk();
                let done = match host.stock.as_mut() {
                    Some(stock) => job.run(stock),
                    None => job.run(&mut host.volumes[disk]),
                };
                self.input(node, Input::Disk(done));
            }
        }
        Ok(())
    }

    /// Sends a leading master the voters' progress, as its service does once a second in production. Only
    /// scenarios with erasure coding need this. It also proposes the entry with which the service begins
    /// level 15.
    fn send_facts(&mut self, cluster: &mut Cluster, node: NodeId) -> Checked {
        let now = cluster.now();
        let host = self.host(node);
        if host.config.coding.is_none() || now < host.facts_at {
            return Ok(());
        }
        host.facts_at = now + host.config.heartbeat / 2;
        let Some(replica) = cluster.replica(&self.masters, node) else { return Ok(()) };
        let Some(on_all_voters) = replica.raft().durable_on_all_voters() else { return Ok(()) };
        let names = replica.machine().namespace();
        let progress = VoterProgress {
            applied: replica.applied().index,
            serial: names.last_serial(),
            on_all_voters,
        };
        let unix_ms = 1 + now.since(Time::ZERO).as_millis() as i64;
        let protect =
            (!names.is_protected()).then_some(Request::Change(0, Command::Protect { unix_ms }));
        for request in [Request::VoterProgress(progress), Request::ExpiryTime(Some(unix_ms))]
            .into_iter()
            .chain(protect)
        {
            cluster.request(&self.masters, node, request)?;
        }
        Ok(())
    }

    /// Changes a setting on all nodes. Those that are down get it when they start.
    pub(super) fn tune(&mut self, cluster: &mut Cluster, change: impl Fn(&mut Config)) {
        for node in cluster.ids() {
            change(&mut self.host(node).config);
            self.send_tuning(cluster, node);
        }
    }

    fn send_tuning(&mut self, cluster: &mut Cluster, node: NodeId) {
        let tuning = Box::new(self.hosts[&node].config.tuning());
        self.input(node, Input::Tune(tuning.clone()));
        if !self.hosts[&node].is_worker {
            let now = cluster.now();
            self.post(cluster, now, node, Event::Master(Request::Tune(tuning)));
        }
    }

    /// Adds all nodes' conversions and decodings to the coverage counters.
    pub(super) fn count_coding(&mut self, cluster: &mut Cluster) {
        for host in self.hosts.values_mut() {
            let counters = host.driver.as_ref().map(DataDriver::counters).unwrap_or_default();
            let before = std::mem::replace(&mut host.counted, counters);
            if counters.encoded_bytes > before.encoded_bytes {
                cluster.count(ENCODED);
            }
            if counters.decoded_bytes > before.decoded_bytes {
                cluster.count(DECODED);
            }
        }
    }

    fn on_link(&mut self, cluster: &mut Cluster, node: NodeId, event: LinkEvent) -> Checked {
        if self.hosts[&node].is_worker {
            self.drive(node, |driver, _| match event {
                LinkEvent::Connected(voter) => driver.voter_connected(voter),
                LinkEvent::Lost(voter) => driver.voter_lost(voter),
                LinkEvent::Message(voter, bytes) => {
                    driver.voter_sent(voter, FromVoter::from_bytes(&bytes).expect("it decodes"));
                }
            });
            return Ok(());
        }
        let request = match event {
            LinkEvent::Connected(_) => return Ok(()),
            LinkEvent::Lost(worker) => Request::WorkerLost(worker),
            LinkEvent::Message(worker, bytes) => {
                Request::Worker(worker, ToVoter::from_bytes(&bytes).expect("it decodes"))
            }
        };
        cluster.request(&self.masters, node, request)?;
        Ok(())
    }

    fn send_on_link(
        &mut self,
        cluster: &mut Cluster,
        from: NodeId,
        to: NodeId,
        message: &impl WireFormat,
    ) {
        if self.random.chance_ppm(self.link_fault_ppm) {
            self.break_link(cluster, from, to);
        }
        let bytes = message.to_bytes();
        self.control.count(bytes.len());
        cluster.send_on_link(from, to, self.masters.id(), bytes);
    }

    /// Breaks a link. Half of the time, both ends notice that at once.
    pub(super) fn break_link(&mut self, cluster: &mut Cluster, a: NodeId, b: NodeId) {
        match self.random.chance_ppm(500_000) {
            true => cluster.reset_link(a, b),
            false => cluster.break_link(a, b),
        }
    }

    fn perform(&mut self, cluster: &mut Cluster, node: NodeId, effect: Effect) -> Checked {
        match effect {
            Effect::Connect { connection, address, delay } => {
                self.connect(cluster, connection, &address, delay);
            }
            Effect::Write(connection, message) => self.send(cluster, connection, &message),
            Effect::Master(batch) => {
                let now = cluster.now();
                batch.into_iter().for_each(|it| self.post(cluster, now, node, Event::Master(it)));
            }
            Effect::Voter(voter, message) => self.send_on_link(cluster, node, voter, &message),
            Effect::Disk(job) => {
                let end = self.after(cluster, if job.is_read() { 2 } else { 30 });
                let end = end.max(self.hosts[&node].disks_stalled_until);
                self.last_job += 1;
                let id = self.last_job;
                self.host(node).jobs.insert(id, job);
                self.post(cluster, end, node, Event::Disk(id));
            }
            Effect::Respond(id, response) => self.responses.push((id, response)),
            Effect::Warn(text) => {
                cluster.annotate(Some(node), || text.clone());
                check_warning(node, &text)?;
            }
        }
        Ok(())
    }
}
