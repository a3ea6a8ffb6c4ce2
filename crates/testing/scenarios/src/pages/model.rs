//! The rows that a store must contain, and random changes that are applied to both the model and the store.

use std::collections::BTreeMap;

use quorate_contracts::Random;
use quorate_storage::pages::{Store, Totals, hash};

pub(super) const TABLES: usize = 3;

#[derive(Clone, Default)]
pub(super) struct Model {
    tables: [BTreeMap<Vec<u8>, Vec<u8>>; TABLES],
}

/// Keys share prefixes, and some are prefixes of others.
fn draw_key(random: &mut Random) -> Vec<u8> {
    let mut key = vec![1; [0, 0, 7, 30][random.below(4) as usize]];
    key.extend((0..random.below(8)).map(|_| [0, 1, 255][random.below(3) as usize]));
    key
}

impl Model {
    pub(super) fn rows(&self) -> usize {
        self.tables.iter().map(BTreeMap::len).sum()
    }

    /// Puts or removes a row, mostly in the first table. Some values are larger than a page.
    pub(super) fn change(&mut self, store: &mut Store, random: &mut Random, put_ppm: u32) {
        let table = random.below(8).saturating_sub(8 - TABLES as u64) as usize;
        let rows = &mut self.tables[table];
        let key = draw_key(random);
        if random.chance_ppm(put_ppm) {
            let length_max = if random.below(40) == 0 { 600 } else { 40 };
            let value = vec![random.next_u64() as u8; random.below(length_max) as usize];
            store.put(table, &key, &value);
            rows.insert(key, value);
        } else {
            let known = rows.keys().nth(random.below(rows.len() as u64 + 1) as usize);
            let key = known.cloned().unwrap_or(key);
            store.remove(table, &key);
            rows.remove(&key);
        }
    }

    /// Compares a lookup and a short scan in each table.
    pub(super) fn probe(&self, store: &Store, random: &mut Random) -> bool {
        let key = draw_key(random);
        self.tables.iter().enumerate().all(|(table, rows)| {
            let found = store.rows(table, &key).take(3).map(|row| row.key().to_vec());
            store.get(table, &key, <[u8]>::to_vec).as_ref() == rows.get(&key)
                && found.eq(rows.range(key.clone()..).take(3).map(|(key, _)| key.clone()))
        })
    }

    pub(super) fn has_rows_of(&self, store: &Store) -> bool {
        self.tables.iter().enumerate().all(|(table, rows)| {
            let mut found = store.rows(table, &[]);
            let is_next = |(key, value): (&Vec<u8>, &Vec<u8>)| {
                found.next().is_some_and(|row| row.key() == key && row.value() == value)
            };
            rows.iter().all(is_next) && found.next().is_none()
        })
    }

    pub(super) fn totals(&self) -> [Totals; TABLES] {
        self.tables.each_ref().map(|rows| Totals {
            rows: rows.len() as u64,
            bytes: rows.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum(),
            digest: rows.iter().fold(0, |all, (key, value)| all ^ hash(hash(0, key), value)),
        })
    }

    /// Puts all rows into an empty store.
    pub(super) fn copy_to(&self, store: &mut Store) {
        for (table, rows) in self.tables.iter().enumerate() {
            rows.iter().for_each(|(key, value)| store.put(table, key, value));
        }
    }

    pub(super) fn matches(&self, store: &Store) -> bool {
        self.has_rows_of(store) && self.totals() == std::array::from_fn(|it| store.totals(it))
    }
}
