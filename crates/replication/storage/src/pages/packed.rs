//! A sorted run of rows in one buffer. Each row has six bytes of overhead.

use std::cmp::Ordering;
use std::ops::Range;

/// The buffer grows in steps of this size, because doubling would waste a third of the memory.
const GROWTH_BYTES: usize = 256;

/// A key and its value.
pub(crate) type Pair<'a> = (&'a [u8], &'a [u8]);

#[derive(Clone, Default, Debug)]
pub(crate) struct PackedRows {
    /// The packed rows. Each consists of a two-byte key length, the key and the value.
    bytes: Vec<u8>,
    /// The position of each row.
    starts: Vec<u32>,
}

impl PackedRows {
    pub(crate) fn len(&self) -> usize {
        self.starts.len()
    }

    /// Returns the index of the key, or the insertion point if the key is absent.
    pub(crate) fn find(&self, key: &[u8]) -> Result<usize, usize> {
        self.starts.binary_search_by(|&start| compare(parse(&self.bytes[start as usize..]).0, key))
    }

    pub(crate) fn row(&self, index: usize) -> Pair<'_> {
        parse(&self.bytes[self.span(index)])
    }

    pub(crate) fn insert(&mut self, index: usize, row: Pair<'_>) {
        if self.len() == self.starts.capacity() {
            self.starts.reserve_exact(16);
        }
        self.starts.insert(index, self.start(index) as u32);
        self.replace(index, row);
    }

    pub(crate) fn replace(&mut self, index: usize, (key, value): Pair<'_>) {
        let length = u16::try_from(key.len()).expect("a key is shorter than 64 KiB");
        let row = self.resize(index, 2 + key.len() + value.len());
        row[..2].copy_from_slice(&length.to_le_bytes());
        row[2..2 + key.len()].copy_from_slice(key);
        row[2 + key.len()..].copy_from_slice(value);
    }

    pub(crate) fn remove(&mut self, index: usize) {
        self.resize(index, 0);
        self.starts.remove(index);
        if self.bytes.capacity() > self.bytes.len() + 4 * GROWTH_BYTES {
            self.shrink();
        }
    }

    /// Removes and returns the rows from `index` on, of which there must be at least one.
    pub(crate) fn split_off(&mut self, index: usize) -> Self {
        let mut starts = self.starts.split_off(index);
        let cut = starts[0];
        starts.iter_mut().for_each(|start| *start -= cut);
        let bytes = self.bytes.split_off(cut as usize);
        self.shrink();
        Self { bytes, starts }
    }

    pub(crate) fn append(&mut self, later: &Self) {
        let shift = self.bytes.len() as u32;
        self.starts.extend(later.starts.iter().map(|start| start + shift));
        self.bytes.extend_from_slice(&later.bytes);
        self.shrink();
    }

    /// The size of the rows, with their overhead.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.len() + 4 * self.len()
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.extend((self.len() as u32).to_le_bytes());
        out.extend(self.starts.iter().flat_map(|start| start.to_le_bytes()));
        out.extend_from_slice(&self.bytes);
    }

    pub(crate) fn decode(input: &[u8]) -> Option<Self> {
        let (count, rest) = input.split_first_chunk()?;
        let (starts, bytes) = rest.split_at_checked(4 * u32::from_le_bytes(*count) as usize)?;
        let starts = starts.as_chunks().0.iter().copied().map(u32::from_le_bytes).collect();
        Some(Self { bytes: bytes.to_vec(), starts })
    }

    fn shrink(&mut self) {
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
        let old = self.span(index);
        let total = self.bytes.len();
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

fn parse(row: &[u8]) -> Pair<'_> {
    row[2..].split_at(u16::from_le_bytes([row[0], row[1]]).into())
}

/// The order of byte strings. For short keys, this is faster than calling `memcmp`.
#[inline]
fn compare(mut a: &[u8], mut b: &[u8]) -> Ordering {
    while let Some((word, rest)) = a.split_first_chunk()
        && let Some((other, other_rest)) = b.split_first_chunk()
    {
        if word != other {
            return u64::from_be_bytes(*word).cmp(&u64::from_be_bytes(*other));
        }
        a = rest;
        b = other_rest;
    }
    a.iter().cmp(b)
}
