//! Keeps the verified bytes of small objects that were read recently. Reading one from its chunk
//! means reading and verifying a whole block, perhaps on another node.
//!
//! The key is the extent, which every request still looks up linearizably. The bytes of an extent
//! never change and a chunk's id is never reused, so no entry can be stale.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_namespace::{ChunkId, Extent, Slice};

const OBJECT_BYTES_MAX: u32 = 16 << 10;
/// The memory of an entry, apart from its bytes.
const ENTRY_BYTES: usize = 160;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    chunk: ChunkId,
    offset: u32,
    length: u32,
}

impl Key {
    /// Returns `None` unless the whole slice is one small extent.
    pub(super) fn of(slice: &Slice) -> Option<Self> {
        let [Extent { chunk, offset, length }] = slice.extents[..] else { return None };
        let is_cacheable = length <= OBJECT_BYTES_MAX && u64::from(length) == slice.length;
        is_cacheable.then_some(Self { chunk, offset, length })
    }
}

/// Two generations. When the young one is full it replaces the old one, so an entry stays for as long
/// as it is read once in each.
#[derive(Default)]
pub(super) struct SmallObjects {
    young: BTreeMap<Key, Bytes>,
    young_bytes: usize,
    old: BTreeMap<Key, Bytes>,
    bytes_max: usize,
}

impl SmallObjects {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    pub(super) fn get(&mut self, key: Key) -> Option<Bytes> {
        let young = self.young.get(&key).cloned();
        young.or_else(|| self.old.remove(&key).inspect(|bytes| self.insert(key, bytes)))
    }

    /// Keeps a copy, unless the bytes are only a part of the extent.
    pub(super) fn insert(&mut self, key: Key, bytes: &[u8]) {
        if bytes.len() != key.length as usize {
            return;
        }
        let cost = ENTRY_BYTES + bytes.len();
        if self.young_bytes + cost > self.bytes_max / 2 {
            self.old = std::mem::take(&mut self.young);
            self.young_bytes = 0;
        }
        self.young_bytes += cost;
        self.young.insert(key, Bytes::copy_from_slice(bytes));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(offset: u32) -> Key {
        Key { chunk: ChunkId(7), offset, length: 4 }
    }

    #[test]
    fn a_popular_object_outlasts_a_scan_and_the_cache_stays_bounded() {
        let mut cache = SmallObjects::new(10 * (ENTRY_BYTES + 4));
        cache.insert(key(0), b"logo");
        for offset in 1..100 {
            cache.insert(key(offset), b"scan");
            assert_eq!(cache.get(key(0)).unwrap(), "logo");
            assert!(cache.young.len() + cache.old.len() <= 10);
        }
        assert_eq!(cache.get(key(1)), None);
    }

    #[test]
    fn a_part_of_an_extent_never_stands_for_the_whole() {
        let mut cache = SmallObjects::new(1 << 20);
        cache.insert(key(0), b"lo");
        cache.insert(Key { length: 2, ..key(0) }, b"lo");
        assert_eq!(cache.get(key(0)), None);
    }
}
