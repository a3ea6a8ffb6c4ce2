//! Moves superseded versions out of memory (KV-1).
//!
//! Versions are packed into pages in the order in which they were superseded. Compaction frees them
//! in the same order, so whole pages become free. The archive is not part of the replicated state,
//! so it does not affect replies, digests or snapshots. A node builds a new archive when it
//! restarts.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::version::Position;
use crate::Revision;

/// Storage for old versions.
pub trait Archive: Debug + Send + Sync {
    /// How many bytes of recently superseded versions stay in memory.
    fn recent_bytes(&self) -> usize;

    /// The minimum page size in bytes.
    fn page_bytes(&self) -> usize;

    /// Stores a page without blocking. If the write fails, the page must remain readable from
    /// memory.
    fn store(&self, page: Bytes) -> Box<dyn Page>;
}

/// A stored page. Dropping it frees its space.
pub trait Page: Debug + Send + Sync {
    /// Reads a part of the page.
    fn read(&self, range: Range<usize>) -> io::Result<Vec<u8>>;
}

/// An in-memory archive for tests and simulations. Nearly every version is archived as soon as it
/// is superseded.
#[derive(Debug)]
pub struct EagerArchive;

impl Archive for EagerArchive {
    fn recent_bytes(&self) -> usize {
        0
    }

    fn page_bytes(&self) -> usize {
        24
    }

    fn store(&self, page: Bytes) -> Box<dyn Page> {
        Box::new(page)
    }
}

impl Page for Bytes {
    fn read(&self, range: Range<usize>) -> io::Result<Vec<u8>> {
        Ok(self[range].to_vec())
    }
}

/// The location of an archived version.
#[derive(Clone, Copy, Debug)]
pub(super) struct Location {
    page: u32,
    record: u32,
}

/// The metadata that stays in memory when a version is archived. It is sufficient for searches and
/// compaction.
#[derive(Debug)]
pub(super) struct Record {
    revision: Revision,
    sub: u32,
    offset: u32,
    pub(super) bytes: u32,
    pub(super) checksum: u32,
}

impl Record {
    pub(super) fn position(&self) -> Position {
        Position { revision: self.revision, sub: self.sub }
    }
}

/// A page that is being filled.
pub(super) struct PageBuilder {
    number: u32,
    data: Vec<u8>,
    records: Vec<Record>,
}

impl PageBuilder {
    pub(super) fn push(&mut self, Position { revision, sub }: Position, data: &[u8]) -> Location {
        let location = Location { page: self.number, record: self.records.len() as u32 };
        let offset = self.data.len() as u32;
        let bytes = data.len() as u32;
        self.records.push(Record { revision, sub, offset, bytes, checksum: crc32c::crc32c(data) });
        self.data.extend_from_slice(data);
        location
    }
}

#[derive(Debug)]
struct StoredPage {
    page: Box<dyn Page>,
    records: Box<[Record]>,
    /// The number of records that have not been freed.
    live: usize,
}

/// The archived versions of one store.
#[derive(Debug, Default)]
pub(super) struct Pages {
    /// The archive, if one is configured. Otherwise, all versions stay in memory.
    pub(super) archive: Option<Arc<dyn Archive>>,
    stored: BTreeMap<u32, StoredPage>,
    next: u32,
}

impl Pages {
    pub(super) fn begin_page(&mut self, bytes: usize) -> PageBuilder {
        self.next = self.next.wrapping_add(1);
        PageBuilder { number: self.next, data: Vec::with_capacity(bytes), records: Vec::new() }
    }

    pub(super) fn store(&mut self, PageBuilder { number, data, records }: PageBuilder) {
        if let Some(archive) = &self.archive
            && !records.is_empty()
        {
            let page = archive.store(data.into());
            let live = records.len();
            self.stored.insert(number, StoredPage { page, records: records.into(), live });
        }
    }

    pub(super) fn record(&self, at: Location) -> &Record {
        &self.stored[&at.page].records[at.record as usize]
    }

    /// Reads a version from the archive, and fails the replica if that is not possible. An error
    /// is not an option, because transactions can read old versions and must produce the same
    /// result on every replica.
    pub(super) fn read(&self, at: Location) -> Vec<u8> {
        let &Record { revision, offset, bytes, checksum, .. } = self.record(at);
        let read = self.stored[&at.page].page.read(offset as usize..(offset + bytes) as usize);
        let reason = match read {
            Ok(data) if crc32c::crc32c(&data) == checksum => return data,
            Ok(_) => "wrong checksum".to_string(),
            Err(error) => error.to_string(),
        };
        panic!("cannot read revision {} from its temporary file: {reason}", revision.0)
    }

    pub(super) fn free(&mut self, at: Location) {
        let page = self.stored.get_mut(&at.page).expect("a page outlives its records");
        page.live -= 1;
        if page.live == 0 {
            self.stored.remove(&at.page);
        }
    }
}
