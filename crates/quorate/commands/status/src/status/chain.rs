//! The Redis section of `quorate status`. It is omitted until a client has used the Redis service.

use quorate_cli::terminal::bytes;
use quorate_server::{NodeStatus, REDIS_CHAIN, RedisState, RedisStatus, ViewStatus};

use crate::Row;

/// The newest view of the chain, and the most up-to-date replica.
fn newest(rows: &[Row]) -> Option<(&ViewStatus, &RedisStatus)> {
    let nodes = || rows.iter().filter_map(|row| row.status.as_ref());
    let views = nodes().flat_map(|node| &node.views).filter(|view| view.name == REDIS_CHAIN.name);
    let replica = nodes().map(|node| &node.services.redis).max_by_key(|it| (it.epoch, it.applied));
    views.max_by_key(|view| view.epoch).zip(replica)
}

pub(super) fn summary(rows: &[Row]) -> Option<String> {
    let (ViewStatus { serving, epoch, .. }, replica) = newest(rows)?;
    let names: Vec<_> = serving.iter().map(|node| format!("n{node}")).collect();
    let (order, keys, memory) = (names.join(" -> "), replica.keys, bytes(replica.memory_bytes));
    Some(format!("Redis chain: {order} (head to tail), epoch {epoch}, {keys} keys, {memory}"))
}

/// Whether every node with Redis enabled is serving as part of the chain. Also true if no chain
/// exists yet.
pub(super) fn has_every_node(rows: &[Row]) -> bool {
    let Some((view, _)) = newest(rows) else { return true };
    rows.iter().flat_map(|row| &row.status).all(|node| match node.services.redis.state {
        RedisState::Off => true,
        RedisState::Serving => view.serving.contains(&node.id),
        _ => false,
    })
}

pub(super) fn remarks(rows: &[Row]) -> impl Iterator<Item = String> {
    let too_short = newest(rows).and_then(|(view, replica)| {
        let (has, needs) = (view.serving.len(), replica.min_replicas);
        (has < needs).then(|| {
            format!("Redis refuses writes: they need {needs} replicas, and the chain has {has}")
        })
    });
    let members = rows.iter().filter(|row| !row.removed).filter_map(|row| row.status.as_ref());
    too_short
        .into_iter()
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
        RedisState::Off | RedisState::Unused | RedisState::Serving => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::tables::text;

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
