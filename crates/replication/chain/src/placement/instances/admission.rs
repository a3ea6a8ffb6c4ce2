//! Places the replicas of a new or changed instance by free memory and rack.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_contracts::NodeId;
use quorate_roster::Placement;
use quorate_views::View;

use super::{ChainsRole, Instance, Instances, Shard};
use crate::placement::planner::Facts;
use crate::placement::selection::{Fitness, select};
use crate::{ChainKey, Planner};

/// A node's knowledge of the cluster, which is the input for placing replicas.
#[derive(Clone, Copy, Debug)]
pub struct Cluster<'a> {
    /// The service whose nodes can run a replica.
    pub key: ChainKey,
    /// The nodes.
    pub placement: &'a Placement,
    /// The chains' views, by name.
    pub views: &'a BTreeMap<String, View>,
    /// The nodes that are connected to this one, and this node itself.
    pub reachable: &'a BTreeSet<NodeId>,
    /// The memory that each node has for the replicas of all instances.
    pub room: &'a BTreeMap<NodeId, u64>,
}

/// Why an instance does not fit.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NoRoom {
    /// The memory that each node has left without the instance.
    pub free: BTreeMap<NodeId, u64>,
}

impl Cluster<'_> {
    /// The nodes that may get a replica.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        let Self { key, placement, .. } = *self;
        let nodes = placement.table.nodes.keys().copied();
        nodes.filter(move |node| key.can_run(placement, *node) && !placement.is_draining(*node))
    }

    /// The memory that each of those nodes has left.
    pub fn free(&self, instances: &Instances) -> BTreeMap<NodeId, u64> {
        let memory = Memory::new(self, instances);
        self.nodes().map(|it| (it, memory.room(it).saturating_sub(memory.reserved(it)))).collect()
    }

    pub(super) fn facts(&self, chain: &str) -> Facts<'_> {
        Facts { placement: self.placement, view: self.views.get(chain), reachable: self.reachable }
    }
}

/// Tracks each node's capacity and reserved memory during planning.
pub(super) struct Memory<'a> {
    room: &'a BTreeMap<NodeId, u64>,
    reserved: BTreeMap<NodeId, u64>,
}

impl<'a> Memory<'a> {
    pub(super) fn new(cluster: &Cluster<'a>, instances: &Instances) -> Self {
        Self { room: cluster.room, reserved: instances.reserved() }
    }

    fn room(&self, node: NodeId) -> u64 {
        self.room.get(&node).copied().unwrap_or(0)
    }

    fn reserved(&self, node: NodeId) -> u64 {
        self.reserved.get(&node).copied().unwrap_or(0)
    }

    fn fits(&self, node: NodeId, more_bytes: u64) -> bool {
        self.reserved(node).saturating_add(more_bytes) <= self.room(node)
    }

    /// A node's utilization after adding `more_bytes`, in billionths of its capacity.
    pub(super) fn load(&self, node: NodeId, more_bytes: u64) -> u64 {
        let bytes = u128::from(self.reserved(node)) + u128::from(more_bytes);
        let load = bytes * 1_000_000_000 / u128::from(self.room(node).max(1));
        u64::try_from(load).unwrap_or(u64::MAX)
    }

    /// Returns the best nodes for a shard. A node that is not placed yet must have room.
    pub(super) fn choose(
        &self,
        planner: &Planner,
        facts: Facts<'_>,
        instance: &Instance,
        shard: &Shard,
    ) -> BTreeSet<NodeId> {
        let bytes = instance.replica_bytes;
        let mut candidates = planner.candidates(facts, &shard.nodes);
        candidates.retain(|it| it.is_placed || self.fits(it.node, bytes));
        for it in &mut candidates {
            it.load = self.load(it.node, if it.is_placed { 0 } else { bytes });
            if shard.leaving == Some(it.node) {
                it.fitness = it.fitness.max(Fitness::Draining);
            }
        }
        select(candidates, instance.replicas as usize)
    }

    /// Assigns new nodes to a shard. The nodes that it loses keep their reservations until their replicas
    /// have left.
    pub(super) fn place(&mut self, shard: &mut Shard, nodes: BTreeSet<NodeId>, bytes: u64) {
        for node in nodes.difference(&shard.nodes) {
            self.reserved.insert(*node, self.reserved(*node).saturating_add(bytes));
        }
        shard.nodes = nodes;
    }
}

impl Instances {
    /// Adds an instance whose shards have no nodes yet, or replaces one whose replicas keep their
    /// nodes. Nothing changes if it does not fit.
    pub fn admit(
        &mut self,
        name: &str,
        mut instance: Instance,
        cluster: &Cluster<'_>,
    ) -> Result<(), NoRoom> {
        let mut others = self.clone();
        let old = others.live.remove(name);
        let free = cluster.free(&others);
        let no_room = || NoRoom { free: free.clone() };
        let mut next = others.clone();
        next.live.insert(name.into(), instance.clone());
        let mut memory = Memory::new(cluster, &next);
        let has_grown = old.as_ref().is_some_and(|it| it.replica_bytes < instance.replica_bytes);
        let mut placed = instance.shards.iter().flat_map(|shard| &shard.nodes);
        if has_grown && !placed.all(|node| memory.fits(*node, 0)) {
            return Err(no_room());
        }
        if old.is_none_or(|old| old.replicas < instance.replicas) {
            // Do not count the heads of the chains that are being replaced, because those chains will be
            // deleted.
            others.live.remove(ChainsRole::of(name).0);
            let mut primaries = others.primaries();
            add_replicas(name, &mut instance, cluster, &mut memory).ok_or_else(no_room)?;
            for shard in instance.shards.iter_mut().filter(|shard| shard.writes_min == 0) {
                begin(shard, cluster, &mut primaries);
            }
        }
        for shard in &mut instance.shards {
            shard.writes_min = shard.writes_min.min(instance.replicas);
        }
        self.live.insert(name.into(), instance);
        Ok(())
    }
}

/// Chooses the nodes of each shard. Returns `None` if a shard gets fewer replicas than the cluster has nodes
/// for.
fn add_replicas(
    name: &str,
    instance: &mut Instance,
    cluster: &Cluster<'_>,
    memory: &mut Memory<'_>,
) -> Option<()> {
    let needed = cluster.nodes().count().min(instance.replicas as usize).max(1);
    let planner = Planner::new(cluster.key, Duration::MAX);
    for number in 0..instance.shards.len() {
        let facts = cluster.facts(&instance.chain(name, number));
        let nodes = memory.choose(&planner, facts, instance, &instance.shards[number]);
        if nodes.len() < needed {
            return None;
        }
        memory.place(&mut instance.shards[number], nodes, instance.replica_bytes);
    }
    Some(())
}

/// Completes the row of a new chain. Its head is the running node with the fewest heads.
fn begin(shard: &mut Shard, cluster: &Cluster<'_>, primaries: &mut BTreeMap<NodeId, usize>) {
    let rank = |node: &NodeId| (!cluster.reachable.contains(node), primaries.get(node).copied());
    shard.primary = shard.nodes.iter().copied().min_by_key(rank).unwrap_or_default();
    shard.writes_min = shard.nodes.len().min(2) as u32;
    *primaries.entry(shard.primary).or_default() += 1;
}
