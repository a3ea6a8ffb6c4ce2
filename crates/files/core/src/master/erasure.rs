//! Makes deleted bytes leave the disks within `erase_within`. A freed chunk goes by itself. One that is still in use
//! is emptied when half of that time is over, which leaves the other half for failures.

use quorate_contracts::NodeId;
use quorate_namespace::{Chunk, ChunkId, Command};

use super::cluster_state::ClusterState;

/// The most chunks that a pass takes up, and the most of which it scans the extents.
const DUE_MAX: usize = 4_096;
const SCANNED_MAX: usize = 8;
/// The most overdue chunks that health names.
const NAMED_MAX: usize = 20;

/// What the leader does about the chunks that are due.
#[derive(Default)]
pub(super) struct Erasures {
    pub(super) to_seal: Vec<ChunkId>,
    pub(super) to_empty: Vec<ChunkId>,
    pub(super) commands: Vec<Command>,
}

/// Whether a sealed chunk has bytes that no extent has ever referred to, or that went before level 15. A failed write
/// leaves them after the chunk's end, and its repetition elsewhere may be deleted later.
pub(super) fn has_visible_dead_bytes(
    cluster: &ClusterState<'_>,
    id: ChunkId,
    chunk: Chunk,
) -> bool {
    let is_coded = || cluster.forms(id).is_some_and(|it| it.current().is_some());
    let mut replicas = cluster.servers.holders(id);
    chunk.live_bytes < chunk.length.into()
        || (replicas.any(|(server, it)| server.is_live() && it.length > chunk.length)
            && !is_coded())
}

pub(super) fn plan(cluster: &ClusterState<'_>, unix_ms: i64) -> Erasures {
    let ClusterState { names, config, .. } = *cluster;
    // The emptied chunk is kept for its readers.
    let wait_ms = (config.erase_within.saturating_sub(config.collect_after) / 2).as_millis() as i64;
    let due =
        names.chunks_with_dead_bytes().take_while(|(_, since_ms)| unix_ms - since_ms >= wait_ms);
    let mut erasures = Erasures::default();
    let mut scans = 0..SCANNED_MAX;
    for (id, _) in due.take(DUE_MAX) {
        let Some(forms) = cluster.forms(id) else { continue };
        let chunk = forms.copies.chunk;
        let is_certain = chunk.sealed && has_visible_dead_bytes(cluster, id, chunk);
        if !chunk.sealed {
            erasures.to_seal.push(id);
        } else if !forms.is_readable() || (!is_certain && scans.next().is_none()) {
            continue;
        } else if is_certain || !names.is_fully_used(id) {
            erasures.to_empty.push(id);
        } else {
            erasures.commands.push(Command::RecheckDeadBytes { chunk: id });
        }
    }
    erasures
}

/// The age of the oldest dead bytes.
pub(super) fn oldest_ms(cluster: &ClusterState<'_>, unix_ms: i64) -> Option<u64> {
    let (_, since_ms) = cluster.names.chunks_with_dead_bytes().next()?;
    (unix_ms - since_ms).try_into().ok()
}

pub(super) fn overdue(cluster: &ClusterState<'_>, unix_ms: i64) -> Vec<ChunkId> {
    let within_ms = cluster.config.erase_within.as_millis() as i64;
    let all = cluster.names.chunks_with_dead_bytes();
    all.take_while(|(_, since_ms)| unix_ms - since_ms > within_ms)
        .map(|(id, _)| id)
        .take(NAMED_MAX)
        .collect()
}

/// The servers that have missed a deadline, if something was deleted just before they went away. Such bytes can have
/// used up half of their time by then.
pub(super) fn absent_servers(cluster: &ClusterState<'_>) -> Vec<NodeId> {
    let servers =
        cluster.servers.all().filter(|it| it.is_chunkserver() && (it.chunks > 0 || !it.loaded));
    let absent = servers.filter(|it| cluster.now.since(it.heard) > cluster.config.erase_within / 2);
    absent.map(|server| server.node).collect()
}
