//! A sorted map of byte strings, packed into copy-on-write pages.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use super::fence::Fence;
use super::page::{Page, Row};

#[derive(Clone, Default, Debug)]
pub(super) struct Table {
    /// The pages, keyed by the lower bound of their keys. No page is empty.
    pages: BTreeMap<Fence, Arc<Page>>,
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

impl Table {
    pub(super) fn get(&self, key: &[u8]) -> Option<&[u8]> {
        let page = self.page_of(key)?;
        Some(page.row(page.find(key).ok()?).1)
    }

    /// The rows whose keys are `start` or greater.
    pub(super) fn rows<'a>(&'a self, start: &[u8]) -> impl Iterator<Item = Row<'a>> + use<'a> {
        let first =
            self.page_of(start).map(|page| (page, page.find(start).unwrap_or_else(|at| at)));
        let later = self.pages.range((Excluded(Fence::new(start)), Unbounded));
        let pages = first.into_iter().chain(later.map(|(_, page)| (&**page, 0)));
        pages.flat_map(|(page, from)| page.rows(from))
    }

    pub(super) fn put(&mut self, row: Row<'_>) {
        let page = match self.pages.range_mut(..=Fence::new(row.0)).next_back() {
            Some((_, page)) => Arc::make_mut(page),
            None => Arc::make_mut(self.pages.entry(Fence::new(&[])).or_default()),
        };
        match page.find(row.0) {
            Ok(index) => {
                self.totals.replace(page.row(index), row.1);
                page.replace(index, row);
            }
            Err(index) => {
                self.totals.add(row);
                page.insert(index, row);
            }
        }
        if let Some(upper) = page.split_if_full() {
            self.link(upper);
        }
    }

    pub(super) fn remove(&mut self, key: &[u8]) {
        let Some((bound, page)) = self.pages.range_mut(..=Fence::new(key)).next_back() else {
            return;
        };
        let Ok(index) = page.find(key) else { return };
        self.totals.subtract(page.row(index));
        if page.len() > 1 {
            return Arc::make_mut(page).remove(index);
        }
        let bound = bound.clone();
        self.pages.remove(&bound);
    }

    pub(super) fn pages(&self) -> impl Iterator<Item = &Arc<Page>> {
        self.pages.values()
    }

    /// Adds a page from a snapshot. Returns false if it is empty or its keys are out of order.
    pub(super) fn push(&mut self, page: Page) -> bool {
        let last = self.pages.values().next_back().map(|last| last.row(last.len() - 1));
        let sorted = last.into_iter().chain(page.rows(0)).is_sorted_by(|a, b| a.0 < b.0);
        if !sorted || page.len() == 0 {
            return false;
        }
        page.rows(0).for_each(|row| self.totals.add(row));
        self.link(page);
        true
    }

    fn link(&mut self, page: Page) {
        self.pages.insert(Fence::new(page.row(0).0), Arc::new(page));
    }

    fn page_of(&self, key: &[u8]) -> Option<&Page> {
        self.pages.range(..=Fence::new(key)).next_back().map(|(_, page)| &**page)
    }
}

#[cfg(test)]
mod tests {
    use quorate_contracts::Random;

    use super::*;

    #[test]
    fn a_table_behaves_like_a_sorted_map_while_it_grows_and_shrinks() {
        let (mut table, mut model) = (Table::default(), BTreeMap::new());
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
        assert_eq!((table.totals.digest, table.totals.bytes, table.pages.len()), (0, 0, 0));
    }
}
