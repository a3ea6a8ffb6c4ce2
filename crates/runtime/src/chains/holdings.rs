//! Says whether a chain still needs a node.

use quorate_contracts::NodeId;

use super::Chain;
use super::supervisor::Supervisor;
use crate::service::StartContext;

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

    /// Refuses to remove running members that hold all serving replicas of a chain, if another node
    /// could take the data.
    pub(super) fn guard_removals(&self, node: &StartContext<'_>) {
        let chain = self.clone();
        let placement = node.placement.clone();
        let membership = node.membership.clone();
        let own = node.node();
        node.membership.add_guard(Box::new(move |removed| {
            let placement = placement.borrow();
            // A member that may work stays in the cluster as a worker, with its replica.
            let may_work =
                |node: &_| placement.table.nodes.get(node).is_some_and(|row| row.may_work);
            let mut last_holders = Vec::new();
            chain.for_each(|supervisor| {
                let view = supervisor.views.latest(&supervisor.chain).unwrap_or_default();
                let serving: Vec<NodeId> = view.serving().map(|member| member.node).collect();
                if serving.iter().all(|node| removed.contains(node) && !may_work(node)) {
                    last_holders.extend(serving);
                }
            });
            let mut others = placement.table.nodes.keys().filter(|node| !removed.contains(node));
            let is_loss = !last_holders.is_empty()
                && others.any(|node| chain.supervisor.name.key().can_run(&placement, *node));
            let membership = membership.clone();
            Box::pin(async move {
                let connected = is_loss.then(|| membership.now())?.await.ok()?.heard;
                let is_running = |node: &NodeId| *node == own || connected.contains(node);
                last_holders.iter().any(is_running).then_some(LAST_REPLICA)
            })
        }));
    }
}
