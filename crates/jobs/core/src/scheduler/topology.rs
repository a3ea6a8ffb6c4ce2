//! Where the nodes are, and which of them are leaving.

use std::collections::BTreeMap;

use quorate_contracts::NodeId;

/// What the placement table says about a node.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NodeInfo {
    /// The node's rack, or an empty string if it names none.
    pub rack: String,
    /// Whether the node must get no new attempts.
    pub is_draining: bool,
}

#[derive(Clone, Default)]
pub(crate) struct Topology {
    nodes: BTreeMap<NodeId, NodeInfo>,
    racks: BTreeMap<String, Vec<NodeId>>,
}

impl Topology {
    pub(crate) fn new(nodes: BTreeMap<NodeId, NodeInfo>) -> Self {
        let mut racks: BTreeMap<String, Vec<NodeId>> = BTreeMap::new();
        for (node, info) in &nodes {
            racks.entry(info.rack.clone()).or_default().push(*node);
        }
        Self { nodes, racks }
    }

    pub(super) fn is_draining(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|it| it.is_draining)
    }

    pub(super) fn rack(&self, node: NodeId) -> Option<&str> {
        self.nodes.get(&node).map(|it| it.rack.as_str()).filter(|rack| !rack.is_empty())
    }

    pub(super) fn nodes_in(&self, rack: &str) -> &[NodeId] {
        self.racks.get(rack).map_or(&[], Vec::as_slice)
    }
}
