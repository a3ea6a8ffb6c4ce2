//! A sorted run of rows in one buffer. Each row has six bytes of overhead.

use std::ops::Range;

/// The buffer grows in steps of this size, because doubling would waste a third of the memory.
const GROWTH_BYTES: usize = 256;

/// A key and its value.
pub(super) type Row<'a> = (&'a [u8], &'a [u8]);

#[derive(Clone, Default, Debug)]
pub(super) struct Page {
    /// The packed rows. Each consists of a two-byte key length, the key and the value.
    bytes: Vec<u8>,
    /// The position of each row.
    starts: Vec<u32>,
}

impl Page {
    pub(super) fn len(&self) -> usize {
        self.starts.len()
    }

    /// Returns the index of the key, or the insertion point if the key is absent.
    pub(super) fn find(&self, key: &[u8]) -> Result<usize, usize> {
        self.starts.binary_search_by(|&start| parse(&self.bytes[start as usize..]).0.cmp(key))
    }

    pub(super) fn row(&self, index: usize) -> Row<'_> {
        parse(&self.bytes[self.span(index)])
    }

    pub(super) fn rows(&self, from: usize) -> impl Iterator<Item = Row<'_>> {
        (from..self.len()).map(|index| self.row(index))
    }

    pub(super) fn insert(&mut self, index: usize, row: Row<'_>) {
        if self.len() == self.starts.capacity() {
            self.starts.reserve_exact(16);
        }
        self.starts.insert(index, self.start(index) as u32);
        self.replace(index, row);
    }

    pub(super) fn replace(&mut self, index: usize, (key, value): Row<'_>) {
        let length = u16::try_from(key.len()).expect("paths are limited, so keys are short");
        let row = self.resize(index, 2 + key.len() + value.len());
        row[..2].copy_from_slice(&length.to_le_bytes());
        row[2..2 + key.len()].copy_from_slice(key);
        row[2 + key.len()..].copy_from_slice(value);
    }

    pub(super) fn remove(&mut self, index: usize) {
        self.resize(index, 0);
        self.starts.remove(index);
        if self.bytes.capacity() > self.bytes.len() + 4 * GROWTH_BYTES {
            self.shrink();
        }
    }

    /// Moves the upper half to a new page, if this one exceeds `bytes_max`.
    pub(super) fn split_if_full(&mut self, bytes_max: usize) -> Option<Self> {
        if self.bytes.len() <= bytes_max || self.len() < 2 {
            return None;
        }
        let mut starts = self.starts.split_off(self.len() / 2);
        let cut = starts[0];
        starts.iter_mut().for_each(|start| *start -= cut);
        let bytes = self.bytes.split_off(cut as usize);
        self.shrink();
        Some(Self { bytes, starts })
    }

    pub(super) fn shrink(&mut self) {
        self.bytes.shrink_to_fit();
        self.starts.shrink_to_fit();
    }

    fn start(&self, index: usize) -> usize {
        self.starts.get(index).map_or(self.bytes.len(), |&start| start as usize)
    }

    fn span(&self, index: usize) -> Range<usize> {
        self.start(index)..self.start(index + 1)
    }

    /// Resizes a row to `bytes` bytes by shifting the rows after it, and returns the resized row.
    fn resize(&mut self, index: usize, bytes: usize) -> &mut [u8] {
        let (old, total) = (self.span(index), self.bytes.len());
        if old.len() != bytes {
            let new_total = total - old.len() + bytes;
            if new_total > self.bytes.capacity() {
                self.bytes.reserve_exact(new_total.next_multiple_of(GROWTH_BYTES) - total);
            }
            self.bytes.resize(new_total.max(total), 0);
            self.bytes.copy_within(old.end..total, old.start + bytes);
            self.bytes.truncate(new_total);
            for start in &mut self.starts[index + 1..] {
                *start = *start - old.len() as u32 + bytes as u32;
            }
        }
        &mut self.bytes[old.start..old.start + bytes]
    }
}

fn parse(row: &[u8]) -> Row<'_> {
    row[2..].split_at(u16::from_le_bytes([row[0], row[1]]).into())
}
