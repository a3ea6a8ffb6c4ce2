//! The operator removes members, and turns a host off as soon as the cluster says that it is removed.

use quorate_contracts::{NodeId, Random};
use quorate_manager::Node;
use quorate_manager::roles::{Operation, OperationError};
use quorate_roster::{Change, Edit, Goal, List};
use quorate_sim::Cluster;

use super::plan::Request;
use super::site::Site;

impl Site {
    /// Requests a removal, either in the way that etcd's API does, or in the way that the admin port does.
    pub(super) fn remove_voter(
        &mut self,
        cluster: &mut Cluster,
        at: NodeId,
        node: NodeId,
        random: &mut Random,
    ) {
        self.operator.unconfirmed_removals.insert(node);
        let confirm = move |site: &mut Self| _ = site.operator.unconfirmed_removals.remove(&node);
        let is_member = cluster.roster(at).members.contains_key(&node);
        if is_member && !cluster.is_worker(at) && random.chance_ppm(500_000) {
            let edit = Edit::Merge { joining: List::new(), leaving: [node].into() };
            let change = Change { from: Some(cluster.roster(at).version), edit };
            let remove = async |member: &Node| member.change_members(change, Goal::Listed).await;
            self.attempt(cluster, at, Request::RemoveVoter, remove, move |site, _| confirm(site));
        } else {
            let removal = Operation::Remove { node, force: false };
            let remove = async |any: &Node| any.operate(removal).await;
            self.attempt(cluster, at, Request::RemoveVoter, remove, move |site, _| confirm(site));
        }
    }

    /// After an unknown outcome, the operator repeats the command until it succeeds or reports an unknown
    /// node.
    pub(super) fn repeat_removal(&mut self, cluster: &mut Cluster, node: NodeId) {
        let mut random = Random::new(self.random.next_u64());
        let Some(at) = self.any_node(cluster, &mut random) else { return };
        if !random.chance_ppm(100_000) {
            return;
        }
        let remove =
            async move |any: &Node| any.operate(Operation::Remove { node, force: false }).await;
        self.request(cluster, at, remove, move |site, cluster, answer| {
            cluster.annotate(Some(at), || format!("removes {node} again: {answer:?}"));
            if matches!(answer, Ok(_) | Err(OperationError::NotFound)) {
                site.operator.unconfirmed_removals.remove(&node);
            }
            Ok(())
        });
    }
}
