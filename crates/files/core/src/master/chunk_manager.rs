//! The part of the master that manages the data path. It handles heartbeats, chunk placement and
//! the leader's background tasks.

use std::sync::Arc;
use std::time::Duration;

use quorate_contracts::{NodeId, Random, Time};
use quorate_namespace::{ChunkId, Command};

use super::chunk_health::ChunkHealth;
use super::compaction::Compaction;
use super::io::Reply;
use super::placement::Placement;
use super::repair::{self, EXAMINED_MAX, Progress};
use super::server::Server;
use super::servers::Servers;
use super::sweep::{ClusterState, Sweep};
use crate::config::{Config, Tuning};
use crate::error::Error;
use crate::health::{Health, Replicas};
use crate::heartbeat::{CopyOrder, Fence, Heartbeat, Orders};
use crate::link::Notice;
use crate::removal::Removal;
use crate::state::{Item, State};
use crate::topology::Topology;

/// A worker gets the list of primaries when it changes, and with every heartbeat of this many.
const PRIMARIES_EVERY: u64 = 8;
/// The most chunks that are examined at once to see whether a removal loses data.
const SCANNED_MAX: u64 = 1 << 19;

pub(super) struct ChunkManager {
    node: NodeId,
    config: Config,
    random: Random,
    pub(super) servers: Servers,
    sweep: Sweep,
    progress: Progress,
    /// The fencing token of the latest orders, or `None` if this master is not the leader.
    leading: Option<Fence>,
    /// The last serial number of the masters that this one has replaced. It may lead in their term.
    inherited_serial: u64,
    /// When to continue sweeping. There is no timer until the data path is in use.
    pub(super) deadline: Option<Time>,
    compaction: Compaction,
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
            inherited_serial: 0,
            deadline: None,
            compaction: Compaction::new(node),
        }
    }

    pub(super) fn restarted(&self, boot: u64) -> Self {
        let mut new = Self::new(self.node, self.config.clone(), boot);
        new.inherited_serial = self.leading.map_or(self.inherited_serial, |fence| fence.serial);
        new.set_topology(Arc::new(self.servers.topology().clone()));
        new
    }

    pub(super) fn tune(&mut self, tuning: Tuning) {
        if tuning.balance_rate != self.config.balance_rate {
            // A pause at the old rate can last for many minutes.
            self.servers.by_id.values_mut().for_each(|server| server.balance_at = Time::ZERO);
        }
        self.config.tune(tuning);
        self.servers.changed = true;
    }

    pub(super) fn is_leading(&self) -> bool {
        self.leading.is_some()
    }

    pub(super) fn leader_changed(&mut self, leader: Option<NodeId>, term: u64) {
        let term = (leader == Some(self.node)).then_some(term);
        if term != self.leading.map(|fence| fence.term) {
            if let (Some(new), Some(Fence { term: old, .. })) = (term, self.leading) {
                assert!(new > old, "Rising fences: a master that led term {old} cannot lead {new}");
            }
            self.leading = term.map(|term| Fence { term, serial: self.inherited_serial });
            self.sweep.restart_leases();
            self.compaction.leader_changed();
        }
    }

    pub(super) fn is_passive(&self) -> bool {
        self.servers.topology().is_passive(self.node)
    }

    pub(super) fn set_topology(&mut self, topology: Arc<Topology>) {
        self.servers.set_topology(topology);
        if self.is_passive() {
            self.servers.clear();
            self.sweep = Sweep::default();
            self.deadline = None;
        }
    }

    /// Has these chunks examined again.
    pub(super) fn note_changes(&mut self, chunks: impl Iterator<Item = ChunkId>) {
        self.sweep.blocks.note_changes(chunks, self.config.sweep_block_ids);
    }

    pub(super) fn refresh(&mut self, now: Time, state: &State) {
        if !self.is_passive() {
            self.deadline.get_or_insert(now);
            self.servers.refresh(now, state, &self.config);
        }
    }

    pub(super) fn place(
        &mut self,
        writer: NodeId,
        replication: u16,
        avoid: &[NodeId],
    ) -> Result<Vec<NodeId>, Error> {
        if self.is_passive() {
            return Err(Error::Busy);
        }
        let placement = Placement { node: writer, servers: &self.servers, config: &self.config };
        let chain = placement.chain(replication.max(1).into(), avoid, &mut self.random)?;
        for node in &chain {
            self.servers.by_id.entry(*node).and_modify(|server| server.placed += 1);
        }
        Ok(chain)
    }

    pub(super) fn sources(&mut self, reader: NodeId, chunk: ChunkId) -> Vec<NodeId> {
        Placement { node: reader, servers: &self.servers, config: &self.config }
            .sources(chunk, &mut self.random)
    }

    pub(super) fn replicas(&self, state: &State, id: ChunkId) -> Replicas {
        let health = |chunk| ChunkHealth::of(id, chunk, &self.servers).replicas();
        state.namespace().chunk(id).map(health).unwrap_or_default()
    }

    /// Whether the removed servers may hold a chunk that has no complete replica on another live one.
    /// A server without a complete report may hold any chunk. In a large cluster, the answer is yes for
    /// any server with replicas, until it is down and a later sweep has found no chunk missing.
    pub(super) fn would_lose_data(&self, state: &State, removal: &Removal) -> bool {
        let removed = &removal.leaving;
        let servers = &self.servers;
        let leaving = || removed.iter().map(|node| servers.by_id.get(node));
        let is_known = |it: &Server| it.loaded || (it.is_heard() && !it.is_chunkserver());
        let may_hold_any = !leaving().all(|it| it.is_some_and(is_known));
        if !may_hold_any && leaving().flatten().all(|it| it.chunks == 0) {
            return false;
        }
        if state.namespace().chunk_count() > SCANNED_MAX {
            let found = &self.sweep.found;
            let is_swept = |it: &Server| !it.is_live() && found.began >= Some(it.changed);
            let is_complete = found.census.chunks > 0 && found.census.missing == 0;
            return !(is_complete && leaving().flatten().all(is_swept));
        }
        let is_lost = |id, chunk| {
            let complete =
                servers.holders(id).filter(|(it, held)| it.is_complete(id, chunk, *held));
            let (going, staying): (Vec<_>, Vec<_>) =
                complete.map(|(server, _)| server).partition(|it| removed.contains(&it.node));
            let stays = |node| removal.staying.contains(&node) && servers.is_in_cluster(node);
            let is_kept = staying.iter().any(|it| it.is_live() && stays(it.node));
            (may_hold_any || !going.is_empty()) && !is_kept
        };
        let mut chunks = state.namespace().chunks_from(ChunkId(0));
        chunks.any(|(id, chunk)| chunk.live_bytes > 0 && is_lost(id, chunk))
    }

    /// A server that is down cannot delete its replicas. It holds nothing once a pass that began
    /// after its failure has found every chunk fully replicated.
    pub(super) fn holdings(&self, now: Time, state: &State, node: NodeId) -> Option<u64> {
        if !state.is_used() {
            return Some(0);
        }
        self.deadline?;
        let Some(server) = self.servers.by_id.get(&node).filter(|it| it.is_chunkserver()) else {
            return Some(0);
        };
        if server.is_live() {
            return server.loaded.then_some(server.chunks + server.copies().count() as u64);
        }
        let found = &self.sweep.found;
        let is_current = found.began >= Some(server.changed) && !self.servers.are_loading(now);
        let most = if server.loaded { server.chunks } else { u64::MAX };
        is_current.then_some(found.census.under_replicated.min(most))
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
        // A deletion that the server has not obeyed leaves no change.
        let pending_deletions =
            self.servers.by_id.get(&from).into_iter().flat_map(|it| it.pending_deletions.keys());
        let changed = heartbeat.changes.iter().map(|(chunk, _)| chunk).chain(pending_deletions);
        self.sweep.blocks.note_changes(changed.copied(), self.config.sweep_block_ids);
        if self.is_passive() || !self.servers.receive(now, from, heartbeat) {
            return None;
        }
        self.refresh(now, state);
        let session = self.servers.by_id.get(&from)?.session;
        let instructions = self.instruct(now, state, from).unwrap_or_default();
        let orders = Orders { boot, sequence, session, ..instructions };
        Some(Notice::Orders(from, Box::new(orders)))
    }

    fn instruct(&mut self, now: Time, state: &State, node: NodeId) -> Option<Orders> {
        self.leading.as_mut()?.serial += 1;
        let fence = self.leading?;
        let listed = self.sweep.found.to_delete.get_mut(&node);
        let listed = listed.map(|ids| ids.split_off(ids.len().saturating_sub(EXAMINED_MAX)));
        let mut delete = listed.unwrap_or_default();
        delete.retain(|id| self.mark_for_deletion(now, state, *id, node, fence).is_some());
        let copy = std::iter::from_fn(|| self.order_copy(now, state, node, fence)).collect();
        let summary = &self.servers.summary;
        let server = self.servers.by_id.get_mut(&node)?;
        let is_new = std::mem::replace(&mut server.primaries_sent, summary.primaries_version)
            != summary.primaries_version;
        let is_due =
            !server.is_worker || is_new || server.last.sequence.is_multiple_of(PRIMARIES_EVERY);
        let live = if is_due { summary.primaries.clone() } else { Vec::new() };
        Some(Orders { fence, delete, copy, live, ..Orders::default() })
    }

    /// Marks a replica for deletion if that is safe. The server counts as emptier at once, so that
    /// it does not lose every surplus replica that it shares with others.
    fn mark_for_deletion(
        &mut self,
        now: Time,
        state: &State,
        id: ChunkId,
        node: NodeId,
        fence: Fence,
    ) -> Option<()> {
        let servers = &self.servers;
        let config = &self.config;
        let cluster = ClusterState { now, names: state.namespace(), servers, config };
        let (server, replica) = servers.holders(id).find(|(server, _)| server.node == node)?;
        repair::can_delete(&cluster, id, server, fence.term).then_some(())?;
        repair::check_deletion(&cluster, id, node, fence.term);
        let server = self.servers.by_id.get_mut(&node)?;
        server.used = server.used.saturating_sub(replica.length.into());
        server.pending_deletions.insert(id, fence);
        Some(())
    }

    fn order_copy(
        &mut self,
        now: Time,
        state: &State,
        node: NodeId,
        fence: Fence,
    ) -> Option<CopyOrder> {
        let servers = &self.servers;
        let config = &self.config;
        let cluster = ClusterState { now, names: state.namespace(), servers, config };
        let (order, is_move) = repair::next_copy(
            &cluster,
            &mut self.sweep.work,
            servers.by_id.get(&node)?,
            &mut self.random,
        )?;
        self.servers.summary.copies.add(order.chunk, node, order.sources.first().copied());
        let server = self.servers.by_id.get_mut(&node)?;
        server.expected.insert(order.chunk, fence);
        if is_move {
            // Orders come with heartbeats, so the time since the last one counts towards the rate.
            let earliest = Time::ZERO + now.since(Time::ZERO + config.heartbeat);
            let pause =
                Duration::from_secs_f64(f64::from(order.length) / config.balance_rate as f64);
            server.balance_at = server.balance_at.max(earliest) + pause;
        }
        Some(order)
    }

    /// Continues the sweep, and returns the commands that the leader should propose.
    pub(super) fn wake(&mut self, now: Time, state: &State) -> Vec<Item> {
        self.refresh(now, state);
        let Self { sweep, servers, config, .. } = self;
        if std::mem::take(&mut servers.changed) {
            sweep.blocks.note_change_of_all();
        }
        let slice = sweep.advance(&ClusterState { now, names: state.namespace(), servers, config });
        slice.examined.into_iter().for_each(|ids| servers.purge(ids));
        self.deadline = Some(now + slice.pause);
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

    /// Looks for extents to merge, and returns the commands that the leader should propose.
    pub(super) fn scan_extents(&mut self, now: Time, state: &State) -> Vec<Command> {
        let Self { compaction, servers, config, leading, .. } = self;
        let cluster = ClusterState { now, names: state.namespace(), servers, config };
        leading.map(|_| compaction.scan(&cluster)).unwrap_or_default()
    }

    /// Starts a step of compaction, if one can begin.
    pub(super) fn compact(&mut self, now: Time, state: &State) -> Option<Reply> {
        let Self { compaction, servers, config, sweep, random, leading, .. } = self;
        let cluster = ClusterState { now, names: state.namespace(), servers, config };
        leading.and_then(|_| compaction.start(&cluster, &mut sweep.found.sparse, random))
    }

    /// Handles the end of a node's step of compaction, and returns the commands to propose.
    pub(super) fn compacted(
        &mut self,
        now: Time,
        state: &State,
        from: NodeId,
        moved: bool,
    ) -> Vec<Command> {
        let Self { compaction, servers, config, .. } = self;
        let cluster = ClusterState { now, names: state.namespace(), servers, config };
        compaction.finish(&cluster, from, moved)
    }

    pub(super) fn spare_servers(&self, replication: usize) -> Option<isize> {
        let placement = Placement { node: self.node, servers: &self.servers, config: &self.config };
        placement.spare(replication).filter(|_| self.deadline.is_some() && !self.is_passive())
    }

    pub(super) fn health(&self, now: Time, state: &State) -> Health {
        let servers = self.servers.all().filter(|server| server.is_chunkserver());
        let is_starting = state.is_used() && self.deadline.is_none();
        Health {
            loading: is_starting || self.servers.are_loading(now),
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
