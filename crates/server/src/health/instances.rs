//! The replicas of named Redis instances.

use std::collections::{BTreeMap, BTreeSet};

use quorate_contracts::NodeId;

use super::{ChainOutage, Cluster, Findings, Name};
use crate::{NodeStatus, RedisReplicaStatus, RedisState};

const GROW_FROM_PERCENT: u64 = 90;

/// The replicas of one shard, by the nodes that have answered.
pub struct Shard<'a>(BTreeMap<NodeId, &'a RedisReplicaStatus>);

impl<'a> Shard<'a> {
    /// The replicas that serve, with their nodes.
    pub fn serving(&self) -> impl Iterator<Item = (NodeId, &'a RedisReplicaStatus)> {
        let serves = |state| matches!(state, RedisState::Serving | RedisState::Leaving);
        self.0.iter().filter(move |(_, it)| serves(it.state)).map(|(id, it)| (*id, *it))
    }

    /// The most up-to-date replica that serves.
    pub fn newest(&self) -> Option<&'a RedisReplicaStatus> {
        self.serving().map(|(_, it)| it).max_by_key(|it| (it.epoch, it.applied))
    }

    /// Whether a replica serves, and accepts writes.
    pub fn takes_writes(&self) -> bool {
        self.newest().is_some_and(|it| it.writes_refused.is_none())
    }

    /// The nodes on which a replica is placed, but does not serve.
    pub fn missing(&self) -> impl Iterator<Item = NodeId> {
        let placed =
            BTreeSet::from_iter(self.0.values().flat_map(|it| it.row.placed.iter().copied()));
        placed.into_iter().filter(|id| self.serving().all(|(serving, _)| serving != *id))
    }
}

/// The shards that have a replica on these nodes, by the names of their instances.
pub fn shards<'a>(
    nodes: impl Iterator<Item = &'a NodeStatus>,
) -> BTreeMap<&'a str, Vec<Shard<'a>>> {
    let mut replicas: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
    for node in nodes {
        for replica in node.services.redis.instances.iter().filter(|it| !it.standby) {
            replicas
                .entry((replica.instance.as_str(), replica.shard))
                .or_default()
                .insert(node.id, replica);
        }
    }
    let mut instances: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for ((name, _), replicas) in replicas {
        instances.entry(name).or_default().push(Shard(replicas));
    }
    instances
}

pub(super) fn examine(cluster: &Cluster<'_>, found: &mut Findings) {
    let chains = cluster.answers().flat_map(|node| &node.services.redis.instance_chains);
    let mut unserved = BTreeSet::from_iter(chains);
    let mut missing = BTreeMap::<NodeId, BTreeSet<&str>>::new();
    for (name, shards) in shards(cluster.answers()) {
        examine_memory(name, &shards, found);
        for shard in shards {
            shard.missing().for_each(|id| _ = missing.entry(id).or_default().insert(name));
            let Some(replica) = shard.newest() else { continue };
            // A replica that is leaving has only its files, and answers no client.
            if shard.serving().any(|(_, it)| it.state == RedisState::Serving) {
                unserved.remove(&replica.chain);
            }
            let spare = shard.serving().count().saturating_sub(replica.min_replicas.max(1));
            found.limit(spare, format!("the Redis instance {name}"));
            if let Some(cause) = &replica.writes_refused {
                let cause = format!("{} refuses writes: {cause}", replica.chain);
                found.add(Name::WritesRefused, cause, "`quorate redis list` shows the instance");
            }
        }
    }
    for chain in unserved {
        let cause = format!("{chain} has no replica that serves, so its keys are unavailable");
        let outage = ChainOutage::find(cluster.answers(), chain);
        let next = outage.map_or("start its nodes".into(), |it| it.advice());
        found.add(Name::DataUnavailable, cause, next);
        found.limit(0, chain);
    }
    for (id, instances) in missing {
        let instances = Vec::from_iter(instances).join(", ");
        let before = format!("a Redis replica of {instances} does not serve on ");
        let next = "start that node; another one replaces it if it has room";
        found.add_on(Name::RedundancyLow, id, [&before, ""], next);
    }
}

/// Reports an instance that will soon refuse writes for lack of memory. One with an eviction policy is
/// expected to be full.
fn examine_memory(name: &str, shards: &[Shard<'_>], found: &mut Findings) {
    let replicas =
        shards.iter().filter_map(Shard::newest).filter(|it| !it.evicts && it.maxmemory > 0);
    let fullest =
        replicas.max_by_key(|it| it.memory_bytes).filter(|it| it.writes_refused.is_none());
    let Some(RedisReplicaStatus { memory_bytes, maxmemory, .. }) = fullest else { return };
    let percent = 100 * memory_bytes / maxmemory;
    if percent >= GROW_FROM_PERCENT {
        let doubled_mib = (2 * maxmemory * shards.len() as u64).div_ceil(1 << 20);
        let next = format!(
            "`quorate redis set {name} --maxmemory {doubled_mib}M` doubles it; add `--shards {}` to spread it over more nodes",
            2 * shards.len()
        );
        found.add(
            Name::NearlyFull,
            format!("the Redis instance {name} has used {percent} % of a shard's memory"),
            next,
        );
    }
}
