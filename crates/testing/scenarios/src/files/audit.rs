//! Checks the contents of the disks against the committed chunk table. The checks do not rely on
//! the masters' records of where replicas are stored.

use std::collections::BTreeSet;

use quorate_contracts::NodeId;
use quorate_files::file_name;
use quorate_namespace::{ChunkId, Extent};
use quorate_sim::Cluster;

use super::deployment::Deployment;
use super::faults::Losses;
use crate::report::ensure;
use crate::simulation::Checked;

/// Returns the committed range of every chunk that a file references.
pub(super) fn committed(cluster: &Cluster, site: &Deployment) -> Vec<Extent> {
    let chunks =
        site.namespace(cluster).into_iter().flat_map(|names| names.chunks_from(ChunkId(0)));
    let used = chunks.filter(|(_, row)| row.live_bytes > 0);
    used.map(|(chunk, row)| Extent { chunk, offset: 0, length: row.length }).collect()
}

pub(super) fn holders(site: &Deployment, range: Extent) -> Vec<NodeId> {
    let holding = site.hosts.iter().filter(|(_, host)| host.has_durably(range.chunk, range.length));
    holding.map(|(node, _)| *node).collect()
}

/// Returns the chunks on a node that have the full length but fail verification.
fn damaged(cluster: &Cluster, site: &mut Deployment, node: NodeId) -> Vec<Extent> {
    let mut ranges = committed(cluster, site);
    let host = site.host(node);
    ranges.retain(|range| host.has_durably(range.chunk, range.length));
    host.unreadable(ranges)
}

/// GFS-11: checks that all data visible to readers is durable on enough servers.
pub(super) fn check_durability(cluster: &Cluster, site: &Deployment, losses: &Losses) -> Checked {
    committed(cluster, site).into_iter().try_for_each(|range| {
        let holders = holders(site, range);
        let is_safe = holders.len() + losses.wipes >= losses.replicas_min;
        ensure(is_safe, "enough durable replicas", || format!("{range:?} is only on {holders:?}"))
    })
}

/// Checks that acknowledged data still passes verification after a crash during an append.
pub(super) fn check_crashed(cluster: &Cluster, site: &mut Deployment, losses: &Losses) -> Checked {
    while let Some(node) = site.crashed.pop() {
        let mut torn = damaged(cluster, site, node);
        torn.retain(|it| {
            losses.rotten.get(&file_name(it.chunk)).is_none_or(|on| !on.contains(&node))
        });
        ensure(torn.is_empty(), "replicas stay intact", || {
            format!("{node} cannot verify {torn:?}")
        })?;
    }
    Ok(())
}

/// GFS-7: checks that every chunk has exactly the required number of replicas. Replicas on
/// unreachable or draining servers do not count. The replicas must span at least two racks if
/// possible.
pub(super) fn replication(
    cluster: &Cluster,
    site: &Deployment,
    observer: NodeId,
) -> Result<(), String> {
    let health = site
        .namespace(cluster)
        .and(site.health(cluster, observer))
        .ok_or("no master is up to date")?;
    let is_reachable = |node: &NodeId| !site.hosts[node].is_isolated;
    let staying = health.servers.iter().filter(|server| !server.draining).map(|server| server.node);
    let staying: Vec<NodeId> = staying.filter(is_reachable).collect();
    let racks = |nodes: &[NodeId]| {
        nodes.iter().map(|node| &site.hosts[node].config.rack).collect::<BTreeSet<_>>().len()
    };
    for range in committed(cluster, site) {
        let mut holders = holders(site, range);
        holders.retain(|node| staying.contains(node));
        if holders.len() != staying.len().min(3) || racks(&holders) < racks(&staying).min(2) {
            return Err(format!("{range:?} is on {holders:?} of {staying:?}; {:?}", health.census));
        }
    }
    Ok(())
}

/// GFS-6: checks that no open, sparse, damaged or unreferenced chunks remain, and that drained
/// servers are empty.
pub(super) fn check_no_leftovers(
    cluster: &Cluster,
    site: &mut Deployment,
    observer: NodeId,
) -> Result<(), String> {
    replication(cluster, site, observer)?;
    let (names, health) =
        site.namespace(cluster).zip(site.health(cluster, observer)).ok_or("no master")?;
    let mut chunks = names.chunks_from(ChunkId(0));
    if let Some(untidy) =
        chunks.find(|(_, it)| !it.sealed || it.live_bytes < (it.length / 2).into())
    {
        return Err(format!("{untidy:?} is open or sparse"));
    }
    drop(chunks);
    let ranges = committed(cluster, site);
    for server in &health.servers {
        let host = &site.hosts[&server.node];
        let kept =
            ranges.iter().filter(|it| !server.draining && host.has_durably(it.chunk, it.length));
        let kept: Vec<String> = kept.map(|range| file_name(range.chunk)).collect();
        let mut files = host.volumes.iter().flat_map(|volume| volume.names());
        if let Some(name) = files.find(|name| !kept.contains(name)) {
            return Err(format!("{} still has {name}", server.node));
        }
    }
    if health.loading || health.census.under_replicated + health.census.damaged > 0 {
        return Err(format!("{:?}", health.census));
    }
    let rotten = cluster.ids().into_iter().find(|node| !damaged(cluster, site, *node).is_empty());
    rotten.map_or(Ok(()), |node| Err(format!("{node} has a damaged replica")))
}
