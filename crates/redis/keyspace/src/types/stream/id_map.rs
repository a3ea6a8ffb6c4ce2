//! A copy-on-write map, keyed by entry ID. A write during a snapshot copies only one page.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};
use std::rc::Rc;

use super::StreamId;

const PAGE_ITEMS_MAX: usize = 256;

type Page<V> = Rc<Vec<(StreamId, V)>>;

#[derive(Clone)]
pub(crate) struct IdMap<V> {
    /// No page is empty. A page's key is above all IDs of earlier pages, and at most its first ID.
    pages: BTreeMap<StreamId, Page<V>>,
    len: usize,
}

impl<V> Default for IdMap<V> {
    fn default() -> Self {
        Self { pages: BTreeMap::new(), len: 0 }
    }
}

fn search<V>(page: &[(StreamId, V)], id: StreamId) -> Result<usize, usize> {
    page.binary_search_by_key(&id, |(id, _)| *id)
}

impl<V: Clone> IdMap<V> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(crate) fn get(&self, id: StreamId) -> Option<&V> {
        let (_, page) = self.pages.range(..=id).next_back()?;
        search(page, id).ok().map(|at| &page[at].1)
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = (&StreamId, &V)> {
        self.pages.values().flat_map(|page| page.iter()).map(|(id, value)| (id, value))
    }

    /// The items from the ID `first` on.
    pub(crate) fn since(&self, first: StreamId) -> impl Iterator<Item = (&StreamId, &V)> {
        let around = self.pages.range(..=first).next_back();
        let rest = around.map(|(_, page)| &page[page.partition_point(|(id, _)| *id < first)..]);
        let later = self.pages.range((Excluded(first), Unbounded)).map(|(_, page)| &page[..]);
        rest.into_iter().chain(later).flatten().map(|(id, value)| (id, value))
    }

    /// Inserts an item. The ID must not be in the map yet.
    pub(crate) fn add(&mut self, id: StreamId, value: V) {
        if self.pages.first_key_value().is_none_or(|(key, _)| id < *key) {
            let first = self.pages.pop_first().map(|(_, page)| page);
            self.pages.insert(StreamId::MIN, first.unwrap_or_default());
        }
        let (_, page) = self.pages.range_mut(..=id).next_back().expect("the first key is lower");
        let page = Rc::make_mut(page);
        let at = search(page, id).expect_err("an ID is added once");
        page.insert(at, (id, value));
        self.len += 1;
        if page.len() > PAGE_ITEMS_MAX {
            let upper = page.split_off(if at == PAGE_ITEMS_MAX { at } else { PAGE_ITEMS_MAX / 2 });
            page.shrink_to_fit();
            self.pages.insert(upper[0].0, Rc::new(upper));
        }
    }

    pub(crate) fn remove(&mut self, id: StreamId) -> Option<V> {
        let (&key, page) = self.pages.range_mut(..=id).next_back()?;
        let at = search(page, id).ok()?;
        let page = Rc::make_mut(page);
        let (_, value) = page.remove(at);
        self.len -= 1;
        if page.is_empty() {
            self.pages.remove(&key);
        } else if page.len() < page.capacity() / 2 {
            page.shrink_to_fit();
        }
        Some(value)
    }

    /// Frees one page, and returns whether there was one.
    pub(super) fn shed(&mut self) -> bool {
        self.pages.pop_last().inspect(|(_, page)| self.len -= page.len()).is_some()
    }
}

#[cfg(test)]
mod tests {
    use quorate_contracts::Random;

    use super::*;

    #[test]
    fn a_map_and_its_copies_match_a_model() {
        let mut random = Random::new(1);
        let mut map = IdMap::default();
        let mut model = BTreeMap::new();
        let mut copies = Vec::new();
        for step in 0..30_000 {
            let id = StreamId { ms: random.below(3_000), ..StreamId::MIN };
            assert_eq!(map.get(id), model.get(&id));
            assert!(map.since(id).take(3).eq(model.range(id..).take(3)));
            assert_eq!(map.remove(id), model.remove(&id));
            // The map grows and shrinks to nearly nothing in turn.
            if step / 10_000 != 1 {
                map.add(id, step);
                model.insert(id, step);
            }
            if step % 1_000 == 0 {
                copies.push((map.clone(), model.clone()));
            }
        }
        for (map, model) in copies {
            assert!(map.len() == model.len() && map.iter().eq(&model));
        }
    }

    #[test]
    fn a_write_copies_one_page() {
        let id = |ms| StreamId { ms, ..StreamId::MIN };
        let mut map = IdMap::default();
        (0..10_000).for_each(|ms| map.add(id(ms), ()));
        let copy = map.clone();
        map.remove(id(5_000));
        let unshared = copy.pages.values().filter(|page| Rc::strong_count(page) == 1);
        assert_eq!((unshared.count(), copy.pages.len()), (1, 10_000_usize.div_ceil(256)));
    }
}
