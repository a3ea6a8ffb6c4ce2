//! The part of the master that manages the data path. It handles heartbeats, chunk placement and
//! the leader's background tasks.

use quorate_contracts::{NodeId, Random, Time};
use quorate_namespace::{ChunkId, Command};

use super::chunk_health::ChunkHealth;
use super::placement::Placement;
use super::repair::{self, Progress};
use super::servers::{Server, Servers};
use super::sweep::{ClusterState, Sweep};
use crate::config::Config;
use crate::error::Error;
use crate::health::{Health, Replicas};
use crate::heartbeat::{Fence, Heartbeat, Orders};
use crate::link::Notice;
use crate::state::{Item, State};

pub(super) struct ChunkManager {
    node: NodeId,
    config: Config,
    random: Random,
    pub(super) servers: Servers,
    sweep: Sweep,
    progress: Progress,
    /// The fencing token of the latest orders, or `None` if this master is not the leader.
    leading: Option<Fence>,
    /// When to continue sweeping. There is no timer until the data path is in use.
    pub(super) deadline: Option<Time>,
    compacting: Option<ChunkId>,
}

impl ChunkManager {
    pub(super) fn new(node: NodeId, config: Config, boot: u64) -> Self {
        Self {
            node,
            config,
            random: Random::new(boot),
            servers: Servers::new(boot),
            sweep: Sweep::default(),
            progress: Progress::default(),
            leading: None,
            deadline: None,
            compacting: None,
        }
    }

    pub(super) fn is_leading(&self) -> bool {
        self.leading.is_some()
    }

    pub(super) fn leader_changed(&mut self, leader: Option<NodeId>, term: u64) {
        let term = (leader == Some(self.node)).then_some(term);
        if term != self.leading.map(|fence| fence.term) {
            self.leading = term.map(|term| Fence { term, serial: 0 });
            self.sweep.restart_leases();
        }
    }

    pub(super) fn refresh(&mut self, now: Time, state: &State) {
        self.deadline.get_or_insert(now);
        self.servers.refresh(now, state, &self.config);
    }

    pub(super) fn place(
        &mut self,
        now: Time,
        replication: u16,
        avoid: &[NodeId],
    ) -> Result<Vec<NodeId>, Error> {
        let (placement, random) = self.placement(now);
        placement.chain(replication.max(1).into(), avoid, random)
    }

    pub(super) fn sources(&mut self, now: Time, chunk: ChunkId) -> Vec<NodeId> {
        let (placement, random) = self.placement(now);
        placement.sources(chunk, random)
    }

    fn placement(&mut self, now: Time) -> (Placement<'_>, &mut Random) {
        let Self { node, servers, config, random, .. } = self;
        (Placement { now, node: *node, servers, config }, random)
    }

    pub(super) fn replicas(&self, state: &State, id: ChunkId) -> Replicas {
        let health = |chunk| ChunkHealth::of(id, chunk, &self.servers).replicas();
        state.namespace().chunk(id).map(health).unwrap_or_default()
    }

    pub(super) fn would_lose_data(&self, state: &State, removed: &[NodeId]) -> bool {
        let is_member = |server: &&Server| self.servers.masters.contains(&server.node);
        let live = self.servers.all().filter(is_member).filter(|server| server.is_live());
        let (leaving, staying): (Vec<_>, Vec<_>) =
            live.partition(|server| removed.contains(&server.node));
        let is_lost = |id: ChunkId| {
            let chunk = state.namespace().chunk(id).filter(|chunk| chunk.live_bytes > 0);
            chunk.is_some_and(|chunk| {
                let is_complete = |server: &&Server| server.has_complete(id, chunk);
                !staying.iter().any(is_complete) && leaving.iter().any(is_complete)
            })
        };
        leaving.iter().any(|server| server.replica_table.starting_at(ChunkId(0)).any(is_lost))
    }

    pub(super) fn receive(
        &mut self,
        now: Time,
        state: &State,
        from: NodeId,
        heartbeat: Heartbeat,
    ) -> Option<Notice> {
        let Heartbeat { boot, sequence, .. } = heartbeat;
        self.sweep.renew(now, &heartbeat.leases);
        if !self.servers.receive(now, from, heartbeat) {
            return None;
        }
        let live = self.servers.all().filter(|server| server.is_live());
        let live = live.map(|server| server.node).collect();
        let session = self.servers.by_id.get(&from)?.session;
        let instructions = self.instruct(now, state, from).unwrap_or_default();
        let orders = Orders { boot, sequence, session, live, ..instructions };
        Some(Notice::Orders(from, Box::new(orders)))
    }

    fn instruct(&mut self, now: Time, state: &State, node: NodeId) -> Option<Orders> {
        self.leading.as_mut()?.serial += 1;
        let (fence, server) = (self.leading?, self.servers.by_id.get(&node)?);
        let (servers, config) = (&self.servers, &self.config);
        let cluster = ClusterState { now, names: state.namespace(), servers, config };
        let delete = repair::deletions(&cluster, &mut self.sweep.found, server, fence.term);
        delete.iter().for_each(|id| repair::check_deletion(&cluster, *id, node, fence.term));
        let copy = repair::copies(&cluster, &mut self.sweep.found, server, &mut self.random);
        let server = self.servers.by_id.get_mut(&node)?;
        server.doomed.extend(delete.iter().map(|chunk| (*chunk, fence)));
        server.expected.extend(copy.iter().map(|order| (order.chunk, fence)));
        Some(Orders { fence, delete, copy, ..Orders::default() })
    }

    /// Continues the sweep, and returns the commands that the leader should propose.
    pub(super) fn wake(&mut self, now: Time, state: &State) -> Vec<Item> {
        self.refresh(now, state);
        let Self { sweep, servers, config, .. } = self;
        if sweep.is_running() || std::mem::take(&mut servers.changed) || !sweep.is_settled() {
            sweep.advance(&ClusterState { now, names: state.namespace(), servers, config });
        }
        self.deadline = Some(now + config.heartbeat / if sweep.is_running() { 200 } else { 1 });
        if sweep.is_running() {
            return Vec::new();
        }
        self.progress.observe(now, sweep.found.census.repair_bytes);
        let chunks = std::mem::take(&mut sweep.found.to_seal);
        let seal = (!chunks.is_empty()).then(|| Command::Seal { chunks }.to_versioned());
        let seal = seal.map(|command| Item::Namespace { command });
        let listings = self.servers.all().filter_map(listing);
        listings.chain(seal).filter(|_| self.is_leading()).collect()
    }

    /// Starts the next step of compaction, unless one is running.
    pub(super) fn compact(&mut self, state: &State) -> Option<Notice> {
        while self.is_leading() && self.compacting.is_none() {
            let chunk = self.sweep.found.sparse.pop()?;
            if let Some(notice) = repair::compaction(state.namespace(), chunk) {
                self.compacting = Some(chunk);
                return Some(notice);
            }
        }
        None
    }

    pub(super) fn compacted(&mut self, moved: bool) {
        self.sweep.found.sparse.extend(self.compacting.take().filter(|_| moved));
    }

    pub(super) fn health(&self, now: Time, state: &State) -> Health {
        let servers = self.servers.all().filter(|server| server.is_chunkserver());
        let is_starting = state.is_used() && self.deadline.is_none();
        Health {
            loading: is_starting || self.servers.are_loading(now, &self.config),
            census: self.sweep.found.census,
            repaired_bytes: self.progress.done,
            repair_estimate: self.progress.estimate(now),
            servers: servers.map(Server::health).collect(),
        }
    }
}

/// Returns the command that registers or unregisters `server`, if the replicated server list is out
/// of date.
fn listing(server: &Server) -> Option<Item> {
    match (server.registered, server.is_chunkserver()) {
        (true, false) => Some(Item::Forget { node: server.node }),
        (false, true) => Some(Item::Register { node: server.node }),
        _ => None,
    }
}
