//! Maps that support incremental snapshots (RAFT-19). They store leases and clients.
//!
//! A snapshot writes entries in key order. If an entry is modified before the snapshot has reached
//! it, the old value is encoded and saved first (copy-on-write). The cost of a write therefore
//! depends on the entries it touches, not on the size of the map.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

use bytes::Bytes;
use quorate_contracts::{Progress, WireWriter};

/// The fixed number of bytes that each visited entry counts against a slice's budget. This bounds
/// the work per slice even if all entries are new and are therefore skipped.
const STEP_BYTES: usize = 8;

/// A value that can be written to a snapshot.
pub(super) trait Entry<K> {
    /// Appends the entry's snapshot encoding.
    fn write(&self, key: K, out: &mut WireWriter);
}

/// A map that can be modified while a snapshot is in progress.
#[derive(Debug)]
pub(super) struct SlicedMap<K, V> {
    entries: BTreeMap<K, V>,
    snapshotting: Option<Snapshotting<K>>,
}

/// A snapshot being taken.
#[derive(Debug)]
struct Snapshotting<K> {
    /// The last key visited.
    passed: Option<K>,
    /// The number of entries left to write.
    left: usize,
    /// The original encoding of each entry that has changed since the snapshot started. `None`
    /// marks an entry that did not exist then.
    originals: BTreeMap<K, Option<Bytes>>,
}

impl<K, V> Default for SlicedMap<K, V> {
    fn default() -> Self {
        Self { entries: BTreeMap::new(), snapshotting: None }
    }
}

impl<K: Copy + Ord, V: Entry<K>> SlicedMap<K, V> {
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn get(&self, key: K) -> Option<&V> {
        self.entries.get(&key)
    }

    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = (K, &V)> {
        self.entries.iter().map(|(key, value)| (*key, value))
    }

    /// Returns a mutable reference to a value. If a snapshot in progress still needs the old value,
    /// that value is saved first.
    pub(super) fn get_mut(&mut self, key: K) -> Option<&mut V> {
        let value = self.entries.get_mut(&key)?;
        save_for_snapshot(&mut self.snapshotting, key, Some(&*value));
        Some(value)
    }

    pub(super) fn insert(&mut self, key: K, value: V) {
        let old = self.entries.insert(key, value);
        save_for_snapshot(&mut self.snapshotting, key, old.as_ref());
    }

    pub(super) fn remove(&mut self, key: K) -> Option<V> {
        let old = self.entries.remove(&key)?;
        save_for_snapshot(&mut self.snapshotting, key, Some(&old));
        Some(old)
    }

    /// Begins a snapshot of the entries as they are now.
    pub(super) fn begin_snapshot(&mut self) {
        let left = self.entries.len();
        self.snapshotting = Some(Snapshotting { passed: None, left, originals: BTreeMap::new() });
    }

    /// Appends the next slice of the snapshot to `out`. `bytes` is the approximate size of the
    /// slice.
    pub(super) fn snapshot_slice(&mut self, bytes: usize, out: &mut Vec<u8>) -> Progress {
        let Some(snapshotting) = &mut self.snapshotting else { return Progress::Done };
        let mut slice = WireWriter::default();
        let mut steps = 0;
        while snapshotting.left > 0 && slice.len() + STEP_BYTES * steps < bytes {
            snapshotting.step(&self.entries, &mut slice);
            steps += 1;
        }
        out.extend_from_slice(&slice.finish());
        if snapshotting.left > 0 {
            return Progress::More;
        }
        self.snapshotting = None;
        Progress::Done
    }
}

impl<K: Copy + Ord> Snapshotting<K> {
    /// Writes the next entry with the value that it had when the snapshot started. An entry that
    /// was added later is skipped.
    fn step<V: Entry<K>>(&mut self, entries: &BTreeMap<K, V>, out: &mut WireWriter) {
        let from = self.passed.map_or(Unbounded, Excluded);
        let next = entries.range::<K, _>((from, Unbounded)).next();
        let changed = self.originals.first_key_value().map(|(key, _)| *key);
        let unchanged = next.filter(|(key, _)| changed.is_none_or(|changed| **key < changed));
        if let Some((key, value)) = unchanged {
            value.write(*key, out);
            self.left -= 1;
            self.passed = Some(*key);
            return;
        }
        let (key, old) =
            self.originals.pop_first().expect("what is left is there, or was set aside");
        if let Some(old) = old {
            out.raw(&old);
            self.left -= 1;
        }
        self.passed = Some(key);
    }
}

/// Saves an entry's old value the first time it changes during a snapshot, unless the entry has
/// already been written.
fn save_for_snapshot<K: Copy + Ord, V: Entry<K>>(
    snapshotting: &mut Option<Snapshotting<K>>,
    key: K,
    old: Option<&V>,
) {
    let Some(Snapshotting { passed, originals, .. }) = snapshotting else { return };
    if passed.is_none_or(|passed| key > passed) {
        originals.entry(key).or_insert_with(|| old.map(|old| written(key, old)));
    }
}

fn written<K, V: Entry<K>>(key: K, value: &V) -> Bytes {
    let mut out = WireWriter::default();
    value.write(key, &mut out);
    out.finish_tight()
}

#[cfg(test)]
mod tests {
    use quorate_contracts::Random;

    use super::*;

    impl Entry<u64> for u64 {
        fn write(&self, key: u64, out: &mut WireWriter) {
            out.u64(key);
            out.u64(*self);
        }
    }

    fn of(count: u64) -> SlicedMap<u64, u64> {
        let mut map = SlicedMap::default();
        (0..count).for_each(|key| map.insert(2 * key, key));
        map
    }

    /// KV-6: a snapshot reflects the map as it was when the snapshot started, despite concurrent
    /// inserts, updates and removals.
    #[test]
    fn a_snapshot_ignores_writes_made_after_it_began() {
        let mut random = Random::new(1);
        let mut map = of(300);
        for slice in [1, 50, 700, 100_000] {
            let mut expected = WireWriter::default();
            map.iter().for_each(|(key, value)| value.write(key, &mut expected));
            map.begin_snapshot();
            let mut found = Vec::new();
            while map.snapshot_slice(slice, &mut found) == Progress::More {
                for _ in 0..random.below(4) {
                    let key = random.below(700);
                    match random.below(3) {
                        0 => {
                            map.remove(key);
                        }
                        1 => map.insert(key, random.next_u64()),
                        _ => map.get_mut(key).into_iter().for_each(|value| *value += 1),
                    }
                }
            }
            assert_eq!(found, expected.finish(), "slices of {slice} bytes");
        }
    }

    /// RAFT-19: a write copies only the entry that it changes. An entry is copied at most once, and
    /// only if the snapshot has not yet written it. The cost is the same for a hundred entries as
    /// for fifty thousand.
    #[test]
    fn write_cost_during_a_snapshot_is_independent_of_map_size() {
        let work = |count| {
            let mut map = of(count);
            map.begin_snapshot();
            let originals = |map: &SlicedMap<u64, u64>| {
                map.snapshotting.as_ref().map_or(0, |snapshotting| snapshotting.originals.len())
            };
            let mut after = Vec::new();
            for key in [20, 20, 31] {
                map.insert(key, 7);
                after.push(originals(&map));
            }
            assert_eq!(map.snapshot_slice(40, &mut Vec::new()), Progress::More);
            map.insert(0, 7);
            after.push(originals(&map));
            after
        };
        assert_eq!((work(100), work(50_000)), (vec![1, 1, 2, 2], vec![1, 1, 2, 2]));
    }
}
