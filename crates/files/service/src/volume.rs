//! Provides access to chunk files on disk for the duration of one disk job.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::Path;

use bytes::Bytes;
use quorate_bulk::{free_deleted, start_write_back};
use quorate_files::{Space, Volume};
use quorate_storage::is_shortage;

use super::buffers::Buffers;
use super::page_cache;

/// Write-back starts immediately for a write of at least this size. This overlaps the disk I/O with
/// copying the next part. It also prevents a later sync from causing a burst of writes that would
/// delay the consensus log.
const WRITE_BACK_BYTES: u64 = 256 << 10;

/// Gives every shortage of descriptors or memory the kind by which a [`Volume`] reports it.
pub(super) fn classified(error: io::Error) -> io::Error {
    if is_shortage(&error) { io::Error::new(ErrorKind::OutOfMemory, error) } else { error }
}

pub(super) struct ChunkFiles<'a> {
    /// The chunk directory, or the error that makes it unusable. In the latter case, every
    /// operation fails with that error.
    directory: io::Result<&'a Path>,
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
    pub(super) fn new(directory: io::Result<&'a Path>, buffers: &'a Buffers) -> Self {
        Self { directory, buffers, open: None, is_cache_only: false }
    }

    pub(super) fn cache_only(directory: &'a Path, buffers: &'a Buffers) -> Self {
        Self { is_cache_only: true, ..Self::new(Ok(directory), buffers) }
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
                let path = self.directory()?.join(name);
                let file = match self.is_cache_only {
                    true => page_cache::open(&path),
                    false => File::options().read(true).write(mode == Mode::Write).open(path),
                };
                (name.into(), mode, file.map_err(classified)?)
            }
        };
        Ok(&self.open.insert(open).2)
    }
}

impl Volume for ChunkFiles<'_> {
    fn list(&mut self) -> io::Result<Vec<(String, u64)>> {
        let mut files = Vec::new();
        for entry in fs::read_dir(self.directory()?).map_err(classified)? {
            let entry = entry?;
            // Skip unreadable entries, so that the remaining files are still listed.
            match (entry.file_name().into_string(), entry.metadata()) {
                (Ok(name), Ok(file)) => files.push((name, file.len())),
                (_, Err(error)) if is_shortage(&error) => return Err(classified(error)),
                _ => {}
            }
        }
        Ok(files)
    }

    fn space(&mut self) -> io::Result<Space> {
        let space = rustix::fs::statvfs(self.directory()?)?;
        Ok(Space {
            capacity: space.f_blocks * space.f_frsize,
            free: space.f_bavail * space.f_frsize,
        })
    }

    fn create(&mut self, name: &str) -> io::Result<()> {
        let file = File::create(self.directory()?.join(name)).map_err(classified)?;
        self.open = Some((name.into(), Mode::Write, file));
        Ok(())
    }

    fn write(&mut self, name: &str, mut offset: u64, parts: &[Bytes]) -> io::Result<()> {
        let file = self.file(name, Mode::Write)?;
        for part in parts {
            let length = part.len() as u64;
            file.write_all_at(part, offset)?;
            if length >= WRITE_BACK_BYTES {
                start_write_back(file, offset..offset + length);
            }
            offset += length;
        }
        Ok(())
    }

    fn read(&mut self, name: &str, offset: u64, length: usize) -> io::Result<Bytes> {
        let (mut buffer, mut filled) = (self.buffers.take(length), 0);
        let read_at = if self.is_cache_only { page_cache::read_at } else { File::read_at };
        let file = self.file(name, Mode::Read)?;
        while filled < length {
            match read_at(file, &mut buffer.as_mut()[filled..], offset + filled as u64) {
                Ok(0) => break,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                read => filled += read?,
            }
        }
        Ok(buffer.freeze().slice(..filled))
    }

    fn sync(&mut self, name: &str) -> io::Result<()> {
        self.file(name, Mode::Write)?.sync_data()
    }

    fn sync_directory(&mut self) -> io::Result<()> {
        File::open(self.directory()?).map_err(classified)?.sync_all()
    }

    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        self.open = None;
        fs::rename(self.directory()?.join(from), self.directory()?.join(to))
    }

    fn remove(&mut self, name: &str) -> io::Result<()> {
        self.open = None;
        let path = self.directory()?.join(name);
        let file = File::options().write(true).open(&path);
        fs::remove_file(path)?;
        _ = file.map(free_deleted);
        Ok(())
    }
}
