//! Finds the watched ranges that contain a key, without visiting the others.
//!
//! A range's *stem* is the longest prefix that its start and its end share. Every key in the range
//! begins with the stem, so a key can be only in the ranges whose stem is one of its own prefixes.
//! At most 256 ranges that do not overlap can have the same stem.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::Included;

use bytes::Bytes;

use super::WatchRef;
use crate::KeyRange;

/// The end of each range that starts at one key, with its watches.
type Ends = Vec<(Bytes, BTreeSet<WatchRef>)>;

/// The watches of ranges, by the length of the stem and then by the start.
#[derive(Debug, Default)]
pub(super) struct Ranges(BTreeMap<usize, BTreeMap<Bytes, Ends>>);

fn stem_length(start: &[u8], end: &[u8]) -> usize {
    match end {
        // The range has no upper bound.
        [0] => 0,
        _ => start.iter().zip(end).take_while(|(a, b)| a == b).count(),
    }
}

impl Ranges {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn insert(&mut self, start: &Bytes, end: &Bytes, watch: WatchRef) {
        let starts = self.0.entry(stem_length(start, end)).or_default();
        let ends = starts.entry(start.clone()).or_insert_with(|| Vec::with_capacity(1));
        match ends.iter_mut().find(|(known, _)| known == end) {
            Some((_, watches)) => _ = watches.insert(watch),
            None => ends.push((end.clone(), [watch].into())),
        }
    }

    pub(super) fn remove(&mut self, start: &[u8], end: &[u8], watch: WatchRef) {
        let length = stem_length(start, end);
        let Some(starts) = self.0.get_mut(&length) else { return };
        let Some(ends) = starts.get_mut(start) else { return };
        ends.retain_mut(|(known, watches)| {
            !(known[..] == *end && watches.remove(&watch) && watches.is_empty())
        });
        if ends.is_empty() {
            starts.remove(start);
        }
        if starts.is_empty() {
            self.0.remove(&length);
        }
    }

    /// The start and the end of each range, with its watches.
    pub(super) fn all(&self) -> impl Iterator<Item = (&[u8], &[u8], &BTreeSet<WatchRef>)> {
        self.0.values().flatten().flat_map(with_ends)
    }

    /// Visits the watches of the ranges that contain a key. Returns the work that the search took.
    pub(super) fn containing(&self, key: &[u8], mut visit: impl FnMut(WatchRef)) -> usize {
        let mut work = 0;
        for (length, starts) in self.0.range(..=key.len()) {
            work += 1;
            let with_stem = starts.range::<[u8], _>((Included(&key[..*length]), Included(key)));
            for (start, end, watches) in with_stem.flat_map(with_ends) {
                work += 1;
                if KeyRange::of(start, end).contains(key) {
                    watches.iter().copied().for_each(&mut visit);
                }
            }
        }
        work
    }
}

fn with_ends<'a>(
    (start, ends): (&'a Bytes, &'a Ends),
) -> impl Iterator<Item = (&'a [u8], &'a [u8], &'a BTreeSet<WatchRef>)> {
    ends.iter().map(move |(end, watches)| (&start[..], &end[..], watches))
}

#[cfg(test)]
mod tests {
    use quorate_contracts::Random;

    use super::*;
    use crate::server::call::StreamId;

    fn found(ranges: &Ranges, key: &[u8]) -> (BTreeSet<i64>, usize) {
        let mut ids = BTreeSet::new();
        let work = ranges.containing(key, |(_, id)| assert!(ids.insert(id)));
        (ids, work)
    }

    #[test]
    fn a_key_finds_exactly_the_ranges_that_contain_it() {
        let random = &mut Random::new(1);
        let key = |random: &mut Random| -> Bytes {
            (0..random.between(1, 4)).map(|_| [0, 1, 255][random.below(3) as usize]).collect()
        };
        let mut ranges = Ranges::default();
        let mut listed = BTreeMap::<i64, (Bytes, Bytes)>::new();
        for _ in 0..3_000 {
            let id = random.below(60) as i64;
            if let Some((start, end)) = listed.remove(&id) {
                ranges.remove(&start, &end, (StreamId(1), id));
            } else {
                let (start, end) = listed.entry(id).or_insert((key(random), key(random)));
                ranges.insert(start, end, (StreamId(1), id));
            }
            let key = key(random);
            let containing =
                listed.iter().filter(|(_, it)| KeyRange::of(&it.0, &it.1).contains(&key));
            assert_eq!(found(&ranges, &key).0, containing.map(|(id, _)| *id).collect());
        }
        listed.iter().for_each(|(id, (start, end))| ranges.remove(start, end, (StreamId(1), *id)));
        assert!(ranges.is_empty());
    }

    #[test]
    fn the_search_ignores_the_watches_of_other_prefixes() {
        let mut ranges = Ranges::default();
        for id in 0..20_000 {
            let [start, end] = ['/', '0'].map(|last| format!("/service/{id}{last}").into());
            ranges.insert(&start, &end, (StreamId(1), id));
        }
        let (ids, work) = found(&ranges, b"/service/1234/address");
        assert!(ids == [1234].into() && work < 20, "{ids:?} after {work} steps");
    }
}
