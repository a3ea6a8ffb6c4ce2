//! The segments of one store: how much of each is live, and the appending of dirty pages.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use crate::pages::page::{Address, Page, PageRef};
use crate::pages::pool::Pin;
use crate::pages::{Pool, SegmentId};

const APPEND_BYTES: usize = 256 << 10;

#[derive(Clone)]
pub(crate) struct Segment {
    pub(crate) bytes: u32,
    /// The size of the pages that the store refers to.
    pub(crate) live_bytes: u32,
    pub(crate) _pin: Pin,
}

/// The segments with live pages.
#[derive(Default)]
pub(crate) struct Segments {
    pub(crate) by_id: BTreeMap<SegmentId, Segment>,
    /// The segment to which pages are currently appended.
    open: Option<SegmentId>,
}

/// A clone has no open segment, because two stores must not append to the same one.
impl Clone for Segments {
    fn clone(&self) -> Self {
        Self { by_id: self.by_id.clone(), open: None }
    }
}

impl Segments {
    pub(crate) fn contains(&self, segment: SegmentId) -> bool {
        self.by_id.contains_key(&segment)
    }

    pub(crate) fn live_bytes(&self) -> u64 {
        self.by_id.values().map(|segment| u64::from(segment.live_bytes)).sum()
    }

    /// Makes later pages go to a new segment.
    pub(crate) fn seal(&mut self) {
        self.open = None;
    }

    /// Counts a page as garbage.
    pub(crate) fn release(&mut self, address: Address) {
        let segment = self.by_id.get_mut(&address.segment).expect("a live page has a segment");
        segment.live_bytes =
            segment.live_bytes.checked_sub(address.length).expect("a page is released once");
        if segment.live_bytes == 0 {
            self.by_id.remove(&address.segment);
            self.open.take_if(|open| *open == address.segment);
        }
    }

    /// Writes all dirty pages, and returns the new roots. After a failure, the old ones remain valid.
    pub(crate) fn write(&mut self, pool: &Pool, roots: &[PageRef]) -> io::Result<Vec<PageRef>> {
        let segments = Self { open: self.open.take(), ..self.clone() };
        let mut writer = Writer { pool, segments, buffer: Vec::new(), written: Vec::new() };
        let roots = writer.write_all(roots)?;
        writer.flush()?;
        pool.cache(writer.written, 0);
        *self = writer.segments;
        Ok(roots)
    }
}

struct Writer<'a> {
    pool: &'a Pool,
    segments: Segments,
    /// The buffered tail of the open segment, which has not been written yet.
    buffer: Vec<u8>,
    written: Vec<(Address, Arc<Page>)>,
}

impl Writer<'_> {
    fn write_all(&mut self, links: &[PageRef]) -> io::Result<Vec<PageRef>> {
        let mut stored = Vec::with_capacity(links.len());
        for link in links {
            stored.push(PageRef::Stored(self.write_tree(link)?));
        }
        Ok(stored)
    }

    fn write_tree(&mut self, link: &PageRef) -> io::Result<Address> {
        match link {
            PageRef::Stored(address) => Ok(*address),
            PageRef::Dirty(leaf) if leaf.is_leaf() => self.write_page(leaf.clone()),
            PageRef::Dirty(branch) => {
                let children = self.write_all(&branch.children)?;
                self.write_page(Arc::new(Page { rows: branch.rows.clone(), children }))
            }
        }
    }

    fn write_page(&mut self, page: Arc<Page>) -> io::Result<Address> {
        let start = self.buffer.len();
        page.encode(&mut self.buffer);
        let length = (self.buffer.len() - start) as u32;
        let checksum = crc32c::crc32c(&self.buffer[start..]);
        let (id, segment) = self.open_segment();
        let address = Address { segment: id, offset: segment.bytes, length, checksum };
        segment.bytes += length;
        segment.live_bytes += length;
        self.written.push((address, page));
        if address.offset + length >= self.pool.options.segment_bytes {
            self.flush()?;
            self.segments.seal();
        } else if self.buffer.len() >= APPEND_BYTES {
            self.flush()?;
        }
        Ok(address)
    }

    fn open_segment(&mut self) -> (SegmentId, &mut Segment) {
        let Segments { by_id, open } = &mut self.segments;
        let id = *open.get_or_insert_with(|| {
            let (id, _pin) = self.pool.create();
            by_id.insert(id, Segment { bytes: 0, live_bytes: 0, _pin });
            id
        });
        (id, by_id.get_mut(&id).expect("the open segment is listed"))
    }

    fn flush(&mut self) -> io::Result<()> {
        if let Some(id) = self.segments.open
            && !self.buffer.is_empty()
        {
            let offset = u64::from(self.segments.by_id[&id].bytes) - self.buffer.len() as u64;
            self.pool.append(id, offset, &self.buffer)?;
            self.buffer.clear();
        }
        Ok(())
    }
}
