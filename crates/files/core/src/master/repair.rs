//! Builds the leader's instructions for a chunkserver, and tracks repair progress (GFS-7).
//!
//! Repair is pull-based: the leader answers each heartbeat with the most urgent chunks that the
//! sender can copy. A lost server's chunks are therefore spread over all other servers, and faster
//! servers copy more of them.

use std::time::Duration;

use quorate_contracts::{NodeId, Random, Time};
use quorate_namespace::{ChunkId, Extent, Namespace};

use super::chunk_health::ChunkHealth;
use super::servers::Server;
use super::sweep::{ClusterState, Findings};
use crate::config::RECORD_BYTES_MAX;
use crate::heartbeat::CopyOrder;
use crate::link::Notice;

/// The maximum number of work list entries examined per heartbeat.
const EXAMINED_MAX: usize = 512;

/// The replicas that a server can delete safely.
pub(super) fn deletions(
    cluster: &ClusterState<'_>,
    found: &mut Findings,
    server: &Server,
    term: u64,
) -> Vec<ChunkId> {
    let is_fenced = |other: &Server| other.last.obeyed.term == term && other.last.complete;
    // A server forgets its fencing token when it restarts. Delay deletions until a deposed leader
    // has had time to notice that it lost leadership.
    let is_steady = cluster.now.since(server.since) >= cluster.config.stale_after;
    let is_surplus = |health: ChunkHealth<'_>| {
        is_steady && health.can_spare(server.node, |other| other.is_live() && is_fenced(other))
    };
    let listed = found.to_delete.entry(server.node).or_default();
    let listed = listed.drain(..listed.len().min(EXAMINED_MAX));
    listed
        .filter(|id| cluster.is_orphan(*id) || cluster.health(*id).is_some_and(is_surplus))
        .collect()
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
    let mut others = cluster.servers.all().filter(|other| other.node != node);
    assert!(
        others.any(|other| other.has_complete(id, chunk) && other.last.obeyed.term == term),
        "Safe deletion: {id} needs a complete replica besides the one on {node} in term {term}"
    );
}

/// Chooses the chunks that a server should start copying, subject to the per-server and
/// cluster-wide limits.
pub(super) fn copies(
    cluster: &ClusterState<'_>,
    found: &mut Findings,
    server: &Server,
    random: &mut Random,
) -> Vec<CopyOrder> {
    if cluster.servers.are_loading(cluster.now, cluster.config) || !server.takes_chunks() {
        return Vec::new();
    }
    let live = cluster.servers.all().filter(|other| other.is_live());
    let running: Vec<&ChunkId> = live.flat_map(Server::copies).collect();
    let room = cluster.config.copies_per_server.saturating_sub(server.copies().count());
    let room = room.min(cluster.config.copies_max.saturating_sub(running.len()));
    let fits = |it: &ChunkHealth<'_>| {
        it.chunk.sealed && it.benefits_from(server, cluster.config.chunk_bytes)
    };
    let waiting = found.to_copy.iter().take(EXAMINED_MAX).filter(|(_, id)| !running.contains(&id));
    let chosen = waiting.filter_map(|key| Some((*key, cluster.health(key.1).filter(fits)?)));
    let mut orders = Vec::new();
    for (key, health) in chosen.take(room).collect::<Vec<_>>() {
        found.to_copy.remove(&key);
        orders.push(copy_order(key.1, &health, random));
    }
    orders
}

fn copy_order(chunk: ChunkId, health: &ChunkHealth<'_>, random: &mut Random) -> CopyOrder {
    let mut sources: Vec<&Server> = health.holders().collect();
    sources.sort_by_cached_key(|source| (source.liveness, random.next_u64()));
    let sources = sources.iter().map(|source| source.node).collect();
    CopyOrder { chunk, length: health.chunk.length, sources }
}

/// Chooses the next extents to move out of a sparse chunk. Extents are buffered in memory while
/// they are moved, so large ones are left in place.
pub(super) fn compaction(names: &Namespace, chunk: ChunkId) -> Option<Notice> {
    let replication = names.chunk(chunk)?.replication;
    let mut bytes = 0;
    let fits = |extent: &Extent| {
        bytes += extent.length;
        bytes <= RECORD_BYTES_MAX
    };
    let extents: Vec<Extent> = names.live_extents(chunk, 0).take(256).take_while(fits).collect();
    (!extents.is_empty()).then_some(Notice::Compact { extents, replication })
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
    use quorate_namespace::{Caller, Change, Command, CreateOptions, Edit};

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
        let (mut names, mut servers) = (Namespace::default(), Servers::new(0));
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
