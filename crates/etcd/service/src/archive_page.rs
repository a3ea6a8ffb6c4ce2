//! The archive's pages and files. The group's thread reads a page while the archive's thread moves
//! it to disk.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use bytes::Bytes;
use quorate_bulk::{shrink, write_behind};
use quorate_etcd::store::Page;
// The test in `tests/interleavings.rs` replaces these with those of loom.
use crate::{Mutex, lock};

const READ_AHEAD_BYTES: usize = 16 << 10;

/// A page that starts in memory and may later move to a file.
#[derive(Debug)]
pub(super) struct FilePage(pub(super) Arc<Place>);

/// A page's current location.
#[derive(Debug)]
pub(super) struct Place(Mutex<Content>);

#[derive(Debug)]
enum Content {
    Memory(Bytes),
    Disk(Arc<Segment>, Range<u64>),
}

/// An archive file, shared by all the pages that are stored in it.
#[derive(Debug)]
pub(super) struct Segment {
    file: File,
    /// The offset and result of the last read.
    window: Mutex<(u64, Vec<u8>)>,
}

impl FilePage {
    pub(super) fn new(page: Bytes) -> Self {
        Self(Arc::new(Place(Mutex::new(Content::Memory(page)))))
    }
}

impl Page for FilePage {
    fn read(&self, range: Range<usize>) -> io::Result<Vec<u8>> {
        match &*lock(&self.0.0) {
            Content::Memory(page) => page.read(range),
            Content::Disk(segment, page) => {
                segment.read(page.start + range.start as u64, range.len(), page.end)
            }
        }
    }
}

impl Place {
    /// Moves the page to `start` in a file, and returns the next free offset. The lock is released
    /// during the write, so the write never blocks readers.
    pub(super) fn move_to(&self, segment: &Arc<Segment>, start: u64) -> io::Result<u64> {
        let page = match &*lock(&self.0) {
            Content::Memory(page) => page.clone(),
            Content::Disk(..) => return Ok(start),
        };
        segment.file.write_all_at(&page, start)?;
        let end = start + page.len() as u64;
        write_behind(&segment.file, start..end)?;
        *lock(&self.0) = Content::Disk(segment.clone(), start..end);
        Ok(end)
    }
}

impl Segment {
    pub(super) fn new(file: File) -> Arc<Self> {
        Arc::new(Self { file, window: Mutex::new((0, Vec::new())) })
    }

    /// Frees the files that no page refers to, and removes them from the list.
    pub(super) fn delete_unused(segments: &mut Vec<Arc<Self>>) {
        for segment in segments.extract_if(.., |segment| Arc::strong_count(segment) == 1) {
            _ = shrink(&segment.file, 0);
        }
    }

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
        *start = offset;
        *window = data;
        Ok(window[..length].to_vec())
    }
}
