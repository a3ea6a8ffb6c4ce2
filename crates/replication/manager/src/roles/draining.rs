//! Finds out what a draining node still holds, and transfers its Raft leaderships.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join;
use quorate_contracts::{GroupId, NodeId};
use quorate_controller::draining::{DrainProgress, Holdings, successor};

use crate::Node;
use crate::calls::{Call, RoleRequest};
use crate::effects::{Effect, Query};

const TIMEOUT: Duration = Duration::from_secs(2);
const LEADERSHIPS: &str = "leaderships";

impl Node {
    pub(crate) async fn holdings(&self, node: NodeId) -> Holdings {
        let is_draining = self.placement().is_draining(node);
        let mut counts = self.ask(|done| Effect::Query(Query::Holdings(node, done))).await;
        let groups = self.status().await.map(|status| status.groups);
        let led = groups.map(|all| all.iter().filter(|it| it.leader == Some(node)).count());
        counts.insert(LEADERSHIPS.into(), led.map(|count| count as u64));
        let is_up = node == self.id || self.heard().contains(&node);
        Holdings { is_up, is_draining, counts }
    }

    /// Asks the voters about a node. Returns `None` if the cluster has no such node.
    pub(crate) async fn progress(&self, node: NodeId) -> Option<DrainProgress> {
        let placement = self.placement();
        let role = placement.role(node)?;
        let voters = placement.roster.voters();
        let call = Call::Roles(RoleRequest::Holdings(node));
        let others = self.call_all(&voters & &self.heard_members(), call, TIMEOUT);
        let own = async {
            match voters.contains(&self.id) {
                true => self.timeout(TIMEOUT, self.holdings(node)).await,
                false => None,
            }
        };
        let (others, own) = join(others, own).await;
        let others = others.values().filter_map(|json| serde_json::from_slice(json).ok());
        Some(DrainProgress::new(&placement, node, role, others.chain(own).collect()))
    }

    /// Hands each group that this node leads to another voter, if this node is draining.
    pub(crate) async fn give_up_leadership(
        &self,
        tried: &mut BTreeMap<GroupId, BTreeSet<NodeId>>,
    ) -> Option<()> {
        let placement = self.placement();
        if !placement.is_draining(self.id) {
            return None;
        }
        let connected = self.heard_members();
        for group in self.status().await?.groups {
            let followers = group.followers.into_iter().filter(|(id, _)| connected.contains(id));
            let tried = tried.entry(group.id).or_default();
            if let Some(successor) = successor(&placement, self.id, followers, tried) {
                self.ask(|done| Effect::TransferLeadership(group.id, successor, done)).await;
            }
        }
        Some(())
    }
}
