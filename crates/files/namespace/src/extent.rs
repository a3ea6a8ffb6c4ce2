//! Chunks and extents. An extent is a byte range of a chunk, and a file is a list of extents.

use std::fmt;

use quorate_contracts::wire_format;

use crate::codec::Ordered;

/// Identifies a chunk. Ids count up from 1 and are never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct ChunkId(pub u64);
wire_format!(Ordered: struct ChunkId { 0 });
// Messages between chunkservers use the default encoding.
wire_format!(struct ChunkId { 0 });

impl fmt::Display for ChunkId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "c{}", self.0)
    }
}

/// The master's metadata for a chunk. The metadata is removed once the chunk is sealed and has no
/// live bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Chunk {
    /// The end of the last committed extent. A shorter replica is stale.
    pub length: u32,
    /// The total length of this chunk's extents that are referenced by files, snapshots or the
    /// trash. Bytes shared by clones count once for each clone.
    pub live_bytes: u64,
    /// The target number of replicas, which is at least the replication factor of every file that
    /// uses the chunk.
    pub replication: u16,
    /// Whether the chunk is sealed. Sealing fences off the writer, because a sealed chunk accepts
    /// no new extents.
    pub sealed: bool,
}
wire_format!(Ordered: struct Chunk { length, live_bytes, replication, sealed });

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
wire_format!(Ordered: struct Extent { chunk, offset, length });
wire_format!(struct Extent { chunk, offset, length });

impl Extent {
    /// The position after the last byte.
    pub fn end(self) -> u32 {
        self.offset.saturating_add(self.length)
    }

    /// Whether `next` begins in the same chunk where this extent ends.
    pub fn is_followed_by(self, next: Self) -> bool {
        self.chunk == next.chunk && self.end() == next.offset
    }

    /// Removes up to `length` bytes from the start, and returns them.
    pub fn take(&mut self, length: u32) -> Self {
        let start = Self { length: length.min(self.length), ..*self };
        self.offset = start.end();
        self.length -= start.length;
        start
    }

    /// The total length of some extents.
    pub fn total(extents: &[Self]) -> u64 {
        extents.iter().map(|extent| u64::from(extent.length)).sum()
    }
}
