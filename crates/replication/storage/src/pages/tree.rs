//! One table's B+ tree. All leaves are at the same depth, and each branch has at least two children.

use std::sync::Arc;

use crate::pages::Totals;
use crate::pages::packed::{PackedRows, Pair};
use crate::pages::page::{Address, Page, PageRef};
use crate::pages::pager::{Pager, or_panic};

#[derive(Clone)]
pub(crate) struct Tree {
    pub(crate) root: PageRef,
    /// The number of branches on the path to a leaf.
    pub(crate) height: u32,
    pub(crate) totals: Totals,
}

/// The rebalancing that a changed page needs from its parent.
enum Imbalance {
    /// The page was split. The parent must insert the upper half, which begins at this key.
    Split(Vec<u8>, PageRef),
    Sparse,
}

impl Tree {
    pub(crate) fn new(pager: &mut Pager) -> Self {
        Self { root: pager.add(Arc::default()), height: 0, totals: Totals::default() }
    }

    pub(crate) fn put(&mut self, pager: &mut Pager, row: Pair<'_>) {
        self.edit(pager, row.0, |rows, totals| match rows.find(row.0) {
            Ok(index) => {
                totals.replace(rows.row(index), row.1);
                rows.replace(index, row);
            }
            Err(index) => {
                totals.add(row);
                rows.insert(index, row);
            }
        });
    }

    pub(crate) fn remove(&mut self, pager: &mut Pager, key: &[u8]) {
        self.edit(pager, key, |rows, totals| {
            if let Ok(index) = rows.find(key) {
                totals.subtract(rows.row(index));
                rows.remove(index);
            }
        });
    }

    /// Makes the pages on a key's path dirty, so that they are written elsewhere.
    pub(crate) fn relocate(&mut self, pager: &mut Pager, key: &[u8]) {
        self.edit(pager, key, |_, _| {});
    }

    /// Visits the stored pages on a key's path, without reading the leaf. Returns the lower bound of
    /// the next leaf.
    pub(crate) fn trace(
        &self,
        pager: &Pager,
        key: &[u8],
        mut visit: impl FnMut(Address),
    ) -> Option<Vec<u8>> {
        let mut link = self.root.clone();
        let mut next = None;
        for _ in 0..self.height {
            link.address().into_iter().for_each(&mut visit);
            let branch = or_panic(pager.page(&link));
            let index = branch.child_for(key);
            link = branch.children[index].clone();
            if index + 1 < branch.children.len() {
                next = Some((branch, index + 1));
            }
        }
        link.address().into_iter().for_each(visit);
        next.map(|(branch, index)| branch.key(index).to_vec())
    }

    fn edit(
        &mut self,
        pager: &mut Pager,
        key: &[u8],
        mut edit: impl FnMut(&mut PackedRows, &mut Totals),
    ) {
        match edit_leaf(pager, &mut self.root, key, &mut |rows| edit(rows, &mut self.totals)) {
            Some(Imbalance::Split(bound, upper)) => self.grow(pager, &bound, upper),
            Some(Imbalance::Sparse) => self.shrink(pager),
            None => {}
        }
    }

    fn grow(&mut self, pager: &mut Pager, bound: &[u8], upper: PageRef) {
        let mut root = Page::default();
        root.insert_child(0, &[], self.root.clone());
        root.insert_child(1, bound, upper);
        self.root = pager.add(Arc::new(root));
        self.height += 1;
    }

    fn shrink(&mut self, pager: &mut Pager) {
        if matches!(&self.root, PageRef::Dirty(root) if root.children.len() == 1) {
            self.root = pager.take(self.root.clone()).children[0].clone();
            self.height -= 1;
        }
    }
}

pub(crate) fn get<T>(
    pager: &Pager,
    link: &PageRef,
    key: &[u8],
    read: impl FnOnce(&[u8]) -> T,
) -> Option<T> {
    let page = match link {
        PageRef::Dirty(page) => page,
        PageRef::Stored(_) => &or_panic(pager.page(link)),
    };
    match page.is_leaf() {
        true => page.rows.find(key).ok().map(|index| read(page.rows.row(index).1)),
        false => get(pager, &page.children[page.child_for(key)], key, read),
    }
}

/// Changes the leaf that covers a key, and rebalances the pages below `link`.
fn edit_leaf(
    pager: &mut Pager,
    link: &mut PageRef,
    key: &[u8],
    edit: &mut dyn FnMut(&mut PackedRows),
) -> Option<Imbalance> {
    pager.change(link, |pager, page| {
        let before = page.rows.bytes();
        if page.is_leaf() {
            edit(&mut page.rows);
        } else {
            let index = page.child_for(key);
            match edit_leaf(pager, &mut page.children[index], key, edit)? {
                Imbalance::Split(bound, upper) => page.insert_child(index + 1, &bound, upper),
                Imbalance::Sparse => merge(pager, page, index.saturating_sub(1)),
            }
        }
        if page.is_overfull(pager.page_bytes()) {
            let (bound, upper) = page.split(page.key(page.rows.len() - 1) <= key);
            return Some(Imbalance::Split(bound, pager.add(Arc::new(upper))));
        }
        let has_shrunk = page.rows.bytes() < before;
        (has_shrunk && page.is_sparse(pager.page_bytes())).then_some(Imbalance::Sparse)
    })
}

/// Merges a child with the next one, and divides their rows evenly if they do not fit one page.
fn merge(pager: &mut Pager, parent: &mut Page, index: usize) {
    let later = pager.take(parent.remove_child(index + 1));
    let split = pager.change(&mut parent.children[index], |pager, page| {
        page.append(&later);
        page.is_overfull(pager.page_bytes()).then(|| page.split(false))
    });
    if let Some((bound, upper)) = split {
        parent.insert_child(index + 1, &bound, pager.add(Arc::new(upper)));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use quorate_contracts::Random;

    use crate::pages::{Store, Totals};

    #[test]
    fn a_tall_tree_behaves_like_a_sorted_map_and_shrinks_to_one_leaf() {
        let mut store = Store::new(1, None);
        let empty_bytes = store.dirty_bytes();
        let mut model = BTreeMap::new();
        let mut random = Random::new(1);
        let mut height_max = 0;
        for step in 0..20_000 {
            let key = format!("{:0700}", random.below(2_000)).into_bytes();
            if random.below(100) < [90, 2][step / 5_000 % 2] {
                let value = vec![step as u8; 5_000 >> random.below(14)];
                store.put(0, &key, &value);
                model.insert(key.clone(), value);
            } else {
                store.remove(0, &key);
                model.remove(&key);
            }
            assert_eq!(store.get(0, &key, <[u8]>::to_vec).as_ref(), model.get(&key));
            let keys = store.rows(0, &key).map(|row| row.key().to_vec()).take(9);
            assert!(keys.eq(model.range(key..).map(|(key, _)| key.clone()).take(9)), "step {step}");
            height_max = height_max.max(store.trees[0].height);
        }
        assert!(height_max >= 4, "{height_max}");
        model.keys().for_each(|key| store.remove(0, key));
        assert_eq!(store.totals(0), Totals::default());
        assert_eq!((store.trees[0].height, store.dirty_bytes()), (0, empty_bytes));
    }
}
