//! Tests in which the disk fills up at random times and for random periods.

use quorate_contracts::{DiskSpace, HardState, NodeId, Random, Record, Term};
use quorate_sim::{DiskFaults, Lane};
use quorate_storage::{Disk, StorageOptions};

use crate::node::{GROUPS, Node, OPTIONS};

/// Storage settings with reserved disk space. Half of the reserve is enough for the largest record
/// plus many votes.
const KEPT: StorageOptions =
    StorageOptions { segment_bytes: 48 << 10, reserve_bytes: 24 << 10, ..OPTIONS };

/// RAFT-15, RAFT-16: other programs fill and free the disk at any time, even while the node is
/// down. The node accepts entries as long as the storage reports free space. Nothing fails, no
/// acknowledged data is lost, and **the term and vote are always written**. All writes complete
/// once there is space.
#[test]
fn a_disk_that_fills_up_at_any_moment_loses_nothing_and_can_still_persist_a_vote() {
    let mut short = 0;
    let mut on_reserve = 0;
    let mut full_starts = 0;
    for seed in 0..200 {
        let mut random = Random::new(seed);
        let mut node = Node::with(DiskFaults::default(), seed, KEPT);
        node.run_until_idle();
        for generation in 0..4 {
            for _ in 0..random.between(5, 40) {
                fill_or_empty(&node, &mut random);
                work(&mut node, &mut random);
                assert!(!node.storage.has_failed(), "seed {seed}, life {generation}");
                short += u32::from(node.room == DiskSpace::Little);
                on_reserve += u32::from(node.room == DiskSpace::Reserve);
            }
            vote(&mut node, &format!("seed {seed}, life {generation}"));
            node.disk.crash();
            let disk = node.disk.clone();
            let files = disk.list().expect("it lists");
            if files.iter().any(|file| file.name == "reserve") {
                full_starts += 1;
            } else {
                // Free the disk, because the reserve is gone. It covers only one startup on a full
                // disk.
                disk.set_capacity(u64::MAX);
            }
            node = node
                .start(disk)
                .unwrap_or_else(|error| panic!("seed {seed}, after life {generation}: {error}"));
            vote(&mut node, &format!("seed {seed}, at the start after life {generation}"));
        }
        node.disk.set_capacity(u64::MAX);
        for _ in 0..4 {
            node.now += std::time::Duration::from_secs(10);
            node.run_until_idle();
        }
        assert_eq!(node.room, DiskSpace::Enough, "seed {seed}");
        for group in GROUPS {
            let history = &node.histories[&group];
            assert_eq!(history.vouched, history.mark, "seed {seed}, group {group}");
        }
    }
    assert!(
        short > 50 && on_reserve > 50 && full_starts > 100,
        "{short} times short, {on_reserve} on the reserve, {full_starts} starts with one"
    );
}

fn fill_or_empty(node: &Node, random: &mut Random) {
    match random.below(12) {
        0 | 1 => node.disk.set_capacity(node.disk.used_bytes()),
        2 => node.disk.set_capacity(node.disk.used_bytes() + random.below(60 << 10)),
        3 => node.disk.set_capacity(u64::MAX),
        _ => {}
    }
}

fn work(node: &mut Node, random: &mut Random) {
    let group = GROUPS[random.below(2) as usize];
    match random.below(8) {
        0..=3 if node.room > DiskSpace::Reserve => node.persist_anything(group, random),
        4 => node.begin_snapshot(group),
        5 => while node.execute(Lane::Background) {},
        6 => node.now += std::time::Duration::from_millis(random.below(3_000)),
        _ => {}
    }
    node.run_until_idle();
}

/// Checks that a vote in the next term is written, regardless of free space.
fn vote(node: &mut Node, when: &str) {
    for group in GROUPS {
        let term = Term(node.histories[&group].now.hard_state.term.0 + 1);
        let hard_state = Some(HardState { term, voted_for: Some(NodeId(2)) });
        node.persist(group, Record { hard_state, ..Record::default() });
    }
    node.run_until_idle();
    for group in GROUPS {
        let history = &node.histories[&group];
        assert_eq!(history.vouched, history.mark, "{when}: no vote in group {group}");
    }
}
