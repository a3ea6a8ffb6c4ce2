//! Says whether a chain still needs a node.

use quorate_contracts::NodeId;

use super::Chain;
use crate::service::StartContext;

const LAST_REPLICA: &str =
    "the member holds the only replica of a chain; run `quorate node drain ID` first";

impl Chain {
    /// The number of replicas that have yet to move off a node, or `None` if that is not known at the
    /// moment. Call this on a member.
    pub fn replicas_on(&self, node: NodeId) -> Option<u64> {
        let views = &self.supervisor.views;
        let placer = self.supervisor.placer.borrow();
        let view = views.latest(self.supervisor.name.name);
        let is_member = view.iter().flat_map(|view| &view.members).any(|it| it.node == node);
        let is_placed = placer.assignment().is_some_and(|row| row.nodes.contains(&node));
        let is_known = views.is_current() && (view.is_none() || placer.assignment().is_some());
        (is_member || is_placed).then_some(1).or(is_known.then_some(0))
    }

    /// Refuses to remove running members that hold all serving replicas, if another node could take
    /// the data.
    pub(super) fn guard_removals(&self, node: &StartContext<'_>) {
        let (supervisor, placement) = (self.supervisor.clone(), node.placement.clone());
        let (membership, own) = (node.membership.clone(), node.node());
        node.membership.add_guard(Box::new(move |removed| {
            let (placement, name) = (placement.borrow(), supervisor.name);
            let view = supervisor.views.latest(name.name).unwrap_or_default();
            let serving: Vec<NodeId> = view.serving().map(|member| member.node).collect();
            // A member that may work stays in the cluster as a worker, with its replica.
            let may_work = |node| placement.table.nodes.get(node).is_some_and(|row| row.may_work);
            let mut others = placement.table.nodes.keys().filter(|node| !removed.contains(node));
            let is_loss = serving.iter().all(|node| removed.contains(node) && !may_work(node))
                && others.any(|node| name.key().can_run(&placement, *node));
            let membership = membership.clone();
            Box::pin(async move {
                let connected = is_loss.then(|| membership.now())?.await.ok()?.connected;
                let is_running = |node: &NodeId| *node == own || connected.contains(node);
                serving.iter().any(is_running).then_some(LAST_REPLICA)
            })
        }));
    }
}
