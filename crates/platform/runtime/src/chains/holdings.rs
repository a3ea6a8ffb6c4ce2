//! Says whether a chain still needs a node.

use quorate_contracts::NodeId;

use super::Chain;
use super::supervisor::Supervisor;
use crate::service::Departure;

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

    /// Names the chains that may lose their last replica. A chain that serves drops a failed member
    /// within seconds. So one that still lists such a member is down, and may need that member's disk.
    pub fn loss_by(&self, departure: &Departure) -> Option<String> {
        if !self.supervisor.views.is_current() {
            return Some("a chain (this node does not have the current views)".into());
        }
        let mut chains = Vec::new();
        self.for_each(|supervisor| {
            let view = supervisor.views.latest(&supervisor.chain).unwrap_or_default();
            let members = || view.serving().map(|member| member.node);
            let is_awaited = members().any(|node| departure.down.contains(&node));
            if is_awaited || departure.takes_last_of(members()) {
                chains.push(supervisor.chain.clone());
            }
        });
        let noun = if chains.len() == 1 { "chain" } else { "chains" };
        (!chains.is_empty()).then(|| format!("the {noun} {}", chains.join(", ")))
    }
}
