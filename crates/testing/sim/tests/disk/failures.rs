//! Tests of failing and full disks.

use crate::node::{GROUPS, Node, OPTIONS, append};
use quorate_contracts::Random;
use quorate_sim::{DiskFaults, Lane};

/// RAFT-15: after a failed sync, no further writes are acknowledged, even if their data is in the
/// page cache. All previously acknowledged data is recovered.
#[test]
fn a_failed_sync_stops_acknowledgements_and_loses_no_acknowledged_write() {
    let mut failed = 0;
    let faults = DiskFaults { sync_failure_ppm: 30_000, ..Default::default() };
    for seed in 0..200 {
        let mut random = Random::new(seed);
        let mut node = Node::new(faults, seed);
        for _ in 0..60 {
            node.persist_anything(GROUPS[random.below(2) as usize], &mut random);
            let before = node.histories[&GROUPS[0]].vouched;
            let was_failed = node.storage.has_failed();
            node.run_until_idle();
            if was_failed {
                assert_eq!(node.histories[&GROUPS[0]].vouched, before, "seed {seed}");
            }
        }
        failed += u32::from(node.storage.has_failed());
        node.disk.set_faults(DiskFaults::default());
        node.disk.crash();
        let disk = node.disk.clone();
        node.start(disk).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    }
    assert!(failed > 100, "only {failed} of 200 disks failed");
}

/// On a full disk, writes wait until there is space. No acknowledged data is lost, even in a crash.
#[test]
fn writes_stall_on_a_full_disk_and_resume_when_space_is_freed() {
    let full = DiskFaults { capacity_bytes: 40 << 10, ..DiskFaults::default() };
    let mut node = Node::new(full, 1);
    for i in 0..60 {
        node.persist(GROUPS[0], append(i + 1, i + 1, 1, 900));
        node.run_until_idle();
    }
    let history = &node.histories[&GROUPS[0]];
    assert!(history.vouched.0 > 10 && history.vouched < history.mark, "{}", history.vouched);
    assert!(!node.storage.has_failed());
    let disk = node.disk.fork();
    disk.crash();
    node.twin(disk).expect("it starts with a full disk");
    node.disk.set_faults(DiskFaults::default());
    node.now = node.storage.deadline().expect("it tries again");
    node.run_until_idle();
    let history = &node.histories[&GROUPS[0]];
    assert_eq!(history.vouched, history.mark);
}

/// Work that is blocked on a slow disk must not set a deadline, or the driver would spin.
#[test]
fn no_deadline_has_passed_after_a_flush() {
    let mut node = Node::new(DiskFaults::default(), 1);
    for i in 0..60 {
        node.persist(GROUPS[0], append(i + 1, i + 1, 1, 900));
        loop {
            node.now += OPTIONS.idle;
            node.storage.flush(node.now, &mut node.events);
            let passed = node.storage.deadline().filter(|at| *at <= node.now);
            assert_eq!(passed, None, "at {}, record {i}", node.now);
            let done = node.disk.execute(Lane::Log).or_else(|| node.disk.execute(Lane::Background));
            let Some(completion) = done else { break };
            node.storage.complete(completion, &mut node.events);
        }
    }
}

/// A read error at run time stops the node.
#[test]
fn a_read_error_marks_the_storage_as_failed() {
    let mut node = Node::new(DiskFaults::default(), 1);
    node.persist(GROUPS[0], append(1, 3, 1, 100));
    node.run_until_idle();
    node.disk.set_faults(DiskFaults { read_failure_ppm: 1_000_000, ..DiskFaults::default() });
    let from = quorate_contracts::LogIndex(1);
    let to = quorate_contracts::LogIndex(3);
    node.storage.read_log(GROUPS[0], from, to, 1 << 20, &mut node.events);
    assert!(node.execute(Lane::Log));
    assert!(node.storage.has_failed());
}
