//! Keeps old versions of keys in unnamed temporary files.
//!
//! A background thread writes and deletes the files. The files are never synced, because a
//! restarted node rebuilds them from its snapshot and log. If the disk is slow or nearly full,
//! pages stay in memory.

use std::io;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use quorate_etcd::store::{Archive, Page};
use quorate_runtime::threads::supervision::keep_thread_running;
use rustix::fs::statvfs;

use super::archive_page::{FilePage, Place, Segment};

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
const SWEEP_EVERY: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct FileArchive(Sender<Weak<Place>>);

impl FileArchive {
    pub(super) fn start(directory: PathBuf) -> io::Result<Self> {
        let (sender, pages) = channel();
        let mut writer = Writer::new(directory, FREE_BYTES_MIN);
        keep_thread_running("key history", move || writer.run(&pages))?;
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
        let page = FilePage::new(page);
        _ = self.0.send(Arc::downgrade(&page.0));
        Box::new(page)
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

    fn run(&mut self, pages: &Receiver<Weak<Place>>) {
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
            Segment::delete_unused(&mut self.segments);
        }
    }

    fn move_to_disk(&mut self, page: &Place) -> io::Result<()> {
        let (segment, start) = match self.open.take() {
            Some(open) => open,
            None => (self.create_segment()?, 0),
        };
        let end = page.move_to(&segment, start)?;
        self.open = (end < FILE_BYTES).then_some((segment, end));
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
        let segment = Segment::new(tempfile::tempfile_in(&self.directory)?);
        self.segments.push(segment.clone());
        Ok(segment)
    }
}

#[cfg(test)]
mod tests {
    use quorate_contracts::Random;

    use super::*;

    fn page(data: &[u8]) -> FilePage {
        FilePage::new(data.to_vec().into())
    }

    #[test]
    fn pages_read_the_same_from_disk_in_any_order() {
        let mut writer = Writer::new(std::env::temp_dir(), 0);
        let mut random = Random::new(1);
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
        Segment::delete_unused(&mut writer.segments);
        assert_eq!(writer.segments.len(), 1);
        drop(pages);
        Segment::delete_unused(&mut writer.segments);
        assert!(writer.segments.is_empty());
    }

    #[test]
    fn a_page_stays_in_memory_if_the_disk_is_nearly_full() {
        let page = page(b"history");
        assert!(Writer::new(std::env::temp_dir(), u64::MAX).move_to_disk(&page.0).is_err());
        assert_eq!(page.read(2..7).unwrap(), b"story");
    }
}
