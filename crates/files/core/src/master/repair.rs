//! Builds the leader's instructions for a chunkserver, and tracks repair progress (GFS-7).
//!
//! Repair is pull-based: the leader answers each heartbeat with the most urgent chunks that the
//! sender can copy. A lost server's chunks are therefore spread over all other servers, and faster
//! servers copy more of them.

use std::time::Duration;

use quorate_contracts::{NodeId, Random, Time};
use quorate_namespace::ChunkId;
use std::collections::BTreeSet;

use super::chunk_health::{ChunkHealth, IMBALANCE, Need};
use super::server::Server;
use super::sweep::ClusterState;
use super::work::WorkList;
use crate::heartbeat::CopyOrder;

/// The maximum number of work list entries examined per heartbeat.
pub(super) const EXAMINED_MAX: usize = 512;
/// Every server with little data examines moves, so it examines fewer.
const MOVES_EXAMINED_MAX: usize = 32;

/// Whether a server can delete its replica of a chunk safely.
pub(super) fn can_delete(
    cluster: &ClusterState<'_>,
    id: ChunkId,
    server: &Server,
    term: u64,
) -> bool {
    let is_fenced = |other: &Server| other.last.obeyed.term == term && other.last.complete;
    // A server forgets its fencing token when it restarts. Delay deletions until a deposed leader
    // has had time to notice that it lost leadership.
    let is_steady = cluster.now.since(server.since) >= cluster.config.stale_after;
    // A drain can lower the number of wanted replicas to one. That one must not be on a server that failed just
    // before the drain, and still counts as live.
    let is_recent = |other: &Server| !server.draining || other.heard > server.changed;
    let is_trusted = |other: &Server| other.is_live() && is_fenced(other) && is_recent(other);
    let is_surplus =
        |health: ChunkHealth<'_>| is_steady && health.can_spare(server.node, is_trusted);
    cluster.is_orphan(id) || cluster.health(id).is_some_and(is_surplus)
}

/// Asserts that a replica's deletion loses no data. Either the chunk has been freed, or it is
/// sealed and has a complete replica on another server that follows the leader of `term`.
pub(super) fn check_deletion(cluster: &ClusterState<'_>, id: ChunkId, node: NodeId, term: u64) {
    let next = cluster.names.next_chunk_id();
    assert!(
        id < next,
        "Safe deletion: the master knows only the chunks below {next}, and {node} would delete {id}"
    );
    let Some(chunk) = cluster.names.chunk(id) else { return };
    assert!(chunk.sealed, "Safe deletion: {id} must be sealed before {node} deletes it");
    let mut others = cluster.servers.holders(id).filter(|(other, _)| other.node != node);
    assert!(
        others
            .any(|(other, it)| other.is_complete(id, chunk, it) && other.last.obeyed.term == term),
        "Safe deletion: {id} needs a complete replica besides the one on {node} in term {term}"
    );
}

/// Chooses the next chunk that a server should copy, subject to the per-server and cluster-wide
/// limits. The flag says whether the copy only evens out disk usage.
pub(super) fn next_copy(
    cluster: &ClusterState<'_>,
    work: &mut WorkList,
    server: &Server,
    random: &mut Random,
) -> Option<(CopyOrder, bool)> {
    let summary = &cluster.servers.summary;
    let config = cluster.config;
    let has_room = server.copies().count() < config.copies_per_server
        && summary.copies.count() < config.copies_max;
    if cluster.servers.are_loading(cluster.now) || !server.takes_chunks() || !has_room {
        return None;
    }
    let usage = server.usage(0.0);
    let may_move = config.balance_rate > 0
        && server.balance_at <= cluster.now
        && usage <= summary.usage_mean
        && usage * IMBALANCE < summary.usage_max;
    let take = |list, most| take_fitting(cluster, list, most, server);
    let moves = if may_move { MOVES_EXAMINED_MAX } else { 0 };
    let (chunk, health) =
        take(&mut work.repairs, EXAMINED_MAX).or_else(|| take(&mut work.moves, moves))?;
    let mut sources: Vec<&Server> = health.holders().collect();
    let is_short = |source: &Server| health.short.iter().any(|short| short.node == source.node);
    sources.sort_by_cached_key(|it| {
        let load = summary.copies.sent_by(it.node);
        (it.liveness, is_short(it), it.has_hanging_disk(), load, random.next_u64())
    });
    let sources = sources.iter().map(|source| source.node).collect();
    Some((
        CopyOrder { chunk, length: health.chunk.length, sources },
        health.need() == Need::Balance,
    ))
}

/// Takes the first entry of a list that the server can copy. Entries that need no copy are dropped.
fn take_fitting<'a>(
    cluster: &ClusterState<'a>,
    list: &mut BTreeSet<(Need, ChunkId)>,
    examined_max: usize,
    server: &Server,
) -> Option<(ChunkId, ChunkHealth<'a>)> {
    let mut taken = Vec::new();
    let mut found = None;
    for &(need, id) in list.iter().take(examined_max) {
        let is_wanted = |it: &ChunkHealth<'_>| {
            let is_repaired = need != Need::Balance && it.need() == Need::Balance;
            it.chunk.sealed && !is_repaired && !cluster.servers.summary.copies.contains(id)
        };
        let Some(health) = cluster.health(id).filter(is_wanted) else {
            taken.push((need, id));
            continue;
        };
        if health.benefits_from(server, cluster.config.chunk_bytes) {
            taken.push((need, id));
            found = Some((id, health));
            break;
        }
    }
    taken.iter().for_each(|key| _ = list.remove(key));
    found
}

/// Estimates when a repair will finish, based on how fast its backlog has shrunk.
#[derive(Default)]
pub(super) struct Progress {
    /// When the repair began. This timestamp keeps advancing until the repair first makes progress.
    began: Time,
    left: u64,
    pub(super) done: u64,
}

impl Progress {
    pub(super) fn observe(&mut self, now: Time, left: u64) {
        self.done = if left == 0 { 0 } else { self.done + self.left.saturating_sub(left) };
        self.left = left;
        if self.done == 0 {
            self.began = now;
        }
    }

    pub(super) fn estimate(&self, now: Time) -> Option<Duration> {
        let seconds = now.since(self.began).as_secs_f64() * self.left as f64 / self.done as f64;
        Duration::try_from_secs_f64(seconds).ok()
    }
}

#[cfg(test)]
mod tests {
    use quorate_namespace::{Caller, Change, Command, CreateOptions, Edit, Extent, Namespace};

    use super::*;
    use crate::config::Config;
    use crate::heartbeat::{Fence, Heartbeat, Holding};
    use crate::master::servers::Servers;

    const CHUNK: ChunkId = ChunkId(1);

    /// Checks a deletion on n1 in term 2. Node n1 has all 100 bytes of a file's chunk. Node n2 has
    /// `length` bytes, and follows the leader of `term`.
    fn delete(chunk: ChunkId, sealed: &[ChunkId], length: u32, term: u64) {
        let extents = vec![Extent { chunk: CHUNK, offset: 0, length: 100 }];
        let change = Change::Create { options: CreateOptions::default(), extents };
        let caller = Caller::superuser("hdfs");
        let edit = Edit { id: None, unix_ms: 0, caller, path: "/f".into(), change };
        let mut names = Namespace::default();
        let mut servers = Servers::new(0);
        for command in [
            Command::Allocate { replication: 1 },
            edit.into(),
            Command::Seal { chunks: sealed.to_vec() },
        ] {
            names.execute(&command).unwrap();
        }
        for (node, length, term) in [(1, 100, 2), (2, length, term)] {
            let changes = vec![(CHUNK, Some(Holding { length, growing: false }))];
            let obeyed = Fence { term, serial: 1 };
            let beat =
                Heartbeat { sequence: 1, session: node, obeyed, changes, ..Heartbeat::default() };
            servers.receive(Time::ZERO, NodeId(node), beat);
        }
        let config = &Config::default();
        let cluster = ClusterState { now: Time::ZERO, names: &names, servers: &servers, config };
        check_deletion(&cluster, chunk, NodeId(1), 2);
    }

    /// GFS-7
    #[test]
    fn a_deletion_that_could_lose_data_panics() {
        for (case, chunk, sealed, length, term, panics) in [
            ("a surplus replica", CHUNK, &[CHUNK][..], 100, 2, false),
            ("a chunk that the master does not know yet", ChunkId(2), &[CHUNK], 100, 2, true),
            ("an open chunk", CHUNK, &[], 100, 2, true),
            ("the other replica is short", CHUNK, &[CHUNK], 99, 2, true),
            ("an old leader could delete the other replica", CHUNK, &[CHUNK], 100, 1, true),
        ] {
            let result = std::panic::catch_unwind(|| delete(chunk, sealed, length, term));
            assert_eq!(result.is_err(), panics, "{case}");
        }
    }
}
