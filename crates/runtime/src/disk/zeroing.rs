//! Writes zeros ahead of the log's tail, which makes small syncs about twice as fast.
//!
//! On ext4 and XFS, preallocated blocks are marked as unwritten. The first write to each block
//! changes that mark, so its sync must write metadata too. Zeroing many blocks at once pays that
//! cost only once. A recycled segment has no unwritten blocks, and is left alone.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use rustix::fs::{SeekFrom, fstatfs, seek};

const ZEROS_BYTES: u64 = 256 << 10;
/// The largest append that triggers zeroing. For larger appends, the speedup is too small to
/// justify writing each block twice.
const APPEND_BYTES_MAX: u64 = 32 << 10;
/// The magic numbers of ext4 and XFS. On a copy-on-write file system, zeroing would only waste
/// space.
const FILE_SYSTEMS: [u64; 2] = [0xef53, 0x5846_5342];

/// Tracks how much of the current segment has been zeroed.
#[derive(Default)]
pub(crate) struct Zeroing {
    name: String,
    end: u64,
}

impl Zeroing {
    /// Zeroes the blocks that follow an append. Call this between the append and its sync. The file
    /// must hold no data beyond the appended range.
    pub(crate) fn run_ahead(
        &mut self,
        name: &str,
        file: &File,
        appended: Range<u64>,
    ) -> io::Result<()> {
        let is_prepared = self.name == name && appended.end <= self.end;
        if is_prepared || appended.end - appended.start > APPEND_BYTES_MAX {
            return Ok(());
        }
        *self = Self { name: name.into(), end: appended.end + ZEROS_BYTES };
        if !fstatfs(file).is_ok_and(|found| FILE_SYSTEMS.contains(&(found.f_type as u64))) {
            return Ok(());
        }
        // `SEEK_HOLE` treats unwritten blocks as a hole. The call fails if the append reached the
        // end of the file, in which case there is nothing to zero.
        let Ok(hole) = seek(file, SeekFrom::Hole(appended.end)) else { return Ok(()) };
        let end = self.end.min(file.metadata()?.len());
        file.write_all_at(&vec![0; end.saturating_sub(hole) as usize], hole)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::create_unlinked;

    #[test]
    fn appended_data_and_the_size_of_the_file_are_kept() {
        const FILE_BYTES: usize = 600_000;
        let (file, mut zeroing) =
            (create_unlinked(&std::env::temp_dir()).unwrap(), Zeroing::default());
        file.set_len(FILE_BYTES as u64).unwrap();
        let mut expected = Vec::new();
        for (length, byte) in [64, 4_032, 100, 300_000, 5_000, 290_000, 804].into_iter().zip(1..) {
            let start = expected.len() as u64;
            file.write_all_at(&vec![byte; length], start).unwrap();
            expected.resize(expected.len() + length, byte);
            zeroing.run_ahead("segment", &file, start..expected.len() as u64).unwrap();
        }
        let mut found = vec![0; FILE_BYTES];
        file.read_exact_at(&mut found, 0).unwrap();
        assert!(found == expected);
        assert_eq!(file.metadata().unwrap().len(), FILE_BYTES as u64);
    }
}
