//! Chooses the nodes that host a guest. All members do, and a few workers, so that neither a guest's
//! processes nor its connections grow in number with the cluster.

use std::collections::{BTreeMap, BTreeSet};

use quorate_contracts::{NodeId, Random, wire_format};

use crate::Leb128;
use crate::record::Record;

/// The number of workers that are ready to run a replica of each guest.
const SPARES: usize = 3;

/// A node's attributes, from the roster and the placement table.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct NodeInfo {
    /// Whether the node holds no Raft state.
    pub is_worker: bool,
    /// Whether guests are enabled on the node.
    pub runs_guests: bool,
    /// Whether guests must leave the node.
    pub is_draining: bool,
}

/// A guest with its hosts.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Hosted {
    /// The replicated record.
    pub record: Record,
    /// The nodes that run a replica or may be asked to, in ascending order.
    pub hosts: Vec<NodeId>,
}

wire_format!(Leb128: struct Hosted { record, hosts });

/// Guests, by name.
pub type Guests = BTreeMap<String, Hosted>;

/// One member's knowledge of the nodes.
#[derive(Debug, Default)]
pub(crate) struct Hosts {
    nodes: BTreeMap<NodeId, NodeInfo>,
    /// The workers that have a link to this member.
    linked: BTreeSet<NodeId>,
    /// The nodes that are ready for each guest, by the id in its settings.
    ready: BTreeMap<u64, Vec<NodeId>>,
}

impl Hosts {
    pub(crate) fn restarted(&self) -> Self {
        Self { nodes: self.nodes.clone(), linked: self.linked.clone(), ready: BTreeMap::new() }
    }

    pub(crate) fn set_nodes(&mut self, nodes: BTreeMap<NodeId, NodeInfo>) {
        self.nodes = nodes;
        self.ready.clear();
    }

    pub(crate) fn set_linked(&mut self, node: NodeId, is_linked: bool) {
        _ = if is_linked { self.linked.insert(node) } else { self.linked.remove(&node) };
        self.ready.clear();
    }

    /// Whether the node is known not to be in the cluster. This is false until the first list of nodes
    /// arrives.
    pub(crate) fn lacks(&self, node: NodeId) -> bool {
        !self.nodes.is_empty() && !self.nodes.contains_key(&node)
    }

    pub(crate) fn is_draining(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|it| it.is_draining)
    }

    /// Whether a replica can move to the node.
    pub(crate) fn accepts(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|it| it.runs_guests && !it.is_draining)
    }

    /// Adds the hosts to each record. A node in the view always stays a host, because it would
    /// otherwise stop the replica.
    pub(crate) fn place(&mut self, records: &BTreeMap<String, Record>) -> Guests {
        let mut known = std::mem::take(&mut self.ready);
        let mut guests = Guests::new();
        for (name, record) in records {
            let id = record.spec.id;
            let ready = known.remove(&id).unwrap_or_else(|| self.choose(id));
            let in_view = record.view.members.iter().map(|member| member.node);
            let hosts: BTreeSet<_> = in_view.chain(record.target).chain(ready.clone()).collect();
            let hosts = hosts.into_iter().collect();
            guests.insert(name.clone(), Hosted { record: record.clone(), hosts });
            self.ready.insert(id, ready);
        }
        guests
    }

    /// Chooses workers by rendezvous hashing. So the voters agree without a message, and a worker that joins
    /// or leaves displaces at most one other.
    fn choose(&self, guest: u64) -> Vec<NodeId> {
        let is_ready = |node: &NodeId| self.accepts(*node) && self.nodes[node].is_worker;
        let mut workers: Vec<_> = self.linked.iter().copied().filter(is_ready).collect();
        workers.sort_by_cached_key(|node| Random::new(guest ^ node.0).next_u64());
        let members = self.nodes.iter().filter(|(_, it)| !it.is_worker && !it.is_draining);
        members.map(|(node, _)| *node).chain(workers.into_iter().take(SPARES)).collect()
    }
}
