//! A short sequence of strings in one allocation.
//!
//! Each string's length is stored both before and after it, so the sequence can be read from either
//! end. A short length takes one byte. A long length takes five: a `u32` adjacent to the string,
//! and the [`LONG`] marker on the outer side.

use std::ops::Range;

use crate::heap::shrink_if_sparse;

const LONG: u8 = u8::MAX;

#[derive(Clone, Default)]
pub(super) struct Packed {
    bytes: Vec<u8>,
    length: usize,
}

impl Packed {
    pub(super) fn len(&self) -> usize {
        self.length
    }

    pub(super) fn size(&self) -> usize {
        self.bytes.len()
    }

    pub(super) fn iter(&self) -> Items<'_> {
        Items(&self.bytes)
    }

    /// Iterates over the strings starting at byte offset `size`, which must be the start of a
    /// string.
    pub(super) fn iter_at(&self, size: usize) -> Items<'_> {
        Items(&self.bytes[size..])
    }

    pub(super) fn range(&self, range: Range<usize>) -> Items<'_> {
        Items(&self.bytes[self.offset(range.start)..self.offset(range.end)])
    }

    pub(super) fn push(&mut self, item: &[u8]) {
        self.insert(self.length, item);
    }

    pub(super) fn insert(&mut self, index: usize, item: &[u8]) {
        let at = self.offset(index);
        let end = self.bytes.len();
        let long = (item.len() as u32).to_le_bytes();
        let marker = [u8::try_from(item.len()).unwrap_or(LONG)];
        let long: &[u8] = if marker == [LONG] { &long } else { &[] };
        self.bytes.reserve_exact(item.len() + 2 * (1 + long.len()));
        [&marker, long, item, long, &marker]
            .iter()
            .for_each(|part| self.bytes.extend_from_slice(part));
        self.bytes[at..].rotate_left(end - at);
        self.length += 1;
    }

    pub(super) fn remove(&mut self, range: Range<usize>) {
        self.bytes.drain(self.offset(range.start)..self.offset(range.end));
        self.length -= range.len();
        shrink_if_sparse(&mut self.bytes);
    }

    pub(super) fn append(&mut self, other: &Self) {
        self.bytes.reserve_exact(other.size());
        self.bytes.extend_from_slice(&other.bytes);
        self.length += other.length;
    }

    pub(super) fn split_off(&mut self, index: usize) -> Self {
        let tail =
            Self { bytes: self.bytes.split_off(self.offset(index)), length: self.length - index };
        self.bytes.shrink_to_fit();
        self.length = index;
        tail
    }

    /// Finds the byte offset of the item at `index` by scanning from the nearer end.
    fn offset(&self, index: usize) -> usize {
        let mut items = self.iter();
        if index <= self.length / 2 {
            items.by_ref().take(index).for_each(drop);
            self.bytes.len() - items.0.len()
        } else {
            items.by_ref().rev().take(self.length - index).for_each(drop);
            items.0.len()
        }
    }
}

pub(super) struct Items<'a>(&'a [u8]);

impl<'a> Iterator for Items<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        let (border, length) = match self.0.split_first()? {
            (&LONG, rest) => (5, u32::from_le_bytes(*rest.first_chunk()?) as usize),
            (&length, _) => (1, length.into()),
        };
        self.0.split_off(..length + 2 * border)?.get(border..border + length)
    }
}

impl<'a> DoubleEndedIterator for Items<'a> {
    fn next_back(&mut self) -> Option<&'a [u8]> {
        let (border, length) = match self.0.split_last()? {
            (&LONG, rest) => (5, u32::from_le_bytes(*rest.last_chunk()?) as usize),
            (&length, _) => (1, length.into()),
        };
        self.0.split_off(self.0.len() - length - 2 * border..)?.get(border..border + length)
    }
}
