//! Where a node sends its clients.

use quorate_contracts::NodeId;

/// The replicas that can serve this node's clients.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ChainRoute {
    /// Whether the clients go to this node's own replica.
    pub is_local: bool,
    /// The other nodes that a gateway may ask: the serving ones if they are known, and otherwise the
    /// nodes of the chain's row. The list is empty until the row exists.
    pub replicas: Vec<NodeId>,
}
