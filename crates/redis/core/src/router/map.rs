//! The slot map, and the `CLUSTER` commands that show it.
//!
//! In `CLUSTER NODES`, an address has one role. So a node that is the primary of any shard appears as a
//! primary, and any other node with a replica appears as the replica of one primary.

use std::collections::BTreeMap;

use quorate_contracts::NodeId;
use quorate_keyspace::{Args, Reply, SLOTS, Slots, slot_of};

use super::shards::ShardSet;
use super::{ClientKind, Program};
use crate::server::host_and_port;

const FIXED: &str = "Quorate places and moves whole shards itself, and divides the slots evenly. To change \
    the number of shards, use `quorate redis set NAME --shards N`";
const FIXED_VERBS: &str = "addslots addslotsrange delslots delslotsrange flushslots setslot migrateslots \
    meet forget replicate failover reset bumpepoch set-config-epoch";

/// Where the shards of an instance are, as one node knows it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SlotMap {
    /// This node.
    pub node: NodeId,
    /// The instance's id, which makes the nodes' ids differ between instances.
    pub instance: u32,
    /// A number that rises when the map changes.
    pub epoch: u64,
    /// How often new shards have replaced the instance's old ones.
    pub switches: u32,
    /// A number that changes whenever the meaning of `SCAN` cursors changes. It is 0 only at first.
    pub cursor_version: u8,
    /// The shards, in the order of their slots. There are 1 to 64.
    pub shards: Vec<ShardNodes>,
    /// The nodes' addresses for clients.
    pub addresses: BTreeMap<NodeId, String>,
    /// The programs that have asked for the map or declared their kind, if the cluster can record them.
    pub client_kinds: Option<BTreeMap<Program, ClientKind>>,
}

/// The nodes of one shard.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ShardNodes {
    /// The node that clients are sent to.
    pub primary: NodeId,
    /// The nodes with a serving replica.
    pub serving: Vec<NodeId>,
}

impl SlotMap {
    /// The [`ConnectionId::shard`](crate::ConnectionId::shard) of the links to a shard. Old shards keep theirs.
    pub fn link_number(&self, shard: usize) -> usize {
        self.switches as usize % 128 * 64 + shard
    }

    /// The node itself if it is a primary, or the primary that it appears as a replica of.
    fn primary_of(&self, node: NodeId) -> Option<NodeId> {
        let led = self.shards.iter().find(|shard| shard.primary == node);
        let shard = led.or_else(|| self.shards.iter().find(|shard| shard.serving.contains(&node)));
        shard.map(|shard| shard.primary)
    }

    fn shards_of(&self, primary: NodeId) -> impl Iterator<Item = usize> {
        (0..self.shards.len()).filter(move |shard| self.shards[*shard].primary == primary)
    }

    /// The shards that this node answers for. A node that is not in the map answers for all shards, because
    /// no cluster client asks it.
    pub(super) fn own_shards(&self) -> ShardSet {
        match self.primary_of(self.node) {
            Some(primary) => self.shards_of(primary).collect(),
            None => (0..self.shards.len()).collect(),
        }
    }

    /// The host and the port of a shard's primary, unless that is this node.
    pub(super) fn other_primary(&self, shard: usize) -> Option<(&str, &str)> {
        let primary = Some(self.shards[shard].primary).filter(|primary| *primary != self.node)?;
        Some(host_and_port(self.addresses.get(&primary)?))
    }

    fn primaries(&self) -> Vec<NodeId> {
        self.addresses
            .keys()
            .copied()
            .filter(|node| self.primary_of(*node) == Some(*node))
            .collect()
    }

    fn replicas_of(&self, primary: NodeId) -> Vec<NodeId> {
        let others = self.addresses.keys().copied().filter(|node| *node != primary);
        others.filter(|node| self.primary_of(*node) == Some(primary)).collect()
    }

    fn listed(&self) -> Vec<NodeId> {
        let nodes = self.addresses.keys().copied();
        nodes.filter(|node| *node == self.node || self.primary_of(*node).is_some()).collect()
    }

    fn id(&self, node: NodeId) -> String {
        format!("{:08x}{:032x}", self.instance, node.0)
    }

    fn address(&self, node: NodeId) -> (&str, i64) {
        let (host, port) = host_and_port(self.addresses.get(&node).map_or("", String::as_str));
        (host, port.parse().unwrap_or_default())
    }

    fn slots(&self, shard: usize) -> Slots {
        Slots::of_shard(shard, self.shards.len())
    }

    /// Answers `CLUSTER` with these arguments.
    pub(super) fn answer(&self, args: Args<'_>, reply: &mut Reply) {
        let Some((verb, args)) = args.split_first() else {
            return reply.error("ERR wrong number of arguments for 'cluster' command");
        };
        let verb = verb[..verb.len().min(32)].to_ascii_lowercase().escape_ascii().to_string();
        let own_primary = self.primary_of(self.node).unwrap_or(self.node);
        match (&*verb, args) {
            ("slots", []) => self.write_slots(reply),
            ("shards", []) => self.write_shards(reply),
            ("nodes", []) => {
                reply.verbatim(&String::from_iter(
                    self.listed().into_iter().map(|it| self.line(it) + "\n"),
                ));
            }
            ("info", []) => reply.verbatim(&self.info()),
            ("myid", []) => reply.bulk(self.id(self.node).as_bytes()),
            ("myshardid", []) => reply.bulk(self.id(own_primary).as_bytes()),
            ("keyslot", [key]) => reply.integer(slot_of(key).into()),
            ("replicas" | "slaves", [id]) => {
                match self.primaries().into_iter().find(|node| self.id(*node).as_bytes() == *id) {
                    Some(node) => {
                        reply.bulks(self.replicas_of(node).into_iter().map(|it| self.line(it)))
                    }
                    None => reply.error("ERR The specified node is not a master"),
                }
            }
            ("links", []) => reply.array(0),
            ("count-failure-reports", [_]) => reply.integer(0),
            ("saveconfig", []) => reply.ok(),
            _ if FIXED_VERBS.split(' ').any(|fixed| fixed == verb) => reply
                .error(&format!("ERR CLUSTER {} is not supported: {FIXED}", verb.to_uppercase())),
            _ => reply.error(&format!(
                "ERR unknown subcommand or wrong number of arguments for 'CLUSTER {verb}'"
            )),
        }
    }

    fn write_slots(&self, reply: &mut Reply) {
        reply.array(self.shards.len());
        for (shard, ShardNodes { primary, .. }) in self.shards.iter().enumerate() {
            let replicas = self.replicas_of(*primary);
            reply.array(3 + replicas.len());
            reply.integer(self.slots(shard).first.into());
            reply.integer(self.slots(shard).last.into());
            for node in [*primary].into_iter().chain(replicas) {
                let (host, port) = self.address(node);
                reply.array(4);
                reply.field(host).integer(port);
                reply.field(&self.id(node)).map(0);
            }
        }
    }

    fn write_shards(&self, reply: &mut Reply) {
        reply.array(self.primaries().len());
        for primary in self.primaries() {
            let slots = Vec::from_iter(self.shards_of(primary).map(|shard| self.slots(shard)));
            reply.map(2);
            reply.field("slots").array(2 * slots.len());
            slots
                .iter()
                .flat_map(|it| [it.first, it.last])
                .for_each(|slot| reply.integer(slot.into()));
            let replicas = self.replicas_of(primary);
            reply.field("nodes").array(1 + replicas.len());
            for node in [primary].into_iter().chain(replicas) {
                let (host, port) = self.address(node);
                reply.map(7);
                reply.field("id").bulk(self.id(node).as_bytes());
                reply.field("port").integer(port);
                reply.field("ip").bulk(host.as_bytes());
                reply.field("endpoint").bulk(host.as_bytes());
                reply.field("role").bulk(if node == primary { b"master" } else { b"replica" });
                reply.field("replication-offset").count(self.epoch as usize);
                reply.field("health").bulk(b"online");
            }
        }
    }

    /// A node's line in `CLUSTER NODES`. There is no port for gossip.
    fn line(&self, node: NodeId) -> String {
        let (host, port) = self.address(node);
        let myself = if node == self.node { "myself," } else { "" };
        let role = match self.primary_of(node).filter(|primary| *primary != node) {
            Some(primary) => format!("slave {}", self.id(primary)),
            None => "master -".into(),
        };
        let ranges = self.shards_of(node).map(|shard| self.slots(shard));
        let ranges = String::from_iter(ranges.map(|it| format!(" {}-{}", it.first, it.last)));
        format!(
            "{} {host}:{port}@0 {myself}{role} 0 0 {} connected{ranges}",
            self.id(node),
            self.epoch
        )
    }

    /// The reply to `CLUSTER INFO`. The state is always `ok`, because a shard that is down affects only its
    /// own keys.
    fn info(&self) -> String {
        let fields = [
            ("slots_assigned", SLOTS),
            ("slots_ok", SLOTS),
            ("slots_pfail", 0),
            ("slots_fail", 0),
            ("known_nodes", self.listed().len()),
            ("size", self.primaries().len()),
            ("current_epoch", self.epoch as usize),
            ("my_epoch", self.epoch as usize),
        ];
        let lines = fields.map(|(name, value)| format!("cluster_{name}:{value}\r\n"));
        format!("cluster_state:ok\r\n{}", lines.concat())
    }
}
