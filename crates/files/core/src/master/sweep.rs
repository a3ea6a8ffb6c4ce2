//! Counts the chunks and their replicas, and lists the work to do. A *pass* examines the chunks that
//! have changed or still need work (`blocks`), in slices.
//!
//! Every voter's master runs the sweep, so any of them can report health. The work lists are limited in size
//! and are only hints. The leader rechecks each entry before acting on it, and the next pass picks
//! up any work that did not fit.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use quorate_contracts::{NodeId, Time};
use quorate_namespace::{Chunk, ChunkId, Namespace};

use super::blocks::Blocks;
use super::chunk_health::{ChunkHealth, Need};
use super::server::Server;
use super::servers::Servers;
use super::work::WorkList;
use crate::config::Config;
use crate::health::Census;

/// A slice ends with the block in which it reaches this many chunks.
const SLICE_CHUNKS: u32 = 256;
/// The chunks that are examined per heartbeat, and the same until all have been counted once.
const CHUNKS_PER_HEARTBEAT: u32 = 50_000;
const FIRST_CHUNKS_PER_HEARTBEAT: u32 = 400_000;
const LIST_MAX: usize = 4096;
const TRACKED_MAX: usize = 65_536;

/// The result of a pass.
#[derive(Default)]
pub(super) struct Findings {
    /// The count of all chunks. During a pass, that of the block that is being examined.
    pub(super) census: Census,
    /// When the pass began, or `None` before the first one.
    pub(super) began: Option<Time>,
    pub(super) to_delete: BTreeMap<NodeId, Vec<ChunkId>>,
    pub(super) to_seal: Vec<ChunkId>,
    /// Sealed chunks that are mostly garbage.
    pub(super) sparse: Vec<ChunkId>,
    /// When each unreferenced chunk was first seen, or last needed by a reader.
    orphans: BTreeMap<ChunkId, Time>,
    /// Whether the block that is being examined needs another pass even if nothing changes.
    unsettled: bool,
}

/// The cluster state that a pass examines.
pub(super) struct ClusterState<'a> {
    pub(super) now: Time,
    pub(super) names: &'a Namespace,
    pub(super) servers: &'a Servers,
    pub(super) config: &'a Config,
}

impl<'a> ClusterState<'a> {
    pub(super) fn health(&self, id: ChunkId) -> Option<ChunkHealth<'a>> {
        self.names.chunk(id).map(|chunk| ChunkHealth::of(id, chunk, self.servers))
    }

    /// Whether the chunk has been freed. Chunk ids are never reused, so this check is safe even on
    /// a lagging master.
    pub(super) fn is_orphan(&self, id: ChunkId) -> bool {
        id < self.names.next_chunk_id() && self.names.chunk(id).is_none()
    }

    /// The chunkservers that have reported all their replicas, or 0 while more are expected.
    fn complete_reports(&self) -> usize {
        let loaded = self.servers.all().filter(|server| server.loaded && server.is_chunkserver());
        if self.servers.are_loading(self.now) { 0 } else { loaded.count() }
    }

    /// The first chunk from `first` on that the namespace or a server has.
    fn next_chunk(&self, first: ChunkId) -> Option<ChunkId> {
        let known = self.names.chunks_from(first).map(|(id, _)| id).next();
        let held = self.servers.locations().starting_at(first).map(|(id, _)| id).next();
        known.into_iter().chain(held).min()
    }

    /// The chunks in a range that the namespace or a server has. Only the first have a row.
    fn chunks(&self, ids: &Range<ChunkId>) -> BTreeMap<ChunkId, Option<Chunk>> {
        let held = self.servers.locations().starting_at(ids.start).map(|(id, _)| (id, None));
        let known = self.names.chunks_from(ids.start).map(|(id, chunk)| (id, Some(chunk)));
        let is_within = |(id, _): &(ChunkId, Option<Chunk>)| ids.contains(id);
        let mut chunks: BTreeMap<_, _> = known.take_while(is_within).collect();
        for (id, none) in held.take_while(is_within) {
            chunks.entry(id).or_insert(none);
        }
        chunks
    }
}

/// A step of a pass.
pub(super) struct Slice {
    pub(super) examined: Vec<Range<ChunkId>>,
    /// The time until the next step.
    pub(super) pause: Duration,
}

/// Whether the master has counted all chunks since it started.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum FirstCount {
    /// It waits for the servers' reports.
    #[default]
    Waiting,
    Running,
    Done,
}

#[derive(Default)]
pub(super) struct Sweep {
    pub(super) found: Findings,
    finding: Findings,
    pub(super) work: WorkList,
    pub(super) blocks: Blocks,
    first_count: FirstCount,
    /// The reports that the first count has begun with. A further one restarts it.
    reports: usize,
    /// When the lease of each open chunk was last renewed (GFS-4).
    leases: BTreeMap<ChunkId, Time>,
    /// The first chunk id that was unallocated when the last pass ended. Replicas of newer chunks
    /// may not have been reported yet.
    horizon: Option<ChunkId>,
}

fn list(list: &mut Vec<ChunkId>, id: ChunkId) {
    if list.len() < LIST_MAX {
        list.push(id);
    }
}

impl Sweep {
    pub(super) fn is_running(&self) -> bool {
        self.finding.began.is_some()
    }

    /// Renews the leases of open chunks, and the grace periods of freed chunks that are being read.
    pub(super) fn renew(&mut self, now: Time, leases: &[ChunkId]) {
        for chunk in leases {
            for times in [&mut self.leases, &mut self.found.orphans, &mut self.finding.orphans] {
                times.entry(*chunk).and_modify(|renewed| *renewed = now);
            }
        }
    }

    /// Restarts all lease timers, because a new leader may have missed renewals.
    pub(super) fn restart_leases(&mut self) {
        self.leases.clear();
        self.finding.to_seal.clear();
    }

    /// Starts or continues a pass.
    pub(super) fn advance(&mut self, cluster: &ClusterState<'_>) -> Slice {
        let ClusterState { now, config, .. } = *cluster;
        if self.first_count != FirstCount::Done && cluster.complete_reports() > self.reports {
            self.reports = cluster.complete_reports();
            self.first_count = FirstCount::Running;
            self.finding = Findings::default();
            self.blocks.note_change_of_all();
        }
        if !self.is_running() {
            self.finding.began = Some(now);
            self.blocks.begin_pass();
        }
        let mut examined = Vec::new();
        let mut count = 0;
        while count < SLICE_CHUNKS {
            let Some(ids) = self.blocks.next(config.sweep_block_ids, |id| cluster.next_chunk(id))
            else {
                self.end_pass(cluster);
                return Slice { examined, pause: config.heartbeat };
            };
            count += self.examine(cluster, &ids).max(1);
            examined.push(ids);
        }
        let pace = match self.first_count {
            FirstCount::Running => FIRST_CHUNKS_PER_HEARTBEAT,
            FirstCount::Waiting | FirstCount::Done => CHUNKS_PER_HEARTBEAT,
        };
        Slice { examined, pause: config.heartbeat * count / pace }
    }

    /// Examines a block, and returns the number of its chunks.
    fn examine(&mut self, cluster: &ClusterState<'_>, ids: &Range<ChunkId>) -> u32 {
        self.work.forget(ids);
        let chunks = cluster.chunks(ids);
        for (&id, &chunk) in &chunks {
            match chunk {
                Some(it) => self.inspect(cluster, id, &ChunkHealth::of(id, it, cluster.servers)),
                None if cluster.is_orphan(id) => self.inspect_orphan(cluster, id),
                None => {}
            }
        }
        let census = std::mem::take(&mut self.finding.census);
        let is_settled = !std::mem::take(&mut self.finding.unsettled);
        self.blocks.record(Some(census).filter(|_| !chunks.is_empty()), is_settled);
        chunks.len() as u32
    }

    fn end_pass(&mut self, cluster: &ClusterState<'_>) {
        self.found = Findings { census: self.blocks.census(), ..std::mem::take(&mut self.finding) };
        self.horizon = Some(cluster.names.next_chunk_id());
        self.leases.retain(|id, _| cluster.names.chunk(*id).is_some_and(|chunk| !chunk.sealed));
        if self.first_count == FirstCount::Running {
            self.first_count = FirstCount::Done;
        }
    }

    fn inspect(&mut self, cluster: &ClusterState<'_>, id: ChunkId, health: &ChunkHealth<'_>) {
        let is_young = self.horizon.is_some_and(|horizon| id >= horizon);
        self.finding.unsettled |= is_young || !health.chunk.sealed;
        if !health.chunk.sealed {
            self.check_lease(cluster, id);
        }
        if health.is_open_on_draining_server() {
            list(&mut self.finding.to_seal, id);
        }
        if health.chunk.live_bytes == 0 {
            return;
        }
        self.finding.census.chunks += 1;
        self.finding.census.bytes += u64::from(health.chunk.length);
        if !is_young {
            self.finding.count(health);
            self.finding.plan_copy(cluster, &mut self.work, id, health);
            self.finding.plan_cleanup(id, health);
        }
    }

    fn check_lease(&mut self, cluster: &ClusterState<'_>, id: ChunkId) {
        let renewed = *self.leases.entry(id).or_insert(cluster.now);
        if cluster.now.since(renewed) >= cluster.config.lease {
            list(&mut self.finding.to_seal, id);
        }
    }

    /// Schedules a freed chunk's replicas for deletion after a grace period and any backup, or
    /// immediately if the server needs the space (GFS-6). A draining server need not wait either, if
    /// another one keeps the chunk for its readers.
    fn inspect_orphan(&mut self, cluster: &ClusterState<'_>, id: ChunkId) {
        let since = self.found.orphans.get(&id).copied().unwrap_or(cluster.now);
        let is_due = cluster.now.since(since) >= cluster.config.collect_after
            && !cluster.names.is_leased(id);
        let holders = || cluster.servers.holders(id).filter(|(server, _)| server.is_live());
        for (server, replica) in holders() {
            if self.finding.orphans.len() < TRACKED_MAX {
                self.finding.orphans.insert(id, since);
            }
            let is_full = server.is_working() && !server.takes_chunks();
            let is_spare = server.draining
                && holders().any(|(other, kept)| {
                    other.takes_chunks() && (kept.growing || kept.length >= replica.length)
                });
            self.finding.add_surplus(server, id, is_due || is_full || is_spare);
        }
    }
}

fn is_sparse(chunk: Chunk) -> bool {
    chunk.sealed && chunk.live_bytes < u64::from(chunk.length / 2)
}

impl Findings {
    fn count(&mut self, health: &ChunkHealth<'_>) {
        let live = health.good.iter().filter(|server| server.is_live()).count();
        let lacking = health.wanted.saturating_sub(live) as u64;
        self.census.under_replicated += u64::from(lacking > 0);
        self.census.repair_bytes += lacking * u64::from(health.chunk.length);
        self.census.missing += u64::from(health.intact().next().is_none());
        self.census.misplaced += u64::from(health.is_misplaced());
        self.census.damaged += health.short.len() as u64;
    }

    /// Plans an additional replica of a chunk. An open chunk is sealed first, so that its copy
    /// cannot miss a later append.
    fn plan_copy(
        &mut self,
        cluster: &ClusterState<'_>,
        work: &mut WorkList,
        id: ChunkId,
        health: &ChunkHealth<'_>,
    ) {
        let need = health.need();
        let summary = &cluster.servers.summary;
        let is_off = need == Need::Balance && cluster.config.balance_rate == 0;
        if is_off || !health.benefits_from_any(cluster.config.chunk_bytes) {
            return;
        }
        self.unsettled = true;
        if !health.chunk.sealed && !cluster.servers.are_loading(cluster.now) {
            list(&mut self.to_seal, id);
        }
        if health.chunk.sealed && !summary.copies.contains(id) {
            work.add(need, id, summary.able.len());
        }
    }

    fn plan_cleanup(&mut self, id: ChunkId, health: &ChunkHealth<'_>) {
        for server in health.holders().filter(|it| health.can_spare(it.node, Server::is_live)) {
            self.add_surplus(server, id, true);
        }
        if is_sparse(health.chunk) && health.intact().next().is_some() {
            self.unsettled = true;
            list(&mut self.sparse, id);
        }
    }

    fn add_surplus(&mut self, server: &Server, id: ChunkId, is_due: bool) {
        self.census.surplus += 1;
        self.unsettled = true;
        if is_due {
            list(self.to_delete.entry(server.node).or_default(), id);
        }
    }
}
