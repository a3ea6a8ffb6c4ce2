//! A combined view of the namespace and the chunkservers' reports, on which the leader bases its decisions.

use std::collections::BTreeMap;
use std::ops::Range;

use quorate_contracts::Time;
use quorate_namespace::{Chunk, ChunkId, Namespace};

use super::forms::Forms;
use super::servers::Servers;
use crate::config::Config;

/// The cluster state that a pass examines.
pub(super) struct ClusterState<'a> {
    pub(super) now: Time,
    pub(super) names: &'a Namespace,
    pub(super) servers: &'a Servers,
    pub(super) config: &'a Config,
}

impl<'a> ClusterState<'a> {
    pub(super) fn forms(&self, id: ChunkId) -> Option<Forms<'a>> {
        Some(Forms::of(id, self.names.chunk(id)?, self.names.stripes_of(id), self.servers))
    }

    /// The chunk that a replica or a fragment belongs to.
    pub(super) fn chunk_of(&self, file: ChunkId) -> ChunkId {
        self.names.stripe_with(file).map_or(file, |stripe| stripe.chunk)
    }

    /// Whether a file belongs to a chunk that has been freed, or to a stripe that is gone. Ids are
    /// never reused, so this check is safe even on a lagging master.
    pub(super) fn is_orphan(&self, file: ChunkId) -> bool {
        file < self.names.next_chunk_id() && self.names.chunk(self.chunk_of(file)).is_none()
    }

    /// The number of chunkservers that have reported all their replicas, or 0 while more reports are
    /// expected.
    pub(super) fn complete_reports(&self) -> usize {
        let loaded = self.servers.all().filter(|server| server.loaded && server.is_chunkserver());
        if self.servers.are_loading(self.now) { 0 } else { loaded.count() }
    }

    /// The lowest id at or after `first` that the namespace contains or a server has reported.
    pub(super) fn next_chunk(&self, first: ChunkId) -> Option<ChunkId> {
        let known = self.names.chunks_from(first).map(|(id, _)| id).next();
        let coded = self.names.stripes_from(first).map(|stripe| stripe.chunk).next();
        let held = self.servers.locations().starting_at(first).map(|(id, _)| id).next();
        [known, coded, held].into_iter().flatten().min()
    }

    /// Returns the chunks in a range that the namespace contains or a server has reported. The value is
    /// `None` if the namespace lacks the chunk. Fragments are left out, because they are examined together
    /// with their chunk. The second result is the number of stripes with fragments in the range.
    pub(super) fn chunks(&self, ids: &Range<ChunkId>) -> (BTreeMap<ChunkId, Option<Chunk>>, usize) {
        let known = self.names.chunks_from(ids.start).take_while(|(id, _)| ids.contains(id));
        let mut chunks: BTreeMap<_, _> = known.map(|(id, chunk)| (id, Some(chunk))).collect();
        let fragments = self.names.fragments_from(ids.start).map(|(fragments, _)| fragments);
        let fragments = Vec::from_iter(fragments.take_while(|it| it.start < ids.end));
        let is_fragment = |id: &ChunkId| {
            fragments
                .get(fragments.partition_point(|it| it.end <= *id))
                .is_some_and(|it| it.contains(id))
        };
        let held = self.servers.locations().starting_at(ids.start).map(|(id, _)| id);
        for id in held.take_while(|id| ids.contains(id)).filter(|id| !is_fragment(id)) {
            chunks.entry(id).or_insert(None);
        }
        (chunks, fragments.len())
    }
}
