//! A hash table whose items can also be addressed by consecutive positions.

use std::hash::BuildHasher;
use std::hint::black_box;

use hashbrown::{DefaultHashBuilder, HashTable};

use super::{Chunks, Images};

/// A large index is split into shards, so that each resize rehashes only a small part of it.
const SHARDS: usize = 1024;
const UNSHARDED_MAX: usize = 14_000;

pub(crate) trait Keyed {
    fn key(&self) -> &[u8];
}

/// Items only ever move to lower positions, so a scan from the highest position downwards never
/// misses one.
#[derive(Clone, Debug)]
pub(crate) struct Table<T> {
    items: Chunks<T>,
    /// The index that maps each key to its position. The number of shards is a power of two.
    shards: Box<[HashTable<u32>]>,
    hasher: DefaultHashBuilder,
}

impl<T> Default for Table<T> {
    fn default() -> Self {
        Self {
            items: Chunks::default(),
            shards: Box::new([HashTable::new()]),
            hasher: DefaultHashBuilder::default(),
        }
    }
}

impl<T: Keyed + Clone> Table<T> {
    pub(crate) fn len(&self) -> usize {
        self.items.len()
    }

    pub(crate) fn find(&self, key: &[u8]) -> Option<usize> {
        let (shard, hash) = self.locate(key);
        self.shards[shard]
            .find(hash, |at| self.items[*at as usize].key() == key)
            .map(|at| *at as usize)
    }

    /// Loads the items with these keys into the CPU's cache. A single lookup is a chain of
    /// dependent cache misses. Running each stage for all keys before the next stage lets the
    /// misses of different keys overlap.
    pub(crate) fn prefetch(&self, keys: &[&[u8]]) {
        let located: Vec<_> = keys.iter().map(|key| self.locate(key)).collect();
        let first = |(shard, hash): (usize, u64)| self.shards[shard].iter_hash(hash).next();
        let positions: Vec<u32> = located.into_iter().filter_map(first).copied().collect();
        for position in positions {
            black_box(self.at(position as usize).key().last().copied());
        }
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&T> {
        self.find(key).map(|position| self.at(position))
    }

    pub(crate) fn at(&self, position: usize) -> &T {
        &self.items[position]
    }

    /// Returns an item for modification. The caller must not change the item's key.
    pub(crate) fn at_mut(&mut self, position: usize) -> &mut T {
        &mut self.items[position]
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = &T> {
        (0..self.len()).map(|position| self.at(position))
    }

    pub(crate) fn items(&self) -> &Chunks<T> {
        &self.items
    }

    /// Adds an item whose key is not in the table, and returns its position.
    pub(crate) fn push(&mut self, item: T) -> usize {
        let position = self.len();
        if position == UNSHARDED_MAX && self.shards.len() == 1 {
            self.reindex(SHARDS);
        }
        self.items.push(item);
        self.index(position);
        position
    }

    /// Removes an item and moves the last item into the gap.
    pub(crate) fn swap_remove(&mut self, position: usize) -> T {
        self.unindex(position);
        let last = self.len() - 1;
        let (shard, hash) = self.locate(self.items[last].key());
        if let Some(at) = self.shards[shard].find_mut(hash, |at| *at as usize == last) {
            *at = position as u32;
        }
        let item = self.items.swap_remove(position);
        if last == UNSHARDED_MAX / 8 && self.shards.len() > 1 {
            self.reindex(1);
        }
        item
    }

    /// Returns to the state in which `images` was created.
    pub(crate) fn undo(&mut self, images: Images<T>) {
        while self.len() > images.length() {
            self.swap_remove(self.len() - 1);
        }
        let mut changed = images.into_sorted();
        let removed = changed.split_off(changed.partition_point(|(at, _)| *at < self.len()));
        changed.iter().for_each(|(position, _)| self.unindex(*position));
        for (position, item) in changed {
            self.items[position] = item;
            self.index(position);
        }
        removed.into_iter().for_each(|(_, item)| _ = self.push(item));
    }

    fn reindex(&mut self, shards: usize) {
        self.shards = vec![HashTable::new(); shards].into();
        (0..self.len()).for_each(|position| self.index(position));
    }

    /// The middle bits of the hash select the shard, because `HashTable` uses the high and low
    /// bits.
    fn locate(&self, key: &[u8]) -> (usize, u64) {
        let hash = self.hasher.hash_one(key);
        ((hash >> 32) as usize & (self.shards.len() - 1), hash)
    }

    fn index(&mut self, position: usize) {
        let (shard, hash) = self.locate(self.items[position].key());
        let rehash = |at: &u32| self.hasher.hash_one(self.items[*at as usize].key());
        self.shards[shard].insert_unique(hash, position as u32, rehash);
    }

    fn unindex(&mut self, position: usize) {
        let (shard, hash) = self.locate(self.items[position].key());
        let shard = &mut self.shards[shard];
        if let Ok(found) = shard.find_entry(hash, |at| *at as usize == position) {
            found.remove();
        }
        if shard.len() < shard.capacity() / 16 {
            shard.shrink_to_fit(|at| self.hasher.hash_one(self.items[*at as usize].key()));
        }
    }
}
