//! A node of a tree, in memory and on disk. All numbers are little-endian.
//!
//! ```text
//! page    children 4 | for each: segment 4, offset 4, length 4, CRC-32C 4 | rows 4 | for each: start 4 | rows
//! row     key length 2 | key | value
//! ```

use std::sync::Arc;

use quorate_contracts::wire_format;

use crate::pages::SegmentId;
use crate::pages::packed::PackedRows;

const ADDRESS_BYTES: usize = 16;
/// The memory overhead of a page: its allocations, their spare capacity and its cache entry.
pub(crate) const OVERHEAD_BYTES: usize = 384;

/// Where a page is stored, and how to verify it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Address {
    pub(crate) segment: SegmentId,
    pub(crate) offset: u32,
    pub(crate) length: u32,
    pub(crate) checksum: u32,
}
wire_format!(struct Address { segment, offset, length, checksum });

/// A reference to a page. The parent of a dirty page is dirty too.
#[derive(Clone)]
pub(crate) enum PageRef {
    Stored(Address),
    Dirty(Arc<Page>),
}

#[derive(Clone, Default)]
pub(crate) struct Page {
    /// In a branch, each key is the lower bound of a child, and the values are empty.
    pub(crate) rows: PackedRows,
    /// The child pages. A leaf has none.
    pub(crate) children: Vec<PageRef>,
}

impl PageRef {
    pub(crate) fn address(&self) -> Option<Address> {
        if let Self::Stored(address) = self { Some(*address) } else { None }
    }
}

impl Page {
    pub(crate) fn is_leaf(&self) -> bool {
        self.children.is_empty()
    }

    pub(crate) fn key(&self, index: usize) -> &[u8] {
        self.rows.row(index).0
    }

    /// The index of the child that covers a key.
    pub(crate) fn child_for(&self, key: &[u8]) -> usize {
        self.rows.find(key).unwrap_or_else(|after| after.saturating_sub(1))
    }

    pub(crate) fn insert_child(&mut self, index: usize, bound: &[u8], child: PageRef) {
        self.rows.insert(index, (bound, &[]));
        self.children.reserve_exact(1);
        self.children.insert(index, child);
    }

    pub(crate) fn remove_child(&mut self, index: usize) -> PageRef {
        self.rows.remove(index);
        self.children.remove(index)
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        OVERHEAD_BYTES + self.rows.bytes() + size_of::<PageRef>() * self.children.len()
    }

    pub(crate) fn is_overfull(&self, page_bytes: usize) -> bool {
        self.content_bytes() > page_bytes && self.rows.len() >= 2 * self.rows_min()
    }

    pub(crate) fn is_sparse(&self, page_bytes: usize) -> bool {
        self.content_bytes() < page_bytes / 5 || self.rows.len() < self.rows_min()
    }

    fn content_bytes(&self) -> usize {
        self.rows.bytes() + ADDRESS_BYTES * self.children.len()
    }

    fn rows_min(&self) -> usize {
        if self.is_leaf() { 1 } else { 2 }
    }

    /// Moves the upper rows to a new page, and returns it with its lower bound. If keys ascend, the
    /// lower page will get no more, so it keeps three quarters.
    pub(crate) fn split(&mut self, keys_ascend: bool) -> (Vec<u8>, Self) {
        let moved = self.rows.len() / if keys_ascend { 4 } else { 2 };
        let at = self.rows.len() - moved.max(self.rows_min());
        let bound = self.bound_before(at).to_vec();
        let children = self.children.split_off(at.min(self.children.len()));
        self.children.shrink_to_fit();
        (bound, Self { rows: self.rows.split_off(at), children })
    }

    /// The shortest key that separates a row from the one before it.
    fn bound_before(&self, index: usize) -> &[u8] {
        let key = self.key(index);
        let common = key.iter().zip(self.key(index - 1)).take_while(|(a, b)| a == b).count();
        if self.is_leaf() { &key[..=common] } else { key }
    }

    pub(crate) fn append(&mut self, later: &Self) {
        self.rows.append(&later.rows);
        self.children.extend_from_slice(&later.children);
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.extend((self.children.len() as u32).to_le_bytes());
        for child in &self.children {
            let Address { segment, offset, length, checksum } =
                child.address().expect("children are written before their parent");
            out.extend([segment, offset, length, checksum].map(u32::to_le_bytes).as_flattened());
        }
        self.rows.encode(out);
    }

    pub(crate) fn decode(input: &[u8]) -> Option<Self> {
        let (count, rest) = input.split_first_chunk()?;
        let (addresses, rows) =
            rest.split_at_checked(ADDRESS_BYTES * u32::from_le_bytes(*count) as usize)?;
        let children = addresses.as_chunks().0.as_chunks().0.iter().map(|words| {
            let [segment, offset, length, checksum] = words.map(u32::from_le_bytes);
            PageRef::Stored(Address { segment, offset, length, checksum })
        });
        Some(Self { rows: PackedRows::decode(rows)?, children: children.collect() })
    }
}
