//! A sequence with O(log n) insertion, removal and search by rank. It is a B+ tree that stores the
//! item count of each subtree.
//!
//! The tree never compares items. The caller finds a rank with [`RankTree::partition_point`] and inserts there.
//! The shape of the tree has no effect on any result, so snapshots do not record it.

use std::mem;
use std::ops::Range;
use std::rc::Rc;

use crate::heap::{reserve_one, shrink_if_sparse};

/// The maximum number of items in a leaf, or of children in a branch. A node with less than a
/// quarter of that is merged with a sibling.
const WIDTH: usize = 63;

/// A sequence of small items, addressed by rank (the first has rank 0). Only tests choose
/// another width.
#[derive(Clone)]
pub(super) struct RankTree<T, const WIDTH_MAX: usize = WIDTH> {
    root: Node<T>,
}

#[derive(Clone)]
enum Node<T> {
    Leaf(Vec<T>),
    /// A copy of the tree shares each branch until something below it changes.
    Branch(Rc<Vec<Child<T>>>),
}

/// A non-empty subtree, along with its item count and its last item.
#[derive(Clone)]
struct Child<T> {
    len: usize,
    last: T,
    node: Node<T>,
}

impl<T, const WIDTH_MAX: usize> Default for RankTree<T, WIDTH_MAX> {
    fn default() -> Self {
        Self { root: Node::Leaf(Vec::new()) }
    }
}

impl<T: Copy, const WIDTH_MAX: usize> RankTree<T, WIDTH_MAX> {
    /// The rank of the first item for which `is_before` is false, as in [`slice::partition_point`].
    pub(super) fn partition_point(&self, is_before: impl Fn(&T) -> bool) -> usize {
        let mut node = &self.root;
        let mut rank = 0;
        loop {
            match node {
                Node::Leaf(items) => return rank + items.partition_point(is_before),
                Node::Branch(children) => {
                    let at = children.partition_point(|child| is_before(&child.last));
                    rank += total_len(&children[..at]);
                    let Some(child) = children.get(at) else { return rank };
                    node = &child.node;
                }
            }
        }
    }

    pub(super) fn range(&self, ranks: Range<usize>) -> Iter<'_, T, WIDTH_MAX> {
        Iter { tree: self, ranks, front: &[], back: &[] }
    }

    pub(super) fn insert(&mut self, rank: usize, item: T) {
        self.edit(rank, 1, |items, at| {
            reserve_one(items);
            items.insert(at, item);
        });
    }

    pub(super) fn replace(&mut self, rank: usize, item: T) {
        self.edit(rank, 0, |items, at| items[at] = item);
    }

    pub(super) fn remove(&mut self, rank: usize) -> T {
        self.edit(rank, -1, |items, at| {
            let item = items.remove(at);
            shrink_if_sparse(items);
            item
        })
    }

    /// See [`Heap::shed`](crate::heap::Heap::shed).
    pub(super) fn shed(&mut self) -> bool {
        self.root.shed()
    }

    /// The leaf that holds `rank`, and the index within it.
    fn leaf(&self, mut rank: usize) -> (&[T], usize) {
        let mut node = &self.root;
        loop {
            match node {
                Node::Leaf(items) => return (items, rank),
                Node::Branch(children) => node = &children[descend(children, &mut rank)].node,
            }
        }
    }

    /// Applies `change` to the leaf that holds `rank`, and then rebalances the tree. `growth` is
    /// the resulting change in the number of items.
    fn edit<R>(
        &mut self,
        rank: usize,
        growth: isize,
        change: impl FnOnce(&mut Vec<T>, usize) -> R,
    ) -> R {
        let result = self.root.edit::<R, WIDTH_MAX>(rank, growth, change);
        if self.root.width() > WIDTH_MAX {
            let mut children = vec![Child::new(mem::take(self).root)];
            rebalance::<T, WIDTH_MAX>(&mut children, 0);
            self.root = Node::Branch(children.into());
        } else if let Node::Branch(children) = &mut self.root
            && children.len() == 1
        {
            self.root = Rc::make_mut(children).remove(0).node;
        }
        result
    }
}

impl<T: Copy> Node<T> {
    fn edit<R, const WIDTH_MAX: usize>(
        &mut self,
        mut rank: usize,
        growth: isize,
        change: impl FnOnce(&mut Vec<T>, usize) -> R,
    ) -> R {
        match self {
            Self::Leaf(items) => change(items, rank),
            Self::Branch(children) => {
                let children = Rc::make_mut(children);
                let at = descend(children, &mut rank);
                let child = &mut children[at];
                let result = child.node.edit::<R, WIDTH_MAX>(rank, growth, change);
                child.len = child.len.wrapping_add_signed(growth);
                child.last = child.node.last();
                rebalance::<T, WIDTH_MAX>(children, at);
                result
            }
        }
    }

    /// Frees the last of the lowest branches.
    fn shed(&mut self) -> bool {
        let Self::Branch(children) = self else { return false };
        let Some(children) = Rc::get_mut(children) else { return false };
        children.pop_if(|last| !last.node.shed());
        if children.last().is_some_and(|last| matches!(last.node, Self::Leaf(_))) {
            children.clear();
        }
        !children.is_empty()
    }

    fn width(&self) -> usize {
        match self {
            Self::Leaf(items) => items.len(),
            Self::Branch(children) => children.len(),
        }
    }

    fn last(&self) -> T {
        match self {
            Self::Leaf(items) => items[items.len() - 1],
            Self::Branch(children) => children[children.len() - 1].last,
        }
    }

    fn split(self) -> [Self; 2] {
        match self {
            Self::Leaf(items) => halves(items).map(Self::Leaf),
            Self::Branch(children) => {
                halves(Rc::unwrap_or_clone(children)).map(|half| Self::Branch(half.into()))
            }
        }
    }

    fn join(mut self, right: Self) -> Self {
        match (&mut self, right) {
            (Self::Leaf(left), Self::Leaf(right)) => left.extend(right),
            (Self::Branch(left), Self::Branch(right)) => {
                Rc::make_mut(left).extend(Rc::unwrap_or_clone(right))
            }
            _ => unreachable!("siblings have the same height"),
        }
        self
    }
}

impl<T: Copy> Child<T> {
    fn new(node: Node<T>) -> Self {
        let len = match &node {
            Node::Leaf(items) => items.len(),
            Node::Branch(children) => total_len(children),
        };
        Self { len, last: node.last(), node }
    }
}

/// Splits or merges the child at index `at` if it has become too large or too small.
fn rebalance<T: Copy, const WIDTH_MAX: usize>(children: &mut Vec<Child<T>>, mut at: usize) {
    if children[at].node.width() < WIDTH_MAX / 4 {
        at = at.saturating_sub(1);
        let left = children.remove(at).node;
        let right = children.remove(at).node;
        children.insert(at, Child::new(left.join(right)));
    }
    if children[at].node.width() > WIDTH_MAX {
        let halves = children.remove(at).node.split();
        children.splice(at..at, halves.map(Child::new));
    }
}

/// Finds the child that holds `rank` and makes `rank` relative to it. A rank just past the last
/// item maps to the last child.
fn descend<T>(children: &[Child<T>], rank: &mut usize) -> usize {
    let mut at = 0;
    while at + 1 < children.len() && *rank >= children[at].len {
        *rank -= children[at].len;
        at += 1;
    }
    at
}

fn total_len<T>(children: &[Child<T>]) -> usize {
    children.iter().map(|child| child.len).sum()
}

fn halves<T>(mut left: Vec<T>) -> [Vec<T>; 2] {
    let right = left.split_off(left.len() / 2);
    // Release the spare capacity, because the left half never grows again if scores arrive in
    // ascending order, as timestamps do.
    left.shrink_to_fit();
    [left, right]
}

/// An iterator over the items in a range of ranks. It descends from the root once per leaf.
pub(super) struct Iter<'a, T, const WIDTH_MAX: usize = WIDTH> {
    tree: &'a RankTree<T, WIDTH_MAX>,
    ranks: Range<usize>,
    front: &'a [T],
    back: &'a [T],
}

impl<T: Copy, const WIDTH_MAX: usize> Iterator for Iter<'_, T, WIDTH_MAX> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        let rank = self.ranks.next()?;
        if self.front.is_empty() {
            let (items, at) = self.tree.leaf(rank);
            self.front = &items[at..];
        }
        self.front.split_off_first().copied()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.ranks.size_hint()
    }
}

impl<T: Copy, const WIDTH_MAX: usize> DoubleEndedIterator for Iter<'_, T, WIDTH_MAX> {
    fn next_back(&mut self) -> Option<T> {
        let rank = self.ranks.next_back()?;
        if self.back.is_empty() {
            let (items, at) = self.tree.leaf(rank);
            self.back = &items[..=at];
        }
        self.back.split_off_last().copied()
    }
}

#[cfg(test)]
mod tests {
    use quorate_contracts::Random;

    use super::*;

    #[test]
    fn matches_a_sorted_vector_while_it_grows_to_three_levels_and_empties() {
        let mut random = Random::new(1);
        let mut tree = RankTree::<u64>::default();
        let mut model = Vec::new();
        for _ in 0..3 * WIDTH * WIDTH {
            let item = random.below(5_000);
            let rank = tree.partition_point(|&other| other < item);
            assert_eq!(rank, model.partition_point(|&other| other < item));
            tree.insert(rank, item);
            model.insert(rank, item);
        }
        while !model.is_empty() {
            let rank = random.below(model.len() as u64) as usize;
            let item = model[rank];
            assert_eq!(
                tree.partition_point(|&other| other <= item),
                model.partition_point(|&other| other <= item)
            );
            if model.len() % 500 == 0 {
                assert!(tree.range(rank..model.len()).eq(model[rank..].iter().copied()));
                assert!(tree.range(0..rank).rev().eq(model[..rank].iter().rev().copied()));
            }
            assert_eq!(tree.remove(rank), model.remove(rank));
        }
        assert_eq!(tree.root.width(), 0);
    }

    const TINY: usize = 8;

    /// Checks a subtree, and counts its nodes by their height. Returns the height of `node`.
    fn survey(node: &Node<u64>, counts: &mut [u32; 8]) -> usize {
        assert!(node.width() <= TINY);
        let mut height = 0;
        if let Node::Branch(children) = node {
            for child in children.iter() {
                let len = match &child.node {
                    Node::Leaf(items) => items.len(),
                    Node::Branch(children) => total_len(children),
                };
                assert!(child.node.width() >= TINY / 4);
                assert_eq!((child.len, child.last), (len, child.node.last()));
                height = 1 + survey(&child.node, counts);
            }
        }
        counts[height] += 1;
        height
    }

    #[test]
    fn tiny_nodes_split_and_merge_at_every_height() {
        let mut random = Random::new(1);
        let mut tree = RankTree::<u64, TINY>::default();
        let mut model = Vec::new();
        let [mut before, mut splits, mut merges] = [[0; 8]; 3];
        for step in 0..12_000 {
            let rank = random.below(model.len() as u64) as usize;
            let copy = (step % 50 == 0).then(|| (tree.clone(), model.clone()));
            let inserts = [80, 10][step as usize / 1_500 % 2];
            match random.below(100) {
                roll if roll < inserts || model.is_empty() => {
                    let rank = rank + usize::from(!model.is_empty() && roll % 2 == 0);
                    tree.insert(rank, step);
                    model.insert(rank, step);
                }
                95.. => {
                    tree.replace(rank, step);
                    model[rank] = step;
                }
                _ => assert_eq!(tree.remove(rank), model.remove(rank)),
            }
            if let Some((mut tree, model)) = copy {
                assert!(tree.range(0..model.len()).eq(model), "a copy is unchanged");
                while tree.shed() {}
            }
            let mut after = [0; 8];
            survey(&tree.root, &mut after);
            for height in (0..8).filter(|height| before[*height] > 0 && after[*height] > 0) {
                splits[height] += u32::from(after[height] > before[height]);
                merges[height] += u32::from(after[height] < before[height]);
            }
            if after != before {
                assert!(tree.range(0..model.len()).eq(model.iter().copied()));
                assert!(tree.range(0..rank).rev().eq(model[..rank].iter().rev().copied()));
            }
            before = after;
        }
        assert!(!splits[..3].contains(&0), "splits by height: {splits:?}");
        assert!(!merges[..3].contains(&0), "merges by height: {merges:?}");
    }
}
