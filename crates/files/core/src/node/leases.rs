//! The open chunks for which this node is the primary. Heartbeats renew their leases.

use std::collections::BTreeMap;

use quorate_namespace::ChunkId;

use super::context::Context;
use crate::link::Call;

/// The maximum number of leases in a heartbeat, enough for 4 TiB of uncommitted uploads.
const RENEWED_MAX: usize = 65_536;

/// For each chunk, its stream and a reference count. The stream and each uncommitted extent hold
/// one reference.
#[derive(Default)]
pub(super) struct Leases(BTreeMap<ChunkId, (u64, usize)>);

impl Leases {
    pub(super) fn hold(&mut self, chunk: ChunkId, stream: u64) {
        self.0.insert(chunk, (stream, 1));
    }

    pub(super) fn share(&mut self, chunk: ChunkId) {
        self.0.entry(chunk).and_modify(|(_, users)| *users += 1);
    }

    /// Releasing the last reference seals the chunk.
    pub(super) fn release(&mut self, cx: &mut Context, chunk: ChunkId) {
        let Some((_, users)) = self.0.get_mut(&chunk) else { return };
        *users -= 1;
        if *users == 0 {
            self.0.remove(&chunk);
            cx.call(Call::Seal(chunk));
        }
    }

    pub(super) fn stream(&self, chunk: ChunkId) -> Option<u64> {
        self.0.get(&chunk).map(|(stream, _)| *stream)
    }

    pub(super) fn chunks(&self) -> Vec<ChunkId> {
        self.0.keys().copied().take(RENEWED_MAX).collect()
    }
}
