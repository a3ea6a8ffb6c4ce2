//! Model tests of the index with nodes so small that a few hundred keys fill five levels.

use quorate_contracts::Random;

use super::tests::{PairOf, key};
use super::{Index, Node, child_of};

const KEYS: u64 = 600;

/// How often the tree has changed its shape, by the height of the node. Leaves have height 0.
#[derive(Default, Debug)]
struct Changes {
    splits: [u32; 16],
    merges: [u32; 16],
    /// Nodes that were deleted because they had lost their last key.
    deletions: [u32; 16],
}

/// The number of nodes at each height.
fn levels(root: &Node) -> Vec<usize> {
    let (mut level, mut counts) = (vec![root], Vec::new());
    while !level.is_empty() {
        counts.insert(0, level.len());
        level = level.into_iter().flat_map(children).collect();
    }
    counts
}

fn children(node: &Node) -> impl Iterator<Item = &Node> {
    let children = if let Node::Inner(children) = node { &children[..] } else { &[] };
    children.iter().map(|child| &child.node)
}

/// How many nodes on the way to `key` hold only one key.
fn lone_nodes(root: &Node, key: &[u8]) -> usize {
    let path = std::iter::successors(Some(root), |node| match node {
        Node::Inner(children) => Some(&children[child_of(children, key)].node),
        Node::Leaf(_) => None,
    });
    Vec::from_iter(path).iter().rev().take_while(|node| node.len() == 1).count()
}

impl Changes {
    /// Sets or removes a key, and looks up every key if an inner node has changed its children.
    fn apply<const L: usize, const C: usize>(
        &mut self,
        pair: &mut PairOf<L, C>,
        key: &[u8],
        is_live: Option<bool>,
    ) {
        let before = levels(&pair.index.root);
        let lone = lone_nodes(&pair.index.root, key);
        match is_live {
            Some(is_live) => pair.set(key, is_live),
            None => pair.remove(key),
        }
        let after = levels(&pair.index.root);
        for (height, (before, after)) in before.iter().zip(&after).enumerate() {
            self.splits[height] += u32::from(after > before);
            self.merges[height] += u32::from(after < before && height >= lone);
            self.deletions[height] += u32::from(after < before && height < lone);
        }
        if before.get(1..) != after.get(1..) {
            for (key, id) in &pair.map {
                let found = pair.index.get(&pair.versions, key);
                assert!(found == Some(*id), "Reachable keys: {} is lost", key.escape_ascii());
            }
        }
    }
}

/// Runs of keys come and go, while the tree grows and shrinks by turns.
fn run<const L: usize, const C: usize>(seed: u64, changes: &mut Changes) {
    let (mut pair, mut random) = (PairOf::<L, C>::default(), Random::new(seed));
    for step in 0..400 {
        let start = random.below(KEYS);
        let removes = random.below(100) < [25, 85][step / 50 % 2];
        let (length, stride) = (1 << random.below(8), random.between(1, 3) as usize);
        for number in (start..KEYS.min(start + length)).step_by(stride) {
            changes.apply(&mut pair, &key(number), (!removes).then(|| random.below(8) > 0));
        }
        pair.compare(&key(random.below(KEYS)), &key(random.below(KEYS)));
        if random.below(100) == 0 {
            pair.index = Index::build(&pair.versions, &Vec::from_iter(pair.map.values().copied()));
        }
    }
    pair.compare(&[0], &[0]);
}

/// KV-1: every key stays reachable, whichever nodes split, merge or are deleted.
#[test]
fn nodes_split_and_merge_at_every_height() {
    let mut changes = Changes::default();
    for seed in 1..=2 {
        run::<4, 4>(seed, &mut changes);
        run::<4, 6>(seed, &mut changes);
    }
    for counts in [changes.splits, changes.merges, changes.deletions] {
        assert!(!counts[..4].contains(&0), "the lowest four levels must all change: {changes:?}");
    }
}
