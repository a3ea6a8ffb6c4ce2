//! Says whether the chains still need a node, for drains, removals and rolling restarts.

use quorate_contracts::NodeId;
use quorate_roster::Departure;
use quorate_views::View;

use super::{Placer, ViewKnowledge};
use crate::Assignment;

impl Placer {
    /// The number of replicas that have yet to move off a node, which is 0 or 1, or `None` if that is not
    /// known.
    pub fn replicas_on(&self, node: NodeId, views: ViewKnowledge<'_>) -> Option<u64> {
        let ViewKnowledge { view, is_current } = views;
        let is_member = view.iter().flat_map(|view| &view.members).any(|it| it.node == node);
        let is_placed = self.assignment().is_some_and(|row| row.nodes.contains(&node));
        let is_known = is_current && (view.is_none() || self.assignment().is_some());
        if is_member || is_placed {
            Some(1)
        } else if is_known {
            Some(0)
        } else {
            None
        }
    }
}

impl Assignment {
    /// The placed nodes that do not serve in a view.
    pub fn missing_from(&self, view: &View) -> Vec<NodeId> {
        let is_missing = |node: &NodeId| view.serving().all(|it| it.node != *node);
        self.nodes.iter().copied().filter(is_missing).collect()
    }
}

/// Whether a node must report that its chain lacks a replica. `is_serving` describes the node's own
/// replica, and is `None` if that is placed elsewhere. `missing` is from [`Assignment::missing_from`].
pub fn lacks_replica(is_serving: Option<bool>, missing: &[NodeId]) -> bool {
    is_serving.is_some_and(|is_serving| !is_serving || !missing.is_empty())
}

/// Names the chains that a removal of nodes may leave without a replica. A working chain drops a failed
/// member within seconds. So one that still lists such a member is down, and may need that member's disk.
pub fn check_removal(
    departure: &Departure,
    views: &[(String, View)],
    is_current: bool,
) -> Option<String> {
    if !is_current {
        return Some("a chain (this node does not have the current views)".into());
    }
    let mut chains = Vec::new();
    for (name, view) in views {
        let members = || view.serving().map(|member| member.node);
        let is_awaited = members().any(|node| departure.down.contains(&node));
        if is_awaited || departure.takes_last_of(members()) {
            chains.push(name.as_str());
        }
    }
    let noun = if chains.len() == 1 { "chain" } else { "chains" };
    (!chains.is_empty()).then(|| format!("the {noun} {}", chains.join(", ")))
}
