//! Decides which nodes run a chain's replicas.
//!
//! The chain's row in the placement table names those nodes, and its view says which of them have the data.
//! Two different Raft groups store the two, so any node may see either one late. The row is therefore only a
//! target, and the data is protected by rules that depend on the view alone:
//!
//! 1. A node that has a replica's files runs that replica, whether or not the row names it. So the
//!    members of the last view can restore the chain after a total outage.
//! 2. A replica that is not placed leaves the view only after enough placed replicas have confirmed
//!    that they serve in that view. Its proposal is a compare-and-set on the epoch.
//! 3. Its files are deleted only after it has left, while enough placed replicas serve.
//! 4. A node without files creates the chain only if no other node is known to have any.
//! 5. Removing all serving members from the cluster gives up their data. Once their leases have ended,
//!    a placed replica restarts the chain with what it has. New nodes are placed only if none is left.
//!
//! | file | what it does |
//! | --- | --- |
//! | here | what nodes publish about their replicas, and what the table assigns to a node |
//! | `planner` | creates and maintains the row; detects dead replicas |
//! | `selection` | chooses the nodes |
//! | `leaving` | rules 2, 3 and 5 |
//! | `instances` | the chains of named instances, which have their rows in a record and are placed together |

mod instances;
mod leaving;
mod planner;
mod selection;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use quorate_contracts::{GroupId, NodeId, wire_format};
use quorate_roster::{Placement, Replicas};

pub use instances::{
    CHAINS_MAX, ChainsRole, Cluster, DEFAULT_INSTANCE, Duty, Instance, InstancePlanner, Instances,
    NoRoom, Resharding, SHARDS_MAX, Shard,
};
pub use planner::Planner;

/// The length of a new chain.
pub const LENGTH_DEFAULT: u32 = 3;
/// The longest chain that can be configured. It leaves room in a view for one newcomer.
pub const LENGTH_MAX: u32 = 15;

/// Identifies a chain in the placement table.
#[derive(Clone, Copy, Debug)]
pub struct ChainKey {
    /// The service whose nodes can run a replica.
    pub service: &'static str,
    /// The chain's row.
    pub group: GroupId,
}

/// The files of a replica that a node found when it started.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StoredReplica {
    /// They were created by a build that predates placement, in which every member held a replica.
    Inherited,
    /// A build with placement created them.
    Placed,
}

/// The details about a chain that a node publishes in its row of the placement table.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Published {
    /// The length that the node's configuration sets.
    pub length: Option<u32>,
    /// The node refuses writes while fewer replicas than this are serving.
    pub length_min: u32,
    /// The files that the node had when it started.
    pub stored: Option<StoredReplica>,
}

/// A chain's placement, as it applies to one node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Assignment {
    /// The nodes that must run a replica.
    pub nodes: BTreeSet<NodeId>,
    /// The number of replicas to keep.
    pub length: u32,
    /// Whether this node may create the chain, if the chain has no view.
    pub may_create: bool,
    /// The members of the view that have been removed from the cluster.
    pub removed: BTreeSet<NodeId>,
}

wire_format!(struct Assignment { nodes, length, may_create, removed });

impl ChainKey {
    /// Encodes a node's details about the chain for its registration.
    pub fn publish(self, published: Published) -> BTreeMap<String, String> {
        let stored = published.stored.map(|stored| match stored {
            StoredReplica::Inherited => "inherited".to_owned(),
            StoredReplica::Placed => "placed".to_owned(),
        });
        let entries = [
            ("replicas", published.length.map(|length| length.to_string())),
            ("min_replicas", Some(published.length_min.to_string())),
            ("files", stored),
        ];
        entries.into_iter().filter_map(|(name, value)| Some((self.key(name), value?))).collect()
    }

    /// What each node with the service has published.
    fn published(self, placement: &Placement) -> impl Iterator<Item = (NodeId, Published)> {
        let keys = ["replicas", "min_replicas", "files"].map(|name| self.key(name));
        let rows = placement.table.nodes.iter();
        rows.filter(move |(node, _)| self.can_run(placement, **node)).map(move |(node, row)| {
            let [length, length_min, stored] =
                keys.each_ref().map(|key| row.registration.published.get(key));
            let stored = stored.map(|text| match text.as_str() {
                "inherited" => StoredReplica::Inherited,
                _ => StoredReplica::Placed,
            });
            let [length, length_min] = [length, length_min].map(|text| text?.parse().ok());
            (*node, Published { length, length_min: length_min.unwrap_or(1), stored })
        })
    }

    fn key(self, name: &str) -> String {
        format!("{}.{name}", self.service)
    }

    /// Whether a node belongs to the cluster and has the service. A member that has not registered
    /// yet is assumed to have it.
    pub fn can_run(self, placement: &Placement, node: NodeId) -> bool {
        let row = placement.table.nodes.get(&node);
        placement.role(node).is_some()
            && row.is_none_or(|row| row.registration.services.contains(self.service))
    }

    /// The chain's length and nodes, if it has a row.
    pub fn row(self, placement: &Placement) -> Option<(u32, &BTreeSet<NodeId>)> {
        match &placement.table.groups.get(&self.group)?.replicas {
            Replicas::Chain { length, nodes } => Some((*length, nodes)),
            Replicas::Raft => None,
        }
    }

    /// Reads a node's assignment. Returns `None` while the chain has no row, in which case every
    /// running replica joins. `has_files` says whether the node had a replica when it started.
    pub fn assignment(
        self,
        placement: &Placement,
        node: NodeId,
        has_files: bool,
    ) -> Option<Assignment> {
        let (length, nodes) = self.row(placement)?;
        let is_alone = || self.holders(placement).all(|holder| holder == node);
        let may_create = has_files || (nodes.contains(&node) && is_alone());
        Some(Assignment { nodes: nodes.clone(), length, may_create, removed: BTreeSet::new() })
    }

    /// Whether the last complete placement had a single replica.
    pub fn had_one_replica(self, placement: &Placement) -> bool {
        let recorded = placement.table.settings.get(&self.key("holders"));
        recorded.is_some_and(|holders| !holders.contains(','))
    }

    /// The nodes that are known to have files. The view cannot tell: an import creates files before the chain
    /// has a view, and disaster recovery discards the view.
    fn holders(self, placement: &Placement) -> impl Iterator<Item = NodeId> {
        let recorded = placement.table.settings.get(&self.key("holders")).into_iter();
        let recorded = recorded.flat_map(|text| text.split(',')).flat_map(str::parse).map(NodeId);
        let stored = self.published(placement).filter(|(_, it)| it.stored.is_some());
        let stored = stored.map(|(node, _)| node);
        recorded.filter(move |node| self.can_run(placement, *node)).chain(stored)
    }
}
