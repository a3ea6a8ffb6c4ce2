//! Reports what a draining node still holds, and keeps Raft leadership away from it. The services
//! move their own data and work.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_contracts::{GroupId, NodeId};
use quorate_roster::{Placement, Role};
use serde::{Deserialize, Serialize};

use super::{Request, Roles};
use crate::calls::lead;

const TIMEOUT: Duration = Duration::from_secs(2);
const LEADERSHIPS: &str = "leaderships";

/// How many things of each kind are left, or `None` where that is not known at the moment.
type Counts = BTreeMap<String, Option<u64>>;

/// What one voter knows about a node.
#[derive(Serialize, Deserialize)]
pub(super) struct Holdings {
    is_up: bool,
    is_draining: bool,
    counts: Counts,
}

/// The state of a node's drain.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DrainProgress {
    /// The node's id.
    pub node: u64,
    /// `voter`, `learner` or `worker`.
    pub role: String,
    /// Whether a voter is connected to the node.
    pub up: bool,
    /// Whether the node is being drained.
    pub draining: bool,
    /// What the node still holds. A count is `None` while it is not known.
    pub holdings: Counts,
    /// Whether the node is draining and holds nothing.
    pub drained: bool,
    /// The number of other nodes that are not draining.
    pub other_nodes: usize,
    /// Why the drain cannot finish without the operator, if that is known.
    pub obstacle: Option<String>,
}

impl DrainProgress {
    /// Lists what is left, as in `12 chunks, an unknown number of guests`.
    pub fn left(&self) -> String {
        let words = |(what, count): (&String, &Option<u64>)| match count {
            Some(0) => None,
            Some(count) => Some(format!("{what}: {count}")),
            None => Some(format!("{what}: not known")),
        };
        let left: Vec<String> = self.holdings.iter().filter_map(words).collect();
        if left.is_empty() { "nothing".into() } else { left.join(", ") }
    }

    /// Combines the voters' answers. Often only a group's leader knows a count, and a follower's
    /// may be out of date, so the highest one wins.
    fn new(placement: &Placement, node: NodeId, role: Role, answers: Vec<Holdings>) -> Self {
        let (up, draining) = (answers.iter().any(|it| it.is_up), placement.is_draining(node));
        let is_quorum = answers.len() > placement.roster.voters().len() / 2;
        let is_settled = is_quorum && answers.iter().all(|it| it.is_draining);
        let mut holdings = Counts::new();
        for (what, count) in answers.into_iter().flat_map(|it| it.counts) {
            let known = holdings.entry(what).or_default();
            *known = count.max(*known);
        }
        let may_take = |id: &NodeId| *id != node && !placement.is_draining(*id);
        let must_lead = role == Role::Voter && !placement.roster.voters().iter().any(may_take);
        let obstacle = "no other voter can lead, because there is none or all are draining; \
                        promote a worker with `quorate member promote`";
        Self {
            node: node.0,
            role: role.name().into(),
            up,
            draining,
            drained: draining && is_settled && holdings.values().all(|count| *count == Some(0)),
            holdings,
            other_nodes: placement.table.nodes.keys().filter(|id| may_take(id)).count(),
            obstacle: (draining && must_lead).then(|| obstacle.into()),
        }
    }
}

impl Roles {
    pub(super) async fn holdings(&self, node: NodeId) -> Holdings {
        let is_draining = self.placement().is_draining(node);
        let held = self.services.holdings(node).await;
        let mut counts: Counts = held.iter().map(|it| (it.what.to_owned(), it.count)).collect();
        let groups = self.client.inbox.status().await.map(|status| status.groups);
        let led = groups.map(|all| all.iter().filter(|it| it.leader == Some(node.0)).count());
        counts.insert(LEADERSHIPS.into(), led.map(|count| count as u64));
        let is_up = node == self.client.own
            || self.links.peers().contains(&node)
            || self.client.members.connected().contains(&node);
        Holdings { is_up, is_draining, counts }
    }

    /// Asks the voters about a node. Returns `None` if the cluster has no such node.
    pub(super) async fn progress(&self, node: NodeId) -> Option<DrainProgress> {
        let placement = self.placement();
        let (role, voters) = (placement.role(node)?, placement.roster.voters());
        let (connected, request) = (self.client.members.connected(), Request::Holdings(node));
        let others = self.ask(&voters & &connected, &request, TIMEOUT);
        let own = async {
            match voters.contains(&self.client.own) {
                true => tokio::time::timeout(TIMEOUT, self.holdings(node)).await.ok(),
                false => None,
            }
        };
        let (others, own) = tokio::join!(others, own);
        let others = others.values().filter_map(|json| serde_json::from_slice(json).ok());
        Some(DrainProgress::new(&placement, node, role, others.chain(own).collect()))
    }

    /// Hands each group that this node leads to another voter, if this node is draining. It still
    /// stands for election, because it may be the only voter that can win.
    pub(super) async fn give_up_leadership(&self) -> Option<()> {
        let placement = Some(self.placement()).filter(|it| it.is_draining(self.client.own))?;
        let connected = self.client.members.connected();
        for group in self.client.inbox.status().await?.groups {
            let fit = group.followers.iter().filter(|it| {
                let id = NodeId(it.id);
                group.voters.contains(&it.id)
                    && connected.contains(&id)
                    && !placement.is_draining(id)
            });
            if let Some(successor) = fit.max_by_key(|it| it.matched) {
                _ = lead(&self.client.inbox, GroupId(group.id), NodeId(successor.id)).await;
            }
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_roster::{Member, NodeRow, Roster, Table};

    use super::*;

    #[test]
    fn a_node_is_drained_once_a_majority_knows_that_nothing_is_left() {
        let voter = |id| (NodeId(id), Member { votes: true, ..Member::default() });
        let roster = Roster { members: (1..=3).map(voter).collect(), ..Roster::default() };
        let mut table = Table::default();
        table.nodes.insert(NodeId(4), NodeRow { is_draining: true, ..NodeRow::default() });
        let placement = Placement { roster, table: Arc::new(table) };
        for (answers, left, drained) in [
            (&[(true, Some(0)), (true, None)][..], "nothing", true),
            (&[(true, Some(0)), (true, Some(2))], "chunks: 2", false),
            (&[(true, None), (true, None)], "chunks: not known", false),
            (&[(false, Some(0)), (true, None)], "nothing", false),
            (&[(true, Some(0))], "nothing", false),
        ] {
            let answer = |&(is_draining, count): &(bool, Option<u64>)| Holdings {
                is_up: true,
                is_draining,
                counts: [("chunks".into(), count)].into(),
            };
            let all = answers.iter().map(answer).collect();
            let found = DrainProgress::new(&placement, NodeId(4), Role::Worker, all);
            assert_eq!((&*found.left(), found.drained), (left, drained), "{answers:?}");
        }
    }
}
