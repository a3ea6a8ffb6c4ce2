//! Reads the containers in which Hadoop and snappy-java store raw Snappy or LZ4 chunks.
//!
//! ```text
//! Hadoop       ( the block's plain length: u32 | ( chunk length: u32 | chunk )* )*      (big-endian)
//! snappy-java  16 bytes of header | ( chunk length: u32 | chunk )*
//! ```
//!
//! Neither has a checksum or an end mark.

use std::io::{self, BufRead, BufReader, Cursor, ErrorKind, Read};

use crate::storage::Reader;

const CHUNK_BYTES_MAX: usize = 64 << 20;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Container {
    HadoopSnappy,
    HadoopLz4,
    SnappyJava,
}

pub(super) struct Blocks {
    file: BufReader<Reader>,
    container: Container,
    /// The plain bytes of the current block that have not been decompressed yet.
    block_left: usize,
    plain: Cursor<Vec<u8>>,
}

impl Blocks {
    pub(super) fn new(file: Reader, container: Container) -> Self {
        Self { file: BufReader::new(file), container, block_left: 0, plain: Cursor::default() }
    }

    fn number(&mut self) -> io::Result<usize> {
        let mut bytes = [0; 4];
        self.file.read_exact(&mut bytes)?;
        Ok(u32::from_be_bytes(bytes) as usize)
    }

    /// Decompresses the next chunk. Returns `false` at the end of the file.
    fn next_chunk(&mut self) -> io::Result<bool> {
        while self.block_left == 0 {
            if self.file.fill_buf()?.is_empty() {
                return Ok(false);
            }
            self.block_left = if self.container == Container::SnappyJava {
                CHUNK_BYTES_MAX
            } else {
                self.number()?
            };
        }
        let length = self.number()?;
        if length > CHUNK_BYTES_MAX {
            return Err(damaged());
        }
        let mut chunk = vec![0; length];
        self.file.read_exact(&mut chunk)?;
        let plain = self.decompress(&chunk).ok_or_else(damaged)?;
        self.block_left =
            if self.container == Container::SnappyJava { 0 } else { self.block_left - plain.len() };
        self.plain = Cursor::new(plain);
        Ok(true)
    }

    fn decompress(&self, chunk: &[u8]) -> Option<Vec<u8>> {
        let room = self.block_left.min(CHUNK_BYTES_MAX);
        if self.container == Container::HadoopLz4 {
            return lz4_flex::block::decompress(chunk, room).ok();
        }
        snap::raw::decompress_len(chunk).ok().filter(|length| *length <= room)?;
        snap::raw::Decoder::new().decompress_vec(chunk).ok()
    }
}

fn damaged() -> io::Error {
    let cause =
        "it is damaged, or is neither in Hadoop's block format nor in its codec's frame format";
    io::Error::new(ErrorKind::InvalidData, cause)
}

impl Read for Blocks {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.plain.fill_buf()?.is_empty() && self.next_chunk()? {}
        self.plain.read(buffer)
    }
}
