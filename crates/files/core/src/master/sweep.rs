//! Counts the chunks and their replicas, and lists the work to do. A *pass* examines the chunks that
//! have changed or still need work (`blocks`), in slices.
//!
//! Every voter's master runs the sweep, so any of them can report health. The work lists are limited in size
//! and are only hints. The leader rechecks each entry before acting on it, and the next pass picks
//! up any work that did not fit.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use quorate_contracts::Time;
use quorate_namespace::{ChunkId, Namespace, Stripe, StripeState};

use super::blocks::Blocks;
use super::cluster_state::ClusterState;
use super::findings::{Findings, list};
use super::forms::Forms;
use super::work::{CONVERSIONS_MAX, WorkList};
use crate::heartbeat::Heartbeat;

/// A slice ends with the block in which it reaches this many chunks.
const SLICE_CHUNKS: u32 = 256;
/// The number of chunks examined per heartbeat. The second rate applies until all chunks have been counted
/// once.
const CHUNKS_PER_HEARTBEAT: u32 = 50_000;
const FIRST_CHUNKS_PER_HEARTBEAT: u32 = 400_000;
const TRACKED_MAX: usize = 65_536;

/// A step of a pass.
pub(super) struct Slice {
    pub(super) examined: Vec<Range<ChunkId>>,
    /// The time until the next step.
    pub(super) pause: Duration,
}

/// Whether the master has counted all chunks since it started.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum FirstCount {
    /// The first count waits for the servers' reports.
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
    /// The number of complete server reports when the first count began. Each further report restarts the
    /// count.
    reports: usize,
    /// When the lease of each open chunk or stripe was last renewed (GFS-4).
    leases: BTreeMap<ChunkId, Time>,
    /// The first chunk id that was unallocated when the last pass ended. Replicas of newer chunks
    /// may not have been reported yet.
    horizon: Option<ChunkId>,
    /// The chunks from this id on were too new for the last pass to count their replicas.
    counted_below: ChunkId,
    /// When a pass last found that the number of stripes or the coding backlog had changed.
    pub(super) coding_changed_at: Option<Time>,
    /// Whether this pass lists the chunks that are too short to be coded.
    packs: bool,
}

impl Sweep {
    pub(super) fn is_running(&self) -> bool {
        self.finding.began.is_some()
    }

    /// The number of chunks and fragments that are newer than [`Self::found`].
    pub(super) fn uncounted_ids(&self, names: &Namespace) -> u64 {
        self.horizon.map_or(0, |_| names.next_chunk_id().0.saturating_sub(self.counted_below.0))
    }

    /// Renews the leases of open chunks, and the grace periods of freed chunks that are being read.
    pub(super) fn renew(&mut self, now: Time, heartbeat: &Heartbeat) {
        let read = heartbeat.leases_of_readers();
        for (times, chunks) in [
            (&mut self.leases, &heartbeat.leases[..]),
            (&mut self.found.orphans, read),
            (&mut self.finding.orphans, read),
        ] {
            for chunk in chunks {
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
            self.blocks.note_backlog(
                (CONVERSIONS_MAX / 2).saturating_sub(self.work.conversions.len()) as u64,
            );
            self.packs =
                cluster.servers.conversion.should_pack(now, &self.found.counts.coding, config);
            if self.packs {
                self.blocks.note_tiny_chunks();
            }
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

    /// Examines a block, and returns the work done: one unit for each chunk, plus two for each stripe.
    fn examine(&mut self, cluster: &ClusterState<'_>, ids: &Range<ChunkId>) -> u32 {
        self.work.forget(ids);
        let (mut chunks, with_fragments_here) = cluster.chunks(ids);
        let stripes = cluster.names.stripes_from(ids.start).take_while(|it| it.chunk < ids.end);
        let stripes = Vec::from_iter(stripes);
        stripes.iter().for_each(|stripe| _ = chunks.entry(stripe.chunk).or_insert(None));
        let mut rest = &stripes[..];
        for (&id, &chunk) in &chunks {
            let own;
            (own, rest) = rest.split_at(rest.partition_point(|it| it.chunk == id));
            match chunk {
                Some(it) => self.inspect(
                    cluster,
                    &Forms::of(id, it, own.iter().copied(), cluster.servers),
                    own,
                ),
                None if cluster.is_orphan(id) => self.inspect_orphan(cluster, id, own),
                None => {}
            }
        }
        let counts = std::mem::take(&mut self.finding.counts);
        let is_settled = !std::mem::take(&mut self.finding.unsettled);
        let counts = if chunks.is_empty() { None } else { Some(counts) };
        self.blocks.record(counts, is_settled);
        (chunks.len() + stripes.len() + with_fragments_here) as u32
    }

    fn end_pass(&mut self, cluster: &ClusterState<'_>) {
        if self.found.counts.coding != self.blocks.total().coding {
            self.coding_changed_at = Some(cluster.now);
        }
        self.found = std::mem::take(&mut self.finding);
        self.found.counts = self.blocks.total();
        let names = cluster.names;
        let next = names.next_chunk_id();
        self.counted_below = self.horizon.replace(next).unwrap_or(next);
        self.leases.retain(|id, _| match names.chunk(*id) {
            Some(chunk) => !chunk.sealed,
            None => names.stripe_with(*id).is_some_and(|it| it.state == StripeState::Open),
        });
        if self.first_count == FirstCount::Running {
            self.first_count = FirstCount::Done;
        }
    }

    /// `stripes` includes the chunk's open ones.
    fn inspect(&mut self, cluster: &ClusterState<'_>, forms: &Forms<'_>, stripes: &[Stripe]) {
        let Forms { id, copies, .. } = forms;
        let is_young = |id: ChunkId| self.horizon.is_some_and(|horizon| id >= horizon);
        let has_young_stripe = stripes.iter().any(|it| is_young(it.first));
        let is_young = is_young(*id);
        self.finding.unsettled |= is_young || has_young_stripe;
        if !copies.chunk.sealed {
            self.check_lease(cluster, *id);
        }
        for open in stripes.iter().filter(|it| it.state == StripeState::Open) {
            self.check_lease(cluster, open.first);
        }
        if copies.is_open_on_draining_server() {
            list(&mut self.finding.to_seal, *id);
        }
        if copies.chunk.live_bytes == 0 {
            return;
        }
        self.finding.counts.census.chunks += 1;
        self.finding.counts.census.bytes += u64::from(copies.chunk.length);
        if !is_young {
            self.finding.count(cluster, forms);
            self.finding.plan_deletions(forms);
        }
        if !is_young && !has_young_stripe {
            self.finding.plan_copy(cluster, &mut self.work, forms);
            self.finding.plan_rewrite(cluster, &mut self.work, forms, self.packs);
        }
    }

    fn check_lease(&mut self, cluster: &ClusterState<'_>, id: ChunkId) {
        self.finding.unsettled = true;
        let renewed = *self.leases.entry(id).or_insert(cluster.now);
        if cluster.now.since(renewed) >= cluster.config.lease {
            list(&mut self.finding.to_seal, id);
        }
    }

    /// Schedules a freed chunk's replicas and fragments for deletion after a grace period and any backup, or
    /// immediately if the server needs the space (GFS-6). A draining server need not wait either, if
    /// another one keeps the file for its readers.
    ///
    /// Leases are checked by the id of the chunk, because readers and backups use that id. The fragments' own
    /// ids may lie outside a backup's lease.
    fn inspect_orphan(&mut self, cluster: &ClusterState<'_>, id: ChunkId, stripes: &[Stripe]) {
        let since = self.found.orphans.get(&id).copied().unwrap_or(cluster.now);
        let is_due = cluster.now.since(since) >= cluster.config.collect_after
            && !cluster.names.is_leased(id);
        let holders = |file| cluster.servers.holders(file).filter(|(server, _)| server.is_live());
        let mut is_tracked = !stripes.is_empty();
        for file in stripes.iter().flat_map(Stripe::fragments).chain([id]) {
            for (server, replica) in holders(file) {
                is_tracked = true;
                let is_full = server.is_working() && !server.takes_chunks();
                let is_spare = server.draining
                    && holders(file).any(|(other, kept)| {
                        other.takes_chunks() && (kept.growing || kept.length >= replica.length)
                    });
                self.finding.add_surplus(server, file, is_due || is_full || is_spare);
            }
        }
        if is_tracked && self.finding.orphans.len() < TRACKED_MAX {
            self.finding.orphans.insert(id, since);
        }
        for stripe in stripes {
            self.finding.unsettled = true;
            if is_due && stripe.fragments().flat_map(holders).next().is_none() {
                list(&mut self.finding.to_drop, stripe.first);
            }
        }
    }
}
