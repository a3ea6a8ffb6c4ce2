//! Says whether a chain still needs a node. The rules are those of `quorate_chain`.

use quorate_chain::ViewKnowledge;
use quorate_contracts::NodeId;

use super::Chain;
use quorate_runtime::service::Departure;

impl Chain {
    /// The number of replicas that have yet to move off a node, including those of named instances, or
    /// `None` if that is not known at the moment. Call this on a member.
    pub(crate) fn replicas_on(&self, node: NodeId) -> Option<u64> {
        let mut counts = Vec::new();
        self.for_each(|supervisor| {
            let view = supervisor.views.latest(&supervisor.chain);
            let is_current = supervisor.views.is_current();
            let views = ViewKnowledge { view: view.as_ref(), is_current };
            counts.push(supervisor.placer.borrow().replicas_on(node, views));
        });
        counts.into_iter().sum()
    }

    /// Names the chains that may lose their last replica.
    pub(crate) fn check_removal(&self, departure: &Departure) -> Option<String> {
        let mut views = Vec::new();
        self.for_each(|supervisor| {
            let view = supervisor.views.latest(&supervisor.chain).unwrap_or_default();
            views.push((supervisor.chain.clone(), view));
        });
        quorate_chain::check_removal(departure, &views, self.supervisor.views.is_current())
    }
}
