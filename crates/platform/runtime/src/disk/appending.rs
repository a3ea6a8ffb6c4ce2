//! Appends to the log's segments. The caller syncs the file afterwards.
//!
//! On ext4 and XFS, appends bypass the page cache, which takes half of their CPU time. A direct
//! write covers whole blocks, so it repeats the start of the last block, as the kernel would.
//!
//! These file systems mark preallocated blocks as unwritten. The first write to each block changes
//! that mark, so its sync must write metadata too. Small appends therefore write zeros ahead, which
//! pays that cost once for many blocks. A recycled segment has no unwritten blocks.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use quorate_bulk::direct::{self, ALIGNMENT as BLOCK_BYTES, without_cache};
use rustix::fs::{SeekFrom, seek};

/// Larger appends use the page cache, because an aligned copy would take too much memory.
const DIRECT_BYTES_MAX: usize = 2 << 20;
const ZEROS_BYTES: u64 = 256 << 10;
/// The largest append that triggers zeroing. For larger appends, the speedup is too small to
/// justify writing each block twice.
const ZEROING_BYTES_MAX: usize = 32 << 10;

/// The end of one segment. Nothing else may change the file while this exists.
pub(super) struct Appender {
    pub(super) name: String,
    /// Direct writes end at or before this offset, so that the file keeps its size. It is 0 if the file
    /// system does not support them.
    direct_end: u64,
    zeroed_end: u64,
    /// The offset and content of the last two blocks that hold data. Two are needed because the next batch
    /// overwrites the log's trailing mark, and so may begin in the earlier block.
    last_blocks: Vec<(u64, Vec<u8>)>,
}

impl Appender {
    pub(super) fn new(name: &str, file: &File) -> io::Result<Self> {
        let is_direct = direct::is_supported(file);
        let direct_end = if is_direct { block_start(file.metadata()?.len()) } else { 0 };
        Ok(Self { name: name.into(), direct_end, zeroed_end: 0, last_blocks: Vec::new() })
    }

    /// Writes `data` at `offset`. The bytes after it in the file may be overwritten with zeros.
    pub(super) fn append(&mut self, file: &File, offset: u64, data: &[u8]) -> io::Result<()> {
        if data.len() <= DIRECT_BYTES_MAX && offset + data.len() as u64 <= self.direct_end {
            match without_cache(file, || self.write_blocks(file, offset, data)) {
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => self.direct_end = 0,
                result => return result,
            }
        }
        self.last_blocks.clear();
        file.write_all_at(data, offset)
    }

    fn write_blocks(&mut self, file: &File, offset: u64, data: &[u8]) -> io::Result<()> {
        let start = block_start(offset);
        let data_end = offset + data.len() as u64;
        let mut end = data_end.next_multiple_of(BLOCK_BYTES as u64);
        if data.len() <= ZEROING_BYTES_MAX && end > self.zeroed_end {
            self.zeroed_end = self.direct_end.min(end + ZEROS_BYTES);
            // `SEEK_HOLE` treats unwritten blocks as a hole.
            if seek(file, SeekFrom::Hole(end)).is_ok_and(|hole| hole < self.zeroed_end) {
                end = self.zeroed_end;
            }
        }
        let mut buffer = Vec::<u8>::with_capacity((end - start) as usize + 2 * BLOCK_BYTES);
        let padding = buffer.as_ptr().align_offset(BLOCK_BYTES);
        let place = |offset: u64| padding + (offset - start) as usize;
        buffer.resize(padding, 0);
        let mut blocks = std::mem::take(&mut self.last_blocks);
        match blocks.iter().find(|(at, _)| *at == start) {
            Some((_, block)) => buffer.extend_from_slice(block),
            None if offset == start => {}
            None => {
                buffer.resize(padding + BLOCK_BYTES, 0);
                file.read_exact_at(&mut buffer[padding..], start)?;
            }
        }
        buffer.truncate(place(offset));
        buffer.extend_from_slice(data);
        buffer.resize(place(end), 0);
        file.write_all_at(&buffer[padding..], start)?;
        let last = block_start(data_end.saturating_sub(1));
        let first = last.saturating_sub(BLOCK_BYTES as u64);
        blocks.retain(|(at, _)| (first..start).contains(at));
        for at in (first.max(start)..data_end).step_by(BLOCK_BYTES) {
            blocks.push((at, buffer[place(at)..][..BLOCK_BYTES].to_vec()));
        }
        self.last_blocks = blocks;
        Ok(())
    }
}

fn block_start(offset: u64) -> u64 {
    offset - offset % BLOCK_BYTES as u64
}

#[cfg(test)]
mod tests {
    use quorate_contracts::Random;

    use super::*;

    /// An append may overwrite the previous one, as a batch overwrites the log's trailing mark. Reads go
    /// through the page cache, and must still see every append.
    #[test]
    fn appended_data_and_the_size_of_the_file_are_kept() {
        const FILE_BYTES: usize = 5_000_000;
        const LENGTHS: [usize; 8] = [1, 64, 64, 4_032, 4_096, 5_000, 40_000, 300_000];
        for (seed, is_recycled) in [(1, false), (2, true), (3, false), (4, true)] {
            let file = tempfile::tempfile().unwrap();
            file.set_len(FILE_BYTES as u64).unwrap();
            if is_recycled {
                file.write_all_at(&vec![0xee; FILE_BYTES], 0).unwrap();
            }
            let direct_end = block_start(FILE_BYTES as u64);
            let open = || Appender { direct_end, ..Appender::new("segment", &file).unwrap() };
            let mut appender = open();
            let mut random = Random::new(seed);
            let mut expected = Vec::new();
            for step in 1_usize.. {
                let start = expected.len();
                let length = LENGTHS[random.below(8) as usize];
                let length = if step == 20 { DIRECT_BYTES_MAX + 1 } else { length };
                expected.extend(vec![step as u8; length.min(FILE_BYTES - start)]);
                appender.append(&file, start as u64, &expected[start..]).unwrap();
                let mut found = vec![0; expected.len()];
                file.read_exact_at(&mut found, 0).unwrap();
                assert!(found == expected, "seed {seed}, step {step}");
                match random.below(8) {
                    _ if expected.len() == FILE_BYTES => break,
                    0 => appender = open(),
                    1 | 2 => expected.truncate(start),
                    _ => {}
                }
            }
            assert_eq!(file.metadata().unwrap().len(), FILE_BYTES as u64);
        }
    }
}
