//! The servers, the clients of each chain, and the faults.

use std::cell::{Cell, RefMut};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_chain::Replica;
use quorate_contracts::{NodeId, Random};
use quorate_roster::{Member, NodeRow, Placement};
use quorate_sim::{Clock, Peers, TraceHash};
use quorate_views::View;

use super::control::{Control, REPLICA_BYTES};
use crate::Failure;
use crate::chain::clients::Clients;
use crate::chain::fault_profile::FaultProfile;
use crate::chain::machine::{SharedVolume, Volume};
use crate::chain::node::{Command, Node};
use crate::chain::register::RegisterService;
use crate::chain::server::{Host, Reply, Request, Server, Setting, VIEW_SERVER};
use crate::chain::table::KEY;
use crate::chain::traces;
use crate::chain::workload::{RequestOf, Workload};

/// All chains that the script can create.
pub(super) const NAMES: &[&str] = &[
    "a-0-00000001",
    "a-1-00000001",
    "a-2-00000001",
    "b-0-00000002",
    "c-0-00000003",
    "b-0-00000004",
];
/// The view server has the id 1.
pub(super) const VOTERS: [NodeId; 3] = [NodeId(2), NodeId(3), NodeId(4)];
const NODES: u64 = 6;
const TICK: Duration = Duration::from_millis(20);

/// The probabilities of events in each tick, in parts per million.
const KILL_PPM: u32 = 100_000;
const DRAIN_PPM: u32 = 5_000;

pub(super) struct World {
    pub(super) profile: FaultProfile,
    pub(super) setting: Setting,
    pub(super) peers: Peers<Server<Clients>>,
    /// The clients of each chain.
    pub(super) clients: Vec<Clients>,
    /// The committed views.
    pub(super) views: BTreeMap<String, View>,
    pub(super) placement: Placement,
    /// Each node's memory for replicas.
    pub(super) room: BTreeMap<NodeId, u64>,
    pub(super) control: Control,
    pub(super) random: Random,
    pub(super) hash: TraceHash,
    volumes: BTreeMap<NodeId, Vec<SharedVolume>>,
    has_faults: bool,
    /// The clients stop before data is given up, because they would notice the loss.
    pub(super) has_clients: bool,
}

impl World {
    pub(super) fn new(seed: u64, is_traced: bool) -> Self {
        let mut random = Random::new(seed).derive("instances");
        let mut profile = FaultProfile::of_seed(seed);
        profile.nodes = NODES;
        profile.workers = NODES - 3;
        profile.clients = 2;
        let setting = Setting { names: NAMES, reports_intact: true, ..profile.setting() };
        let mut volume = |_| Volume::new(Random::new(random.next_u64()));
        let volumes: BTreeMap<_, Vec<_>> =
            setting.members().map(|id| (id, NAMES.iter().map(&mut volume).collect())).collect();
        let shared = volumes.clone();
        let starts = Cell::new(0);
        let mut peers = Peers::new(seed, NODES + 1, profile.network(), move |id, log| {
            starts.set(starts.get() + 1);
            match shared.get(&id) {
                Some(volumes) => {
                    Server::Node(Box::new(Node::start(setting, id, volumes, <_>::default())))
                }
                None => Server::Keeper(Box::new(Host::start(&setting, starts.get(), log))),
            }
        });
        for id in setting.servers() {
            peers.set_clock(id, Clock::draw(&mut random, u64::from(profile.drift_ppm)));
        }
        if is_traced {
            peers.start_trace(traces::describe, traces::state);
        }
        let room = REPLICA_BYTES * random.between(3, 7);
        let mut world = Self {
            profile,
            setting,
            peers,
            clients: NAMES.iter().map(|name| Clients::new(random.derive(name), &profile)).collect(),
            views: BTreeMap::new(),
            placement: Placement::default(),
            room: setting.members().map(|node| (node, room)).collect(),
            control: Control::new(Duration::from_millis(random.between(500, 8_000))),
            random,
            hash: TraceHash::default(),
            volumes,
            has_faults: true,
            has_clients: true,
        };
        let voter = |node| (node, Member { votes: true, ..Member::default() });
        world.placement.roster.members = VOTERS.map(voter).into();
        (2..=NODES).for_each(|id| world.register(NodeId(id)));
        world
    }

    fn register(&mut self, node: NodeId) {
        let mut row = NodeRow { may_work: true, ..NodeRow::default() };
        row.registration.services.insert(KEY.service.into());
        Arc::make_mut(&mut self.placement.table).nodes.insert(node, row);
    }

    pub(super) fn add_last_node(&mut self) {
        self.register(NodeId(NODES + 1));
    }

    /// Takes a node that is down out of the cluster.
    pub(super) fn remove(&mut self, node: NodeId) {
        self.placement.roster.members.remove(&node);
        Arc::make_mut(&mut self.placement.table).remove(Default::default(), node);
        (0..NAMES.len()).for_each(|chain| self.volume(node, chain).wipe());
    }

    fn set_draining(&mut self, node: NodeId, is_draining: bool) {
        let rows = &mut Arc::make_mut(&mut self.placement.table).nodes;
        rows.entry(node).and_modify(|row| row.is_draining = is_draining);
    }

    pub(super) fn drain_if_others_have_room(&mut self) {
        let node = self.setting.any_member(&mut self.random);
        self.set_draining(node, self.room[&node] >= 5 * REPLICA_BYTES);
    }

    pub(super) fn nodes(&self) -> impl Iterator<Item = NodeId> + use<> {
        self.setting.members()
    }

    pub(super) fn volume(&self, node: NodeId, chain: usize) -> RefMut<'_, Volume> {
        self.volumes[&node][chain].borrow_mut()
    }

    pub(super) fn replica(&self, node: NodeId, chain: usize) -> Option<&Replica<RegisterService>> {
        match self.peers.process(node)? {
            Server::Node(node) => node.replica(chain),
            Server::Keeper(_) => None,
        }
    }

    pub(super) fn command(
        &mut self,
        node: NodeId,
        chain: usize,
        command: Command<RequestOf<Clients>>,
    ) {
        self.peers.request(node, Request::Replica(chain, command));
    }

    pub(super) fn pass(&mut self, duration: Duration) -> Result<(), Failure> {
        let end = self.peers.now() + duration;
        while self.peers.now() < end {
            self.tick()?;
        }
        Ok(())
    }

    /// The remainder of a ticket says which chain a reply is from.
    pub(super) fn tick(&mut self) -> Result<(), Failure> {
        let count = NAMES.len() as u64;
        let exists = Vec::from_iter(
            (0..NAMES.len()).map(|chain| self.has_clients && self.shard(chain).is_some()),
        );
        for chain in (0..NAMES.len()).filter(|chain| exists[*chain]) {
            for (node, (ticket, ask)) in self.clients[chain].act(self.peers.now()) {
                let node = self.route(node, chain);
                self.command(node, chain, Command::Client((ticket * count + chain as u64, ask)));
            }
        }
        self.peers.run_for(TICK);
        for (node, reply) in self.peers.take_replies() {
            let Reply::Client((ticket, at, answer)) = reply else { continue };
            [node.0, ticket, at.0].into_iter().for_each(|value| self.hash.mix(value));
            let chain = (ticket % count) as usize;
            if exists[chain] {
                self.clients[chain].receive(self.peers.now(), (ticket / count, at, answer))?;
            }
        }
        if let Some(Server::Keeper(keeper)) = self.peers.process(VIEW_SERVER) {
            self.views.clone_from(keeper.views());
        }
        if self.has_faults {
            self.inject_faults();
        }
        self.control()
    }

    fn inject_faults(&mut self) {
        let FaultProfile {
            crash_ppm,
            restart_ppm,
            pause_ppm,
            resume_ppm,
            one_way_ppm,
            heal_ppm,
            ..
        } = self.profile;
        let [server, other] =
            [(); 2].map(|()| NodeId(self.random.between(1, NODES + 2).min(NODES + 1)));
        let node = self.setting.any_member(&mut self.random);
        let chain = self.random.below(NAMES.len() as u64);
        let rates = [
            crash_ppm,
            4 * restart_ppm,
            pause_ppm,
            4 * resume_ppm,
            4 * one_way_ppm,
            heal_ppm,
            KILL_PPM,
            DRAIN_PPM,
        ];
        let [crash, restart, pause, resume, cut, heal, kill, drain] =
            rates.map(|ppm| self.random.chance_ppm(ppm));
        if crash {
            self.crash(server);
        }
        if restart {
            self.restart(server);
        }
        if pause {
            self.peers.pause(server);
        }
        if resume {
            self.peers.resume(server);
        }
        if cut && server != other {
            self.peers.network().cut_one_way(server, other);
        }
        if heal {
            self.peers.network().heal();
        }
        if kill {
            self.command(node, chain as usize, Command::Kill);
        }
        if drain {
            self.set_draining(node, !self.placement.is_draining(node));
        }
    }

    /// The node loses power.
    pub(super) fn crash(&mut self, node: NodeId) {
        if self.peers.process(node).is_some() {
            self.peers.crash(node);
            self.volumes.get(&node).into_iter().flatten().for_each(|it| it.borrow().disk.crash());
            self.control.crash(node);
        }
    }

    pub(super) fn restart(&mut self, node: NodeId) {
        if self.peers.process(node).is_none() {
            self.peers.restart(node);
        }
    }

    /// Ends all faults and drains.
    pub(super) fn heal_and_recover(&mut self) {
        self.has_faults = false;
        self.peers.network().options = Default::default();
        self.peers.network().heal();
        for node in self.setting.servers() {
            self.peers.resume(node);
            self.restart(node);
            self.set_draining(node, false);
        }
    }
}
