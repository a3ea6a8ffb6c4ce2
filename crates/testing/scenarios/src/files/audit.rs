//! Checks the contents of the disks against the committed chunk table. The checks do not rely on
//! the masters' records of where replicas are stored.

use std::collections::BTreeSet;

use quorate_contracts::NodeId;
use quorate_files::file_name;
use quorate_namespace::{ChunkId, Extent, Stripe, StripeState};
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

fn stripes(cluster: &Cluster, site: &Deployment, chunk: ChunkId) -> Vec<Stripe> {
    site.namespace(cluster).into_iter().flat_map(|names| names.stripes_of(chunk)).collect()
}

pub(super) fn current_stripe(
    cluster: &Cluster,
    site: &Deployment,
    chunk: ChunkId,
) -> Option<Stripe> {
    stripes(cluster, site, chunk).into_iter().find(|it| it.state == StripeState::Current)
}

pub(super) fn fragments(stripe: &Stripe) -> Vec<Extent> {
    stripe
        .fragments()
        .map(|chunk| Extent { chunk, offset: 0, length: stripe.fragment_bytes() })
        .collect()
}

/// The files that the chunks should have: the fragments of their current stripes, or else copies.
fn wanted_files(cluster: &Cluster, site: &Deployment) -> Vec<Extent> {
    let files = |range: Extent| {
        current_stripe(cluster, site, range.chunk).map_or(vec![range], |it| fragments(&it))
    };
    committed(cluster, site).into_iter().flat_map(files).collect()
}

/// Whether a stripe is readable after the loss of any `losses` hosts, given each fragment's holders.
fn survives(holders: &[Vec<NodeId>], data: usize, losses: usize) -> bool {
    let without = |lost: &NodeId| {
        let rest = |nodes: &Vec<NodeId>| nodes.iter().copied().filter(|it| it != lost).collect();
        Vec::from_iter(holders.iter().map(rest))
    };
    let left = holders.iter().filter(|nodes| !nodes.is_empty()).count();
    let nodes = BTreeSet::from_iter(holders.iter().flatten());
    // If no host has two fragments, each loss takes at most one.
    let is_plain = nodes.len() == holders.iter().map(Vec::len).sum::<usize>();
    (is_plain && left >= data + losses)
        || (left >= data
            && (losses == 0 || nodes.iter().all(|it| survives(&without(it), data, losses - 1))))
}

/// Whether a chunk, as replicas or as a stripe, survives as many host failures as `copies` replicas would.
/// Only the hosts for which `counts` is true are considered.
pub(super) fn is_as_safe_as(
    copies: usize,
    (cluster, site): (&Cluster, &Deployment),
    range: Extent,
    counts: impl Fn(NodeId) -> bool,
) -> bool {
    let holders = |range| Vec::from_iter(holders(site, range).into_iter().filter(|it| counts(*it)));
    let is_safe = |stripe: &Stripe| {
        let all = Vec::from_iter(fragments(stripe).into_iter().map(holders));
        stripe.state != StripeState::Open && survives(&all, stripe.layout.data.into(), copies - 1)
    };
    holders(range).len() >= copies || stripes(cluster, site, range.chunk).iter().any(is_safe)
}

/// Describes where the files of a chunk are, for a failure report.
pub(super) fn describe(cluster: &Cluster, site: &Deployment, range: Extent) -> String {
    let mut text = format!("{range:?} is on {:?}", holders(site, range));
    for stripe in stripes(cluster, site, range.chunk) {
        let all = Vec::from_iter(fragments(&stripe).into_iter().map(|it| holders(site, it)));
        text += &format!(
            ", its {:?} stripe {} of {} on {all:?}",
            stripe.state, stripe.first, stripe.layout
        );
    }
    text
}

/// Returns the files on a node that have the full length but fail verification.
fn damaged(cluster: &Cluster, site: &mut Deployment, node: NodeId) -> Vec<Extent> {
    let mut ranges = wanted_files(cluster, site);
    let host = site.host(node);
    ranges.retain(|range| host.has_durably(range.chunk, range.length));
    host.unreadable(ranges)
}

/// GFS-11: checks that all data visible to readers is durable on enough servers.
pub(super) fn check_durability(cluster: &Cluster, site: &Deployment, losses: &Losses) -> Checked {
    committed(cluster, site).into_iter().try_for_each(|range| {
        let is_safe =
            is_as_safe_as(losses.replicas_min - losses.wipes, (cluster, site), range, |_| true);
        ensure(is_safe, "enough durable replicas", || describe(cluster, site, range))
    })
}

/// Checks that acknowledged data still passes verification after a crash during an append.
pub(super) fn check_crashed(cluster: &Cluster, site: &mut Deployment, losses: &Losses) -> Checked {
    while let Some(node) = site.crashed.pop() {
        let mut torn = damaged(cluster, site, node);
        torn.retain(|it| losses.rotten.get(&it.chunk).is_none_or(|on| !on.contains(&node)));
        ensure(torn.is_empty(), "replicas stay intact", || {
            format!("{node} cannot verify {torn:?}")
        })?;
    }
    Ok(())
}

/// GFS-7: checks that every chunk has exactly the required number of replicas. Replicas on
/// unreachable or draining servers do not count. The replicas must span at least two racks if
/// possible. A stripe needs one server for each fragment, and while all are reachable, it must survive a rack.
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
    let holders =
        |range| Vec::from_iter(holders(site, range).into_iter().filter(|it| staying.contains(it)));
    let has_racks = racks(&staying) > 1 && site.hosts.keys().all(is_reachable);
    for range in committed(cluster, site) {
        let is_right = match current_stripe(cluster, site, range.chunk) {
            None => {
                let holders = holders(range);
                holders.len() == staying.len().min(3) && racks(&holders) >= racks(&staying).min(2)
            }
            Some(stripe) => {
                let all = Vec::from_iter(fragments(&stripe).into_iter().map(holders));
                let nodes = BTreeSet::from_iter(all.iter().flatten());
                let rack = |node: &NodeId| &site.hosts[node].config.rack;
                let in_rack = |node| nodes.iter().filter(|it| rack(it) == rack(node)).count();
                all.iter().all(|it| it.len() == 1)
                    && nodes.len() == all.len()
                    && (!has_racks
                        || nodes.iter().all(|it| in_rack(it) <= stripe.layout.parity.into()))
            }
        };
        if !is_right {
            return Err(format!(
                "{}, of {staying:?}; {:?}",
                describe(cluster, site, range),
                health.census
            ));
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
    let is_old = |it: &Stripe| it.state != StripeState::Current || names.chunk(it.chunk).is_none();
    if let Some(stripe) = names.stripes_from(ChunkId(0)).find(is_old) {
        return Err(format!("{stripe:?} is left"));
    }
    if let Some(space) = health.space.as_ref().filter(|it| it.census.backlog > 0) {
        return Err(format!("conversions are left: {space:?}"));
    }
    let ranges = wanted_files(cluster, site);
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

/// Checks that no chunk has bytes that no file refers to.
pub(super) fn check_erased(cluster: &Cluster, site: &Deployment) -> Result<(), String> {
    let names = site.namespace(cluster).ok_or("no master")?;
    let has_dead_bytes = |range: &Extent| {
        let longer = Extent { length: range.length + 1, ..*range };
        !names.is_fully_used(range.chunk) || !holders(site, longer).is_empty()
    };
    let found = committed(cluster, site).into_iter().find(has_dead_bytes);
    found.map_or(Ok(()), |range| {
        let longer = holders(site, Extent { length: range.length + 1, ..range });
        let is_noted = names.may_have_dead_bytes(range.chunk);
        let found = describe(cluster, site, range);
        Err(format!("{found}; it is longer on {longer:?}; its dead bytes are noted: {is_noted}"))
    })
}
