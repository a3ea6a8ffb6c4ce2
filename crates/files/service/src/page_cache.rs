//! Opens and reads files only if the kernel has them in memory. That never waits for a disk, so a
//! small read needs no other thread.

use std::fs::File;
use std::io;
use std::path::Path;

pub(super) fn open(path: &Path) -> io::Result<File> {
    use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, openat2};
    let flags = OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NOATIME;
    Ok(openat2(CWD, path, flags, Mode::empty(), ResolveFlags::CACHED)?.into())
}

pub(super) fn read_at(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    use rustix::io::{ReadWriteFlags, preadv2};
    Ok(preadv2(file, &mut [io::IoSliceMut::new(buffer)], offset, ReadWriteFlags::NOWAIT)?)
}

/// Fills the buffer from memory and returns true, or else makes the kernel load the bytes.
pub(super) fn read_or_load(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<bool> {
    use rustix::fs::{Advice, fadvise};
    match read_at(file, buffer, offset) {
        Ok(length) if length == buffer.len() => return Ok(true),
        Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
        Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
        _ => {}
    }
    fadvise(file, offset, std::num::NonZero::new(buffer.len() as u64), Advice::WillNeed)?;
    Ok(false)
}
