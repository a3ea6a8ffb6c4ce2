//! Detects a killed node early: a majority of the voters reports that its connection has closed.
//! That does not prove that the node is dead. The other members may remove it at once, but they
//! still wait for its lease to expire.

use std::collections::BTreeMap;

use quorate_contracts::{NodeId, Time};

use crate::LeaseTerms;

/// One voter's record of closed connections. Entries expire after one long lease, because by then a dead node
/// counts as silent anyway.
#[derive(Debug)]
pub(crate) struct Disconnections {
    terms: LeaseTerms,
    /// When this voter's connection from each node closed, for the nodes that have not reconnected.
    own: BTreeMap<NodeId, Time>,
    /// When each report arrived, by the node and then the voter that has reported it.
    reports: BTreeMap<(NodeId, NodeId), Time>,
    pub(crate) voters: Vec<NodeId>,
}

impl Disconnections {
    pub(crate) fn new(terms: LeaseTerms) -> Self {
        Self { terms, own: BTreeMap::new(), reports: BTreeMap::new(), voters: Vec::new() }
    }

    pub(crate) fn closed(&mut self, now: Time, node: NodeId) {
        self.own.retain(|_, at| now.since(*at) < self.terms.length);
        self.own.insert(node, now);
    }

    pub(crate) fn connected(&mut self, node: NodeId) {
        self.own.remove(&node);
    }

    pub(crate) fn reported(&mut self, now: Time, node: NodeId, voter: NodeId) {
        self.reports.retain(|_, at| now.since(*at) < self.terms.length);
        self.reports.insert((node, voter), now);
    }

    /// The nodes that this voter must report to a new leader.
    pub(crate) fn own(&self, now: Time) -> impl Iterator<Item = NodeId> {
        self.own.keys().copied().filter(move |node| self.is_recent(now, self.own.get(node)))
    }

    fn is_recent(&self, now: Time, at: Option<&Time>) -> bool {
        at.is_some_and(|at| now.since(*at) < self.terms.length)
    }

    /// A node gets half of a short lease to connect again. This delays no write, because writes
    /// would wait for the rest of its lease anyway.
    fn counts_from(&self, closed_at: Time) -> Time {
        closed_at + self.terms.short().length / 2
    }

    /// Whether this voter and enough others to form a majority have lost their connections from the node.
    pub(crate) fn is_confirmed(&self, now: Time, node: NodeId) -> bool {
        let own = self.own.get(&node).filter(|at| self.counts_from(**at) <= now);
        let has_reported =
            |voter: &&NodeId| self.is_recent(now, self.reports.get(&(node, **voter)));
        self.is_recent(now, own)
            && 2 * (1 + self.voters.iter().filter(has_reported).count()) > self.voters.len()
    }

    /// The next time at which a node may become confirmed without a further report.
    pub(crate) fn deadline(&self, now: Time) -> Option<Time> {
        self.own.values().map(|at| self.counts_from(*at)).filter(|at| *at > now).min()
    }
}
