//! Lease durations. The holder always considers a lease expired before the leader does.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_contracts::{LogIndex, NodeId, Time};

/// Lease parameters, which must be the same on all nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LeaseTerms {
    /// How long a holder may rely on a lease, unless that is [short](Self::short). The holder measures
    /// this on its own clock, starting when it sent the request. A node that has not asked for this
    /// long is *silent*.
    pub length: Duration,
    /// The maximum clock drift in either direction, in parts per million.
    pub drift_ppm: u32,
}

impl Default for LeaseTerms {
    /// A node is silent after one second, and a short lease lasts 100 ms.
    /// The default drift bound is generous, since real clocks drift by less than 200 ppm.
    fn default() -> Self {
        Self { length: Duration::from_secs(1), drift_ppm: 1_000 }
    }
}

impl LeaseTerms {
    /// How long the leader waits for a lease to expire, allowing for a slow holder clock and a fast leader clock.
    pub fn wait(self) -> Duration {
        let million = 1_000_000;
        let drift = u128::from(self.drift_ppm.min(900_000));
        let nanos = self.length.as_nanos() * (million + drift) / (million - drift);
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX)) + Duration::from_nanos(1)
    }

    /// The terms of a short lease. Once a member is removed, writes wait only this long for it.
    #[must_use]
    pub fn short(self) -> Self {
        Self { length: self.length / 10, ..self }
    }

    /// The longest interval between two requests of a holder.
    pub fn renewal(self) -> Duration {
        self.length / 3
    }
}

/// The leader's lease table. The table is not replicated, so a new leader starts with an empty one.
#[derive(Debug)]
pub(crate) struct Leases {
    terms: LeaseTerms,
    /// An earlier leader may have granted a lease to any node until this time.
    elected_at: Time,
    holders: BTreeMap<NodeId, Holding>,
}

#[derive(Clone, Copy, Debug)]
struct Holding {
    granted_at: Time,
    /// The latest update that the node has acknowledged.
    seen: LogIndex,
}

impl Leases {
    /// Creates the table for a newly elected leader.
    pub(crate) fn new(now: Time, terms: LeaseTerms) -> Self {
        Self { terms, elected_at: now, holders: BTreeMap::new() }
    }

    pub(crate) fn grant(&mut self, now: Time, to: NodeId, seen: LogIndex) {
        let holding = self.holders.entry(to).or_insert(Holding { granted_at: now, seen });
        *holding = Holding { granted_at: now, seen: seen.max(holding.seen) };
    }

    /// The latest time at which any leader may have granted the node a lease.
    fn granted_at(&self, node: NodeId) -> Time {
        self.holders.get(&node).map_or(self.elected_at, |holding| holding.granted_at)
    }

    /// When the node becomes silent, unless it asks again. No lease lasts longer.
    pub(crate) fn silent_at(&self, node: NodeId) -> Time {
        self.granted_at(node) + self.terms.wait()
    }

    /// The time by which the node's lease will have expired, unless it is renewed. `short_since` is
    /// when this node learned that the group has switched to short leases. Every long lease was
    /// requested before that.
    pub(crate) fn end(&self, node: NodeId, short_since: Option<Time>) -> Time {
        let Some(short_since) = short_since else { return self.silent_at(node) };
        let granted_at = self.granted_at(node);
        let long_end = granted_at.min(short_since) + self.terms.wait();
        let short_end = granted_at + self.terms.short().wait();
        long_end.max(short_end)
    }

    /// Whether the node has acknowledged this entry.
    pub(crate) fn has_seen(&self, node: NodeId, entry: LogIndex) -> bool {
        self.holders.get(&node).is_some_and(|holding| holding.seen >= entry)
    }

    /// Forgets a node if it is silent, and returns whether it did. All inherited leases have expired
    /// before that.
    pub(crate) fn forget_expired(&mut self, now: Time, node: NodeId) -> bool {
        let has_expired = self.silent_at(node) <= now;
        if has_expired {
            self.holders.remove(&node);
        }
        has_expired
    }

    /// Returns all nodes that have been granted a lease, including those with an expired lease.
    pub(crate) fn holders(&self) -> impl Iterator<Item = NodeId> {
        self.holders.keys().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As long as clock drift stays within the bound, the leader never considers a lease expired
    /// while the holder still relies on it.
    #[test]
    fn the_leader_waits_longer_than_any_holder() {
        for drift_ppm in [0, 200, 50_000, 300_000] {
            let terms = LeaseTerms { length: Duration::from_millis(999), drift_ppm };
            let drift = f64::from(drift_ppm) / 1e6;
            let holder_true = terms.length.as_secs_f64() / (1.0 - drift);
            let leader_true = terms.wait().as_secs_f64() / (1.0 + drift);
            assert!(leader_true >= holder_true, "{drift_ppm} ppm: {leader_true} < {holder_true}");
            assert!(leader_true < holder_true + 1e-6, "{drift_ppm} ppm: needlessly long");
        }
    }
}
