//! Compares the replicas' digests (`quorate_raft::digests`), with the head as the coordinator.
//!
//! A replica is *contradicted* if a majority of the serving members has a different digest. It first leaves
//! the chain, and only then discards its data. Leaving is a compare-and-set on a view in which a member of
//! that majority serves, so the discarded copy is never the last one. Until it has left, it sends no copy to
//! a newcomer. It then joins like a new replica. A chain admits one newcomer at a time, so replicas are
//! rebuilt one by one.

use std::collections::BTreeSet;

use quorate_contracts::{ChainService, LogIndex, NodeId, Output, Time};
use quorate_raft::digests::{Comparison, DigestMessage, Findings, ReplicaSet};
use quorate_views::{Member, View};

use crate::{Body, Replica};

/// Presents the chain to the digest comparison as a [`ReplicaSet`].
struct Chain<'a> {
    view: &'a View,
    head: Option<NodeId>,
    last: LogIndex,
    commit: LogIndex,
}

impl ReplicaSet for Chain<'_> {
    fn coordinator(&self) -> Option<NodeId> {
        self.head
    }

    fn replicas(&self) -> BTreeSet<NodeId> {
        self.view.members.iter().map(|member| member.node).collect()
    }

    fn is_majority(&self, nodes: &BTreeSet<NodeId>) -> bool {
        let among = self.view.serving().filter(|member| nodes.contains(&member.node));
        2 * among.count() > self.view.serving().count()
    }

    fn last_index(&self) -> LogIndex {
        self.last
    }

    fn commit_index(&self) -> LogIndex {
        self.commit
    }
}

impl<S: ChainService> Replica<S> {
    /// The results of the digest comparisons.
    pub fn findings(&self) -> &Findings {
        self.digests.findings()
    }

    fn comparison(&mut self) -> (&mut Comparison, &S::Machine, Chain<'_>) {
        let view = &self.leased_view.view;
        let head = self.place.head;
        let chain = Chain { view, head, last: self.log.last().index, commit: self.commit };
        (&mut self.digests, &self.machine, chain)
    }

    pub(crate) fn receive_digest_message(
        &mut self,
        now: Time,
        from: NodeId,
        message: DigestMessage,
        out: &mut Vec<Output<Self>>,
    ) {
        // Pass the request down the chain, ahead of the entries that follow its index. The head's direct
        // request could arrive after them, which is too late.
        if let (DigestMessage::Take { .. }, Some((successor, _))) = (message, self.place.successor)
            && self.place.predecessor == Some(from)
        {
            self.send(successor, Body::Digest(message), out);
        }
        let (digests, _, chain) = self.comparison();
        digests.receive(now, from, message, &chain);
    }

    pub(crate) fn compare_digests(&mut self, now: Time, out: &mut Vec<Output<Self>>) {
        if let Some(interval) = self.config.digest_interval {
            self.digests.start(now, interval);
        }
        let is_steady = self.files.is_usable() && self.accepts_entries() && !self.is_executing();
        let at = is_steady.then_some(self.executed);
        let (digests, machine, chain) = self.comparison();
        for (to, message) in digests.advance(now, at.zip(Some(machine)), &chain) {
            self.send(to, Body::Digest(message), out);
        }
    }

    /// Whether this replica is contradicted, and the chain can continue with the majority's state.
    pub(crate) fn must_leave(&self) -> bool {
        let Some(contradiction) = &self.findings().contradiction else { return false };
        let is_of_majority = |member: &Member| contradiction.by.contains(&member.node);
        self.has_diverged() || self.leased_view.view.serving().any(is_of_majority)
    }

    /// Whether this replica is contradicted and has left the chain, so that its data must be discarded.
    pub(crate) fn has_diverged(&self) -> bool {
        self.findings().contradiction.is_some()
            && self.leased_view.view.member(self.config.node, self.config.incarnation).is_none()
    }
}
