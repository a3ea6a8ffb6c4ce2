//! What the nodes report about named Redis instances, for `quorate status` and `quorate redis`.

use std::collections::{BTreeMap, BTreeSet};

use quorate_cli::terminal::{bytes, counted};
use quorate_server::{NodeStatus, RedisReplicaStatus, RedisState};

use super::workers::names;
use crate::Row;

/// The replicas of one shard, by the nodes that have answered.
pub(crate) struct Shard<'a>(BTreeMap<u64, &'a RedisReplicaStatus>);

impl<'a> Shard<'a> {
    fn serving(&self) -> impl Iterator<Item = (u64, &'a RedisReplicaStatus)> {
        let serves = |state| matches!(state, RedisState::Serving | RedisState::Leaving);
        self.0.iter().filter(move |(_, it)| serves(it.state)).map(|(id, it)| (*id, *it))
    }

    /// The most up-to-date replica that serves.
    pub(crate) fn newest(&self) -> Option<&'a RedisReplicaStatus> {
        self.serving().map(|(_, it)| it).max_by_key(|it| (it.epoch, it.applied))
    }

    pub(crate) fn takes_writes(&self) -> bool {
        self.newest().is_some_and(|it| it.writes_refused.is_none())
    }

    /// The nodes on which a replica is placed, but does not serve.
    pub(crate) fn missing(&self) -> impl Iterator<Item = u64> {
        let placed =
            BTreeSet::from_iter(self.0.values().flat_map(|it| it.row.placed.iter().copied()));
        placed.into_iter().filter(|id| self.serving().all(|(serving, _)| serving != *id))
    }
}

/// The shards that have a replica on these nodes, by the names of their instances.
pub(crate) fn shards<'a>(
    nodes: impl Iterator<Item = &'a NodeStatus>,
) -> BTreeMap<&'a str, Vec<Shard<'a>>> {
    let mut replicas: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
    for node in nodes {
        for replica in &node.services.redis.instances {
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

fn nodes(rows: &[Row]) -> impl Iterator<Item = &NodeStatus> {
    rows.iter().filter(|row| !row.removed).flat_map(|row| &row.status)
}

pub(super) fn summary(rows: &[Row]) -> Option<String> {
    let line = |(name, shards): (&str, Vec<Shard<'_>>)| {
        let newest = || shards.iter().filter_map(Shard::newest);
        let keys = counted(newest().map(|it| it.keys as u64).sum(), "key");
        let used = bytes(newest().map(|it| it.memory_bytes).sum());
        let most = bytes(newest().map(|it| it.maxmemory).sum());
        let holders =
            BTreeSet::from_iter(shards.iter().flat_map(|it| it.serving().map(|(id, _)| id)));
        let place = match shards.len() as u64 {
            _ if holders.is_empty() => return format!("Redis instance {name}: no replica serves"),
            1 => format!("on {}", names(&Vec::from_iter(holders))),
            count => {
                format!("{} on {}", counted(count, "shard"), counted(holders.len() as u64, "node"))
            }
        };
        format!("Redis instance {name}: {keys}, {used} of {most}, {place}")
    };
    let lines = Vec::from_iter(shards(nodes(rows)).into_iter().map(line));
    (!lines.is_empty()).then(|| lines.join("\n"))
}

/// What needs attention.
pub(super) fn remarks(rows: &[Row]) -> Vec<String> {
    let mut chains =
        BTreeSet::from_iter(nodes(rows).flat_map(|node| &node.services.redis.instance_chains));
    let (mut remarks, mut missing) = (Vec::new(), BTreeMap::<u64, BTreeSet<&str>>::new());
    for (name, shards) in shards(nodes(rows)) {
        for shard in shards {
            shard.missing().for_each(|id| _ = missing.entry(id).or_default().insert(name));
            let Some(replica) = shard.newest() else { continue };
            chains.remove(&replica.chain);
            let refusal = replica.writes_refused.as_ref();
            remarks
                .extend(refusal.map(|cause| format!("{} refuses writes: {cause}", replica.chain)));
        }
    }
    let down = |chain| {
        format!("{chain} has no replica that serves, so its keys are unavailable: start its nodes")
    };
    remarks.extend(chains.into_iter().map(down));
    remarks.extend(missing.into_iter().map(|(id, instances)| {
        format!(
            "a Redis replica of {} does not serve on n{id}",
            Vec::from_iter(instances).join(", ")
        )
    }));
    remarks
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A node with a replica of the first of two shards, which is placed on n1 and n2.
    fn row(id: u64, state: RedisState, chains: &[&str]) -> Row {
        let (instance, chain) = ("shop".into(), "first".into());
        let mut replica =
            RedisReplicaStatus { instance, chain, state, keys: 5, ..RedisReplicaStatus::default() };
        replica.row.placed = vec![1, 2];
        let mut status = NodeStatus { id, ..NodeStatus::default() };
        status.services.redis.instances.push(replica);
        status.services.redis.instance_chains = chains.iter().map(|it| it.to_string()).collect();
        Row { status: Some(status), ..Row::default() }
    }

    #[test]
    fn a_missing_replica_and_a_shard_that_is_down_need_attention() {
        let both = |second, chains| [row(1, RedisState::Serving, chains), row(2, second, chains)];
        let healthy = both(RedisState::Serving, &["first"]);
        assert!(summary(&healthy).unwrap().starts_with("Redis instance shop: 5 keys"));
        assert_eq!(remarks(&healthy), [""; 0]);
        assert_eq!(
            remarks(&both(RedisState::Joining, &["first"])),
            ["a Redis replica of shop does not serve on n2"]
        );
        assert!(
            remarks(&both(RedisState::Serving, &["first", "second"]))[0]
                .starts_with("second has no replica")
        );
    }
}
