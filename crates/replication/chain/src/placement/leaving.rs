//! Decides when a replica that is not placed may leave the chain, when its files may be deleted, and when the
//! chain stops waiting for nodes that have left the cluster.

use quorate_contracts::{ChainService, NodeId, Time};

use crate::Replica;

impl<S: ChainService> Replica<S> {
    /// Whether the chain's row names this node. Without a row, every replica is placed.
    pub fn is_placed(&self) -> bool {
        self.assignment.as_ref().is_none_or(|it| it.nodes.contains(&self.config.node))
    }

    /// Whether this replica serves, and enough placed ones have confirmed that they serve too.
    pub(crate) fn may_leave(&self, now: Time) -> bool {
        self.is_serving() && self.is_replaced(now, |node| self.is_present(now, node))
    }

    /// Whether this replica has left, and the chain has enough replicas without it. It can enter a view again
    /// only as a newcomer, so its files are not needed.
    pub(crate) fn has_retired(&self, now: Time) -> bool {
        let view = self.view();
        self.is_replaced(now, |_| true)
            && view.is_settled()
            && view.members.iter().all(|member| member.node != self.config.node)
    }

    /// Whether this replica must restart the chain, because no serving member will return.
    pub(crate) fn must_take_over(&self) -> bool {
        let is_gone = |node| self.is_removed(node) && self.leased_view.silent.contains(&node);
        self.view().serving().all(|it| is_gone(it.node))
            && self.is_placed()
            && !self.is_removed(self.config.node)
    }

    /// Whether a member of the view has been removed from the cluster.
    pub(crate) fn is_removed(&self, node: NodeId) -> bool {
        self.assignment.as_ref().is_some_and(|it| it.removed.contains(&node))
    }

    fn is_replaced(&self, now: Time, is_confirmed: impl Fn(NodeId) -> bool) -> bool {
        let Some(row) = &self.assignment else { return false };
        if self.is_placed() {
            return false;
        }
        let placed = self.view().serving().map(|it| it.node).filter(|it| row.nodes.contains(it));
        let alive = placed.filter(|it| !self.leased_view.silent.contains(it) && is_confirmed(*it));
        let needed = row.nodes.len().min(row.length as usize).max(1);
        self.has_recent_grant(now) && alive.count() >= needed
    }
}
