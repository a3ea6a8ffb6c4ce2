//! The simulator's public API. Scenarios use it to inspect, crash and pause servers, to cut links
//! and to advance time. The event loop is in `drive`.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_contracts::{GroupId, Incarnation, NodeId, Random, Recovered, Time};
use quorate_node::Node;
use quorate_raft::{Config, Lease, Limits, Members, Raft, Timing};
use quorate_roster::Placement;

use crate::nodes::bandwidth::Bandwidth;
use crate::nodes::drive::{Checked, Event};
use crate::nodes::environment::SimEnvironment;
use crate::nodes::group::{AnyGroup, Groups, Start};
use crate::nodes::invariants::Watched;
use crate::nodes::links::Links;
use crate::nodes::machine::Machine;
use crate::nodes::members::Listed;
use crate::nodes::queue::Queue;
use crate::nodes::servers::Servers;
use crate::nodes::store::CrashCounts;
use crate::{
    Clock, Coverage, CoveragePoint, DiskFaults, DiskOptions, HostEvent, Mailbox, MemoryStore,
    Network, NetworkOptions, Safety, StoreOptions, TraceEvent, TraceEventKind, TraceHash, Traffic,
};

/// Simulation settings.
#[derive(Clone, Debug)]
pub struct WorldOptions {
    /// The number of servers. Ids start at 1.
    pub nodes: u64,
    /// How many of the servers begin as workers, which host no Raft group. They have the highest ids.
    pub workers: u64,
    /// The longest time until a host notices that a link between a worker and a voter has broken.
    pub link_silence: Duration,
    /// The number of servers that are founding members. By default, all but the workers are. Any other
    /// server has an empty member list until it is added to the cluster.
    pub founders: Option<u64>,
    /// Network delays and fault rates.
    pub network: NetworkOptions,
    /// Limits the speed of the links.
    pub bandwidth: Option<Bandwidth>,
    /// Disk latencies.
    pub store: StoreOptions,
    /// If set, each server runs the production storage engine on a simulated disk, and its groups
    /// share one log. Otherwise each group has its own in-memory store.
    pub disk: Option<DiskOptions>,
    /// Raft's timers.
    pub timing: Timing,
    /// Raft's limits. By default, even a short run takes, sends and restores snapshots.
    pub limits: Limits,
    /// Enables lease reads.
    pub lease: Option<Lease>,
    /// Whether servers detect silent members with `quorate_node::Detector`.
    pub adaptive_detection: bool,
    /// Whether every group but the system group runs as if on a thread of its own, and reports its
    /// failures and stalls.
    pub threads: bool,
    /// Whether replicas survive panics, and report them. Otherwise a panic fails the run.
    pub contains_panics: bool,
    /// The maximum clock drift, in parts per million.
    pub drift_ppm_max: u64,
    /// Whether servers receive the wall-clock time at startup and every second.
    pub wall_clock: bool,
    /// Whether to record a full trace.
    pub trace: bool,
    /// Whether the trace shows the first group's states, writes and messages.
    pub traces_raft: bool,
    /// Whether the servers begin with the build that hosts [later groups](Cluster::upgrade).
    pub is_upgraded: bool,
    /// Whether to count messages and their bytes ([`Cluster::traffic`]).
    pub measure: bool,
}

impl WorldOptions {
    /// The defaults with production's limits, which take a snapshot only after 64 MiB of log.
    pub fn production() -> Self {
        Self { limits: Limits::default(), ..Self::default() }
    }

    pub(crate) fn founder_count(&self) -> u64 {
        self.founders.unwrap_or(self.nodes - self.workers)
    }
}

impl Default for WorldOptions {
    fn default() -> Self {
        Self {
            nodes: 3,
            workers: 0,
            link_silence: Duration::from_secs(4),
            founders: None,
            network: NetworkOptions::default(),
            bandwidth: None,
            store: StoreOptions::default(),
            disk: None,
            timing: Timing::default(),
            limits: Limits { snapshot_entries: 50, trailing_entries: 5, ..Limits::default() },
            lease: None,
            adaptive_detection: false,
            threads: false,
            contains_panics: false,
            drift_ppm_max: 0,
            wall_clock: false,
            trace: false,
            traces_raft: true,
            is_upgraded: false,
            measure: false,
        }
    }
}

/// A set of servers that host the same groups, with their simulated environment.
pub struct Cluster {
    /// Each server's process, or `None` if it is down.
    pub(crate) nodes: Servers<Option<Node<dyn AnyGroup>>>,
    pub(crate) env: SimEnvironment,
    pub(crate) groups: Groups,
    /// The state of the cluster-wide member list, if the cluster has one.
    pub(crate) listed: Option<Listed>,
    pub(crate) links: Links,
    pub(crate) host_watchers: Vec<Mailbox<HostEvent>>,
    /// The scenario's own counters.
    pub(crate) counted: Coverage,
    seeds: Random,
    pub(crate) events_at_now: u64,
}

impl Cluster {
    /// Creates a cluster that hosts the given groups. Every server starts with an empty disk.
    pub fn new(seed: u64, options: WorldOptions, mut groups: Groups) -> Self {
        let random = Random::new(seed);
        let mut clocks = random.derive("clocks");
        let count = groups.made.len();
        let machines = Servers::new(options.nodes, |id| {
            let clock = Clock::draw(&mut clocks, options.drift_ppm_max);
            Machine::new(id, count, &options, &random, clock)
        });
        let env = SimEnvironment {
            now: Time::ZERO,
            at: NodeId(1),
            queue: Queue::new(),
            machines,
            network: Network::new(options.network, options.nodes, &random.derive("network")),
            groups: groups.made.iter().map(|(id, _)| (*id, Watched::default())).collect(),
            downlinks: BTreeMap::new(),
            traffic: Traffic::default(),
            hash: TraceHash::default(),
            trace: Vec::new(),
            shown: BTreeMap::new(),
            messages: 0,
            events: 0,
            violation: None,
            options,
        };
        let mut cluster = Self {
            nodes: Servers::new(env.options.nodes, |_| None),
            env,
            listed: groups.listed.take(),
            groups,
            links: Links::new(random.derive("links")),
            host_watchers: Vec::new(),
            counted: Coverage::default(),
            seeds: random.derive("servers"),
            events_at_now: 0,
        };
        cluster.ids().into_iter().for_each(|id| cluster.start(id));
        cluster
    }

    /// Starts a stopped server from the state on its disk.
    fn start(&mut self, id: NodeId) {
        if self.is_worker(id) {
            self.keep_dialling(id, Duration::ZERO);
            return self.mark_up(id);
        }
        if self.env.options.disk.is_some() {
            return self.start_from_disk(id);
        }
        let Some(machine) = self.env.machines.get_mut(id) else { return };
        let recovered = machine.stores.iter_mut().map(MemoryStore::recover).collect();
        self.start_from(id, recovered);
    }

    /// Starts a server from each group's recovered state.
    pub(crate) fn start_from(&mut self, id: NodeId, recovered: Vec<Recovered>) {
        let config = self.config(id);
        let mut groups = Vec::new();
        self.env.at = id;
        let is_upgraded = self.is_upgraded(id);
        for ((group, make), recovered) in self.groups.made.iter_mut().zip(recovered) {
            if !group.begins_with_cluster() && !is_upgraded {
                continue;
            }
            if recovered.snapshot.is_some() {
                self.env.reach(CoveragePoint::StartedFromSnapshot);
            }
            let seed = self.seeds.next_u64();
            let config = config.clone();
            groups.push(make(Start { config, recovered, seed }, &mut self.env));
        }
        let node = Node::new(groups, self.start_tracker(id));
        self.nodes.put(id, Some(node));
        self.mark_up(id);
        let generation = self.generation(id);
        if self.env.options.wall_clock {
            self.env.queue.push(self.env.now, Event::Clock { node: id, generation });
        }
        self.begin_peer_checks(id);
        self.begin_keepalives(id);
        self.schedule_wake(id);
    }

    fn mark_up(&mut self, id: NodeId) {
        let placement = Placement { roster: self.roster(id), ..Placement::default() };
        let Some(machine) = self.env.machines.get_mut(id) else { return };
        machine.is_up = true;
        machine.placement = placement;
        machine.records = Default::default();
        machine.are_records_usable = false;
        self.report_host(id, HostEvent::Started);
    }

    fn config(&self, id: NodeId) -> Config {
        let options = &self.env.options;
        let founders = options.founder_count();
        let machine = self.env.machines.get(id);
        let incarnation = machine.map_or(Incarnation::FOUNDER, |machine| machine.incarnation);
        // A replacement server starts without a membership.
        let known = if incarnation == Incarnation::FOUNDER { founders } else { 0 };
        let mut config = Config::new(id, (1..=known).map(NodeId));
        config.incarnation = incarnation;
        config.timing = options.timing;
        config.limits = options.limits;
        config.lease = options.lease;
        config.contains_panics = options.contains_panics;
        config
    }

    /// The true simulation time.
    pub fn now(&self) -> Time {
        self.env.now
    }

    /// The time on a server's local clock.
    pub fn clock(&self, id: NodeId) -> Time {
        let machine = self.env.machines.get(id);
        machine.map_or(Time::ZERO, |machine| machine.clock.local(self.env.now))
    }

    /// The earliest true time, from now on, at which a server's clock shows at least `local`.
    pub fn true_time(&self, id: NodeId, local: Time) -> Time {
        let machine = self.env.machines.get(id);
        machine.map_or(local, |machine| machine.clock.global(local)).max(self.env.now)
    }

    /// Crashes a server silently, and starts it with another monotonic clock.
    pub fn reboot(&mut self, id: NodeId, clock: Clock) {
        self.crash(id, false);
        if let Some(machine) = self.env.machines.get_mut(id) {
            machine.clock = clock;
            machine.reboots += 1;
        }
        self.restart(id);
    }

    /// How often a server has been [rebooted](Self::reboot).
    pub fn reboots(&self, id: NodeId) -> u64 {
        self.env.machines.get(id).map_or(0, |machine| machine.reboots)
    }

    /// The number of steps so far.
    pub fn events(&self) -> u64 {
        self.env.events
    }

    /// A hash of everything that happened so far.
    pub fn trace_hash(&self) -> TraceHash {
        self.env.hash
    }

    /// Whether tracing is enabled.
    pub fn keeps_trace(&self) -> bool {
        self.env.options.trace
    }

    /// The first group's trace, if tracing is enabled.
    pub fn trace(&self) -> &[TraceEvent] {
        &self.env.trace
    }

    /// The first group's safety checker.
    pub fn safety(&self) -> &Safety {
        &self.env.groups[0].1.safety
    }

    /// The safety checkers of all groups.
    pub fn safeties(&self) -> impl Iterator<Item = &Safety> {
        self.env.groups.iter().map(|(_, watched)| &watched.safety)
    }

    /// Returns the coverage counters, summed over all groups.
    pub fn situations(&self) -> Coverage {
        let mut all = self.counted.clone();
        self.env.groups.iter().for_each(|(_, watched)| all.add(&watched.situations));
        all
    }

    /// Counts one occurrence of a scenario's operation or fault, such as `cluster.count("drain a node")`. The count
    /// is part of the [coverage](Self::situations), which `quorate sim` sums over the seeds and prints.
    pub fn count(&mut self, name: &'static str) {
        self.counted.named.entry(name).or_default().count += 1;
    }

    /// Declares the names that must be [counted](Self::count). Call it with the same names in every seed. A single
    /// seed may miss any of them, but `quorate sim` fails if 100 seeds or more all miss the same one.
    pub fn require_counts(&mut self, names: impl IntoIterator<Item = &'static str>) {
        for name in names {
            self.counted.named.entry(name).or_default().is_required = true;
        }
    }

    /// Network statistics, if measurement is enabled.
    pub fn traffic(&self) -> &Traffic {
        &self.env.traffic
    }

    /// Returns the ids of all servers, including those that are down.
    pub fn ids(&self) -> Vec<NodeId> {
        self.env.machines.iter().map(|(id, _)| id).collect()
    }

    /// The ids of the servers that host the Raft groups.
    pub fn member_ids(&self) -> Vec<NodeId> {
        self.env.machines.iter().filter(|(_, it)| !it.is_worker).map(|(id, _)| id).collect()
    }

    /// Whether a server runs without Raft groups.
    pub fn is_worker(&self, id: NodeId) -> bool {
        self.env.machines.get(id).is_some_and(|machine| machine.is_worker)
    }

    /// Chooses the role in which a stopped server starts.
    pub fn set_worker(&mut self, id: NodeId, is_worker: bool) {
        assert!(!self.is_up(id), "{id} changes its role while it runs");
        self.env.machines.get_mut(id).into_iter().for_each(|it| it.is_worker = is_worker);
        self.dial_again();
    }

    /// Stops a server silently. It ignores restarts until it is [switched on](Self::switch_on).
    pub fn switch_off(&mut self, id: NodeId) {
        self.crash(id, false);
        self.env.machines.get_mut(id).into_iter().for_each(|machine| machine.is_off = true);
    }

    /// Starts a server, even if it was switched off.
    pub fn switch_on(&mut self, id: NodeId) {
        self.env.machines.get_mut(id).into_iter().for_each(|machine| machine.is_off = false);
        self.restart(id);
    }

    /// Whether a server is switched off.
    pub fn is_off(&self, id: NodeId) -> bool {
        self.env.machines.get(id).is_some_and(|machine| machine.is_off)
    }

    /// A server's store for the first group.
    pub fn store(&self, id: NodeId) -> Option<&MemoryStore> {
        self.env.machines.get(id).map(|machine| &machine.stores[0])
    }

    /// Returns the given group's Raft instance on a server, or `None` if the server is down.
    pub fn raft(&self, group: GroupId, id: NodeId) -> Option<&Raft> {
        Some(self.nodes.get(id)?.as_ref()?.group(group)?.raft())
    }

    /// A group's running Raft instances.
    pub(crate) fn rafts(&self, group: GroupId) -> impl Iterator<Item = &Raft> {
        let nodes = self.nodes.values().filter_map(Option::as_ref);
        nodes.filter_map(move |node| node.group(group).map(AnyGroup::raft))
    }

    /// The running Raft instances of all groups.
    pub(crate) fn all_rafts(&self) -> impl Iterator<Item = &Raft> {
        let nodes = self.nodes.values().filter_map(Option::as_ref);
        nodes.flat_map(|node| node.groups().map(AnyGroup::raft))
    }

    /// The cluster's groups.
    pub fn group_ids(&self) -> Vec<GroupId> {
        self.env.groups.iter().map(|(id, _)| *id).collect()
    }

    /// The first group.
    pub(crate) fn first_group(&self) -> GroupId {
        self.env.groups[0].0
    }

    /// A server's process generation, which changes across restarts.
    pub fn generation(&self, id: NodeId) -> u64 {
        self.env.machines.get(id).map_or(0, |machine| machine.generation)
    }

    /// A server's incarnation, which changes when it is [replaced](Self::replace).
    pub fn incarnation(&self, id: NodeId) -> Incarnation {
        self.env.machines.get(id).map_or(Incarnation::FOUNDER, |machine| machine.directory)
    }

    /// Whether a server is up.
    pub fn is_up(&self, id: NodeId) -> bool {
        self.env.machines.get(id).is_some_and(|machine| machine.is_up)
    }

    /// Whether a server is up and not paused.
    pub fn is_awake(&self, id: NodeId) -> bool {
        self.env.machines.get(id).is_some_and(|machine| machine.is_awake(self.env.now))
    }

    /// Whether messages from one server to another are cut off.
    pub fn is_cut(&self, from: NodeId, to: NodeId) -> bool {
        self.env.network.is_cut(from, to)
    }

    /// Returns the group's leader. If several running servers claim to be the leader, returns the
    /// one with the highest term.
    pub fn leader_of(&self, group: GroupId) -> Option<NodeId> {
        let leaders = self.rafts(group).filter(|raft| raft.is_leader());
        leaders.max_by_key(|raft| raft.term()).map(Raft::node)
    }

    /// The first group's leader.
    pub fn leader(&self) -> Option<NodeId> {
        self.leader_of(self.first_group())
    }

    /// The Raft instance of a group's leader.
    pub fn leading(&self, group: GroupId) -> Option<&Raft> {
        self.raft(group, self.leader_of(group)?)
    }

    /// Asks a server to transfer leadership of the first group (RAFT-7). If `to` is `None`, the
    /// server picks the best candidate.
    pub fn transfer(&mut self, node: NodeId, to: Option<NodeId>) -> Checked {
        self.transfer_in(self.first_group(), node, to)
    }

    /// Asks a server to change the first group's membership (RAFT-22).
    pub fn change_members(&mut self, node: NodeId, wanted: Members) -> Checked {
        self.change_members_in(self.first_group(), node, wanted)
    }

    /// Crashes a server, which may lose its unsynced writes. If `noticed` is true, the server's
    /// connections close, as they do when a process crashes. Otherwise the server just stops
    /// responding, as if its machine had failed.
    pub fn crash(&mut self, id: NodeId, noticed: bool) {
        if self.is_up(id) {
            self.env.note(|| TraceEventKind::Crashed { node: id, noticed });
            self.report_host(id, HostEvent::Stopped);
        }
        self.drop_links(id, noticed);
        let others = if self.is_worker(id) { Vec::new() } else { self.member_ids() };
        self.nodes.put(id, None);
        let Some(machine) = self.env.machines.get_mut(id) else { return };
        machine.is_up = false;
        machine.generation += 1;
        machine.wake_at = None;
        machine.paused_until = Time::ZERO;
        machine.doomed = false;
        if let Some(disk) = &mut machine.disk {
            disk.crash();
        }
        let real = machine.disk.is_some();
        // Keep the unconfirmed writes when the real storage is in use, because recovery may still
        // find them on disk.
        let crashed = |store: &mut MemoryStore| {
            if real { CrashCounts::default() } else { store.crash() }
        };
        let fates: Vec<CrashCounts> = machine.stores.iter_mut().map(crashed).collect();
        self.env.groups.iter_mut().for_each(|(_, watched)| watched.gone(id));
        if fates.iter().any(|fate| fate.lost > 0) {
            self.env.reach(CoveragePoint::UnsyncedLost);
        }
        if fates.iter().any(|fate| fate.kept > 0) {
            self.env.reach(CoveragePoint::UnsyncedKept);
        }
        self.env.hash.mix(0xdead ^ id.0);
        for to in others.into_iter().filter(|to| noticed && *to != id) {
            if !self.env.network.is_cut(id, to) {
                let at = self.env.now + self.env.options.network.replies.delay_max;
                self.env.queue.push(at, Event::Lost { to, member: id });
            }
        }
    }

    /// Makes a running server crash during its next write, without closing its connections.
    pub fn crash_in_write(&mut self, id: NodeId) {
        if let Some(machine) = self.env.machines.get_mut(id) {
            machine.doomed = machine.is_up;
        }
    }

    /// If a server is down, restarts it from the state on its disk.
    pub fn restart(&mut self, id: NodeId) {
        if self.env.machines.get(id).is_some_and(|machine| !machine.is_up && !machine.is_off) {
            self.env.note(|| TraceEventKind::Restarted { node: id });
            self.start(id);
        }
    }

    /// Restarts all servers that are down.
    pub fn restart_all(&mut self) {
        self.ids().into_iter().for_each(|id| self.restart(id));
    }

    /// Deletes the newest durable entries from the first group's log on a stopped server. `noticed`
    /// controls whether recovery detects the loss. This method is meant for in-memory stores,
    /// because the real storage has its own fault injection.
    pub fn forget(&mut self, id: NodeId, entries: usize, noticed: bool) {
        if let Some(machine) = self.env.machines.get_mut(id).filter(|machine| !machine.is_up) {
            machine.stores[0].forget(entries, noticed);
        }
    }

    /// Whether a server has been upgraded to a build that can host newly introduced groups.
    pub fn is_upgraded(&self, id: NodeId) -> bool {
        self.env.machines.get(id).is_some_and(|machine| machine.is_upgraded)
    }

    /// Upgrades a stopped server to a build that can host newly introduced groups.
    pub fn upgrade(&mut self, id: NodeId) {
        self.annotate(Some(id), || "gets the new build".to_string());
        if let Some(machine) = self.env.machines.get_mut(id).filter(|machine| !machine.is_up) {
            machine.is_upgraded = true;
        }
    }

    /// Replaces a stopped server with an empty one that has the same id. The new server waits to be
    /// added to the cluster. The old server must already [have left](Self::has_left) the cluster.
    pub fn replace(&mut self, id: NodeId) {
        self.annotate(Some(id), || "gets an empty disk".to_string());
        if let Some(machine) = self.env.machines.get_mut(id).filter(|machine| !machine.is_up) {
            machine.directory.0 += 1;
        }
        self.discard_log(id);
    }

    /// Deletes a stopped server's Raft state, as a member does when it becomes a worker. Its other files stay.
    pub fn discard_log(&mut self, id: NodeId) {
        if let Some(machine) = self.env.machines.get_mut(id).filter(|machine| !machine.is_up) {
            machine.replace();
            self.env.groups.iter_mut().for_each(|(_, watched)| watched.safety.forget(id));
        }
    }

    /// Pauses a server, like SIGSTOP. Incoming events are queued until it resumes.
    pub fn pause(&mut self, id: NodeId, duration: Duration) {
        let until = self.env.now + duration;
        self.env.note(|| TraceEventKind::Stopped { node: id, until });
        if let Some(machine) = self.env.machines.get_mut(id) {
            machine.paused_until = until;
        }
        if duration > self.env.options.link_silence {
            self.link_peers(id).into_iter().for_each(|peer| self.break_link(id, peer));
        }
    }

    /// Sets a server's disk latency.
    pub fn set_disk_latency(&mut self, id: NodeId, options: StoreOptions) {
        if let Some(machine) = self.env.machines.get_mut(id) {
            machine.stores.iter_mut().for_each(|store| store.options = options);
        }
    }

    /// Sets the network's delays and fault rates. This does not restore links that have been cut.
    pub fn make_network(&mut self, options: NetworkOptions) {
        self.env.network.options = options;
    }

    /// Returns the network, so that the caller can record or filter message faults.
    pub fn network(&mut self) -> &mut Network {
        &mut self.env.network
    }

    /// The message faults that the network has recorded.
    pub fn message_faults(&self) -> &[crate::MessageFault] {
        self.env.network.recorded()
    }

    /// Cuts the link from `from` to `to`, leaving the reverse direction unchanged.
    pub fn cut_one_way(&mut self, from: NodeId, to: NodeId) {
        self.env.note(|| TraceEventKind::Link { from, to, cut: true });
        self.env.network.cut_one_way(from, to);
        self.break_link(from, to);
    }

    /// Cuts the link between two servers in both directions.
    pub fn cut(&mut self, a: NodeId, b: NodeId) {
        self.cut_one_way(a, b);
        self.cut_one_way(b, a);
    }

    /// Cuts all links to and from a server.
    pub fn isolate(&mut self, id: NodeId) {
        for other in self.ids().into_iter().filter(|other| *other != id) {
            self.cut(id, other);
        }
    }

    /// Restores the link between two servers.
    pub fn join(&mut self, a: NodeId, b: NodeId) {
        for (from, to) in [(a, b), (b, a)] {
            self.env.note(|| TraceEventKind::Link { from, to, cut: false });
        }
        self.env.network.join(a, b);
    }

    /// Restores all links.
    pub fn heal(&mut self) {
        self.env.note(|| TraceEventKind::Healed);
        self.env.network.heal();
    }

    /// Ends all network and disk faults, and cancels mid-write crashes. This does not restart crashed servers.
    pub fn stop_faults(&mut self) {
        for machine in self.env.machines.values_mut() {
            machine.doomed = false;
            machine.crash_in_write_at = None;
        }
        self.heal();
        self.make_network(NetworkOptions::default());
        self.ids().into_iter().for_each(|id| self.set_disk_latency(id, StoreOptions::default()));
        self.make_disks_fail(DiskFaults::default());
    }

    /// Adds a message of another protocol to the trace, at its arrival.
    pub fn trace_message(&mut self, from: NodeId, to: NodeId, about: impl FnOnce() -> String) {
        // Raft's messages count up from 1.
        let (message, now) = (u64::from(u32::MAX) + self.env.trace.len() as u64, self.now());
        self.env.note(|| TraceEventKind::Sent {
            message,
            from,
            to,
            about: about(),
            arrives: vec![now],
        });
        self.env.note(|| TraceEventKind::Arrived { message, to });
    }

    /// Adds an event of another protocol to the trace.
    pub fn trace_event(&mut self, what: impl FnOnce() -> TraceEventKind) {
        self.env.note(what);
    }

    /// Adds a scenario's annotation to the trace.
    pub fn annotate(&mut self, node: Option<NodeId>, text: impl FnOnce() -> String) {
        self.env.note(|| TraceEventKind::Note { node, text: text() });
    }
}
