//! Finds out what a draining node still holds, and hands its leaderships over.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_contracts::{GroupId, LogIndex, NodeId};
use quorate_controller::draining::{Counts, DrainProgress, Holdings, successor};

use super::{Request, Roles};
use crate::calls::lead;

const TIMEOUT: Duration = Duration::from_secs(2);
const LEADERSHIPS: &str = "leaderships";

impl Roles {
    pub(super) async fn holdings(&self, node: NodeId) -> Holdings {
        let is_draining = self.placement().is_draining(node);
        let held = self.node.services.holdings(node).await;
        let mut counts: Counts = held.iter().map(|it| (it.what.to_owned(), it.count)).collect();
        let groups = self.node.client.inbox.status().await.map(|status| status.groups);
        let led = groups.map(|all| all.iter().filter(|it| it.leader == Some(node)).count());
        counts.insert(LEADERSHIPS.into(), led.map(|count| count as u64));
        let is_up = node == self.node.client.own || self.heard().contains(&node);
        Holdings { is_up, is_draining, counts }
    }

    /// Asks the voters about a node. Returns `None` if the cluster has no such node.
    pub(super) async fn progress(&self, node: NodeId) -> Option<DrainProgress> {
        let client = &self.node.client;
        let placement = self.placement();
        let role = placement.role(node)?;
        let voters = placement.roster.voters();
        let request = Request::Holdings(node);
        let others = self.ask(&voters & &client.members.heard(), &request, TIMEOUT);
        let own = async {
            match voters.contains(&client.own) {
                true => tokio::time::timeout(TIMEOUT, self.holdings(node)).await.ok(),
                false => None,
            }
        };
        let (others, own) = tokio::join!(others, own);
        let others = others.values().filter_map(|json| serde_json::from_slice(json).ok());
        Some(DrainProgress::new(&placement, node, role, others.chain(own).collect()))
    }

    /// Hands each group that this node leads to another voter, if this node is draining.
    pub(super) async fn give_up_leadership(
        &self,
        tried: &mut BTreeMap<GroupId, BTreeSet<NodeId>>,
    ) -> Option<()> {
        let client = &self.node.client;
        let placement = Some(self.placement()).filter(|it| it.is_draining(client.own))?;
        let connected = client.members.heard();
        for group in client.inbox.status().await?.groups {
            let voters = group.followers.iter().filter(|it| group.voters.contains(&it.id));
            let followers = voters.map(|it| (it.id, LogIndex(it.matched)));
            let followers = followers.filter(|(id, _)| connected.contains(id));
            let tried = tried.entry(group.id).or_default();
            if let Some(successor) = successor(&placement, client.own, followers, tried) {
                _ = lead(&client.inbox, group.id, successor).await;
            }
        }
        Some(())
    }
}
