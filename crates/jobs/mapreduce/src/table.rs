//! A hash table that a mapper uses to combine values with the same key before sorting.

use hashbrown::HashMap;
use hashbrown::hash_map::Entry;

use crate::record::first_word;

/// The table should be drained when its entries use this much memory.
const BYTES_MAX: usize = 8 << 20;

/// Keys shorter than this are stored in the table itself, followed by their length.
const INLINE_BYTES: usize = 16;

pub(crate) struct Table<V> {
    short: HashMap<(u64, u64), V>,
    long: HashMap<Box<[u8]>, V>,
    bytes: usize,
}

impl<V> Table<V> {
    pub(crate) fn new() -> Self {
        Self { short: HashMap::new(), long: HashMap::new(), bytes: 0 }
    }

    #[inline]
    pub(crate) fn add(&mut self, key: &[u8], value: V, combine: impl FnOnce(&mut V, V)) {
        if key.len() < INLINE_BYTES {
            let high = key.get(8..).map_or(0, first_word) | (key.len() as u64) << 56;
            match self.short.entry((first_word(key), high)) {
                Entry::Occupied(known) => return combine(known.into_mut(), value),
                Entry::Vacant(new) => new.insert(value),
            };
        } else if let Some(known) = self.long.get_mut(key) {
            return combine(known, value);
        } else {
            self.long.insert(key.into(), value);
        }
        self.bytes += INLINE_BYTES + size_of::<V>() + key.len();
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
        for ((low, high), value) in self.short.drain() {
            let key = [low.to_le_bytes(), high.to_le_bytes()];
            take(&key.as_flattened()[..(high >> 56) as usize], value)?;
        }
        self.long.drain().try_for_each(|(key, value)| take(&key, value))
    }
}
