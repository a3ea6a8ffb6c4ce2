//! HDFS's file checksum, which is an MD5 over the MD5 digests of all blocks. A block's digest is
//! computed from the CRC-32C of each 512 bytes. Block boundaries depend on the file's nominal block
//! size and not on its chunks, so HDFS gives the same checksum for the same file.

use md5::{Digest, Md5};
use quorate_contracts::hex;

use crate::webhdfs::json::{object, reply};
use crate::webhdfs::response::Response;

const CRC_BYTES: u64 = 512;
const MD5_BYTES: u64 = 16;

/// Computes the reply to `GETFILECHECKSUM` from a file's bytes.
#[derive(Debug)]
pub struct Checksum {
    block_size: u64,
    length: u64,
    crc: u32,
    block: Md5,
    file: Md5,
}

impl Checksum {
    /// Starts a checksum for a file. `block_size` must be a multiple of 512.
    pub fn new(block_size: u64) -> Self {
        Self { block_size, length: 0, crc: 0, block: Md5::new(), file: Md5::new() }
    }

    /// Adds the next bytes.
    pub fn update(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let count = bytes.len().min((CRC_BYTES - self.length % CRC_BYTES) as usize);
            self.crc = crc32c::crc32c_append(self.crc, &bytes[..count]);
            self.length += count as u64;
            bytes = &bytes[count..];
            self.close_units(true);
        }
    }

    /// Finalizes the current CRC and the current block. If `full` is true, only complete units are
    /// finalized. Otherwise only partial ones are.
    fn close_units(&mut self, full: bool) {
        if self.length.is_multiple_of(CRC_BYTES) == full {
            self.block.update(std::mem::take(&mut self.crc).to_be_bytes());
        }
        if self.length.is_multiple_of(self.block_size) == full {
            self.file.update(self.block.finalize_reset());
        }
    }

    /// Returns the response. Call this after adding the last byte.
    pub fn finish(mut self) -> Response {
        self.close_units(false);
        // Pad with zeros, because HDFS also hashes the unused part of its digest buffer. That
        // buffer starts at 32 bytes and doubles as it grows.
        let blocks = self.length.div_ceil(self.block_size);
        for _ in blocks..blocks.max(2).next_power_of_two() {
            self.file.update([0; MD5_BYTES as usize]);
        }
        let per_block = if blocks > 1 { self.block_size / CRC_BYTES } else { 0 };
        let (per_crc, crc) = if blocks > 0 { (CRC_BYTES, "CRC32C") } else { (0, "CRC32") };
        let algorithm = format!("MD5-of-{per_block}MD5-of-{per_crc}{crc}");
        let bytes = format!("{per_crc:08x}{per_block:016x}{}00000000", hex(&self.file.finalize()));
        reply!(FileChecksum: object!(algorithm: algorithm, bytes: bytes, length: 28))
    }
}
