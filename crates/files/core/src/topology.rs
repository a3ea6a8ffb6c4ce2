//! The cluster's nodes, as the masters and the data paths see them.

use std::collections::BTreeMap;

use quorate_contracts::NodeId;

/// The nodes that run the file service. A node's copy may be out of date.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Topology {
    /// The voters, learners and workers.
    pub nodes: BTreeMap<NodeId, NodeInfo>,
    /// How much of the cluster `nodes` describes.
    pub knowledge: Knowledge,
}

/// One node of a [`Topology`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeInfo {
    /// The address that other nodes dial.
    pub address: String,
    /// The node's failure domain, or an empty string.
    pub rack: String,
    /// What the node holds.
    pub role: Role,
    /// Whether all services must leave the node.
    pub is_draining: bool,
}

/// What a node holds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    /// The namespace and the locations of all chunks.
    Voter,
    /// The namespace.
    Learner,
    /// Only chunks.
    Worker,
}

/// How much of the cluster a [`Topology`] describes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Knowledge {
    /// Some members may run a build without workers. So learners are masters too, and nodes send
    /// only the messages that such a build can read.
    #[default]
    OldBuilds,
    /// The workers are not known yet.
    Members,
    /// All nodes are listed.
    All,
}

impl Topology {
    pub(crate) fn has_old_builds(&self) -> bool {
        self.knowledge == Knowledge::OldBuilds
    }

    pub(crate) fn role(&self, node: NodeId) -> Option<Role> {
        self.nodes.get(&node).map(|info| info.role)
    }

    /// Whether a node has the namespace, but leaves the chunks' locations to the voters.
    pub(crate) fn is_passive(&self, node: NodeId) -> bool {
        !self.has_old_builds() && self.role(node) == Some(Role::Learner)
    }

    /// The nodes that receive the chunkservers' reports.
    pub(crate) fn masters(&self) -> Vec<NodeId> {
        let is_master =
            |role| role == Role::Voter || (role == Role::Learner && self.has_old_builds());
        self.nodes.iter().filter(|(_, info)| is_master(info.role)).map(|(node, _)| *node).collect()
    }
}
