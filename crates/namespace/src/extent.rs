//! Chunks, and the byte ranges in them that make up files.

use std::fmt;

use crate::codec::fields;

/// Identifies a chunk. Ids count up from 1 and are never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct ChunkId(pub u64);
fields!(ChunkId: 0);

impl fmt::Display for ChunkId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "c{}", self.0)
    }
}

/// The master's metadata for a chunk. A chunk is forgotten once it is sealed and has no live bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Chunk {
    /// The end of the last committed extent. A shorter replica is stale.
    pub length: u32,
    /// The total length of the extents that files, snapshots and the trash have in this chunk. Bytes shared by clones
    /// count once for each clone.
    pub live_bytes: u64,
    /// The target number of replicas, which is at least the replication factor of every file that
    /// uses the chunk.
    pub replication: u16,
    /// A sealed chunk accepts no new extents, which fences its writer.
    pub sealed: bool,
}
fields!(Chunk: length, live_bytes, replication, sealed);

/// A range of bytes in a chunk.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Extent {
    /// The chunk.
    pub chunk: ChunkId,
    /// The position of the first byte in the chunk.
    pub offset: u32,
    /// The number of bytes.
    pub length: u32,
}
fields!(Extent: chunk, offset, length);

impl Extent {
    /// The position after the last byte.
    pub fn end(self) -> u32 {
        self.offset.saturating_add(self.length)
    }

    /// The total length of some extents.
    pub fn total(extents: &[Self]) -> u64 {
        extents.iter().map(|extent| u64::from(extent.length)).sum()
    }
}
