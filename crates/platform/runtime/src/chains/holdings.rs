//! Says whether a chain still needs a node.

use quorate_contracts::NodeId;

use super::Chain;
use super::supervisor::Supervisor;
use crate::service::Departure;

const LAST_REPLICA: &str =
    "the member holds the only replica of a chain; run `quorate node drain ID` first";

impl Supervisor {
    /// 1 if a replica has yet to move off a node, 0 if not, and `None` if that is not known.
    fn replicas_on(&self, node: NodeId) -> Option<u64> {
        let placer = self.placer.borrow();
        let view = self.views.latest(&self.chain);
        let is_member = view.iter().flat_map(|view| &view.members).any(|it| it.node == node);
        let is_placed = placer.assignment().is_some_and(|row| row.nodes.contains(&node));
        let is_known = self.views.is_current() && (view.is_none() || placer.assignment().is_some());
        (is_member || is_placed).then_some(1).or(is_known.then_some(0))
    }
}

impl Chain {
    /// The number of replicas that have yet to move off a node, including those of named instances, or
    /// `None` if that is not known at the moment. Call this on a member.
    pub fn replicas_on(&self, node: NodeId) -> Option<u64> {
        let mut counts = Vec::new();
        self.for_each(|supervisor| counts.push(supervisor.replicas_on(node)));
        counts.into_iter().sum()
    }

    /// Objects if a chain would lose its last serving replica, and another node could take the data.
    pub fn loss_by(&self, departure: &Departure) -> Option<&'static str> {
        let mut is_loss = false;
        self.for_each(|supervisor| {
            let view = supervisor.views.latest(&supervisor.chain).unwrap_or_default();
            is_loss |= departure.takes_last_of(view.serving().map(|member| member.node));
        });
        let placement = self.placement.borrow();
        let mut others = placement.table.nodes.keys().filter(|it| !departure.leaving.contains(it));
        let can_move = others.any(|node| self.supervisor.name.key().can_run(&placement, *node));
        (is_loss && can_move).then_some(LAST_REPLICA)
    }
}
