//! Keeps old versions of keys in unnamed temporary files.
//!
//! A background thread writes and deletes the files. The files are never synced, because a
//! restarted node rebuilds them from its snapshot and log. If the disk is slow or nearly full,
//! pages stay in memory.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use bytes::Bytes;
use quorate_bulk::{shrink, write_behind};
use quorate_etcd::store::{Archive, Page};
use rustix::fs::statvfs;

use crate::disk::create_unlinked;

/// The amount of recent history to keep in memory, since watches and paginated lists mostly read
/// recent versions.
const RECENT_BYTES: usize = 4 << 20;
/// The page size. It is small enough that the allocator does not map and unmap memory for each
/// buffer.
const PAGE_BYTES: usize = 96 << 10;
const FILE_BYTES: u64 = 32 << 20;
/// The disk space that the archive leaves free for the log. The archive also leaves twice its own
/// size free for snapshots.
const FREE_BYTES_MIN: u64 = 1 << 30;
const READ_AHEAD_BYTES: usize = 16 << 10;
const SWEEP_EVERY: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct FileArchive(Sender<Weak<Mutex<Content>>>);

#[derive(Debug)]
struct FilePage(Arc<Mutex<Content>>);

#[derive(Debug)]
enum Content {
    Memory(Bytes),
    Disk(Arc<Segment>, Range<u64>),
}

/// An archive file, shared by all the pages that are stored in it.
#[derive(Debug)]
struct Segment {
    file: File,
    /// The offset and result of the last read.
    window: Mutex<(u64, Vec<u8>)>,
}

impl FileArchive {
    pub(super) fn start(directory: PathBuf) -> io::Result<Self> {
        let (sender, pages) = channel();
        let writer = Writer::new(directory, FREE_BYTES_MIN);
        std::thread::Builder::new().name("key history".into()).spawn(move || writer.run(&pages))?;
        Ok(Self(sender))
    }
}

impl Archive for FileArchive {
    fn recent_bytes(&self) -> usize {
        RECENT_BYTES
    }

    fn page_bytes(&self) -> usize {
        PAGE_BYTES
    }

    fn store(&self, page: Bytes) -> Box<dyn Page> {
        let content = Arc::new(Mutex::new(Content::Memory(page)));
        _ = self.0.send(Arc::downgrade(&content));
        Box::new(FilePage(content))
    }
}

impl Page for FilePage {
    fn read(&self, range: Range<usize>) -> io::Result<Vec<u8>> {
        match &*lock(&self.0) {
            Content::Memory(page) => page.read(range),
            Content::Disk(segment, page) => {
                segment.read(page.start + range.start as u64, range.len(), page.end)
            }
        }
    }
}

impl Segment {
    /// Reads `length` bytes at `offset`. If the access pattern looks sequential, also reads ahead,
    /// but never beyond `end`.
    fn read(&self, offset: u64, length: usize, end: u64) -> io::Result<Vec<u8>> {
        let (start, window) = &mut *lock(&self.window);
        let skip = offset.checked_sub(*start).map(|skip| skip as usize);
        if let Some(cached) = skip.and_then(|skip| window.get(skip..skip + length)) {
            return Ok(cached.to_vec());
        }
        let is_sequential = skip.is_some_and(|skip| skip <= window.len() + length);
        let ahead = if is_sequential { READ_AHEAD_BYTES.min((end - offset) as usize) } else { 0 };
        let mut data = vec![0; length.max(ahead)];
        self.file.read_exact_at(&mut data, offset)?;
        if length > READ_AHEAD_BYTES {
            return Ok(data);
        }
        (*start, *window) = (offset, data);
        Ok(window[..length].to_vec())
    }
}

struct Writer {
    directory: PathBuf,
    free_bytes_min: u64,
    segments: Vec<Arc<Segment>>,
    /// The file to which the next page will be appended, and that file's current size.
    open: Option<(Arc<Segment>, u64)>,
}

impl Writer {
    fn new(directory: PathBuf, free_bytes_min: u64) -> Self {
        Self { directory, free_bytes_min, segments: Vec::new(), open: None }
    }

    fn run(mut self, pages: &Receiver<Weak<Mutex<Content>>>) {
        let mut is_failing = false;
        loop {
            match pages.recv_timeout(SWEEP_EVERY).map(|page| page.upgrade()) {
                Ok(Some(page)) => {
                    let result = self.move_to_disk(&page);
                    if let (Err(error), false) = (&result, is_failing) {
                        tracing::warn!(%error, "old versions of keys stay in memory: compact them, or free some disk space");
                    }
                    is_failing = result.is_err();
                }
                Ok(None) | Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            self.delete_unused();
        }
    }

    /// Moves a page from memory to disk. The lock is released during the write, so the write never
    /// blocks readers.
    fn move_to_disk(&mut self, content: &Mutex<Content>) -> io::Result<()> {
        let page = match &*lock(content) {
            Content::Memory(page) => page.clone(),
            Content::Disk(..) => return Ok(()),
        };
        let (segment, start) = match self.open.take() {
            Some(open) => open,
            None => (self.create_segment()?, 0),
        };
        segment.file.write_all_at(&page, start)?;
        let end = start + page.len() as u64;
        write_behind(&segment.file, start..end);
        self.open = (end < FILE_BYTES).then(|| (segment.clone(), end));
        *lock(content) = Content::Disk(segment, start..end);
        Ok(())
    }

    fn create_segment(&mut self) -> io::Result<Arc<Segment>> {
        let space = statvfs(&self.directory)?;
        let needed = self.free_bytes_min + 2 * FILE_BYTES * self.segments.len() as u64;
        if space.f_bavail.saturating_mul(space.f_frsize) < needed {
            return Err(io::Error::other(format!(
                "less than {} MiB of disk space is free",
                needed >> 20
            )));
        }
        let segment =
            Arc::new(Segment { file: create_unlinked(&self.directory)?, window: Mutex::default() });
        self.segments.push(segment.clone());
        Ok(segment)
    }

    fn delete_unused(&mut self) {
        for segment in self.segments.extract_if(.., |segment| Arc::strong_count(segment) == 1) {
            _ = shrink(&segment.file, 0);
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use quorate_contracts::Random;

    use super::*;

    fn page(data: &[u8]) -> FilePage {
        FilePage(Arc::new(Mutex::new(Content::Memory(data.to_vec().into()))))
    }

    #[test]
    fn pages_read_the_same_from_disk_in_any_order() {
        let (mut writer, mut random) = (Writer::new(std::env::temp_dir(), 0), Random::new(1));
        let data: Vec<u8> = (0..100_000).map(|_| random.next_u64() as u8).collect();
        let pages: Vec<_> = data.chunks(50_000).map(|data| (page(data), data)).collect();
        for (page, data) in &pages {
            writer.move_to_disk(&page.0).unwrap();
            let sequential = (0..50_000).step_by(250).map(|start| (start, 250));
            let scattered =
                (0..200).map(|_| (random.below(30_000) as usize, random.below(20_000) as usize));
            for (start, length) in sequential.chain(scattered) {
                assert_eq!(page.read(start..start + length).unwrap(), data[start..start + length]);
            }
        }
        writer.open = None;
        writer.delete_unused();
        assert_eq!(writer.segments.len(), 1);
        drop(pages);
        writer.delete_unused();
        assert!(writer.segments.is_empty());
    }

    #[test]
    fn a_page_stays_in_memory_if_the_disk_is_nearly_full() {
        let page = page(b"history");
        assert!(Writer::new(std::env::temp_dir(), u64::MAX).move_to_disk(&page.0).is_err());
        assert_eq!(page.read(2..7).unwrap(), b"story");
    }
}
