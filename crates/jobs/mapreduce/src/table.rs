//! A hash table that a mapper uses to combine values with the same key before sorting.
//!
//! A look-up mostly waits for cache misses. Short keys therefore use open addressing, so that a batch
//! of look-ups can prefetch its slots. A slot holds only the index of an entry. Entries are stored in
//! insertion order, which keeps the frequent keys close together.

use std::hash::BuildHasher;

use hashbrown::{DefaultHashBuilder, HashMap};

use crate::record::first_word;

/// The table should be drained when its entries use this much memory.
const BYTES_MAX: usize = 8 << 20;
/// The most keys in a batch. Their entries fit in the processor's first cache.
pub(crate) const BATCH_KEYS: usize = 128;
/// The content of a slot that has no entry.
const FREE: u32 = u32::MAX;

/// A key that is stored in the table itself: up to 15 bytes, padded with zeros. The last byte is its
/// length.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ShortKey {
    low: u64,
    high: u64,
}

impl ShortKey {
    /// Every short key has fewer bytes than this.
    pub(crate) const BYTES: usize = 16;

    #[inline]
    fn of(key: &[u8]) -> Option<Self> {
        let high = || key.get(8..).map_or(0, first_word) | (key.len() as u64) << 56;
        (key.len() < Self::BYTES).then(|| Self { low: first_word(key), high: high() })
    }

    /// The first `length` bytes of a window. This has no branch that depends on the length.
    #[inline]
    pub(crate) fn starting(window: [u8; Self::BYTES], length: usize) -> Self {
        const ONES_THEN_ZEROS: [[u8; 16]; 2] = [[0xff; 16], [0; 16]];
        let mask = ONES_THEN_ZEROS.as_flattened()[Self::BYTES - length..].first_chunk();
        let key =
            u128::from_le_bytes(window) & u128::from_le_bytes(*mask.expect("16 bytes follow"));
        Self { low: key as u64, high: (key >> 64) as u64 | (length as u64) << 56 }
    }

    #[inline]
    fn length(self) -> usize {
        (self.high >> 56) as usize
    }
}

pub(crate) struct Table<V> {
    /// The positions of the entries. The number of slots is a power of two, and three quarters of them are free.
    slots: Vec<u32>,
    entries: Vec<(ShortKey, V)>,
    hasher: DefaultHashBuilder,
    long: HashMap<Box<[u8]>, V>,
    bytes: usize,
}

impl<V> Table<V> {
    pub(crate) fn new() -> Self {
        let (entries, hasher, long) = Default::default();
        Self { slots: vec![FREE; 8 * BATCH_KEYS], entries, hasher, long, bytes: 0 }
    }

    #[inline]
    pub(crate) fn add(&mut self, key: &[u8], value: V, combine: impl FnOnce(&mut V, V)) {
        if let Some(short) = ShortKey::of(key) {
            self.reserve(1);
            self.add_short(short, value, combine);
        } else if let Some(known) = self.long.get_mut(key) {
            combine(known, value);
        } else {
            self.long.insert(key.into(), value);
            self.bytes += Self::entry_bytes(key.len());
        }
    }

    /// Adds the same value to up to [`BATCH_KEYS`] keys.
    pub(crate) fn add_batch(&mut self, keys: &[ShortKey], value: V, combine: impl Fn(&mut V, V))
    where
        V: Copy,
    {
        self.reserve(keys.len());
        // These two loops have no unpredictable branch, so the misses of their loads overlap.
        let mut positions = [FREE; BATCH_KEYS];
        positions
            .iter_mut()
            .zip(keys)
            .for_each(|(position, key)| *position = self.slots[self.home(*key)]);
        let entries = positions.iter().filter_map(|position| self.entries.get(*position as usize));
        std::hint::black_box(entries.fold(0, |any, (key, _)| any | key.high));
        for (position, key) in positions.iter().zip(keys) {
            match self.entries.get_mut(*position as usize) {
                Some((known, old)) if known == key => combine(old, value),
                _ => self.add_short(*key, value, &combine),
            }
        }
    }

    /// The slot at which the search for a key begins.
    #[inline]
    fn home(&self, key: ShortKey) -> usize {
        let bits = u128::from(key.high) << 64 | u128::from(key.low);
        self.hasher.hash_one(bits) as usize & (self.slots.len() - 1)
    }

    #[inline]
    fn add_short(&mut self, key: ShortKey, value: V, combine: impl FnOnce(&mut V, V)) {
        let mut at = self.home(key);
        while let Some((known, old)) = self.entries.get_mut(self.slots[at] as usize) {
            if *known == key {
                return combine(old, value);
            }
            at = (at + 1) & (self.slots.len() - 1);
        }
        self.slots[at] = self.entries.len() as u32;
        self.entries.push((key, value));
        self.bytes += Self::entry_bytes(key.length());
    }

    fn entry_bytes(key_length: usize) -> usize {
        ShortKey::BYTES + size_of::<V>() + key_length
    }

    #[inline]
    fn reserve(&mut self, keys: usize) {
        if 4 * (self.entries.len() + keys) > self.slots.len() {
            self.grow();
        }
    }

    #[cold]
    fn grow(&mut self) {
        self.slots = vec![FREE; 2 * self.slots.len()];
        for ((key, _), position) in self.entries.iter().zip(0..) {
            let mut at = self.home(*key);
            while self.slots[at] != FREE {
                at = (at + 1) & (self.slots.len() - 1);
            }
            self.slots[at] = position;
        }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.bytes >= BYTES_MAX
    }

    /// Removes all entries, in arbitrary order.
    pub(crate) fn drain<E>(
        &mut self,
        mut take: impl FnMut(&[u8], V) -> Result<(), E>,
    ) -> Result<(), E> {
        self.bytes = 0;
        self.slots.fill(FREE);
        for (key, value) in self.entries.drain(..) {
            let bytes = [key.low.to_le_bytes(), key.high.to_le_bytes()];
            take(&bytes.as_flattened()[..key.length()], value)?;
        }
        self.long.drain().try_for_each(|(key, value)| take(&key, value))
    }
}
