//! Reports on the chunks, for operators and for the controller's guard.

use quorate_contracts::{NodeId, Time};
use quorate_namespace::ChunkId;

use super::blocks::Counts;
use super::chunk_health::ChunkHealth;
use super::chunk_manager::ChunkManager;
use super::erasure;
use super::forms::Forms;
use super::placement::Placement;
use super::repair::Progress;
use super::server::Server;
use super::servers::Servers;
use crate::health::{Health, SpaceHealth};
use crate::removal::Removal;
use crate::state::State;

/// The maximum number of chunks that are scanned to check whether a removal loses data. A stripe counts as
/// several chunks.
const SCANNED_MAX: u64 = 1 << 19;
const STRIPE_WEIGHT: u64 = 3;

/// The progress of each kind of background work.
#[derive(Default)]
pub(super) struct Estimates {
    repair: Progress,
    coding: Progress,
    rebalancing: Progress,
}

impl Estimates {
    pub(super) fn observe(&mut self, now: Time, counts: &Counts, servers: &Servers) {
        self.repair.observe(now, counts.census.repair_bytes);
        self.coding.observe(now, counts.coding.backlog_bytes);
        let lacking = |it: &Server| {
            ((servers.summary.usage_mean - it.usage(0.0)) * it.capacity as f64) as u64
        };
        let bytes = servers.all().filter(|it| it.takes_chunks()).map(lacking).sum();
        self.rebalancing.observe(now, if counts.coding.movable > 0 { bytes } else { 0 });
    }
}

impl ChunkManager {
    /// Whether removing the servers may lose a chunk, because the remaining live servers cannot supply it. A
    /// server without a complete report may hold any file. In a large cluster, the answer is yes for any
    /// server with files, until it is down and a later sweep has found no chunk missing.
    pub(super) fn would_lose_data(&self, state: &State, removal: &Removal) -> bool {
        let removed = &removal.leaving;
        let servers = &self.servers;
        let names = state.namespace();
        let leaving = || removed.iter().map(|node| servers.by_id.get(node));
        let is_known = |it: &Server| it.loaded || (it.is_heard() && !it.is_chunkserver());
        let may_hold_any = !leaving().all(|it| it.is_some_and(is_known));
        if !may_hold_any && leaving().flatten().all(|it| it.chunks == 0) {
            return false;
        }
        let found = &self.sweep.found;
        let Counts { census, coding } = found.counts;
        if names.chunk_count() + STRIPE_WEIGHT * coding.stripes > SCANNED_MAX {
            let is_swept = |it: &Server| !it.is_live() && found.began >= Some(it.changed);
            let is_complete = census.chunks > 0 && census.missing == 0;
            return !(is_complete && leaving().flatten().all(is_swept));
        }
        let stays = |it: &Server| {
            let is_staying = removal.staying.contains(&it.node) && !removed.contains(&it.node);
            it.is_live() && is_staying && servers.is_in_cluster(it.node)
        };
        let is_going = |file: &ChunkHealth<'_>| {
            let mut holders = servers.holders(file.id);
            holders.any(|(it, held)| {
                removed.contains(&it.node) && it.is_complete(file.id, file.chunk, held)
            })
        };
        let is_lost = |forms: Forms<'_>| {
            (may_hold_any || forms.files().any(is_going)) && forms.spare_hosts(stays) < 0
        };
        let mut chunks = names.chunks_from(ChunkId(0)).filter(|(_, chunk)| chunk.live_bytes > 0);
        chunks.any(|(id, chunk)| is_lost(Forms::of(id, chunk, names.stripes_of(id), servers)))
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
        is_current.then_some(found.counts.census.under_replicated.min(most))
    }

    pub(super) fn health(&self, now: Time, state: &State) -> Health {
        let servers = self.servers.all().filter(|server| server.is_chunkserver());
        let is_starting = state.is_used() && self.deadline.is_none();
        Health {
            loading: is_starting || self.servers.are_loading(now),
            census: self.sweep.found.counts.census,
            repaired_bytes: self.estimates.repair.done,
            repair_estimate: self.estimates.repair.estimate(now),
            servers: servers.map(Server::health).collect(),
            space: self.space_health(now, state),
        }
    }

    fn space_health(&self, now: Time, state: &State) -> Option<SpaceHealth> {
        let Self { node, servers, config, estimates, expiry_ms, .. } = self;
        let Servers { conversion, summary, .. } = servers;
        let coding = conversion.coding?;
        let cluster = self.cluster(now, state);
        let census = self.sweep.found.counts.coding;
        let layout = conversion.usual_target();
        let can_place = census.backlog == 0
            || layout
                .is_none_or(|it| Placement { node: *node, servers, config }.can_place(it, &census));
        let obstacle = conversion.obstacle(now, &census, (summary, config), can_place);
        let left_ms = |progress: &Progress| Some(progress.estimate(now)?.as_millis() as u64);
        Some(SpaceHealth {
            coding,
            layout,
            layout_without_racks: match summary.staying_hosts.has_racks() {
                true => coding.layout(&summary.present_hosts.without_racks(), 3),
                false => layout,
            },
            census,
            obstacle,
            coding_left_ms: if obstacle.is_none() { left_ms(&estimates.coding) } else { None },
            rebalance_bytes: estimates.rebalancing.left,
            rebalance_left_ms: left_ms(&estimates.rebalancing),
            unerased_ms: erasure::oldest_ms(&cluster, *expiry_ms),
            overdue: erasure::overdue(&cluster, *expiry_ms),
            absent: erasure::absent_servers(&cluster),
        })
    }
}
