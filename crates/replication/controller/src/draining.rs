//! Decides when a draining node can be removed, and keeps Raft leadership away from it. The services move
//! their own data and work.

use std::collections::{BTreeMap, BTreeSet};

use quorate_contracts::{LogIndex, NodeId};
use quorate_roster::{Change, Edit, Placement, Role, TableEdit};
use serde::{Deserialize, Serialize};

use crate::Refusal;

/// The number of remaining items of each kind, such as chunks, or `None` for a count that is currently
/// unknown.
pub type Counts = BTreeMap<String, Option<u64>>;

/// What one voter knows about a node.
#[derive(Serialize, Deserialize)]
pub struct Holdings {
    /// Whether the voter is connected to it.
    pub is_up: bool,
    /// Whether the voter knows that it is draining.
    pub is_draining: bool,
    /// The data and work that the node still holds.
    pub counts: Counts,
}

/// The state of a node's drain.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DrainProgress {
    /// The node's id.
    pub node: NodeId,
    /// The node's role.
    pub role: Role,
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
    /// Whether the node holds no Raft state.
    fn is_worker(&self) -> bool {
        self.role == Role::Worker
    }

    /// Formats the remaining items, as in `chunks: 12, guests: not known`.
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
    pub fn new(placement: &Placement, node: NodeId, role: Role, answers: Vec<Holdings>) -> Self {
        let up = answers.iter().any(|it| it.is_up);
        let draining = placement.is_draining(node);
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
                        promote a worker with `quorate node promote`";
        Self {
            node,
            role,
            up,
            draining,
            drained: draining && is_settled && holdings.values().all(|count| *count == Some(0)),
            holdings,
            other_nodes: placement.table.nodes.keys().filter(|id| may_take(id)).count(),
            obstacle: (draining && must_lead).then(|| obstacle.into()),
        }
    }

    /// Decides on an operator's request to remove the node, which must be a worker.
    pub fn removal(&self, force: bool) -> Result<Change, Refusal> {
        if self.is_worker() && self.up && !self.drained && !force {
            let state = if self.draining { "is still draining" } else { "is not drained" };
            return Err(Refusal::Refused(format!("it runs and {state}; it holds {}", self.left())));
        }
        Ok(Change { from: None, edit: Edit::Table(TableEdit::RemoveWorker(self.node)) })
    }
}

/// Chooses the voter to which a draining leader transfers a group. `followers` are the group's connected
/// voters, with their match indexes. The draining node still stands for election, because it may be the only
/// voter that can win.
///
/// The choice rotates among the voters, because one with a full disk transfers the group back. `tried` holds
/// the voters that have been chosen in the current rotation.
pub fn successor(
    placement: &Placement,
    leader: NodeId,
    followers: impl Iterator<Item = (NodeId, LogIndex)>,
    tried: &mut BTreeSet<NodeId>,
) -> Option<NodeId> {
    let fit =
        followers.filter(|(id, _)| placement.is_draining(leader) && !placement.is_draining(*id));
    let (next, _) = fit.max_by_key(|(id, matched)| (!tried.contains(id), *matched))?;
    if !tried.insert(next) {
        *tried = BTreeSet::from([next]);
    }
    Some(next)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_roster::{Member, NodeRow, Roster, Table};

    use super::*;

    #[test]
    fn a_group_that_comes_back_goes_to_another_voter() {
        let mut table = Table::default();
        for draining in [1, 5] {
            table
                .nodes
                .insert(NodeId(draining), NodeRow { is_draining: true, ..NodeRow::default() });
        }
        let placement = Placement { roster: Roster::default(), table: Arc::new(table) };
        let followers =
            [(2, 7), (3, 9), (4, 8), (5, 9)].map(|(id, end)| (NodeId(id), LogIndex(end)));
        let mut tried = BTreeSet::new();
        for expected in [3, 4, 2, 3, 4] {
            let next = successor(&placement, NodeId(1), followers.into_iter(), &mut tried);
            assert_eq!(next, Some(NodeId(expected)));
        }
    }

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
