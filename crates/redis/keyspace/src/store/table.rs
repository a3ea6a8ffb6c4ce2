//! A hash table whose items can also be addressed by consecutive positions.

use std::hash::BuildHasher;
use std::hint::black_box;
use std::rc::Rc;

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
    shards: Shards,
    hasher: DefaultHashBuilder,
}

/// The index that maps each key to its position.
#[derive(Clone, Debug)]
enum Shards {
    One(HashTable<u32>),
    /// A copy of the table shares each shard until it changes.
    Many(Vec<Rc<HashTable<u32>>>),
}

impl Shards {
    /// The middle bits of the hash select the shard, because `HashTable` uses the high and low bits.
    fn of(&self, hash: u64) -> &HashTable<u32> {
        match self {
            Self::One(shard) => shard,
            Self::Many(shards) => &shards[(hash >> 32) as usize % SHARDS],
        }
    }

    fn of_mut(&mut self, hash: u64) -> &mut HashTable<u32> {
        match self {
            Self::One(shard) => shard,
            Self::Many(shards) => Rc::make_mut(&mut shards[(hash >> 32) as usize % SHARDS]),
        }
    }
}

impl<T> Default for Table<T> {
    fn default() -> Self {
        Self {
            items: Chunks::default(),
            shards: Shards::One(HashTable::new()),
            hasher: DefaultHashBuilder::default(),
        }
    }
}

impl<T: Keyed + Clone> Table<T> {
    pub(crate) fn len(&self) -> usize {
        self.items.len()
    }

    pub(crate) fn find(&self, key: &[u8]) -> Option<usize> {
        let hash = self.hasher.hash_one(key);
        self.shards
            .of(hash)
            .find(hash, |at| self.items[*at as usize].key() == key)
            .map(|at| *at as usize)
    }

    /// Loads the items with these keys into the CPU's cache. A single lookup is a chain of
    /// dependent cache misses. Running each stage for all keys before the next stage lets the
    /// misses of different keys overlap.
    pub(crate) fn prefetch(&self, keys: &[&[u8]]) {
        let hashes: Vec<_> = keys.iter().map(|key| self.hasher.hash_one(key)).collect();
        let first = |hash: u64| self.shards.of(hash).iter_hash(hash).next();
        let positions: Vec<u32> = hashes.into_iter().filter_map(first).copied().collect();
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
        if position == UNSHARDED_MAX && matches!(self.shards, Shards::One(_)) {
            self.reindex(Shards::Many(vec![Rc::default(); SHARDS]));
        }
        self.items.push(item);
        self.index(position);
        position
    }

    /// Removes an item and moves the last item into the gap.
    pub(crate) fn swap_remove(&mut self, position: usize) -> T {
        self.unindex(position);
        let last = self.len() - 1;
        let hash = self.hasher.hash_one(self.items[last].key());
        if let Some(at) = self.shards.of_mut(hash).find_mut(hash, |at| *at as usize == last) {
            *at = position as u32;
        }
        let item = self.items.swap_remove(position);
        if last == UNSHARDED_MAX / 3 && matches!(self.shards, Shards::Many(_)) {
            self.reindex(Shards::One(HashTable::with_capacity(last)));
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

    /// Returns an item unless a copy of the table shares it. The caller must not change its key.
    pub(crate) fn unshared(&mut self, position: usize) -> Option<&mut T> {
        self.items.unshared(position)
    }

    /// See [`Chunks::shed`].
    pub(crate) fn shed(&mut self) -> bool {
        self.items.shed()
    }

    /// See [`Chunks::relocate`].
    pub(crate) fn relocate(&mut self, part: usize, bytes: impl Fn(&T) -> usize) -> bool {
        self.items.relocate(part, bytes)
    }

    fn reindex(&mut self, empty: Shards) {
        self.shards = empty;
        (0..self.len()).for_each(|position| self.index(position));
    }

    fn index(&mut self, position: usize) {
        let hash = self.hasher.hash_one(self.items[position].key());
        let rehash = |at: &u32| self.hasher.hash_one(self.items[*at as usize].key());
        self.shards.of_mut(hash).insert_unique(hash, position as u32, rehash);
    }

    fn unindex(&mut self, position: usize) {
        let hash = self.hasher.hash_one(self.items[position].key());
        let shard = self.shards.of_mut(hash);
        if let Ok(found) = shard.find_entry(hash, |at| *at as usize == position) {
            found.remove();
        }
        if shard.len() < shard.capacity() / 4 {
            shard.shrink_to_fit(|at| self.hasher.hash_one(self.items[*at as usize].key()));
        }
    }
}
