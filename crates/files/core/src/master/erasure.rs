//! Ensures that deleted bytes are removed from the disks within `erase_within`. A freed chunk is deleted by
//! the ordinary sweep. A chunk that still has live bytes is compacted after half of that time, which leaves
//! the other half for failures.

use quorate_contracts::NodeId;
use quorate_namespace::{Chunk, ChunkId, Command};

use super::cluster_state::ClusterState;

/// The maximum number of due chunks that one pass handles. It scans the extents of at most `SCANNED_MAX` of
/// them.
const DUE_MAX: usize = 4_096;
const SCANNED_MAX: usize = 8;
/// The maximum number of overdue chunks in a health report.
const NAMED_MAX: usize = 20;

/// The leader's planned actions for the chunks whose dead bytes are due for erasure.
#[derive(Default)]
pub(super) struct Erasures {
    pub(super) to_seal: Vec<ChunkId>,
    pub(super) to_empty: Vec<ChunkId>,
    pub(super) commands: Vec<Command>,
}

/// Whether the lengths alone show that a sealed chunk has dead bytes. This finds bytes that no extent has
/// ever referred to, and bytes that were deleted before level 15. For example, a failed write leaves bytes
/// after the chunk's end. The write is retried in another chunk, and its data may be deleted later.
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
    // Subtract `collect_after`, because the emptied chunk stays on disk for that long in case it has readers.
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

/// The servers that have been silent for more than half of `erase_within`. They may have missed an erasure
/// deadline, because bytes that were deleted before they went down can already have used up the other half.
pub(super) fn absent_servers(cluster: &ClusterState<'_>) -> Vec<NodeId> {
    let servers =
        cluster.servers.all().filter(|it| it.is_chunkserver() && (it.chunks > 0 || !it.loaded));
    let absent = servers.filter(|it| cluster.now.since(it.heard) > cluster.config.erase_within / 2);
    absent.map(|server| server.node).collect()
}
