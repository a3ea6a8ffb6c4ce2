//! Admission control: decides whether an upload gets a new chunk immediately, and on which servers.
//!
//! Uploads write full replicas. Erasure coding needs space for the fragments before it can free those
//! replicas, so no conversion could start if uploads used up the remaining space. On nearly full servers,
//! uploads therefore wait until coding has caught up.

use quorate_contracts::{NodeId, Time};
use quorate_namespace::Layout;

use super::chunk_manager::ChunkManager;
use super::conversion::CROWDED_FULLNESS;
use super::placement::Placement;
use super::server::Server;
use super::servers::Servers;
use crate::error::Error;
use crate::state::State;

impl ChunkManager {
    pub(super) fn place(
        &mut self,
        now: Time,
        state: &State,
        writer: NodeId,
        replication: u16,
        avoid: &[NodeId],
    ) -> Result<Vec<NodeId>, Error> {
        if self.is_passive() {
            return Err(Error::Busy);
        }
        let placement = Placement { node: writer, servers: &self.servers, config: &self.config };
        let Servers { summary, conversion, .. } = &self.servers;
        let crowded = if conversion.has_stripes_as_target() { &summary.crowded[..] } else { &[] };
        let mut avoided = Vec::from_iter(crowded.iter().copied().filter(|it| !avoid.contains(it)));
        avoided.extend(avoid);
        let chain = placement.chain(replication.max(1).into(), &avoided, &mut self.random);
        if self.must_wait(now, state, &chain) {
            return Err(Error::FreeingSpace);
        }
        let chain = chain?;
        self.servers.count_placement(&chain);
        Ok(chain)
    }

    /// Whether an upload must wait for erasure coding to free space. `chain` is the result that it would get
    /// otherwise.
    fn must_wait(&self, now: Time, state: &State, chain: &Result<Vec<NodeId>, Error>) -> bool {
        let Servers { summary, conversion, .. } = &self.servers;
        let Some(layout) = conversion.usual_target() else { return false };
        if conversion.is_paused(now, summary, &self.config) {
            return false;
        }
        let room = match chain {
            Ok(chain) => self.scarce_room(chain),
            Err(Error::NoSpace) => Some(0),
            Err(_) => None,
        };
        let Some(room) = room else { return false };
        // Assume that each id that the sweep has not counted yet is a full chunk.
        let uncounted = self.sweep.uncounted_ids(state.namespace());
        let mut savings = uncounted * u64::from(self.config.chunk_bytes);
        if self.is_converting(now, layout) {
            // Count at least one byte: even if the backlog is empty, the last conversions still have replicas
            // to delete.
            savings += self.sweep.found.counts.coding.savings_bytes.max(1);
        }
        // The fragments take about as much room as the conversions will free.
        room < 2 * savings
    }

    /// If the chain has a nearly full server, returns a pessimistic estimate of the cluster's free space,
    /// which assumes that all servers are as full as that one.
    fn scarce_room(&self, chain: &[NodeId]) -> Option<u64> {
        let chunk_bytes = self.config.chunk_bytes;
        let is_crowded = |it: &&Server| it.fullness_with(chunk_bytes) > CROWDED_FULLNESS;
        let free = |it: &Server| it.free_with(chunk_bytes);
        let least = self.servers.able(chain).filter(is_crowded).map(free).min()?;
        Some(least.saturating_mul(self.servers.summary.working as u64))
    }

    /// Whether conversions are running, have just ended, or can begin.
    fn is_converting(&self, now: Time, target: Layout) -> bool {
        let Self { node, servers, config, sweep, .. } = self;
        let census = &sweep.found.counts.coding;
        let placement = Placement { node: *node, servers, config };
        let can_place = |data| placement.can_place(Layout { data, ..target }, census);
        servers.summary.copies.count() > 0
            || sweep.coding_changed_at.is_some_and(|at| now.since(at) < config.stale_after)
            || (census.savings_bytes > 0 && (2..=target.data).any(can_place))
    }
}
