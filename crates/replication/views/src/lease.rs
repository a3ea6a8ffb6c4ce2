//! Lease durations. The holder always considers a lease expired before the leader does.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_contracts::{LogIndex, NodeId, Time};

/// Lease parameters, which must be the same on all nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LeaseTerms {
    /// How long a holder may rely on a lease. The holder measures this on its own clock, starting
    /// when it sent the request.
    pub length: Duration,
    /// The maximum clock drift in either direction, in parts per million.
    pub drift_ppm: u32,
}

impl Default for LeaseTerms {
    /// The default lease lasts one second, so a member failure blocks writes for about that long.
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

    /// The interval between lease renewals.
    pub fn renewal(self) -> Duration {
        self.length / 3
    }
}

/// The leader's lease table. The table is not replicated, so a new leader starts with an empty one.
#[derive(Debug)]
pub(crate) struct Leases {
    terms: LeaseTerms,
    /// The time by which all leases from earlier leaders have expired.
    inherited_until: Time,
    holders: BTreeMap<NodeId, Holding>,
}

#[derive(Clone, Copy, Debug)]
struct Holding {
    until: Time,
    /// The latest update that the node has acknowledged.
    seen: LogIndex,
}

impl Leases {
    /// Creates the table for a newly elected leader.
    pub(crate) fn new(now: Time, terms: LeaseTerms) -> Self {
        Self { terms, inherited_until: now + terms.wait(), holders: BTreeMap::new() }
    }

    pub(crate) fn grant(&mut self, now: Time, to: NodeId, seen: LogIndex) {
        let until = now + self.terms.wait();
        let holding = self.holders.entry(to).or_insert(Holding { until, seen });
        *holding = Holding { until: until.max(holding.until), seen: seen.max(holding.seen) };
    }

    /// The time by which the node's lease will have expired, unless it is renewed.
    pub(crate) fn end(&self, node: NodeId) -> Time {
        self.holders.get(&node).map_or(self.inherited_until, |holding| holding.until)
    }

    /// Whether the node has acknowledged this entry.
    pub(crate) fn has_seen(&self, node: NodeId, entry: LogIndex) -> bool {
        self.holders.get(&node).is_some_and(|holding| holding.seen >= entry)
    }

    /// Forgets a node if its lease has expired, and returns whether it did. All inherited leases
    /// have expired before that.
    pub(crate) fn forget_expired(&mut self, now: Time, node: NodeId) -> bool {
        let has_expired = self.end(node) <= now;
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
