//! Routes the notices between a chain's nodes, such as "my replica is busy".
//!
//! Members send notices to each other directly. A worker has links only to the voters, so the voters relay
//! the notices between it and the other workers and learners of the chain.

use quorate_contracts::NodeId;
use quorate_roster::{Placement, Role};

use super::Placer;

/// The connection on which a notice is sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Path {
    /// The control connection between two members.
    Members,
    /// The link between a worker and a voter.
    Link,
}

impl Placer {
    /// The receivers of this node's own notice. `members` and `links` are the connected nodes.
    pub fn audience(&self, members: &[NodeId], links: &[NodeId]) -> Vec<(NodeId, Path)> {
        let is_peer = |node| self.peers().is_some_and(|peers| peers.contains(node));
        let links = links.iter().filter(|node| self.config.is_worker || is_peer(*node));
        let members = members.iter().map(|node| (*node, Path::Members));
        members.chain(links.map(|node| (*node, Path::Link))).collect()
    }

    /// The chain's nodes to which a notice must be passed on, because its sender does not reach them.
    pub fn relays(&self, placement: &Placement, from: NodeId) -> Vec<(NodeId, Path)> {
        let path = |to| match (placement.role(from)?, placement.role(to)?) {
            (Role::Worker | Role::Learner, Role::Worker) => Some((to, Path::Link)),
            (Role::Worker, Role::Learner) => Some((to, Path::Members)),
            _ => None,
        };
        let peers = self.peers().into_iter().flatten().copied();
        peers.filter(|to| ![from, self.config.node].contains(to)).filter_map(path).collect()
    }
}
