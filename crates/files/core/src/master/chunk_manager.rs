//! The part of the master that manages the data path. It handles heartbeats, chunk placement and
//! the leader's background tasks.

use std::sync::Arc;
use std::time::Duration;

use quorate_contracts::{NodeId, Random, Time};
use quorate_namespace::{Chunk, ChunkId, Command};

use super::cluster_state::ClusterState;
use super::compaction::Compaction;
use super::conversion::{Step, VoterProgress};
use super::erasure;
use super::forms::Forms;
use super::io::Reply;
use super::placement::Placement;
use super::repair::{self, EXAMINED_MAX};
use super::report::Estimates;
use super::server::Server;
use super::servers::Servers;
use super::sweep::Sweep;
use crate::config::{Config, Tuning};
use crate::health::Replicas;
use crate::heartbeat::{Fence, Heartbeat, Orders, WorkOrder};
use crate::link::Notice;
use crate::places::Places;
use crate::state::{Item, State};
use crate::topology::Topology;

/// A worker gets the list of primaries when the list changes, and also once in this many heartbeats.
const PRIMARIES_EVERY: u64 = 8;
/// Stripes are converted back to replicas only while fewer repairs than this are queued. This keeps the
/// leader from retiring stripes faster than the servers can copy them.
const RETIRED_MAX: usize = 256;

pub(super) struct ChunkManager {
    pub(super) node: NodeId,
    pub(super) config: Config,
    pub(super) random: Random,
    pub(super) servers: Servers,
    pub(super) sweep: Sweep,
    pub(super) estimates: Estimates,
    /// See [`Request::ExpiryTime`](crate::Request::ExpiryTime). With the value 0, nothing expires.
    pub(super) expiry_ms: i64,
    /// The fencing token of the latest orders, or `None` if this master is not the leader.
    leading: Option<Fence>,
    /// The last fencing serial number used by earlier masters on this node. This master may lead in the same
    /// term, so it continues from that number.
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
            estimates: Estimates::default(),
            expiry_ms: 0,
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
            // Reset the rate limiters, because a delay computed from the old rate can last for many minutes.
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
            self.servers.conversion.leader_changed();
        }
    }

    pub(super) fn record_voters(&mut self, now: Time, progress: VoterProgress) {
        if self.is_leading() {
            self.servers.conversion.record(now, progress);
        }
    }

    pub(super) fn cluster<'a>(&'a self, now: Time, state: &'a State) -> ClusterState<'a> {
        ClusterState { now, names: state.namespace(), servers: &self.servers, config: &self.config }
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

    /// Marks these chunks as changed, so that the sweep examines them again.
    pub(super) fn note_changes(&mut self, chunks: impl Iterator<Item = ChunkId>) {
        self.sweep.blocks.note_changes(chunks, self.config.sweep_block_ids);
    }

    pub(super) fn refresh(&mut self, now: Time, state: &State) {
        if !self.is_passive() {
            self.deadline.get_or_insert(now);
            self.servers.refresh(now, state, &self.config);
        }
    }

    pub(super) fn places(&mut self, state: &State, reader: NodeId, id: ChunkId) -> Places {
        let names = state.namespace();
        // A chunk that has been freed may still have readers.
        let chunk = names.chunk(id).unwrap_or(Chunk { sealed: true, ..Chunk::default() });
        if let Some(best) = Forms::of(id, chunk, names.stripes_of(id), &self.servers).best_stripe()
        {
            return Places::Stripe(best.map());
        }
        let placement = Placement { node: reader, servers: &self.servers, config: &self.config };
        Places::Replicas(placement.sources(id, &mut self.random))
    }

    pub(super) fn replicas(&self, now: Time, state: &State, id: ChunkId) -> Replicas {
        self.cluster(now, state).forms(id).map(|forms| forms.replicas()).unwrap_or_default()
    }

    pub(super) fn receive(
        &mut self,
        now: Time,
        state: &State,
        from: NodeId,
        heartbeat: Heartbeat,
    ) -> Option<Notice> {
        let Heartbeat { boot, sequence, .. } = heartbeat;
        self.sweep.renew(now, &heartbeat);
        // Also re-examine the pending deletions, because the heartbeat reports no change if the server has
        // skipped one.
        let pending_deletions =
            self.servers.by_id.get(&from).into_iter().flat_map(|it| it.pending_deletions.keys());
        let changed = heartbeat.changes.iter().map(|(chunk, _)| chunk).chain(pending_deletions);
        // A fragment is examined together with its chunk. After a server's first report, all chunks are
        // examined.
        let is_loaded = self.servers.by_id.get(&from).is_some_and(|it| it.loaded);
        let stripe = |id: &ChunkId| is_loaded.then(|| state.namespace().stripe_with(*id)).flatten();
        let changed = changed.map(|id| stripe(id).map_or(*id, |stripe| stripe.chunk));
        self.sweep.blocks.note_changes(changed, self.config.sweep_block_ids);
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
        let copy = std::iter::from_fn(|| self.next_order(now, state, node, fence)).collect();
        let summary = &self.servers.summary;
        let server = self.servers.by_id.get_mut(&node)?;
        let is_new = std::mem::replace(&mut server.primaries_sent, summary.primaries_version)
            != summary.primaries_version;
        let is_due =
            !server.is_worker || is_new || server.last.sequence.is_multiple_of(PRIMARIES_EVERY);
        let live = if is_due { summary.primaries.clone() } else { Vec::new() };
        Some(Orders { fence, delete, copy, live, ..Orders::default() })
    }

    /// Marks a replica for deletion if that is safe. The server counts as emptier at once.
    fn mark_for_deletion(
        &mut self,
        now: Time,
        state: &State,
        id: ChunkId,
        node: NodeId,
        fence: Fence,
    ) -> Option<()> {
        let cluster = self.cluster(now, state);
        let (server, replica) = self.servers.holders(id).find(|(server, _)| server.node == node)?;
        if !repair::can_delete(&cluster, id, server, fence.term) {
            return None;
        }
        repair::check_deletion(&cluster, id, node, fence.term);
        let server = self.servers.by_id.get_mut(&node)?;
        server.used = server.used.saturating_sub(replica.length.into());
        server.pending_deletions.insert(id, fence);
        Some(())
    }

    fn next_order(
        &mut self,
        now: Time,
        state: &State,
        node: NodeId,
        fence: Fence,
    ) -> Option<WorkOrder> {
        let servers = &self.servers;
        let config = &self.config;
        let cluster = ClusterState { now, names: state.namespace(), servers, config };
        let server = servers.by_id.get(&node)?;
        let (order, moved_bytes) =
            repair::next_order(&cluster, &mut self.sweep.work, server, &mut self.random)?;
        let mut source = None;
        match &order {
            WorkOrder::Copy(copy) => source = copy.sources.first().copied(),
            WorkOrder::Restore(_) => {}
            WorkOrder::Encode(encode) => self.servers.count_placement(&encode.hosts),
        }
        self.servers.summary.copies.add(order.subject(), node, source);
        let server = self.servers.by_id.get_mut(&node)?;
        server.expected.insert(order.subject(), fence);
        if let Some(bytes) = moved_bytes {
            // Orders come with heartbeats, so the time since the last one counts towards the rate.
            let earliest = Time::ZERO + now.since(Time::ZERO + config.heartbeat);
            let pause = Duration::from_secs_f64(f64::from(bytes) / config.balance_rate as f64);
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
        self.estimates.observe(now, &self.sweep.found.counts, &self.servers);
        let Some(Fence { term, .. }) = self.leading else { return Vec::new() };
        let mut commands = self.plan_stripes(now, state, term);
        let mut chunks = std::mem::take(&mut self.sweep.found.to_seal);
        if self.config.has_level_15() {
            let erasures = erasure::plan(&self.cluster(now, state), self.expiry_ms);
            let found = &mut self.sweep.found;
            chunks.extend(erasures.to_seal);
            found.sparse.splice(..0, erasures.to_empty);
            commands.extend(erasures.commands);
            commands.extend(found.to_note.drain(..).map(|chunk| Command::NoteDeadBytes { chunk }));
        }
        commands.extend((!chunks.is_empty()).then_some(Command::Seal { chunks }));
        let items = commands.iter().map(|it| Item::Namespace { command: it.to_versioned() });
        self.servers.all().filter_map(listing).chain(items).collect()
    }

    /// Rechecks the stripes that the last pass has listed, and returns the commands that retire and drop them.
    fn plan_stripes(&mut self, now: Time, state: &State, term: u64) -> Vec<Command> {
        let to_retire = std::mem::take(&mut self.sweep.found.to_retire);
        let to_drop = std::mem::take(&mut self.sweep.found.to_drop);
        let cluster = self.cluster(now, state);
        let Servers { conversion, summary, .. } = cluster.servers;
        if self.servers.are_loading(now) {
            return Vec::new();
        }
        let mut commands = Vec::new();
        for forms in to_retire.into_iter().filter_map(|id| cluster.forms(id)) {
            // Retiring a stripe takes effect immediately, but its replicas are written later, so count their
            // space in advance.
            let waiting = self.sweep.work.repairs.len() + commands.len();
            let promised =
                (waiting * forms.copies.wanted) as f64 * f64::from(forms.copies.chunk.length);
            if waiting >= RETIRED_MAX || (waiting > 0 && promised > summary.room_to_grow) {
                break;
            }
            if let Some(Step::Retire(first)) = conversion.step(now, &forms, summary, cluster.config)
            {
                commands.push(Command::RetireStripe { first });
            }
        }
        // If a fragment exists that the masters do not know of, it becomes an orphan once its stripe is
        // dropped.
        let is_unneeded = |first: &ChunkId| {
            let forms = cluster.forms(cluster.chunk_of(*first));
            forms.is_none_or(|it| it.is_switch_final(|server| repair::is_fenced(server, term)))
        };
        commands.extend(
            to_drop.into_iter().filter(is_unneeded).map(|first| Command::DropStripe { first }),
        );
        commands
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
        if self.deadline.is_none() || self.is_passive() {
            return None;
        }
        let placement = Placement { node: self.node, servers: &self.servers, config: &self.config };
        placement.spare(replication)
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
