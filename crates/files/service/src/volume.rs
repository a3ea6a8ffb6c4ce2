//! Provides access to chunk files on disk for the duration of one disk job.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorate_bulk::direct::{self, ALIGNMENT};
use quorate_bulk::{free_deleted, write_back};
use quorate_files::{Space, Volume};
use quorate_storage::is_shortage;

use super::buffers::Buffers;
use super::spreading::Spreading;
use super::{page_cache, unread};

/// Write-back starts immediately once this many bytes are written. This overlaps the disk I/O with
/// copying the next part. It also prevents a later sync from causing a burst of writes that would
/// delay the consensus log.
const WRITE_BACK_BYTES: u64 = 256 << 10;
/// A part of this size bypasses the page cache, so its first read comes from the disk. Smaller parts
/// are cheaper to cache, and more likely to be read soon.
const DIRECT_BYTES_MIN: usize = 512 << 10;

/// Converts any shortage of descriptors or memory to the error kind that [`Volume`] specifies for shortages.
pub(super) fn classified(error: io::Error) -> io::Error {
    if is_shortage(&error) { io::Error::new(ErrorKind::OutOfMemory, error) } else { error }
}

pub(super) struct ChunkFiles<'a> {
    /// The chunk directory, or the error that makes it unusable. In the latter case, every
    /// operation fails with that error.
    directory: io::Result<&'a Path>,
    spreading: &'a Spreading,
    /// The subdirectories that the next `sync_directory` must sync.
    unsynced: Vec<PathBuf>,
    buffers: &'a Buffers,
    /// The most recently used file.
    open: Option<(String, Mode, File)>,
    /// Whether reads fail instead of waiting for the disk.
    is_cache_only: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Read,
    Write,
}

impl<'a> ChunkFiles<'a> {
    pub(super) fn new(
        directory: io::Result<&'a Path>,
        spreading: &'a Spreading,
        buffers: &'a Buffers,
    ) -> Self {
        let (unsynced, open, is_cache_only) = Default::default();
        Self { directory, spreading, unsynced, buffers, open, is_cache_only }
    }

    pub(super) fn cache_only(
        directory: &'a Path,
        spreading: &'a Spreading,
        buffers: &'a Buffers,
    ) -> Self {
        Self { is_cache_only: true, ..Self::new(Ok(directory), spreading, buffers) }
    }

    /// The path at which to create or replace a file.
    fn new_path(&mut self, name: &str) -> io::Result<PathBuf> {
        let directory = self.directory()?;
        let subdirectory = self.spreading.place(directory, name).map_err(classified)?;
        let path = subdirectory.as_deref().unwrap_or(directory).join(name);
        self.unsynced.extend(subdirectory);
        Ok(path)
    }

    fn directory(&self) -> io::Result<&'a Path> {
        self.directory
            .as_ref()
            .copied()
            .map_err(|error| io::Error::new(error.kind(), error.to_string()))
    }

    fn file(&mut self, name: &str, mode: Mode) -> io::Result<&File> {
        let open = match self.open.take() {
            Some(open) if open.0 == name && open.1 == mode => open,
            _ => {
                let open = |path: &Path| match self.is_cache_only {
                    true => page_cache::open(path),
                    false => {
                        let opened =
                            File::options().read(true).write(mode == Mode::Write).open(path);
                        page_cache::note_lookup(path, &opened);
                        opened
                    }
                };
                let file = self.spreading.find(self.directory()?, name, open);
                (name.into(), mode, file.map_err(classified)?)
            }
        };
        Ok(&self.open.insert(open).2)
    }
}

/// Writes the whole blocks of a large part directly, and its two ends through the page cache.
fn write_directly(file: &File, part: &[u8], offset: u64, buffers: &Buffers) -> io::Result<()> {
    let start = offset.next_multiple_of(ALIGNMENT as u64);
    let (head, rest) = part.split_at((start - offset) as usize);
    let (blocks, tail) = rest.split_at(rest.len() - rest.len() % ALIGNMENT);
    file.write_all_at(head, offset)?;
    if blocks.as_ptr().align_offset(ALIGNMENT) == 0 {
        direct::write(file, blocks, start)?;
    } else {
        let mut aligned = buffers.take(blocks.len());
        aligned.as_mut().copy_from_slice(blocks);
        direct::write(file, aligned.as_ref(), start)?;
    }
    file.write_all_at(tail, start + blocks.len() as u64)
}

impl Volume for ChunkFiles<'_> {
    fn list(&mut self) -> io::Result<Vec<(String, u64)>> {
        let listing = self.spreading.list(self.directory()?).map_err(classified)?;
        self.unsynced = listing.subdirectories;
        Ok(listing.files)
    }

    fn space(&mut self) -> io::Result<Space> {
        let space = rustix::fs::statvfs(self.directory()?)?;
        Ok(Space {
            capacity: space.f_blocks * space.f_frsize,
            free: space.f_bavail * space.f_frsize,
        })
    }

    fn create(&mut self, name: &str) -> io::Result<()> {
        let file = File::create(self.new_path(name)?).map_err(classified)?;
        self.open = Some((name.into(), Mode::Write, file));
        Ok(())
    }

    fn write(&mut self, name: &str, mut offset: u64, parts: &[Bytes]) -> io::Result<()> {
        let buffers = self.buffers;
        let file = self.file(name, Mode::Write)?;
        let mut dirty_from = offset;
        for part in parts {
            if part.len() >= DIRECT_BYTES_MIN && direct::is_supported(file) {
                write_directly(file, part, offset, buffers)?;
                unread::insert(name, offset);
                dirty_from = offset + part.len() as u64;
            } else {
                file.write_all_at(part, offset)?;
            }
            offset += part.len() as u64;
            if offset - dirty_from >= WRITE_BACK_BYTES {
                write_back(file, std::mem::replace(&mut dirty_from, offset)..offset)?;
            }
        }
        Ok(())
    }

    fn read(&mut self, name: &str, offset: u64, length: usize) -> io::Result<Bytes> {
        let mut buffer = self.buffers.take(length);
        let mut filled = 0;
        let read_at = if self.is_cache_only { page_cache::read_at } else { File::read_at };
        let is_direct =
            length >= DIRECT_BYTES_MIN && !self.is_cache_only && unread::remove(name, offset);
        let file = self.file(name, Mode::Read)?;
        if is_direct {
            // After any error, such as an unaligned range, the ordinary read below tries again.
            _ = direct::without_cache(file, || {
                filled = file.read_at(buffer.as_mut(), offset)?;
                Ok(())
            });
        }
        while filled < length {
            match read_at(file, &mut buffer.as_mut()[filled..], offset + filled as u64) {
                Ok(0) => break,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                read => filled += read?,
            }
        }
        Ok(buffer.freeze().slice(..filled))
    }

    fn truncate(&mut self, name: &str, size: u64) -> io::Result<()> {
        self.file(name, Mode::Write)?.set_len(size)
    }

    fn sync(&mut self, name: &str) -> io::Result<()> {
        self.file(name, Mode::Write)?.sync_data()
    }

    fn sync_directory(&mut self) -> io::Result<()> {
        let sync = |path: &Path| File::open(path).map_err(classified)?.sync_all();
        self.unsynced.drain(..).try_for_each(|path| sync(&path))?;
        sync(self.directory()?)
    }

    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        self.open = None;
        let to = self.new_path(to)?;
        self.spreading.find(self.directory()?, from, |from| fs::rename(from, &to))
    }

    fn remove(&mut self, name: &str) -> io::Result<()> {
        self.open = None;
        self.spreading.find(self.directory()?, name, |path| {
            page_cache::forget_lookup(path);
            let file = File::options().write(true).open(path);
            fs::remove_file(path)?;
            _ = file.map(free_deleted);
            Ok(())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: &str = "0000000000000001.chunk";
    const NEW: &str = "00000000000f002a.chunk";

    fn put(files: &mut ChunkFiles<'_>, name: &str, text: &'static str) {
        files.create("copy.staged").unwrap();
        files.write("copy.staged", 0, &[text.into()]).unwrap();
        files.rename("copy.staged", name).unwrap();
        files.sync_directory().unwrap();
    }

    /// The test's own directory is on a disk, whereas the temporary one may be in memory.
    #[test]
    fn large_and_small_parts_at_any_offset_are_read_as_they_were_written() {
        let temporary = tempfile::tempdir_in(std::env::current_exe().unwrap().parent().unwrap());
        let temporary = temporary.unwrap();
        let spreading = Spreading::default();
        let buffers = Buffers::default();
        let mut files = ChunkFiles::new(Ok(temporary.path()), &spreading, &buffers);
        files.create(NEW).unwrap();
        let mut expected = Vec::new();
        for length in [1 << 20, 5, 1 << 20, DIRECT_BYTES_MIN, 4_091, 700_001, 300_000, 1 << 20] {
            let offset = expected.len();
            expected.extend((offset..offset + length).map(|at| (at % 251) as u8));
            let mut part = buffers.take(length);
            part.as_mut().copy_from_slice(&expected[offset..]);
            files.write(NEW, offset as u64, &[part.freeze()]).unwrap();
            // The first read of a large part is direct, if it is aligned.
            let (start, rounded) =
                (offset - offset % ALIGNMENT, length.next_multiple_of(ALIGNMENT));
            let end = expected.len().min(start + rounded);
            assert!(files.read(NEW, start as u64, rounded).unwrap() == expected[start..end]);
            assert!(files.read(NEW, 0, expected.len() + 1).unwrap() == expected, "at {offset}");
        }
    }

    #[test]
    fn a_crowded_directory_gets_subdirectories_and_no_file_is_in_two_places() {
        let temporary = tempfile::tempdir().unwrap();
        let directory = temporary.path();
        let spreading = Spreading::default();
        let buffers = Buffers::default();
        let mut files = ChunkFiles::new(Ok(directory), &spreading, &buffers);
        (1..=10_000).for_each(|id| files.create(&format!("{id:016x}.chunk")).unwrap());
        assert_eq!(files.list().unwrap().len(), 10_000);
        files.create(NEW).unwrap();
        assert!(directory.join("2a").join(NEW).exists());
        put(&mut files, OLD, "old");
        fs::remove_file(directory.join("0000000000000002.chunk")).unwrap();

        // After a restart, the directory is not crowded.
        let spreading = Spreading::default();
        let mut files = ChunkFiles::new(Ok(directory), &spreading, &buffers);
        assert_eq!(files.list().unwrap().len(), 10_000);
        put(&mut files, NEW, "new");
        assert_eq!([OLD, NEW].map(|name| files.read(name, 0, 9).unwrap()), ["old", "new"]);
        [OLD, NEW].into_iter().for_each(|name| files.remove(name).unwrap());
        assert_eq!(files.list().unwrap().len(), 9_998);
    }
}
