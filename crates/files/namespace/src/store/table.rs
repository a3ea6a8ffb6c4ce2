//! A sorted map of byte strings, packed into copy-on-write pages.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use super::fence::Fence;
use super::page::{Page, Row};

const HINTS: usize = 256;

/// A page is split when it exceeds `PAGE_BYTES_MAX`. Only tests choose another size.
#[derive(Clone, Default, Debug)]
pub(super) struct Table<const PAGE_BYTES_MAX: usize = { 3 << 10 }> {
    /// The slot of each page, keyed by the lower bound of its keys. None of these pages is empty.
    order: BTreeMap<Fence, usize>,
    slots: Vec<Arc<Page>>,
    /// The slots that hold an empty page, and can be reused.
    free_slots: Vec<usize>,
    /// The slot and index at which a row was last overwritten, by the hash of its key. Each edit reads
    /// and rewrites all directories on its path, so these save most searches. A hint may be stale.
    hints: Vec<(usize, usize)>,
    pub(super) totals: Totals,
}

/// Sums over all rows. They do not depend on the order of changes or on page boundaries.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Totals {
    pub(super) rows: u64,
    pub(super) bytes: u64,
    pub(super) digest: u64,
}

impl Totals {
    fn add(&mut self, (key, value): Row<'_>) {
        self.rows += 1;
        self.bytes += (key.len() + value.len()) as u64;
        self.digest ^= hash(hash(0, key), value);
    }

    fn replace(&mut self, (key, old): Row<'_>, new: &[u8]) {
        let seed = hash(0, key);
        self.bytes = self.bytes - old.len() as u64 + new.len() as u64;
        self.digest ^= hash(seed, old) ^ hash(seed, new);
    }

    fn subtract(&mut self, (key, value): Row<'_>) {
        self.rows -= 1;
        self.bytes -= (key.len() + value.len()) as u64;
        self.digest ^= hash(hash(0, key), value);
    }
}

/// A fast hash with the same result on every platform. Its values are stored in snapshots, so the
/// algorithm must never change.
pub(crate) fn hash(seed: u64, bytes: &[u8]) -> u64 {
    let mix = |state: u64, word: u64| {
        let product = u128::from(state ^ word ^ 0x2d35_8dcc_aa6c_78a5) * 0x9e37_79b9_7f4a_7c15;
        product as u64 ^ (product >> 64) as u64
    };
    let (words, tail) = bytes.as_chunks();
    let state = words.iter().copied().map(u64::from_le_bytes).fold(seed, mix);
    let tail = tail.iter().fold(0, |word, &byte| word << 8 | u64::from(byte));
    mix(mix(state, tail), bytes.len() as u64)
}

fn hint_of(key: &[u8]) -> usize {
    hash(0, key) as usize % HINTS
}

impl<const PAGE_BYTES_MAX: usize> Table<PAGE_BYTES_MAX> {
    pub(super) fn get(&self, key: &[u8]) -> Option<&[u8]> {
        let (slot, index) = self.find(key)?;
        Some(self.slots[slot].row(index.ok()?).1)
    }

    /// The rows whose keys are `start` or greater.
    pub(super) fn rows<'a>(
        &'a self,
        start: &[u8],
    ) -> impl Iterator<Item = Row<'a>> + use<'a, PAGE_BYTES_MAX> {
        let first = self.search(start).map(|(slot, index)| (slot, index.unwrap_or_else(|at| at)));
        let later = self.order.range((Excluded(Fence::new(start)), Unbounded));
        let pages = first.into_iter().chain(later.map(|(_, &slot)| (slot, 0)));
        pages.flat_map(|(slot, from)| self.slots[slot].rows(from))
    }

    pub(super) fn put(&mut self, row: Row<'_>) {
        let found = self.find(row.0);
        let (slot, index) = found.unwrap_or_else(|| (self.link(Page::default()), Err(0)));
        let page = Arc::make_mut(&mut self.slots[slot]);
        match index {
            Ok(index) => {
                self.totals.replace(page.row(index), row.1);
                page.replace(index, row);
                self.hints.resize(HINTS, (0, 0));
                self.hints[hint_of(row.0)] = (slot, index);
            }
            Err(index) => {
                self.totals.add(row);
                page.insert(index, row);
            }
        }
        if let Some(upper) = page.split_if_full(PAGE_BYTES_MAX) {
            self.link(upper);
        }
    }

    pub(super) fn remove(&mut self, key: &[u8]) {
        let Some((bound, &slot)) = self.page_of(key) else { return };
        let Ok(index) = self.slots[slot].find(key) else { return };
        let emptied = (self.slots[slot].len() == 1).then(|| bound.clone());
        let page = &mut self.slots[slot];
        self.totals.subtract(page.row(index));
        let Some(bound) = emptied else { return Arc::make_mut(page).remove(index) };
        *page = Arc::default();
        self.order.remove(&bound);
        self.free_slots.push(slot);
    }

    pub(super) fn pages(&self) -> impl DoubleEndedIterator<Item = &Arc<Page>> {
        self.order.values().map(|&slot| &self.slots[slot])
    }

    /// Adds a page from a snapshot. Returns false if it is empty or its keys are out of order.
    pub(super) fn push(&mut self, page: Page) -> bool {
        let last = self.pages().next_back().map(|last| last.row(last.len() - 1));
        let sorted = last.into_iter().chain(page.rows(0)).is_sorted_by(|a, b| a.0 < b.0);
        if !sorted || page.len() == 0 {
            return false;
        }
        page.rows(0).for_each(|row| self.totals.add(row));
        self.link(page);
        true
    }

    /// Adds a page, and returns its slot. An empty page goes before all others.
    fn link(&mut self, page: Page) -> usize {
        let slot = self.free_slots.pop().unwrap_or(self.slots.len());
        self.order.insert(Fence::new(page.rows(0).next().map_or(&[], |row| row.0)), slot);
        match self.slots.get_mut(slot) {
            Some(free) => *free = Arc::new(page),
            None => self.slots.push(Arc::new(page)),
        }
        slot
    }

    /// Like `search`, but tries the key's hint first.
    fn find(&self, key: &[u8]) -> Option<(usize, Result<usize, usize>)> {
        if let Some(&(slot, index)) = self.hints.get(hint_of(key))
            && self.slots[slot].rows(index).next().is_some_and(|row| row.0 == key)
        {
            return Some((slot, Ok(index)));
        }
        self.search(key)
    }

    /// The slot of the page that covers a key, and the key's index or insertion point in it.
    fn search(&self, key: &[u8]) -> Option<(usize, Result<usize, usize>)> {
        self.page_of(key).map(|(_, &slot)| (slot, self.slots[slot].find(key)))
    }

    fn page_of(&self, key: &[u8]) -> Option<(&Fence, &usize)> {
        self.order.range(..=Fence::new(key)).next_back()
    }
}

#[cfg(test)]
mod tests {
    use quorate_contracts::Random;

    use super::*;

    #[test]
    fn a_table_behaves_like_a_sorted_map_while_it_grows_and_shrinks() {
        let (mut table, mut model) = (<Table>::default(), BTreeMap::new());
        let mut random = Random::new(1);
        for step in 0..20_000 {
            let key = random.below(600).to_string().into_bytes();
            if random.below(100) < [80, 2][step / 2_500 % 2] {
                let value = vec![step as u8; (5_000 >> random.below(14)) as usize];
                table.put((&key, &value));
                model.insert(key.clone(), value);
            } else {
                table.remove(&key);
                model.remove(&key);
            }
            assert_eq!(table.get(&key), model.get(&key).map(Vec::as_slice));
            let expected = model.range(key.clone()..).map(|(key, value)| (&key[..], &value[..]));
            assert!(table.rows(&key).take(9).eq(expected.take(9)), "step {step}");
        }
        model.keys().for_each(|key| table.remove(key));
        assert_eq!((table.totals.digest, table.totals.bytes, table.order.len()), (0, 0, 0));
        assert_eq!(table.free_slots.len(), table.slots.len());
    }

    /// Pages never merge. An empty one is freed, and the page before it takes over its keys.
    #[test]
    fn tiny_pages_split_and_are_freed_at_every_position() {
        let (mut table, mut model) = (Table::<24>::default(), BTreeMap::new());
        let mut random = Random::new(1);
        // Both count the first page, the middle ones and the last one.
        let [mut splits, mut frees] = [[0; 3]; 2];
        for step in 0..10_000 {
            // Some keys differ only after a long prefix.
            let prefix = ["", "a long common prefix "][random.below(4) as usize / 3];
            let key = format!("{prefix}{}", random.below(30)).into_bytes();
            let (old_table, old_model) = (table.clone(), model.clone());
            if random.below(100) < [80, 5][step / 200 % 2] {
                let value = vec![step as u8; (30 >> random.below(6)) as usize];
                table.put((&key, &value));
                model.insert(key.clone(), value);
            } else {
                table.remove(&key);
                model.remove(&key);
            }
            // The copy shares its pages with the table, as a snapshot does.
            for (table, model) in [(&table, &model), (&old_table, &old_model)] {
                assert_eq!(table.get(&key), model.get(&key).map(Vec::as_slice), "step {step}");
                let rows = model.iter().map(|(key, value)| (&key[..], &value[..]));
                assert!(table.rows(&[]).eq(rows), "step {step}");
            }
            let pages = old_table.order.len();
            let position = match old_table.order.range(..=Fence::new(&key)).count() {
                0 => continue,
                1 => 0,
                number => 1 + usize::from(number == pages),
            };
            splits[position] += u32::from(table.order.len() > pages);
            frees[position] += u32::from(table.order.len() < pages);
        }
        assert!(!splits.contains(&0), "splits by position: {splits:?}");
        assert!(!frees.contains(&0), "freed pages by position: {frees:?}");
    }
}
