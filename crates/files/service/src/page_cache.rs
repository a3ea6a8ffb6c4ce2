//! Opens and reads files only if the kernel has them in memory. That never waits for a disk, so a
//! small read needs no other thread.
//!
//! Only `openat2` can ask whether a file's name is in memory. Without it, a name counts as cached for
//! a few seconds after a disk thread has looked it up.

use std::fs::File;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::LazyLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, openat2};
use rustix::io::Errno;

/// The kernel evicts the least recently used names first, so it still has those of this period.
const PERIOD_S: u64 = 10;
const SLOTS: usize = 4096;

/// Hashes of the paths that disk threads have looked up, each with the period of its lookup.
static LOOKUPS: [AtomicU64; SLOTS] = [const { AtomicU64::new(0) }; SLOTS];

pub(super) fn open(path: &Path) -> io::Result<File> {
    let flags = OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NOATIME;
    let opened = match openat2(CWD, path, flags, Mode::empty(), ResolveFlags::CACHED) {
        // systemd's `RestrictSUIDSGID` and older containers forbid the call, and Linux before 5.12
        // lacks the flag.
        Err(Errno::NOSYS | Errno::PERM | Errno::INVAL) if is_recent(path, period()) => {
            rustix::fs::open(path, flags, Mode::empty())
        }
        opened => opened,
    };
    Ok(opened?.into())
}

/// Records that a disk thread has tried to open a path. The kernel also caches a missing name.
pub(super) fn note_lookup(path: &Path, opened: &io::Result<File>) {
    if opened.as_ref().err().is_none_or(|error| error.kind() == ErrorKind::NotFound) {
        let (slot, hash) = slot(path, period());
        slot.store(hash, Relaxed);
    }
}

/// Call this before a file is deleted, because the kernel may then drop its name.
pub(super) fn forget_lookup(path: &Path) {
    slot(path, period()).0.store(0, Relaxed);
}

fn is_recent(path: &Path, period: u64) -> bool {
    let (slot, hash) = slot(path, period);
    slot.load(Relaxed) == hash
}

fn slot(path: &Path, period: u64) -> (&'static AtomicU64, u64) {
    let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one((path, period));
    (&LOOKUPS[hash as usize % SLOTS], hash)
}

fn period() -> u64 {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    START.elapsed().as_secs() / PERIOD_S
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
        Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
        Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error),
        _ => {}
    }
    fadvise(file, offset, std::num::NonZero::new(buffer.len() as u64), Advice::WillNeed)?;
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_counts_as_cached_only_after_a_recent_lookup() {
        let (path, now) = (Path::new("/chunks/1.chunk"), period());
        note_lookup(path, &Err(ErrorKind::TimedOut.into()));
        assert!(!is_recent(path, now));
        // Other tests share the table, and the period may end.
        assert!((0..9).any(|_| {
            note_lookup(path, &Err(ErrorKind::NotFound.into()));
            is_recent(path, period())
        }));
        assert!(!is_recent(path, period() + 1));
        forget_lookup(path);
        assert!(!is_recent(path, period()));
    }
}
