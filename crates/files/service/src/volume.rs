//! Provides access to chunk files on disk for the duration of one disk job.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::Path;

use bytes::Bytes;
use quorate_bulk::{free_deleted, start_write_back};
use quorate_files::{Space, Volume};

use super::buffers::Buffers;

/// Write-back starts immediately for a write of at least this size. This overlaps the disk I/O with
/// copying the next part. It also prevents a later sync from causing a burst of writes that would
/// delay the consensus log.
const WRITE_BACK_BYTES: u64 = 256 << 10;

pub(super) struct ChunkFiles<'a> {
    /// The chunk directory, or the error that makes it unusable. In the latter case, every
    /// operation fails with that error.
    directory: io::Result<&'a Path>,
    buffers: &'a Buffers,
    /// The most recently used file.
    open: Option<(String, Mode, File)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Read,
    Write,
}

impl<'a> ChunkFiles<'a> {
    pub(super) fn new(directory: io::Result<&'a Path>, buffers: &'a Buffers) -> Self {
        Self { directory, buffers, open: None }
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
                (
                    name.into(),
                    mode,
                    File::options().read(true).write(mode == Mode::Write).open(path)?,
                )
            }
        };
        Ok(&self.open.insert(open).2)
    }
}

impl Volume for ChunkFiles<'_> {
    fn list(&mut self) -> io::Result<Vec<(String, u64)>> {
        let mut files = Vec::new();
        for entry in fs::read_dir(self.directory()?)? {
            let entry = entry?;
            // Skip unreadable entries, so that the remaining files are still listed.
            if let (Ok(name), Ok(file)) = (entry.file_name().into_string(), entry.metadata()) {
                files.push((name, file.len()));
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
        self.open = Some((name.into(), Mode::Write, File::create(self.directory()?.join(name))?));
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
        let file = self.file(name, Mode::Read)?;
        while filled < length {
            match file.read_at(&mut buffer.as_mut()[filled..], offset + filled as u64) {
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
        File::open(self.directory()?)?.sync_all()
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
