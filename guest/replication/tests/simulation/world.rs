//! Simulates three nodes, two edges and the registry in steps of one millisecond. The registry
//! stands in for its Raft group: proposals reach it late, out of order or never, and nodes learn of
//! changes late.

use std::collections::BTreeMap;

use quorate_contracts::{LogIndex, NodeId, StateMachine, WireFormat};
use quorate_guest_sim::{Disk, Exit, Network};
use quorate_guests::{Action, Command, Durability, Options, Peer, Record, Registry, Spec};

use crate::clients::{Clients, History};
use crate::model::Model;

type Process = quorate_guest_sim::Process<Model>;

pub(crate) const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
pub(crate) const REGISTRY: NodeId = NodeId(4);
const EDGES: [(NodeId, Peer); 2] =
    [(NodeId(5), Peer::Member(NodeId(5))), (NodeId(6), Peer::Remote)];
/// The number of network endpoints: the nodes, the registry and the edges.
pub(crate) const ENDPOINTS: u64 = 6;
const NAME: &str = "model";

pub(crate) struct World {
    pub(crate) network: Network,
    pub(crate) processes: BTreeMap<NodeId, Process>,
    pub(crate) edges: [Clients; 2],
    pub(crate) history: History,
    /// Why replicas were discarded.
    pub(crate) faults: Vec<String>,
    pub(crate) can_capture: bool,
    pub(crate) may_restart: bool,
    /// Whether a process that is killed by its `fuse` also loses power.
    pub(crate) kills_cut_power: bool,
    registry: Registry,
    proposals: Vec<(u64, Action)>,
    pub(crate) down_until_ms: BTreeMap<NodeId, u64>,
    pub(crate) disks: BTreeMap<NodeId, Disk>,
    /// Whether nodes start new processes.
    pub(crate) may_start: bool,
}

impl World {
    pub(crate) fn new(seed: u64) -> Self {
        Self::with(seed, Spec::default())
    }

    /// A world in which connections may be lost, but the guest may not.
    pub(crate) fn durable(seed: u64, durability: Durability) -> Self {
        let options = Some(Options { durability, ..Options::default() }.into());
        Self { may_restart: true, ..Self::with(seed, Spec { options, ..Spec::default() }) }
    }

    fn is_durable(&self) -> bool {
        self.record().spec.durability() != Durability::Memory
    }

    pub(crate) fn disk(&mut self, node: NodeId) -> &mut Disk {
        self.disks.entry(node).or_default()
    }

    fn with(seed: u64, spec: Spec) -> Self {
        let mut world = Self {
            network: Network::new(seed, ENDPOINTS),
            processes: BTreeMap::new(),
            edges: EDGES.map(|place| Clients::new(place, &NODES)),
            history: History::new(),
            faults: Vec::new(),
            can_capture: true,
            may_restart: false,
            kills_cut_power: false,
            registry: Registry::default(),
            proposals: Vec::new(),
            down_until_ms: BTreeMap::new(),
            disks: BTreeMap::new(),
            may_start: true,
        };
        world.commit(Action::Create(spec));
        world
    }

    pub(crate) fn record(&self) -> &Record {
        &self.registry.records()[NAME]
    }

    pub(crate) fn commit(&mut self, action: Action) {
        let command = Command { name: NAME.into(), action }.encoded();
        _ = self.registry.apply(LogIndex(1), &command, &mut Vec::new());
    }

    pub(crate) fn process(&mut self, node: NodeId) -> &mut Process {
        self.processes.get_mut(&node).expect("it is running")
    }

    /// The primary and the backup, if both are running.
    pub(crate) fn pair(&self) -> Option<[NodeId; 2]> {
        let pair = [self.record().primary()?, self.record().backup()?];
        let incarnations =
            pair.map(|it| self.processes.get(&it.node).map(|process| process.incarnation));
        (incarnations == pair.map(|it| Some(it.incarnation))).then_some(pair.map(|it| it.node))
    }

    /// Runs until the view has a backup, and returns the primary and the backup immediately.
    pub(crate) fn protected(&mut self) -> [NodeId; 2] {
        self.run_until("Repair: there is no backup", |world| world.pair().is_some());
        self.pair().expect("it is protected")
    }

    /// Kills a process and drops all in-flight proposals. Otherwise the killed replica could still
    /// win a view change and become the only replica, which would lose the guest. That case needs
    /// two faults: a broken link and the crash. A durable guest survives it, so its proposals stay.
    pub(crate) fn kill(&mut self, node: NodeId, has_lost_power: bool) {
        self.processes.remove(&node);
        self.network.remove(node, has_lost_power);
        self.disks.entry(node).or_default().crash(&mut self.network.random);
        if !self.is_durable() {
            self.proposals.clear();
        }
        self.down_until_ms.insert(node, self.network.now_ms + self.network.random.below(2_500));
    }

    pub(crate) fn cut(&mut self, one: NodeId, other: NodeId, ms: u64) {
        self.network.cut_one_way(one, other, ms);
        self.network.cut_one_way(other, one, ms);
    }

    pub(crate) fn isolate(&mut self, place: NodeId, ms: u64) {
        (1..=ENDPOINTS).for_each(|other| self.cut(place, NodeId(other), ms));
    }

    pub(crate) fn run(&mut self, ms: u64) {
        (0..ms).for_each(|_| self.step());
    }

    pub(crate) fn run_until(&mut self, otherwise: &str, holds: impl Fn(&Self) -> bool) {
        let end = self.network.now_ms + 25_000;
        while !holds(self) {
            assert!(self.network.now_ms < end, "{otherwise}");
            self.step();
        }
    }

    /// Lets the clients finish, and checks that they get everything and that nothing is left behind.
    pub(crate) fn finish(&mut self) {
        self.edges.iter_mut().for_each(|edge| edge.is_active = false);
        self.run_until("Progress: a client still waits", |world| {
            world.edges.iter().all(Clients::is_done)
        });
        self.protected();
        self.run_until("Progress: the guest must have only its upstream connection", |world| {
            let Some(primary) = world.pair().map(|pair| &world.processes[&pair[0]]) else {
                return false;
            };
            primary.replica.stats().connections <= 1
                && primary.guest.as_ref().is_some_and(|it| it.has_upstream)
        });
        assert!(self.faults.is_empty(), "Determinism: {:?}", self.faults);
        let console = String::from_utf8_lossy(&self.edges[0].console);
        let is_in_order = console.lines().zip(0..).all(|(line, number)| line.parse() == Ok(number));
        assert!(self.may_restart || is_in_order, "Exactly once: the console shows {console:?}");
    }

    fn step(&mut self) {
        self.network.tick();
        NODES.into_iter().for_each(|node| self.step_node(node));
        self.edges.iter_mut().for_each(|edge| edge.step(&mut self.network, &mut self.history));
        let due: Vec<_> =
            self.proposals.extract_if(.., |(at, _)| *at <= self.network.now_ms).collect();
        due.into_iter().for_each(|(_, action)| self.commit(action));
        assert!(
            !self.is_durable() || self.record().restarts == 0,
            "Durability: the guest started from scratch"
        );
        let losses =
            self.record().restarts + self.edges.iter().map(|edge| edge.resets).sum::<u64>();
        assert!(self.may_restart || losses == 0, "Survival: the guest or a connection was lost");
    }

    fn step_node(&mut self, node: NodeId) {
        if !self.may_start && !self.processes.contains_key(&node) {
            return;
        }
        let is_durable = self.is_durable();
        let disk = self.disks.entry(node).or_default();
        let now_ms = self.network.now_ms;
        let network = &mut self.network;
        if self.down_until_ms.get(&node).is_some_and(|until| now_ms < *until) {
            return;
        }
        let process = self.processes.entry(node).or_insert_with(|| {
            let mut process = Process::start(node, network);
            if is_durable {
                process.is_supervised = true;
                process.replica.update(self.registry.records()[NAME].clone(), NODES.into(), now_ms);
                process.replica.use_disk(Ok(disk.synced.as_ref().map(|it| it.checkpoint.epoch)));
            }
            process
        });
        if now_ms < process.frozen_until_ms {
            return;
        }
        let result = process.step(network, disk, self.can_capture);
        if network.one_in(10) && network.reaches(REGISTRY, node) {
            process.replica.update(self.registry.records()[NAME].clone(), NODES.into(), now_ms);
        }
        for action in process.proposals.drain(..) {
            let delay_ms = if network.one_in(4) { network.random.below(500) } else { 1 };
            self.proposals
                .extend(network.reaches(node, REGISTRY).then_some((now_ms + delay_ms, action)));
        }
        match result {
            Ok(()) => {}
            Err(Exit::Killed) => self.kill(node, self.kills_cut_power),
            Err(Exit::Halted(fault)) => {
                if now_ms >= disk.hangs_until_ms {
                    self.faults.extend(fault);
                }
                disk.crash(&mut network.random);
                self.processes.remove(&node);
                network.remove(node, false);
            }
        }
    }
}
