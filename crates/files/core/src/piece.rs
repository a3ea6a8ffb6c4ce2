//! A contiguous part of a chunk. Its checksums accompany it all the way from the primary to the
//! disks.

use bytes::Bytes;
use crc32c::crc32c_append;

use crate::config::BLOCK_BYTES;

/// The end of a growing chunk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Tail {
    pub(crate) length: u32,
    /// The CRC-32C of the incomplete last block, or 0 at a block boundary.
    pub(crate) sum: u32,
}

/// Consecutive bytes of a chunk.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Piece {
    pub(crate) offset: u32,
    /// The CRC-32C of each block that this piece completes.
    pub(crate) sums: Vec<u32>,
    /// The chunk's end after this piece.
    pub(crate) tail: Tail,
    pub(crate) bytes: Bytes,
}

impl Piece {
    /// Creates the piece that follows `tail`. The checksum of the last block is extended without
    /// reading the block again.
    pub(crate) fn after(mut tail: Tail, bytes: Bytes) -> Self {
        let offset = tail.length;
        let mut sums = Vec::new();
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            let room = (BLOCK_BYTES - tail.length % BLOCK_BYTES) as usize;
            let (part, later) = rest.split_at(room.min(rest.len()));
            tail.length += part.len() as u32;
            tail.sum = crc32c_append(tail.sum, part);
            if part.len() == room {
                sums.push(std::mem::take(&mut tail.sum));
            }
            rest = later;
        }
        Self { offset, sums, tail, bytes }
    }

    /// Whether the checksums are correct, assuming that this piece follows `tail`.
    pub(crate) fn is_intact(&self, tail: Tail) -> bool {
        let expected = Self::after(tail, self.bytes.clone());
        expected.sums == self.sums && expected.tail == self.tail
    }
}
