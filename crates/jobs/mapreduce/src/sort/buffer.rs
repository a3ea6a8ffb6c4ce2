//! The sort buffer, which stores records in arrival order and keeps a small index entry for each.
//!
//! Sorting moves only the index entries. They are first sorted by a short key prefix. Entries with
//! equal prefixes are then sorted by the next bytes of their keys, and so on. Each key is therefore
//! read once per level instead of once per comparison.

use std::cell::Cell;

use super::prefix::Prefix;
use crate::error::Result;
use crate::record::{self, Source, Span};

/// Ties are sorted by comparing full keys if the group is smaller than this, or if the depth limit
/// is exceeded.
const TIES_MIN: usize = 8;
const DEPTH_MAX: usize = 20 * Prefix::BYTES;

/// The number of records that a cursor looks up at once, so that the CPU can overlap the cache
/// misses.
const LOOKAHEAD: usize = 32;

thread_local! {
    /// The allocation of this thread's last buffer, kept for reuse. Page faults on new memory cost a map task
    /// more than the sorting does.
    static SPARE: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

#[derive(Clone, Copy)]
#[repr(C, packed(4))]
struct Entry {
    prefix: Prefix,
    offset: u32,
}

impl Entry {
    /// Loads the cache lines of a short record. No load depends on another, so their misses overlap.
    #[inline]
    fn prefetch(self, records: &[u8]) {
        for distance in [0, 64, 128] {
            std::hint::black_box(records.get(self.offset as usize + distance).copied());
        }
    }

    #[inline]
    fn record(self, records: &[u8]) -> (&[u8], &[u8]) {
        Span::decode(records, self.offset as usize)
            .expect("the buffer holds whole records")
            .of(records)
    }
}

pub(super) struct Buffer {
    records: Vec<u8>,
    partitions: Vec<Vec<Entry>>,
    count: usize,
}

impl Buffer {
    /// The largest buffer size for which offsets fit into an entry.
    pub(super) const BYTES_MAX: u64 = 2 << 30;

    pub(super) fn new(partitions: usize) -> Self {
        Self { records: SPARE.take(), partitions: vec![Vec::new(); partitions], count: 0 }
    }

    /// Keeps the allocation for reuse by this thread's next buffer.
    pub(super) fn recycle(mut self) {
        self.records.clear();
        SPARE.set(self.records);
    }

    /// The memory in use, including the scratch space that sorting needs.
    pub(super) fn bytes(&self) -> usize {
        self.records.len() + self.count * size_of::<Entry>() * 3 / 2
    }

    #[inline]
    pub(super) fn push(&mut self, partition: usize, key: &[u8], value: &[u8]) {
        self.partitions[partition]
            .push(Entry { prefix: Prefix::of(key), offset: self.records.len() as u32 });
        record::encode(key, value, &mut self.records);
        self.count += 1;
    }

    pub(super) fn sort(&mut self) {
        for entries in &mut self.partitions {
            sort(entries, &self.records, 0);
        }
    }

    pub(super) fn partition(&self, partition: usize) -> Cursor<'_> {
        Cursor { records: &self.records, entries: &self.partitions[partition], ahead: Vec::new() }
    }

    pub(super) fn clear(&mut self) {
        self.records.clear();
        for entries in &mut self.partitions {
            // Release spare capacity. Otherwise sorted input would leave every partition with
            // enough capacity for a full buffer.
            entries.shrink_to_fit();
            entries.clear();
        }
        self.count = 0;
    }
}

/// Sorts entries by key, given that the first `depth` bytes of all keys are equal. Each entry's
/// cached prefix must start at that offset.
fn sort(entries: &mut [Entry], records: &[u8], depth: usize) {
    entries.sort_by_key(|entry| entry.prefix);
    let depth = depth + Prefix::BYTES;
    let rest = |entry: &Entry| &entry.record(records).0[depth..];
    for ties in entries.chunk_by_mut(|a, b| { a.prefix }.eq(&{ b.prefix })) {
        if ties.len() == 1 || !ties[0].prefix.is_partial() {
            continue;
        }
        if ties.len() < TIES_MIN || depth > DEPTH_MAX {
            ties.sort_by_key(rest);
        } else {
            ties.iter_mut().for_each(|entry| entry.prefix = Prefix::of(rest(entry)));
            sort(ties, records, depth);
        }
    }
}

pub(super) struct Cursor<'a> {
    records: &'a [u8],
    entries: &'a [Entry],
    /// The next few records in reverse order. The last is the current one.
    ahead: Vec<(&'a [u8], &'a [u8])>,
}

impl Source for Cursor<'_> {
    fn advance(&mut self) -> Result<bool> {
        self.ahead.pop();
        if self.ahead.is_empty() {
            let (next, rest) = self.entries.split_at(self.entries.len().min(LOOKAHEAD));
            next.iter().for_each(|entry| entry.prefetch(self.records));
            self.ahead.extend(next.iter().rev().map(|entry| entry.record(self.records)));
            self.entries = rest;
        }
        Ok(!self.ahead.is_empty())
    }

    fn record(&self) -> (&[u8], &[u8]) {
        self.ahead[self.ahead.len() - 1]
    }
}
