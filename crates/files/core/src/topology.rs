//! The cluster's nodes, as the masters and the data paths see them.

use std::collections::BTreeMap;

use quorate_contracts::NodeId;

/// The service's name in a node's registration.
pub const SERVICE: &str = "files";

/// The nodes that run the file service. A node's copy may be out of date.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Topology {
    /// The voters, learners and workers.
    pub nodes: BTreeMap<NodeId, NodeInfo>,
    /// Whether `nodes` lists the workers. A new cluster knows only its members at first.
    pub knows_workers: bool,
}

/// One node of a [`Topology`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeInfo {
    /// The address that other nodes dial.
    pub address: String,
    /// The node's failure domain, or an empty string.
    pub rack: String,
    /// The node's role, which determines the state that it stores.
    pub role: Role,
    /// Whether all services must leave the node.
    pub is_draining: bool,
}

/// A node's role, which determines the state that it stores.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    /// Stores the namespace, and knows the locations of all chunks.
    Voter,
    /// Stores the namespace, but does not track the locations of chunks.
    Learner,
    /// Stores only chunks.
    Worker,
}

impl Topology {
    pub(crate) fn role(&self, node: NodeId) -> Option<Role> {
        self.nodes.get(&node).map(|info| info.role)
    }

    /// Whether a node has the namespace, but leaves the chunks' locations to the voters.
    pub(crate) fn is_passive(&self, node: NodeId) -> bool {
        self.role(node) == Some(Role::Learner)
    }

    /// The nodes that receive the chunkservers' reports.
    pub(crate) fn masters(&self) -> Vec<NodeId> {
        let voters = self.nodes.iter().filter(|(_, info)| info.role == Role::Voter);
        voters.map(|(node, _)| *node).collect()
    }
}
