//! A B+ tree that maps each key to its latest version. It tracks the number of live keys per
//! subtree, so the keys in a range can be counted without a scan.
//!
//! A leaf is a sorted list of four-byte version ids; the keys themselves are stored in `versions`.
//! A deleted key stays in the tree as a tombstone until compaction, but is not counted.
//!
//! Invariants: keys are in ascending order from left to right. In every child except the first, all
//! keys are greater than or equal to the child's `from` key. Each `live` field holds the number of
//! live keys in its subtree.

use std::ops::ControlFlow;

use super::leaf::Leaf;
use super::separator::{self, Separator};
use super::versions::{VersionId, Versions};
use crate::{KeyRange, RangeEnd};

/// The newest version of every key. Only tests choose other sizes for the nodes.
#[derive(Debug)]
pub(crate) struct Index<const LEAF_MAX: usize = 128, const CHILDREN_MAX: usize = 64> {
    root: Node,
}

#[derive(Debug)]
enum Node {
    Leaf(Leaf),
    Inner(Vec<Child>),
}

#[derive(Debug)]
struct Child {
    from: Separator,
    live: u64,
    node: Node,
}

/// The direction of a scan.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Order {
    Ascending,
    Descending,
}

/// The parameters of a scan over a range of keys.
#[derive(Clone, Copy)]
pub(crate) struct Walk<'a> {
    pub(crate) range: KeyRange<'a>,
    pub(crate) order: Order,
    /// Whether to skip deleted keys.
    pub(crate) live_only: bool,
}

impl<const LEAF_MAX: usize, const CHILDREN_MAX: usize> Default for Index<LEAF_MAX, CHILDREN_MAX> {
    fn default() -> Self {
        Self { root: Node::Leaf(Leaf::default()) }
    }
}

impl<const LEAF_MAX: usize, const CHILDREN_MAX: usize> Index<LEAF_MAX, CHILDREN_MAX> {
    /// Bulk-loads an index on restart. `newest` must contain the latest version of each key, in key
    /// order.
    pub(crate) fn build(versions: &Versions, newest: &[VersionId]) -> Self {
        let leaf = |ids: &[VersionId]| Child {
            from: versions.key(ids[0]).into(),
            live: count_live(ids),
            node: Node::Leaf(Leaf::of(ids, versions)),
        };
        let mut level: Vec<Child> = newest.chunks(LEAF_MAX * 3 / 4).map(leaf).collect();
        while level.len() > 1 {
            level = parents::<CHILDREN_MAX>(level);
        }
        Self { root: level.pop().map_or(Node::Leaf(Leaf::default()), |root| root.node) }
    }

    /// The newest version of a key. If the key was deleted, this is a tombstone.
    pub(crate) fn get(&self, versions: &Versions, key: &[u8]) -> Option<VersionId> {
        let mut node = &self.root;
        loop {
            match node {
                Node::Inner(children) => node = &children[child_of(children, key)].node,
                Node::Leaf(leaf) => return leaf.find(versions, key).map(|at| leaf.ids()[at]),
            }
        }
    }

    /// The newest version of a key that exists. It may be replaced by another live version.
    pub(crate) fn live_mut(&mut self, versions: &Versions, key: &[u8]) -> Option<&mut VersionId> {
        let mut node = &mut self.root;
        loop {
            match node {
                Node::Inner(children) => {
                    let at = child_of(children, key);
                    node = &mut children[at].node;
                }
                Node::Leaf(leaf) => return leaf.get_mut(versions, key).filter(|id| id.is_live()),
            }
        }
    }

    /// Makes `id` the latest version of its key and returns the previous one.
    pub(crate) fn set(&mut self, versions: &Versions, id: VersionId) -> Option<VersionId> {
        let (replaced, split) =
            self.root.set::<LEAF_MAX, CHILDREN_MAX>(versions, versions.key(id), id);
        if let Some(right) = split {
            let left = std::mem::replace(&mut self.root, Node::Inner(Vec::with_capacity(2)));
            let left = Child { from: Separator::default(), live: left.live(), node: left };
            self.root = Node::inner(vec![left, right]);
        }
        replaced
    }

    /// Removes a key.
    pub(crate) fn remove(&mut self, versions: &Versions, key: &[u8]) -> Option<VersionId> {
        let removed = self.root.remove::<LEAF_MAX, CHILDREN_MAX>(versions, key);
        while let Node::Inner(children) = &mut self.root {
            match children.len() {
                0 => self.root = Node::Leaf(Leaf::default()),
                1 => self.root = children.remove(0).node,
                _ => break,
            }
        }
        removed
    }

    /// How many live keys are in a range.
    pub(crate) fn count(&self, versions: &Versions, range: KeyRange<'_>) -> u64 {
        let before = |key| self.root.live_before(versions, key);
        match range.end {
            RangeEnd::Single => {
                u64::from(self.get(versions, range.start).is_some_and(VersionId::is_live))
            }
            RangeEnd::Before(end) => before(end).saturating_sub(before(range.start)),
            RangeEnd::Unbounded => self.root.live() - before(range.start),
        }
    }

    /// Visits the newest version of each key in a range. Stops early if `visit` returns `Break`.
    pub(crate) fn walk(
        &self,
        versions: &Versions,
        walk: Walk<'_>,
        visit: &mut dyn FnMut(VersionId) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        match walk.range.end {
            RangeEnd::Before(end) if end <= walk.range.start => ControlFlow::Continue(()),
            // Fast path: most ranges contain a single key, and a lookup is more than twice as fast
            // as a scan.
            RangeEnd::Single => {
                let found = self.get(versions, walk.range.start);
                let wanted = found.filter(|id| id.is_live() || !walk.live_only);
                wanted.map_or(ControlFlow::Continue(()), visit)
            }
            _ => self.root.walk(versions, &walk, visit),
        }
    }
}

impl Node {
    fn inner(mut children: Vec<Child>) -> Self {
        abbreviate(&mut children);
        Self::Inner(children)
    }

    fn live(&self) -> u64 {
        match self {
            Self::Leaf(leaf) => count_live(leaf.ids()),
            Self::Inner(children) => children.iter().map(|child| child.live).sum(),
        }
    }

    fn len(&self) -> usize {
        match self {
            Self::Leaf(leaf) => leaf.ids().len(),
            Self::Inner(children) => children.len(),
        }
    }

    /// Inserts a version. Returns the version that it replaced, if any. If the node had to be
    /// split, also returns the new right node.
    fn set<const LEAF_MAX: usize, const CHILDREN_MAX: usize>(
        &mut self,
        versions: &Versions,
        key: &[u8],
        id: VersionId,
    ) -> (Option<VersionId>, Option<Child>) {
        match self {
            Self::Leaf(leaf) => match leaf.get_mut(versions, key) {
                Some(newest) => (Some(std::mem::replace(newest, id)), None),
                None => (None, insert_in_leaf::<LEAF_MAX>(leaf, key, id, versions)),
            },
            Self::Inner(children) => {
                let at = child_of(children, key);
                let child = &mut children[at];
                let (replaced, split) = child.node.set::<LEAF_MAX, CHILDREN_MAX>(versions, key, id);
                child.live += u64::from(id.is_live());
                child.live -= u64::from(replaced.is_some_and(VersionId::is_live));
                (
                    replaced,
                    split.and_then(|right| insert_child::<CHILDREN_MAX>(children, at, right)),
                )
            }
        }
    }

    fn remove<const LEAF_MAX: usize, const CHILDREN_MAX: usize>(
        &mut self,
        versions: &Versions,
        key: &[u8],
    ) -> Option<VersionId> {
        match self {
            Self::Leaf(leaf) => leaf.find(versions, key).map(|at| leaf.remove(at)),
            Self::Inner(children) => {
                let at = child_of(children, key);
                let removed = children[at].node.remove::<LEAF_MAX, CHILDREN_MAX>(versions, key)?;
                children[at].live -= u64::from(removed.is_live());
                rebalance::<LEAF_MAX, CHILDREN_MAX>(children, at);
                Some(removed)
            }
        }
    }

    fn live_before(&self, versions: &Versions, key: &[u8]) -> u64 {
        match self {
            Self::Leaf(leaf) => count_live(&leaf.ids()[..leaf.rank(versions, key)]),
            Self::Inner(children) => {
                let at = child_of(children, key);
                let before: u64 = children[..at].iter().map(|child| child.live).sum();
                before + children[at].node.live_before(versions, key)
            }
        }
    }

    fn walk(
        &self,
        versions: &Versions,
        walk: &Walk<'_>,
        visit: &mut dyn FnMut(VersionId) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        match self {
            Self::Leaf(leaf) => {
                let ids = leaf.ids();
                let from = leaf.rank(versions, walk.range.start);
                let to = ids.partition_point(|id| !walk.range.ends_before(versions.key(*id)));
                let wanted = |id: &&VersionId| id.is_live() || !walk.live_only;
                in_order(&ids[from..to.max(from)], walk.order)
                    .filter(wanted)
                    .try_for_each(|id| visit(*id))
            }
            Self::Inner(children) => {
                let from = child_of(children, walk.range.start);
                let to =
                    children.partition_point(|child| !walk.range.ends_before(child.from.key()));
                let wanted = |child: &&Child| child.live > 0 || !walk.live_only;
                in_order(&children[from..to.max(from + 1)], walk.order)
                    .filter(wanted)
                    .try_for_each(|child| child.node.walk(versions, walk, visit))
            }
        }
    }
}

/// Builds the parent nodes for one level of the tree during a bulk load.
fn parents<const CHILDREN_MAX: usize>(children: Vec<Child>) -> Vec<Child> {
    let mut children = children.into_iter();
    let mut parents = Vec::new();
    while let Some(first) = children.next() {
        let from = first.from.clone();
        let mut under = vec![first];
        under.extend(children.by_ref().take(CHILDREN_MAX * 3 / 4 - 1));
        let live = under.iter().map(|child| child.live).sum();
        parents.push(Child { from, live, node: Node::inner(under) });
    }
    parents
}

fn in_order<T>(items: &[T], order: Order) -> impl Iterator<Item = &T> {
    let (forward, backward) = match order {
        Order::Ascending => (Some(items.iter()), None),
        Order::Descending => (None, Some(items.iter().rev())),
    };
    forward.into_iter().flatten().chain(backward.into_iter().flatten())
}

fn count_live(ids: &[VersionId]) -> u64 {
    ids.iter().filter(|id| id.is_live()).count() as u64
}

/// The index of the child whose range contains `key`.
fn child_of(children: &[Child], key: &[u8]) -> usize {
    separator::rank(&children[1..], |child| &child.from, key)
}

/// Prepares a node for [`child_of`] after it has gained children.
fn abbreviate(children: &mut [Child]) {
    separator::abbreviate(&mut children[1..], |child| &mut child.from);
}

/// Chooses where to split a full node for an insertion at index `at`. If the entry is appended, the
/// node is split at its end, so that sequential inserts produce full nodes.
fn split_point(len: usize, at: usize) -> usize {
    if at == len { len } else { len / 2 }
}

fn insert_in_leaf<const LEAF_MAX: usize>(
    leaf: &mut Leaf,
    key: &[u8],
    id: VersionId,
    versions: &Versions,
) -> Option<Child> {
    let at = leaf.rank(versions, key);
    if leaf.ids().len() < LEAF_MAX {
        leaf.insert(at, key, id);
        return None;
    }
    let middle = split_point(leaf.ids().len(), at);
    let mut right = leaf.split_off(middle);
    if at < middle {
        leaf.insert(at, key, id)
    } else {
        right.insert(at - middle, key, id)
    }
    Some(Child {
        from: versions.key(right.ids()[0]).into(),
        live: count_live(right.ids()),
        node: Node::Leaf(right),
    })
}

/// Inserts the new right sibling after the child at index `at` has been split. If this node must
/// also be split, returns its right half.
fn insert_child<const CHILDREN_MAX: usize>(
    children: &mut Vec<Child>,
    at: usize,
    child: Child,
) -> Option<Child> {
    children[at].live -= child.live;
    if children.len() < CHILDREN_MAX {
        children.insert(at + 1, child);
        abbreviate(children);
        return None;
    }
    let middle = split_point(children.len(), at + 1);
    let mut right = children.split_off(middle);
    if at + 1 < middle {
        children.insert(at + 1, child)
    } else {
        right.insert(at + 1 - middle, child)
    }
    abbreviate(children);
    let live = right.iter().map(|child| child.live).sum();
    Some(Child { from: right[0].from.clone(), live, node: Node::inner(right) })
}

/// Rebalances the tree after a key was removed from the child at index `at`. An empty child is
/// deleted, and a small one is merged with a neighbour.
fn rebalance<const LEAF_MAX: usize, const CHILDREN_MAX: usize>(
    children: &mut Vec<Child>,
    at: usize,
) {
    if children[at].node.len() == 0 {
        children.remove(at);
        return;
    }
    let left = at.min(children.len().saturating_sub(2));
    let Some([a, b]) = children.get_mut(left..left + 2) else { return };
    let joined = match (&mut a.node, &mut b.node) {
        (Node::Leaf(a), Node::Leaf(b)) if a.ids().len() + b.ids().len() <= LEAF_MAX / 2 => {
            a.append(b);
            true
        }
        (Node::Inner(left), Node::Inner(right)) if left.len() + right.len() <= CHILDREN_MAX / 2 => {
            // A first child may hold keys below its own separator, but not below its parent's.
            right[0].from = b.from.clone();
            left.append(right);
            abbreviate(left);
            true
        }
        _ => false,
    };
    if joined {
        a.live += b.live;
        children.remove(left + 1);
    }
}

#[cfg(test)]
mod tiny_nodes;

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use quorate_contracts::Random;

    use super::*;
    use crate::store::version::{Position, Version};
    use crate::{LeaseId, Revision};

    /// An index paired with a `BTreeMap` that serves as the reference model.
    #[derive(Default)]
    pub(super) struct PairOf<const L: usize, const C: usize> {
        pub(super) versions: Versions,
        pub(super) index: Index<L, C>,
        pub(super) map: BTreeMap<Vec<u8>, VersionId>,
        revision: i64,
    }

    const LEAF_MAX: usize = 128;
    const CHILDREN_MAX: usize = 64;
    type Pair = PairOf<LEAF_MAX, CHILDREN_MAX>;

    impl<const L: usize, const C: usize> PairOf<L, C> {
        pub(super) fn set(&mut self, key: &[u8], live: bool) {
            self.revision += 1;
            let at = Position { revision: Revision(self.revision), sub: 0 };
            let version = u64::from(live);
            let created = Revision(if live { self.revision } else { 0 });
            let id = self.versions.add(&Version {
                key,
                value: &[],
                at,
                created,
                version,
                lease: LeaseId::NONE,
            });
            let replaced = self.index.set(&self.versions, id);
            assert_eq!(replaced, self.map.insert(key.to_vec(), id));
            replaced.into_iter().for_each(|old| self.versions.drop_version(old));
        }

        pub(super) fn remove(&mut self, key: &[u8]) {
            let removed = self.index.remove(&self.versions, key);
            assert_eq!(removed, self.map.remove(key));
            removed.into_iter().for_each(|old| self.versions.drop_version(old));
        }

        pub(super) fn compare(&self, start: &[u8], end: &[u8]) {
            let range = KeyRange::of(start, end);
            let expected: Vec<VersionId> =
                self.map.iter().filter(|(key, _)| range.contains(key)).map(|(_, id)| *id).collect();
            for (order, live_only) in [(Order::Ascending, false), (Order::Descending, true)] {
                let mut expected = expected.clone();
                expected.retain(|id| id.is_live() || !live_only);
                if order == Order::Descending {
                    expected.reverse();
                }
                let mut found = Vec::new();
                let _ =
                    self.index.walk(&self.versions, Walk { range, order, live_only }, &mut |id| {
                        found.push(id);
                        ControlFlow::Continue(())
                    });
                assert_eq!(found, expected);
            }
            let live = expected.iter().filter(|id| id.is_live()).count() as u64;
            assert_eq!(self.index.count(&self.versions, range), live);
        }
    }

    pub(super) fn key(number: u64) -> Vec<u8> {
        format!("{number:05}").into_bytes()
    }

    /// KV-1: lookups and counts match a reference map as nodes are split and merged and keys are
    /// removed.
    #[test]
    fn the_index_matches_a_model_map_under_random_changes() {
        for (seed, removes) in [(1, 10), (2, 60), (3, 45)] {
            let mut random = Random::new(seed);
            let mut pair = Pair::default();
            for step in 0..40_000 {
                let key = key(random.below(12_000));
                match random.below(100) {
                    roll if roll < removes => pair.remove(&key),
                    roll => pair.set(&key, roll < 90),
                }
                if step % 1_000 == 0 {
                    pair.compare(
                        &super::tests::key(random.below(12_000)),
                        &super::tests::key(random.below(12_000)),
                    );
                    pair.compare(&[0], &[0]);
                }
            }
            (0..12_000).for_each(|number| pair.remove(&super::tests::key(number)));
            pair.compare(&[0], &[0]);
        }
    }

    /// KV-1: when an inner node loses its first leaf, the next leaf takes that leaf's keys.
    #[test]
    fn a_key_below_the_first_separator_is_found_after_inner_nodes_merge() {
        let mut pair = Pair::default();
        let leaf = LEAF_MAX as u64;
        let second_node = leaf * CHILDREN_MAX as u64;
        (0..second_node + 3 * leaf).for_each(|number| pair.set(&key(number), true));
        (second_node..second_node + leaf).for_each(|number| pair.remove(&key(number)));
        pair.set(&key(second_node), true);
        (0..second_node - leaf).for_each(|number| pair.remove(&key(number)));
        pair.compare(&key(second_node), &[]);
    }

    /// KV-1: runs of keys come and go, as with queues and deleted prefixes.
    #[test]
    fn every_key_is_found_while_whole_leaves_come_and_go() {
        let mut pair = Pair::default();
        let mut random = Random::new(1);
        for step in 0..200 {
            let start = random.below(30_000);
            let removes = if step % 100 < 50 { 20 } else { 85 };
            let keys = (start..start + random.below(3_000)).map(key);
            match random.below(100) < removes {
                true => keys.for_each(|key| pair.remove(&key)),
                false => keys.for_each(|key| pair.set(&key, true)),
            }
            let a = random.below(30_000);
            let b = random.below(30_000);
            pair.compare(&key(a), &key(a + b / 10));
        }
        pair.compare(&[0], &[0]);
    }

    /// KV-6: a bulk-loaded index is equivalent to one built incrementally.
    #[test]
    fn a_bulk_loaded_index_matches_a_model_map() {
        for keys in [0, 1, 95, 96, 97, 5_000, 20_000] {
            let mut pair = Pair::default();
            (0..keys).for_each(|number| pair.set(&key(number), number % 7 != 0));
            let newest: Vec<VersionId> = pair.map.values().copied().collect();
            pair.index = Index::build(&pair.versions, &newest);
            pair.compare(&key(keys / 3), &key(keys / 2));
            pair.compare(&[0], &[0]);
            (0..keys).step_by(3).for_each(|number| pair.set(&key(number), true));
            (0..keys).step_by(5).for_each(|number| pair.remove(&key(number)));
            pair.compare(&[0], &[0]);
        }
    }
}
