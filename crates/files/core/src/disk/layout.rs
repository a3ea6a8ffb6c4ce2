//! The chunk file, format 1. Numbers are big-endian, and unused bytes are zero.
//!
//! ```text
//!    0  "QRTCHUNK" | format: u32 | chunk id: u64
//!  512  tail slot 0:  length: u32 | CRC-32C of the incomplete last block: u32 | CRC-32C of these 8 bytes: u32
//! 1024  tail slot 1
//! 4096  the CRC-32C of each complete 64 KiB block
//! 8192  the chunk's bytes
//! ```
//!
//! Appends alternate between the two tail slots, and each append is synced before the next one
//! begins. A torn append therefore leaves the other slot intact, and that slot covers every
//! acknowledged byte. Nothing else is ever overwritten, so a file needs no crash recovery.

use std::io;

use bytes::Bytes;
use crc32c::crc32c;
use quorate_namespace::{ChunkId, Extent};

use super::volume::Volume;
use crate::config::BLOCK_BYTES;
use crate::piece::{Piece, Tail};

/// The file offset at which the chunk's data begins.
pub const HEADER_BYTES: u64 = 8192;
const FORMAT: u32 = 1;
const SLOTS: [usize; 2] = [512, 1024];
const SLOT_BYTES: usize = 12;
const SUMS: usize = 4096;
pub(super) const STAGED_SUFFIX: &str = ".staged";

/// The name of a chunk's file.
pub fn file_name(chunk: ChunkId) -> String {
    format!("{:016x}.chunk", chunk.0)
}

/// The temporary file name of an incomplete copy.
pub(crate) fn staged_name(chunk: ChunkId, serial: u64) -> String {
    format!("{:016x}.{serial:x}{STAGED_SUFFIX}", chunk.0)
}

/// Parses the chunk id at the start of a file name.
pub(super) fn chunk_of(name: &str) -> Option<ChunkId> {
    u64::from_str_radix(name.get(..16)?, 16).ok().map(ChunkId)
}

fn identity(chunk: ChunkId) -> Vec<u8> {
    [&b"QRTCHUNK"[..], &FORMAT.to_be_bytes(), &chunk.0.to_be_bytes()].concat()
}

fn slot_bytes(tail: Tail) -> Vec<u8> {
    let mut bytes = [tail.length.to_be_bytes(), tail.sum.to_be_bytes()].concat();
    bytes.extend(crc32c(&bytes).to_be_bytes());
    bytes
}

/// Returns the file position of the checksum for the block containing `offset`.
fn sum_position(offset: u32) -> usize {
    SUMS + (offset / BLOCK_BYTES) as usize * 4
}

/// A header without block checksums.
fn bare_header(chunk: ChunkId, tails: [Tail; 2]) -> Vec<u8> {
    let mut header = identity(chunk);
    for (position, tail) in SLOTS.into_iter().zip(tails) {
        header.resize(position, 0);
        header.extend(slot_bytes(tail));
    }
    header.resize(HEADER_BYTES as usize, 0);
    header
}

/// Writes consecutive pieces without syncing them. The first piece of a chunk creates the file.
pub(super) fn append(
    volume: &mut dyn Volume,
    chunk: ChunkId,
    name: &str,
    slot: usize,
    pieces: &[Piece],
) -> io::Result<()> {
    let (Some(first), Some(last)) = (pieces.first(), pieces.last()) else { return Ok(()) };
    if first.offset == 0 {
        volume.create(name)?;
        volume.write(name, 0, &[bare_header(chunk, Default::default()).into()])?;
    }
    let parts: Vec<Bytes> = pieces.iter().map(|piece| piece.bytes.clone()).collect();
    volume.write(name, HEADER_BYTES + u64::from(first.offset), &parts)?;
    let sums = pieces.iter().flat_map(|piece| &piece.sums);
    let sums: Bytes = sums.flat_map(|sum| sum.to_be_bytes()).collect();
    if !sums.is_empty() {
        volume.write(name, sum_position(first.offset) as u64, &[sums])?;
    }
    volume.write(name, SLOTS[slot] as u64, &[slot_bytes(last.tail).into()])
}

/// Removes the bytes after `size`, and their checksums, which the scrub would take for damage.
pub(super) fn truncate(volume: &mut dyn Volume, chunk: ChunkId, size: u32) -> io::Result<()> {
    let name = file_name(chunk);
    let unused = sum_position(size);
    volume.write(&name, unused as u64, &[vec![0; HEADER_BYTES as usize - unused].into()])?;
    volume.sync(&name)?;
    volume.truncate(&name, HEADER_BYTES + u64::from(size))?;
    volume.sync(&name)
}

/// The result of a read.
#[derive(Debug, Default)]
pub(crate) struct Verified {
    /// The longest prefix of the requested bytes that passed its checksums.
    pub(crate) bytes: Bytes,
    /// The offset in the chunk at which verification stopped.
    pub(crate) end: u32,
    /// Whether verification stopped at the end of the last complete append. If so, any later bytes
    /// were never acknowledged.
    pub(crate) at_tail: bool,
}

pub(super) struct Header(Bytes);

impl Header {
    pub(super) fn read(volume: &mut dyn Volume, chunk: ChunkId) -> io::Result<Self> {
        let bytes = volume.read(&file_name(chunk), 0, HEADER_BYTES as usize)?;
        let is_ours = bytes.len() as u64 == HEADER_BYTES && bytes.starts_with(&identity(chunk));
        if is_ours { Ok(Self(bytes)) } else { Err(io::Error::other("invalid header")) }
    }

    fn word(&self, at: usize) -> u32 {
        u32::from_be_bytes([self.0[at], self.0[at + 1], self.0[at + 2], self.0[at + 3]])
    }

    fn slot(&self, at: usize) -> Tail {
        Tail { length: self.word(at), sum: self.word(at + 4) }
    }

    fn tails(&self) -> impl Iterator<Item = Tail> {
        let is_valid = |at: &usize| self.0[*at..][..SLOT_BYTES] == slot_bytes(self.slot(*at));
        SLOTS.into_iter().filter(is_valid).map(|at| self.slot(at))
    }

    /// Checks the parts of the header that ordinary reads do not verify. `size` is the length of
    /// the chunk.
    pub(super) fn is_fully_valid(&self, chunk: ChunkId, size: u32) -> bool {
        let expected = bare_header(chunk, SLOTS.map(|at| self.slot(at)));
        let unused = sum_position(size);
        self.0[..SUMS] == expected[..SUMS] && self.0[unused..] == expected[unused..]
    }

    /// Verifies the block at `start`, and returns the length of the prefix that matches a checksum.
    fn verify(&self, start: u32, block: &[u8]) -> u32 {
        let matches = |length: u32, sum| block.get(..length as usize).map(crc32c) == Some(sum);
        if matches(BLOCK_BYTES, self.word(sum_position(start))) {
            return BLOCK_BYTES;
        }
        let inside = |tail: &Tail| (start..start + BLOCK_BYTES).contains(&tail.length);
        let mut tails: Vec<Tail> = self.tails().filter(inside).collect();
        tails.sort_by_key(|tail| tail.length);
        let longest = tails.iter().rfind(|tail| matches(tail.length - start, tail.sum));
        longest.map_or(0, |tail| tail.length - start)
    }

    /// Reads and verifies the blocks that cover a range (GFS-3).
    pub(super) fn fetch(&self, volume: &mut dyn Volume, range: Extent) -> io::Result<Verified> {
        let start = range.offset - range.offset % BLOCK_BYTES;
        let stop = range.offset + range.length;
        let span = (stop - start).next_multiple_of(BLOCK_BYTES) as usize;
        let blocks = volume.read(&file_name(range.chunk), HEADER_BYTES + u64::from(start), span)?;
        let mut end = start;
        for block in blocks.chunks(BLOCK_BYTES as usize) {
            let verified = self.verify(end, block);
            end += verified;
            if verified < BLOCK_BYTES {
                break;
            }
        }
        let within = |offset: u32| (offset.min(end) - start) as usize;
        let at_tail = self.tails().filter(|tail| tail.length <= end).count() == SLOTS.len();
        Ok(Verified { bytes: blocks.slice(within(range.offset)..within(stop)), end, at_tail })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The header of chunk 42, after appends of 100 and 69,900 bytes.
    const FORMAT_1: &[u8] = include_bytes!("../../fixtures/chunk-header-1");

    #[test]
    fn a_chunk_of_format_1_is_verified() {
        let content = b"quorate".repeat(10_000);
        let (full, rest) = content.split_at(BLOCK_BYTES as usize);
        let header = Header(Bytes::from_static(FORMAT_1));
        assert!(header.is_fully_valid(ChunkId(42), 70_000));
        assert_eq!(header.verify(0, full) + header.verify(BLOCK_BYTES, rest), 70_000);
        assert_eq!(header.verify(0, &full[..5_000]), 100, "the second append is torn");
        assert_eq!(header.verify(0, &full[1..]), 0);
    }
}
