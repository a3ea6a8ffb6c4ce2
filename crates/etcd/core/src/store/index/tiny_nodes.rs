//! Model tests of the index with nodes so small that a few hundred keys fill five levels.

use quorate_contracts::Random;

use super::tests::{PairOf, key};
use super::{Index, Node, child_of};

/// Each step sets or removes a run of keys.
struct Workload {
    keys: u64,
    steps: usize,
    /// A run is shorter than 2 to the power of this.
    run_bits: u64,
    /// The percentage of removals in the two phases, which alternate.
    removals: [u64; 2],
    /// The average number of steps between bulk loads.
    steps_per_load: u64,
}

/// The tree grows high, and shrinks again.
const GROWTH: Workload =
    Workload { keys: 600, steps: 400, run_bits: 8, removals: [25, 85], steps_per_load: 100 };
/// The tree stays sparse, so new keys fill the gaps of deleted nodes shortly before a merge.
const CHURN: Workload =
    Workload { keys: 200, steps: 3_000, run_bits: 5, removals: [50, 75], steps_per_load: 1_000 };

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
    let mut level = vec![root];
    let mut counts = Vec::new();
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

fn run<const L: usize, const C: usize>(workload: &Workload, seed: u64, changes: &mut Changes) {
    let &Workload { keys, steps, run_bits, removals, steps_per_load } = workload;
    let mut pair = PairOf::<L, C>::default();
    let mut random = Random::new(seed);
    for step in 0..steps {
        let start = random.below(keys);
        let removes = random.below(100) < removals[step / 50 % 2];
        let length = 1 << random.below(run_bits);
        let stride = random.between(1, 3) as usize;
        for number in (start..keys.min(start + length)).step_by(stride) {
            changes.apply(&mut pair, &key(number), (!removes).then(|| random.below(8) > 0));
        }
        pair.compare(&key(random.below(keys)), &key(random.below(keys)));
        if random.below(steps_per_load) == 0 {
            pair.index = Index::build(&pair.versions, &Vec::from_iter(pair.map.values().copied()));
        }
    }
    pair.compare(&[0], &[0]);
}

/// KV-1: every key stays reachable, whichever nodes split, merge or are deleted.
#[test]
fn nodes_split_and_merge_at_every_height() {
    let mut changes = Changes::default();
    for (workload, seed) in [(&GROWTH, 1), (&GROWTH, 2), (&CHURN, 1), (&CHURN, 2)] {
        run::<4, 4>(workload, seed, &mut changes);
        run::<4, 6>(workload, seed, &mut changes);
    }
    for counts in [changes.splits, changes.merges, changes.deletions] {
        assert!(!counts[..4].contains(&0), "the lowest four levels must all change: {changes:?}");
    }
}
