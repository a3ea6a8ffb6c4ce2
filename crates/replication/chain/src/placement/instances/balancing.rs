//! Balances memory and chain heads across the nodes. Each step lowers the higher load of two nodes by more
//! than it raises the lower, so balancing terminates. A node takes part in one step at a time.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use quorate_contracts::NodeId;

use super::admission::Memory;
use super::{ChainsRole, Cluster, Instance, Instances, Shard};
use crate::Planner;

/// Hysteresis: a replica moves only if its new node's load would be lower than the old node's by `1 / MARGIN`
/// of that load. A node's capacity varies with the other services' data, and that must not move replicas back
/// and forth.
const MARGIN: u64 = 9;

/// Whether exactly the placed nodes serve, and all of them are up.
fn is_whole(shard: &Shard, cluster: &Cluster<'_>) -> bool {
    shard.nodes == BTreeSet::from_iter(shard.serving.iter().copied())
        && shard.nodes.is_subset(cluster.reachable)
}

/// The instances that may be balanced. One that is being resharded is excluded, because a move would fail
/// both the current attempt and the next.
fn movable(instances: &mut Instances) -> impl Iterator<Item = (&String, &mut Instance)> {
    instances.live.iter_mut().filter(|(key, it)| {
        ChainsRole::of(key).1 == ChainsRole::Current
            && !it.resharding.is_changing
            && !it.is_first_chain(key)
    })
}

/// Begins to move one replica off each node that is too full.
pub(super) fn move_replicas(
    instances: &mut Instances,
    cluster: &Cluster<'_>,
    planners: &BTreeMap<String, Planner>,
) {
    let mut memory = Memory::new(cluster, instances);
    let mut busy = BTreeSet::new();
    let mut fullest = Vec::from_iter(instances.reserved().into_keys());
    fullest.sort_by_key(|node| Reverse(memory.load(*node, 0)));
    for from in fullest {
        for (name, instance) in movable(instances) {
            for number in 0..instance.shards.len() {
                let chain = instance.chain(name, number);
                let shard = &instance.shards[number];
                if busy.contains(&from) || !shard.nodes.contains(&from) || !is_whole(shard, cluster)
                {
                    continue;
                }
                let mut moved = Shard { leaving: Some(from), ..shard.clone() };
                let nodes =
                    memory.choose(&planners[&chain], cluster.facts(&chain), instance, &moved);
                let Some(&to) = nodes.difference(&shard.nodes).next() else { continue };
                if !busy.contains(&to) && is_better(&memory, cluster, instance, shard, from, to) {
                    memory.place(&mut moved, nodes, instance.replica_bytes);
                    instance.shards[number] = moved;
                    busy.extend([from, to]);
                }
            }
        }
    }
}

/// Whether a move evens out the memory, and keeps the shard in as many racks.
fn is_better(
    memory: &Memory<'_>,
    cluster: &Cluster<'_>,
    instance: &Instance,
    shard: &Shard,
    from: NodeId,
    to: NodeId,
) -> bool {
    let others_in_rack = |node| {
        let rack = cluster.placement.rack(node);
        let others = shard.nodes.iter().filter(|other| **other != from && !rack.is_empty());
        others.filter(|other| cluster.placement.rack(**other) == rack).count()
    };
    let load = memory.load(from, 0);
    others_in_rack(to) <= others_in_rack(from)
        && memory.load(to, instance.replica_bytes) < load - load / MARGIN
}

/// Asks a head to step down if its node has at least two more heads than another node of the chain. At least
/// two replicas must remain while it rejoins.
pub(super) fn move_heads(instances: &mut Instances, cluster: &Cluster<'_>) {
    let counts = instances.primaries();
    let heads = |node: &NodeId| counts.get(node).copied().unwrap_or(0);
    let mut busy = BTreeSet::new();
    for (name, instance) in movable(instances) {
        for number in 0..instance.shards.len() {
            let view = cluster.views.get(&instance.chain(name, number));
            let shard = &mut instance.shards[number];
            let [head, next, _, ..] = shard.serving[..] else { continue };
            let is_uneven = shard.serving.iter().any(|node| heads(node) + 2 <= heads(&head));
            if is_uneven && is_whole(shard, cluster) && busy.is_disjoint(&[head, next].into()) {
                shard.step_down = view.map(|view| view.epoch);
                busy.extend([head, next]);
            }
        }
    }
}
