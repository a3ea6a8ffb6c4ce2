//! The Redis lines of `quorate status`. They are omitted until Redis is used.

use std::collections::BTreeSet;

use quorate_cli::terminal::{bytes, counted};
use quorate_contracts::NodeId;
use quorate_runtime::status::names;
use quorate_server::ViewStatus;
use quorate_server::health::{Cluster, Shard, newest_chain, shards};

pub(super) fn chain(cluster: &Cluster<'_>) -> Option<String> {
    let (ViewStatus { serving, epoch, .. }, replica) = newest_chain(cluster)?;
    let order = Vec::from_iter(serving.iter().map(NodeId::to_string)).join(" -> ");
    // A node without a replica cannot report on the data.
    let data = match replica.epoch {
        0 => String::new(),
        _ => format!(", {}, {}", counted(replica.keys as u64, "key"), bytes(replica.memory_bytes)),
    };
    Some(format!("Redis chain: {order} (head to tail), epoch {epoch}{data}"))
}

pub(super) fn instances(cluster: &Cluster<'_>) -> Option<String> {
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
    let lines = Vec::from_iter(shards(cluster.answers()).into_iter().map(line));
    (!lines.is_empty()).then(|| lines.join("\n"))
}
