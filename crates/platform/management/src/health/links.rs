//! Connections that are broken between nodes that both run.

use std::collections::BTreeMap;

use quorate_contracts::NodeId;
use quorate_runtime::status::{NodeStatus, names};

use crate::health::{Cluster, Findings, Name, quorum};

/// A node's links are checked only after this uptime. By then it has had time to connect, and the
/// disconnections caused by its restart no longer count.
const SETTLED_AFTER_MS: u64 = 16_000;

const NEXT: &str = "check the routes, firewalls and MTU between these hosts";

fn settled<'a, S>(cluster: &Cluster<'a, S>) -> Vec<&'a NodeStatus<S>> {
    cluster.answers().filter(|it| it.uptime_ms >= SETTLED_AFTER_MS).collect()
}

/// Describes each broken link between two members. The key is the pair of their ids, in ascending order.
pub(crate) fn broken<S>(cluster: &Cluster<'_, S>) -> BTreeMap<(NodeId, NodeId), &'static str> {
    let settled = settled(cluster);
    let mut links = BTreeMap::new();
    for status in &settled {
        let Some(heard) = &status.hears else { continue };
        let is_peer = |it: &&&NodeStatus<S>| {
            it.id != status.id && !it.is_worker() && it.roster_version == status.roster_version
        };
        for other in settled.iter().filter(is_peer).map(|it| it.id) {
            let link = (status.id.min(other), status.id.max(other));
            if status.unsteady.contains(&other) {
                links.insert(link, "keeps breaking");
            } else if !heard.contains(&other) {
                links.entry(link).or_insert("is down");
            }
        }
    }
    links
}

pub(crate) fn examine<S>(cluster: &Cluster<'_, S>, found: &mut Findings) {
    for ((first, second), state) in broken(cluster) {
        add_link(first, second, state, found);
    }
    examine_workers(cluster, found);
    examine_silent(cluster, found);
}

fn add_link(from: NodeId, to: NodeId, state: &str, found: &mut Findings) {
    found.add_on(Name::LinkDown, to, [&format!("{from}'s link to "), &format!(" {state}")], NEXT);
}

fn examine_workers<S>(cluster: &Cluster<'_, S>, found: &mut Findings) {
    let settled = settled(cluster);
    let voters = quorum::voters(cluster);
    // `hosts` reports a worker that has no link at all.
    for worker in settled.iter().filter(|it| it.is_worker() && !it.links.is_empty()) {
        let running = settled.iter().map(|it| it.id).filter(|id| voters.contains(id));
        for voter in running.filter(|id| !worker.links.contains(id)) {
            add_link(voter, worker.id, "is down", found);
        }
    }
}

fn examine_silent<S>(cluster: &Cluster<'_, S>, found: &mut Findings) {
    let settled = settled(cluster);
    let silent = cluster.nodes.iter().filter(|node| !node.is_removed && node.status.is_none());
    for id in silent.filter_map(|node| node.id) {
        let notices = |it: &&&NodeStatus<S>| {
            it.hears.iter().flatten().chain(&it.links).chain(&it.unsteady).any(|it| *it == id)
        };
        let listeners = Vec::from_iter(settled.iter().filter(notices).map(|it| it.id));
        if !listeners.is_empty() {
            let cause = format!(
                "the status of {id} does not arrive, although it connects to {}: a link is down \
                 or drops large packets, or the node is overloaded",
                names(&listeners)
            );
            found.add(Name::LinkDown, cause, NEXT);
        }
    }
}
