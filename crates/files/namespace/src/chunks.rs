//! The chunk table, and its index of the extents that use each chunk.

use quorate_contracts::wire_format;

use crate::codec::{Ordered, encoded};
use crate::error::{Result, ensure};
use crate::extent::{Chunk, ChunkId, Extent};
use crate::schema;
use crate::state::Namespace;

/// The key of an extent.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Place {
    /// The extent list.
    pub content: u64,
    /// The file offset at which the extent ends.
    pub end: u64,
}

wire_format!(Ordered: struct Place { content, end });

impl Namespace {
    /// Looks up a chunk. A chunk exists as long as it is open or has live bytes.
    pub fn chunk(&self, id: ChunkId) -> Option<Chunk> {
        self.store.get(&schema::chunks().number(id.0))
    }

    /// Iterates over the chunks in id order, starting at `id`.
    pub fn chunks_from(&self, id: ChunkId) -> impl Iterator<Item = (ChunkId, Chunk)> {
        self.store.scan(schema::chunks(), &encoded(&id)).map(|row| (row.key(), row.value()))
    }

    /// The number of chunks.
    pub fn chunk_count(&self) -> u64 {
        self.store.count(&schema::chunks())
    }

    /// Returns the next chunk id to be allocated. If a smaller id is not in the table, that chunk
    /// has been permanently freed.
    pub fn next_chunk_id(&self) -> ChunkId {
        ChunkId(self.counters.chunk + 1)
    }

    /// The chunks that were allocated, changed or freed since the last call.
    pub fn take_changed_chunks(&mut self) -> impl Iterator<Item = ChunkId> {
        std::iter::from_fn(|| self.changed_chunks.pop_first())
    }

    /// Iterates over the ranges of a chunk that are in use and start at or after `offset`. Ranges
    /// are returned in order, and overlapping extents are merged.
    pub fn live_extents(&self, chunk: ChunkId, offset: u32) -> impl Iterator<Item = Extent> {
        let mut extents = self.uses(chunk, offset).map(|(_, extent)| extent).peekable();
        std::iter::from_fn(move || {
            let mut range = extents.next()?;
            while let Some(next) = extents.next_if(|next| next.offset < range.end()) {
                range.length = range.length.max(next.end() - range.offset);
            }
            Some(range)
        })
    }

    pub(crate) fn uses(&self, chunk: ChunkId, from: u32) -> impl Iterator<Item = (Place, Extent)> {
        self.store.scan(schema::uses(chunk), &encoded(&from)).map(move |row| {
            let (offset, place) = row.key();
            (place, Extent { chunk, offset, length: row.value() })
        })
    }

    pub(crate) fn allocate(&mut self, replication: u16) -> ChunkId {
        let id = self.next_chunk_id();
        let used = self.chunks_from(id).next().map(|(used, _)| used);
        assert!(used.is_none(), "Fresh chunk ids: the new id {id} must be above {used:?}");
        self.counters.chunk = id.0;
        self.changed_chunks.insert(id);
        self.store.put(&schema::chunks().number(id.0), &Chunk { replication, ..Chunk::default() });
        id
    }

    /// Seals a chunk, or abandons an open stripe. A late or repeated command may name a chunk that has been freed.
    pub(crate) fn seal(&mut self, id: ChunkId) {
        if self.chunk(id).is_some() {
            self.update_chunk(id, |chunk| chunk.sealed = true);
        } else {
            self.abandon_stripe(id);
        }
    }

    /// Enforces fencing: new bytes can be committed only while their chunk is open.
    pub(crate) fn check_open(&self, extents: &[Extent]) -> Result<()> {
        for &Extent { chunk, offset, length } in extents {
            let open = self.chunk(chunk).is_some_and(|chunk| !chunk.sealed);
            ensure!(open, Fenced, "Chunk {chunk} was sealed before the write was committed");
            let fits = offset.checked_add(length).is_some();
            ensure!(fits, InvalidArgument, "An extent of chunk {chunk} ends beyond 4 GiB");
        }
        Ok(())
    }

    pub(crate) fn add_use(
        &mut self,
        Place { content, end }: Place,
        extent: Extent,
        replication: u16,
    ) {
        let key = schema::uses(extent.chunk).number(extent.offset.into());
        self.store.put(&key.number(content).number(end), &extent.length);
        self.update_chunk(extent.chunk, |chunk| {
            chunk.length = chunk.length.max(extent.end());
            chunk.live_bytes += u64::from(extent.length);
            chunk.replication = chunk.replication.max(replication);
        });
    }

    pub(crate) fn remove_use(&mut self, Place { content, end }: Place, extent: Extent) {
        let key = schema::uses(extent.chunk).number(extent.offset.into());
        let indexed = self.store.take(&key.number(content).number(end));
        assert!(
            indexed == Some(extent.length),
            "Live chunks: the index must list {extent:?} of content {content}, and has {indexed:?}"
        );
        self.update_chunk(extent.chunk, |chunk| {
            let live = chunk.live_bytes;
            let freed = u64::from(extent.length);
            assert!(live >= freed, "Live chunks: the {live} live bytes must include {extent:?}");
            chunk.live_bytes = live - freed;
        });
        self.note_removal(extent);
    }

    /// Changes a chunk that must exist, and frees it if it is sealed and has no live bytes.
    pub(crate) fn update_chunk(&mut self, id: ChunkId, update: impl FnOnce(&mut Chunk)) {
        let key = schema::chunks().number(id.0);
        let Some(mut chunk) = self.store.get(&key) else {
            panic!("Live chunks: {id} must exist while an extent refers to it")
        };
        update(&mut chunk);
        self.changed_chunks.insert(id);
        if chunk.sealed && chunk.live_bytes == 0 {
            let used = self.uses(id, 0).next();
            assert!(
                used.is_none(),
                "Live chunks: {id} must be unused to be freed, and has {used:?}"
            );
            self.forget_dead_bytes(id);
            return self.store.remove(&key);
        }
        self.store.put(&key, &chunk);
    }
}
