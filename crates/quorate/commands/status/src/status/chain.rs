//! The Redis section of `quorate status`. It is omitted until a client has used the Redis service.

use quorate_cli::terminal::bytes;
use quorate_server::{NodeStatus, REDIS_CHAIN, RedisState, RedisStatus, ViewStatus};

use crate::Row;

/// The newest view of the chain, and the most up-to-date replica.
fn newest(rows: &[Row]) -> Option<(&ViewStatus, &RedisStatus)> {
    let nodes = || rows.iter().filter_map(|row| row.status.as_ref());
    let views = nodes().flat_map(|node| &node.views).filter(|view| view.name == REDIS_CHAIN.name);
    let rank = |it: &&RedisStatus| (it.epoch, it.applied, it.state != RedisState::Off);
    let replica = nodes().map(|node| &node.services.redis).max_by_key(rank);
    views.max_by_key(|view| view.epoch).zip(replica)
}

pub(super) fn summary(rows: &[Row]) -> Option<String> {
    let (ViewStatus { serving, epoch, .. }, replica) = newest(rows)?;
    let names: Vec<_> = serving.iter().map(|node| format!("n{node}")).collect();
    let (order, keys, memory) = (names.join(" -> "), replica.keys, bytes(replica.memory_bytes));
    // A node without a replica does not know the data.
    let data = if replica.epoch > 0 { format!(", {keys} keys, {memory}") } else { String::new() };
    Some(format!("Redis chain: {order} (head to tail), epoch {epoch}{data}"))
}

/// Whether all nodes on which the chain is placed serve in it. A cluster without a row has a replica
/// on every node with Redis. Also true if no chain exists yet.
pub(super) fn has_every_node(rows: &[Row]) -> bool {
    let Some((view, _)) = newest(rows) else { return true };
    let mut nodes = rows.iter().flat_map(|row| &row.status);
    missing(rows).is_empty()
        && nodes.all(|node| match node.services.redis.state {
            RedisState::Off | RedisState::Gateway | RedisState::Leaving => true,
            RedisState::Serving => view.serving.contains(&node.id),
            _ => false,
        })
}

/// The nodes on which a replica is placed, but does not serve.
fn missing(rows: &[Row]) -> Vec<u64> {
    let Some((view, replica)) = newest(rows) else { return Vec::new() };
    replica.row.placed.iter().copied().filter(|node| !view.serving.contains(node)).collect()
}

pub(super) fn remarks(rows: &[Row]) -> impl Iterator<Item = String> {
    let too_short = newest(rows).and_then(|(view, replica)| {
        let (has, needs) = (view.serving.len(), replica.min_replicas);
        (has < needs).then(|| {
            format!("Redis refuses writes: they need {needs} replicas, and the chain has {has}")
        })
    });
    let members = rows.iter().filter(|row| !row.removed).filter_map(|row| row.status.as_ref());
    // A node that answers tells its own trouble.
    let is_silent = move |id: &u64| rows.iter().flat_map(|row| &row.status).all(|it| it.id != *id);
    let absent = missing(rows).into_iter().filter(is_silent).map(|id| {
        format!("the Redis replica on n{id} does not serve: start that node, or another one replaces it if there is one")
    });
    too_short
        .into_iter()
        .chain(absent)
        .chain(members.filter_map(|node| Some(format!("n{} {}", node.id, trouble(node)?))))
}

/// Returns the reason why a node that should be serving Redis is not doing so.
pub(super) fn trouble(node: &NodeStatus) -> Option<&'static str> {
    match node.services.redis.state {
        RedisState::Failed => {
            Some("has stopped serving Redis: its log says why. The node keeps restarting it")
        }
        RedisState::NoLease => Some(
            "has no lease for Redis: it serves again once it reaches a majority of the members",
        ),
        RedisState::Joining => {
            Some("is joining the Redis chain: it serves once it has copied the data")
        }
        RedisState::Off
        | RedisState::Unused
        | RedisState::Serving
        | RedisState::Gateway
        | RedisState::Leaving => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::tables::text;

    #[test]
    fn only_the_placed_nodes_must_serve() {
        let rows = |serving: &[u64]| {
            let mut status = NodeStatus { id: 1, ..NodeStatus::default() };
            let (name, serving) = (REDIS_CHAIN.name.into(), serving.to_vec());
            status.views = vec![ViewStatus { name, serving, ..ViewStatus::default() }];
            status.services.redis.state = RedisState::Gateway;
            status.services.redis.row.placed = vec![2, 7, 8];
            [Row { status: Some(status), ..Row::default() }]
        };
        assert!(has_every_node(&rows(&[7, 2, 8])) && remarks(&rows(&[7, 2, 8])).count() == 0);
        assert!(!has_every_node(&rows(&[7, 2])));
        assert!(remarks(&rows(&[7, 2])).any(|it| it.contains("replica on n8 does not serve")));
    }

    #[test]
    fn a_replica_that_does_not_serve_needs_attention() {
        for (state, remark) in [
            (RedisState::Failed, Some("n1 has stopped serving Redis")),
            (RedisState::NoLease, Some("n1 has no lease")),
            (RedisState::Unused, None),
        ] {
            let mut status = NodeStatus { id: 1, ..NodeStatus::default() };
            status.services.redis.state = state;
            let text = text(&[Row { status: Some(status), ..Row::default() }], false);
            assert_eq!(text.contains(remark.unwrap_or("Redis")), remark.is_some(), "{text}");
        }
    }
}
