//! Tracks the chunks that are still in use but contain *dead bytes*, which no extent refers to. Each such
//! chunk has a *note* with the time at which the bytes died. The leader compacts the chunk before a deadline,
//! so that deleted data is erased from the disks.
//!
//! Most commands carry no time. A note is therefore created without a time, and the next `Collect` adds it. A
//! note may be a false positive, because only a scan of all extents shows whether other extents still cover
//! the bytes.

use crate::contents::COPIED_EXTENTS_MAX;
use crate::extent::{ChunkId, Extent};
use crate::schema;
use crate::state::Namespace;

const UNDATED: u64 = 0;

impl Namespace {
    /// Iterates over the chunks that may have dead bytes, oldest note first. Each comes with the time of its
    /// note, in Unix milliseconds.
    pub fn chunks_with_dead_bytes(&self) -> impl Iterator<Item = (ChunkId, i64)> {
        let dated = crate::codec::encoded(&(UNDATED + 1));
        self.store.scan(schema::dead_bytes_by_age(), &dated).map(|row| {
            let (since_ms, chunk): (u64, ChunkId) = row.key();
            (chunk, since_ms.cast_signed())
        })
    }

    /// Whether a chunk is noted as one that may have dead bytes.
    pub fn may_have_dead_bytes(&self, chunk: ChunkId) -> bool {
        self.store.get(&schema::dead_bytes_since(chunk)).is_some()
    }

    /// Whether extents cover all of a chunk. The answer is no if there are too many for one command to examine.
    pub fn is_fully_used(&self, id: ChunkId) -> bool {
        let mut covered = 0;
        for (_, extent) in self.uses(id, 0).take(COPIED_EXTENTS_MAX) {
            if extent.offset > covered {
                return false;
            }
            covered = covered.max(extent.end());
        }
        self.chunk(id).is_some_and(|chunk| covered >= chunk.length)
    }

    /// Notes the chunk of an extent that has just been removed, unless a clone or a longer extent starts there too.
    pub(crate) fn note_removal(&mut self, extent: Extent) {
        let next = self.uses(extent.chunk, extent.offset).next();
        let is_covered =
            next.is_some_and(|(_, it)| it.offset == extent.offset && it.length >= extent.length);
        if !is_covered && self.is_protected() {
            self.note_dead_bytes(extent.chunk);
        }
    }

    pub(crate) fn note_dead_bytes(&mut self, chunk: ChunkId) {
        if self.chunk(chunk).is_some() && !self.may_have_dead_bytes(chunk) {
            self.put_dead_bytes(chunk, UNDATED);
        }
    }

    pub(crate) fn recheck_dead_bytes(&mut self, chunk: ChunkId) {
        if self.is_fully_used(chunk) {
            self.forget_dead_bytes(chunk);
        }
    }

    pub(crate) fn forget_dead_bytes(&mut self, chunk: ChunkId) {
        if let Some(since_ms) = self.store.take(&schema::dead_bytes_since(chunk)) {
            self.store.remove(&schema::dead_bytes_by_age().number(since_ms).number(chunk.0));
        }
    }

    pub(crate) fn next_undated_chunk(&self) -> Option<ChunkId> {
        Some(self.store.first(schema::dead_bytes_by_age().number(UNDATED))?.key())
    }

    /// Sets the time of one undated note. Returns `None` if there is no such note, or if `unix_ms` is
    /// unknown.
    pub(crate) fn date_dead_bytes(&mut self, unix_ms: i64) -> Option<()> {
        if unix_ms <= 0 {
            return None;
        }
        let chunk = self.next_undated_chunk()?;
        self.forget_dead_bytes(chunk);
        self.put_dead_bytes(chunk, unix_ms.cast_unsigned());
        Some(())
    }

    fn put_dead_bytes(&mut self, chunk: ChunkId, since_ms: u64) {
        self.store.put(&schema::dead_bytes_since(chunk), &since_ms);
        self.store.put(&schema::dead_bytes_by_age().number(since_ms).number(chunk.0), &());
    }
}
