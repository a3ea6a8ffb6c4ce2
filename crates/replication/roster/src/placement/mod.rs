//! The placement table: every node with its rack and capacity, and every group with its replicas.
//!
//! The table and the roster together give a node's role. A node in the roster is a voter or a
//! learner, and any other node in the table is a worker. So the roster alone decides which nodes hold Raft
//! state, and no change of the table can create a second majority.
//!
//! | file | what it does |
//! | --- | --- |
//! | here | the table, and queries on it |
//! | `edit` | the changes that the system group applies |
//! | `update` | the part of the table that a worker lacks |

mod edit;
mod update;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_contracts::{GroupId, Incarnation, LogIndex, NodeId, wire_format};
use serde::{Deserialize, Serialize};

use crate::list::Roster;
use crate::roles::Promotion;

pub use edit::{NODES_MAX, REMOVED, TableEdit};
pub use update::TableUpdate;

/// A node's role, which decides what Raft state it holds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// A voting replica of every Raft group.
    #[default]
    Voter,
    /// A replica of every Raft group that does not vote.
    Learner,
    /// No Raft state.
    Worker,
}

impl Role {
    /// The role's name in the status and in files.
    pub fn name(self) -> &'static str {
        match self {
            Self::Voter => "voter",
            Self::Learner => "learner",
            Self::Worker => "worker",
        }
    }
}

/// The details that a node reports about itself.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Registration {
    /// Identifies the node's data directory.
    pub incarnation: Incarnation,
    /// The `host:port` that other nodes dial.
    pub address: String,
    /// The failure domain. It is empty if the node names none.
    pub rack: String,
    /// The services that are enabled on the node.
    pub services: BTreeSet<String>,
    /// The node's admin address, and the details that each service publishes.
    pub published: BTreeMap<String, String>,
    /// Whether the node may replace a dead voter.
    pub is_eligible: bool,
    /// The node's memory.
    pub memory_bytes: u64,
    /// The size of the disk that holds its data directory, or 0 if that is unknown.
    pub disk_bytes: u64,
    /// The node's version and level. Builds differ during an upgrade.
    pub build: String,
}

impl Registration {
    /// The level of the node's build.
    pub fn level(&self) -> u32 {
        self.build.rsplit(' ').next().and_then(|level| level.parse().ok()).unwrap_or(0)
    }
}

/// A node's row.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NodeRow {
    /// The details that the node reports about itself.
    pub registration: Registration,
    /// Whether the node counts as a worker while it is not in the roster. It is set once the node has
    /// registered as a worker, or was demoted.
    pub may_work: bool,
    /// Whether services must move their data and work to other nodes.
    pub is_draining: bool,
    /// The entry that last changed the row.
    pub changed: LogIndex,
}

/// Where a group's replicas are.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Replicas {
    /// A Raft group, on every node in the roster.
    Raft,
    /// A chain.
    Chain {
        /// The number of replicas to keep.
        length: u32,
        /// The nodes that must run a replica.
        nodes: BTreeSet<NodeId>,
    },
}

/// A group's row.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupRow {
    /// The service that owns the group.
    pub service: String,
    /// The part of the service's data that the group holds.
    pub shard: u32,
    /// Where its replicas are.
    pub replicas: Replicas,
}

/// The tombstone of a removed node, which keeps its data directory from registering again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Removal {
    incarnation: Incarnation,
    at: LogIndex,
}

/// The replicated table.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Table {
    /// The entry that last changed the table. It is 0 while the table is empty or not known yet.
    pub version: LogIndex,
    /// The nodes that have registered.
    pub nodes: BTreeMap<NodeId, NodeRow>,
    /// The replicated groups.
    pub groups: BTreeMap<GroupId, GroupRow>,
    /// The settings that apply to the whole cluster.
    pub settings: BTreeMap<String, String>,
    /// The promotion that is under way.
    pub promotion: Option<Promotion>,
    removed: BTreeMap<NodeId, Removal>,
    /// The index of the newest tombstone that was dropped from `removed` to bound its size.
    forgotten: LogIndex,
}

impl Table {
    /// Whether a node has registered once and was removed since.
    pub fn has_removed(&self, node: NodeId) -> bool {
        self.removed.contains_key(&node) && !self.nodes.contains_key(&node)
    }
}

/// The roster and the table, as one node knows them. Both may be out of date.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Placement {
    /// The voters and learners.
    pub roster: Roster,
    /// All nodes and groups.
    pub table: Arc<Table>,
}

impl Placement {
    /// A node's role, or `None` if it does not belong to the cluster.
    pub fn role(&self, node: NodeId) -> Option<Role> {
        match self.roster.members.get(&node) {
            Some(member) if member.votes => Some(Role::Voter),
            Some(_) => Some(Role::Learner),
            None => self.table.nodes.get(&node).filter(|row| row.may_work).map(|_| Role::Worker),
        }
    }

    /// The workers, in the order of their ids.
    pub fn workers(&self) -> impl Iterator<Item = (NodeId, &NodeRow)> {
        let rows = self.table.nodes.iter().map(|(id, row)| (*id, row));
        rows.filter(|(id, _)| self.role(*id) == Some(Role::Worker))
    }

    /// The members, and the workers that run a service, each with its address and its role.
    pub fn nodes_with(&self, service: &str) -> impl Iterator<Item = (NodeId, &str, Role)> {
        let members = self.roster.members.iter();
        let members = members.map(|(id, it)| {
            (*id, &*it.address, if it.votes { Role::Voter } else { Role::Learner })
        });
        let workers = self.workers().filter(|(_, row)| row.registration.services.contains(service));
        members.chain(workers.map(|(id, row)| (id, &*row.registration.address, Role::Worker)))
    }

    /// The address of every voter, learner and worker.
    pub fn addresses(&self) -> BTreeMap<NodeId, String> {
        let members = self.roster.members.iter().map(|(id, member)| (*id, member.address.clone()));
        let workers = self.workers().map(|(id, row)| (id, row.registration.address.clone()));
        members.chain(workers).collect()
    }

    /// A node's rack. It is empty if the node names none or has not registered.
    pub fn rack(&self, node: NodeId) -> &str {
        self.table.nodes.get(&node).map_or("", |row| &row.registration.rack)
    }

    /// Whether services must move their data and work away from a node.
    pub fn is_draining(&self, node: NodeId) -> bool {
        self.table.nodes.get(&node).is_some_and(|row| row.is_draining)
    }
}

wire_format!(struct Registration {
    incarnation, address, rack, services, published, is_eligible, memory_bytes, disk_bytes, build,
});
wire_format!(struct NodeRow { registration, may_work, is_draining, changed });
wire_format!(enum Replicas { 1 => Raft, 2 => Chain { length, nodes } });
wire_format!(struct GroupRow { service, shard, replicas });
wire_format!(struct Removal { incarnation, at });
wire_format!(struct Table { version, nodes, groups, settings, promotion, removed, forgotten });
