//! Tests that the log stays recoverable across repeated crashes.

use crate::support::{Bench, G1, G2, LARGE, SMALL, append, id, rot_text, snapshot, vote};
use quorate_contracts::{LogIndex, Record, SnapshotOutput};
use quorate_storage::StorageOptions;

/// RAFT-16: after a crash at any operation, especially between a segment's rename and its first batch, the node can
/// start, write and start again.
#[test]
fn a_crash_after_any_operation_leaves_a_log_that_opens_twice() {
    for crash_after in 0.. {
        let mut bench = Bench::new(SMALL);
        let mut left = crash_after;
        for mark in 1..=12 {
            bench.persist(G1, mark, append(mark..=mark, 1));
            bench.flush();
            left = bench.run_at_most(left);
        }
        let acknowledged = bench.durable(G1);
        let (mut next, groups) = bench
            .reopen(SMALL)
            .unwrap_or_else(|error| panic!("crash after {crash_after}, first restart: {error}"));
        let found = groups.get(&G1).map_or(0, |group| group.last.index.0);
        assert!(found >= acknowledged, "crash after {crash_after}: {found} of {acknowledged}");
        next.write(G1, 20, append(found + 1..=found + 1, 2));
        let (_, groups) = next
            .reopen(SMALL)
            .unwrap_or_else(|error| panic!("crash after {crash_after}, second restart: {error}"));
        assert_eq!(groups[&G1].last, id(found + 1, 2), "crash after {crash_after}");
        if left > 0 {
            return;
        }
    }
}

/// RAFT-12, RAFT-20: the node crashes between saving a received snapshot and updating the log. The
/// replaced entries must not reappear. Otherwise the node would vote as if its log were longer.
#[test]
fn entries_that_a_snapshot_replaced_never_come_back() {
    let mut bench = Bench::new(LARGE);
    bench.write(G1, 1, append(1..=9, 1));
    bench.write(G2, 1, append(1..=1, 1));
    snapshot(&mut bench, G1, id(5, 2), &["state"]);
    let (mut first, groups) = bench.reopen(LARGE).expect("it opens");
    assert_eq!((groups[&G1].base, groups[&G1].last), (id(5, 2), id(5, 2)));
    first.write(G1, 2, vote(3, 1));
    let (_, groups) = first.reopen(LARGE).expect("it opens again");
    assert_eq!((groups[&G1].base, groups[&G1].last), (id(5, 2), id(5, 2)));
}

/// RAFT-16: two damaged batches at the end are not a torn tail, because the second proves that the first was durable.
#[test]
fn two_damaged_batches_at_the_end_are_not_mistaken_for_a_torn_tail() {
    let mut bench = Bench::new(LARGE);
    (1..=3).for_each(|mark| bench.write(G1, mark, append(mark..=mark, 1)));
    let mut files = bench.disk.durable_files();
    for text in ["set x=2 in 1", "set x=3 in 1"] {
        rot_text(&mut files, text);
    }
    let (_, groups) = Bench::open(files, LARGE).expect("their headers are good");
    assert_eq!(groups[&G1].damaged, [LogIndex(2)]);
    assert_eq!(groups[&G1].last, id(2, 1), "the last batch may be taken for a tear");
}

/// RAFT-18: a snapshot that starts while the previous one is finishing gets its own file.
#[test]
fn starting_a_snapshot_does_not_disturb_one_being_renamed() {
    let mut bench = Bench::new(LARGE);
    bench.write(G1, 1, append(1..=9, 1));
    let begin = |index| SnapshotOutput::Begin { meta: crate::support::meta(id(index, 1)) };
    let write = SnapshotOutput::Write { offset: 0, bytes: "whole".into() };
    for work in [begin(4), write, SnapshotOutput::Finish, begin(7)] {
        bench.storage.snapshot(G1, work, &mut bench.events);
    }
    bench.run_until_idle();
    let (mut next, groups) = bench.reopen(LARGE).expect("it opens");
    let newest = groups[&G1].snapshot.as_ref().map(|(meta, bytes)| (meta.last, *bytes));
    assert_eq!(newest, Some((id(4, 1), 5)));
    assert_eq!(crate::support::load(&mut next), "whole");
}

/// RAFT-17: the recovered in-memory tails of all groups share one size limit.
#[test]
fn the_tails_of_all_groups_share_one_bound() {
    let mut bench = Bench::new(LARGE);
    bench.write(G1, 1, append(1..=100, 1));
    bench.write(G2, 1, append(1..=100, 1));
    let options = StorageOptions { tail_bytes: 4_000, ..LARGE };
    let (_, groups) = bench.reopen(options).expect("it opens");
    let sizes = groups.values().flat_map(|group| &group.tail).map(|entry| entry.data.len() + 64);
    let sum = sizes.clone().sum::<usize>();
    let count = sizes.count();
    assert!(sum <= 4_000, "{sum} bytes in {count} entries");
    assert!(count > 40, "{count} entries: the bound is used");
    for group in groups.values() {
        assert_eq!(group.tail.last().map(|entry| entry.id), Some(id(100, 1)));
    }
    bench.write(G1, 2, Record::default());
}
