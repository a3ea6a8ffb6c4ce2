//! Health rules for the chain of the default Redis instance. The chain does not exist until a client has used
//! it.

use quorate_contracts::NodeId;

use super::{ChainOutage, Cluster, Findings, Name};
use crate::{NodeStatus, REDIS_CHAIN, RedisState, RedisStatus, ViewStatus};

/// The newest view of the chain, and the most up-to-date replica.
pub fn newest<'a>(cluster: &Cluster<'a>) -> Option<(&'a ViewStatus, &'a RedisStatus)> {
    let views = cluster.answers().flat_map(|node| &node.views);
    let view = views.filter(|view| view.name == REDIS_CHAIN.name).max_by_key(|view| view.epoch);
    let rank = |it: &&RedisStatus| (it.epoch, it.applied, it.state != RedisState::Off);
    view.zip(cluster.answers().map(|node| &node.services.redis).max_by_key(rank))
}

pub(super) fn examine(cluster: &Cluster<'_>, found: &mut Findings) {
    cluster.answers().for_each(|node| examine_replica(node, found));
    let Some((view, replica)) = newest(cluster) else { return };
    let has = view.serving.len();
    let needs = replica.min_replicas;
    if has < needs {
        let cause =
            format!("Redis refuses writes: they need {needs} replicas, and the chain has {has}");
        found.add(Name::WritesRefused, cause, "start its nodes, or add a worker");
    }
    let running = view.serving.iter().filter_map(|id| cluster.answer_of(*id));
    let states = Vec::from_iter(running.map(|node| node.services.redis.state));
    if let Some(outage) = ChainOutage::find(cluster.answers(), REDIS_CHAIN.name)
        && (states.is_empty() || states.contains(&RedisState::Joining))
    {
        let cause = "Redis has no replica that serves, so its keys are unavailable";
        found.add(Name::DataUnavailable, cause, outage.advice());
        found.limit(0, "Redis");
    }
    found.limit(states.len().saturating_sub(needs.max(1)), "Redis");
    // If the chain has no row in the placement table, there is a replica on every node with Redis.
    let is_behind = |node: &&NodeStatus| match node.services.redis.state {
        RedisState::Serving => !view.serving.contains(&node.id),
        state => state == RedisState::Unused,
    };
    let behind = cluster.answers().filter(is_behind).map(|node| node.id);
    let missing = replica.row.placed.iter().copied().filter(|id| !view.serving.contains(id));
    let is_explained = |id: &NodeId| cluster.answer_of(*id).is_some_and(|it| trouble(it).is_some());
    for id in missing.chain(behind).filter(|id| !is_explained(id)) {
        let next = "start that node; another one replaces it if there is one";
        found.add_on(Name::RedundancyLow, id, ["the Redis replica on ", " does not serve"], next);
    }
}

fn examine_replica(node: &NodeStatus, found: &mut Findings) {
    if let Some((name, state, next)) = trouble(node) {
        found.add(name, format!("{} {state}", node.id), next);
    }
}

fn trouble(node: &NodeStatus) -> Option<(Name, &'static str, &'static str)> {
    Some(match node.services.redis.state {
        RedisState::Failed => (
            Name::ComponentDown,
            "has stopped serving Redis",
            "the node keeps restarting it, and its log says why",
        ),
        RedisState::NoLease => (
            Name::RedundancyLow,
            "has no lease for Redis",
            "it serves again once it reaches a majority of the members",
        ),
        RedisState::Joining => (
            Name::RedundancyLow,
            "is joining the Redis chain",
            "it serves once it has copied the data",
        ),
        _ => return None,
    })
}
