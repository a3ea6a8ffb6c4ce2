//! Direct I/O: writes that bypass the page cache. Filling new pages of that cache costs more CPU time than
//! the rest of a write.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use rustix::fs::{OFlags, fcntl_setfl, fstatfs};

use crate::step;

/// The alignment of a direct write's offset, length and buffer.
pub const ALIGNMENT: usize = 4 << 10;
/// The magic numbers of ext4 and XFS, which write in place.
const FILE_SYSTEMS: [u64; 2] = [0xef53, 0x5846_5342];

/// Whether a file is on a file system on which direct writes are known to help.
pub fn is_supported(file: &File) -> bool {
    fstatfs(file).is_ok_and(|it| FILE_SYSTEMS.contains(&(it.f_type as u64)))
}

/// Sets `O_DIRECT` on a descriptor only while `work` runs, so that the descriptor can serve unaligned reads
/// afterwards. `InvalidInput` means that the mount forbids direct writes, or that the device needs larger
/// blocks.
pub fn without_cache(file: &File, work: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    fcntl_setfl(file, OFlags::DIRECT)?;
    let result = work();
    fcntl_setfl(file, OFlags::empty())?;
    result
}

/// Writes aligned blocks as one step through the disk's gate. The caller syncs the file afterwards.
/// If the mount refuses a direct write, the blocks go through the cache.
pub fn write(file: &File, blocks: &[u8], offset: u64) -> io::Result<()> {
    step(file, blocks.len() as u64, |is_narrow| {
        let write = || file.write_all_at(blocks, offset);
        match without_cache(file, write) {
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => write(),
            result => result,
        }?;
        if is_narrow { file.sync_data() } else { Ok(()) }
    })
}
