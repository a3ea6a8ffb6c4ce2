//! Tests that storage keeps space for vital writes on a full disk and recovers automatically.

use std::io;
use std::time::Duration;

use crate::support::{Bench, G1, G2, LARGE, append, id, snapshot, vote};
use quorate_contracts::{DiskSpace, Record, Term, Time};
use quorate_storage::{Operation, StorageEvent, StorageOptions, Ticket};

/// Options for segments that hold a few records and a reserve that holds several votes.
const KEPT: StorageOptions =
    StorageOptions { segment_bytes: 8 << 10, reserve_bytes: 4 << 10, ..LARGE };

/// Runs all pending operations. Creating a file of `full_from` bytes or more fails.
fn run_until_idle(bench: &mut Bench, full_from: u64) {
    while let Some((ticket, operation)) = bench.disk.next() {
        complete(bench, ticket, &operation, full_from);
    }
}

fn complete(bench: &mut Bench, ticket: Ticket, operation: &Operation, full_from: u64) {
    let result = match operation {
        Operation::Create { name, bytes, .. } if *bytes >= full_from => {
            bench.disk.files.borrow_mut().remove(name);
            Err(io::ErrorKind::StorageFull.into())
        }
        _ => bench.disk.execute(operation, usize::MAX),
    };
    bench.complete(ticket, result);
}

fn write(bench: &mut Bench, mark: u64, record: Record, full_from: u64) {
    bench.persist(G1, mark, record);
    bench.flush();
    run_until_idle(bench, full_from);
}

/// The reported space levels, in order.
fn reported(bench: &Bench) -> Vec<DiskSpace> {
    let room = |event: &StorageEvent| match event {
        StorageEvent::DiskSpace { room, .. } => Some(*room),
        _ => None,
    };
    let mut reported: Vec<DiskSpace> = bench.events.iter().filter_map(room).collect();
    reported.dedup();
    reported
}

fn files(bench: &Bench, end: &str) -> usize {
    bench.disk.durable_files().keys().filter(|name| name.ends_with(end)).count()
}

/// RAFT-15: when preallocation fails, the server first refuses new client writes and later refuses
/// all entries. Votes can still be written to the reserve. The next segment and the reserve are
/// recreated once there is space.
#[test]
fn a_full_disk_is_reported_early_and_leaves_room_for_votes() {
    let mut bench = Bench::new(KEPT);
    run_until_idle(&mut bench, u64::MAX);
    assert_eq!(files(&bench, "reserve"), 1);
    let mut mark = 0;
    // The last preallocated segment fills up.
    while reported(&bench).last() != Some(&DiskSpace::Reserve) {
        mark += 1;
        assert!(mark < 1_000, "it never ends");
        write(&mut bench, mark, append(mark..=mark, 1), 1);
        assert_eq!(bench.durable(G1), mark, "what it took is durable");
    }
    assert_eq!(reported(&bench), [DiskSpace::Enough, DiskSpace::Little, DiskSpace::Reserve]);
    for term in 2..10 {
        mark += 1;
        write(&mut bench, mark, vote(term, 1), 1);
        assert_eq!(bench.durable(G1), mark, "term {term}");
    }
    assert!(!bench.storage.has_failed());
    bench.events.clear();
    let retry_at = bench.storage.deadline().expect("it looks for room again");
    bench.flush_at(retry_at);
    run_until_idle(&mut bench, u64::MAX);
    bench.flush_at(retry_at + Duration::from_secs(10));
    run_until_idle(&mut bench, u64::MAX);
    assert_eq!(reported(&bench), [DiskSpace::Enough]);
    assert_eq!(files(&bench, "reserve"), 1);
    let (_, groups) = bench.reopen(KEPT).expect("it opens");
    assert_eq!(groups[&G1].hard_state.term, Term(9));
}

/// RAFT-15: if a node starts on a disk that is too full even for a vote, it writes to its reserve.
#[test]
fn a_node_that_starts_on_a_full_disk_can_vote() {
    let mut bench = Bench::new(KEPT);
    run_until_idle(&mut bench, u64::MAX);
    write(&mut bench, 1, append(1..=3, 1), u64::MAX);
    let mut files = bench.disk.durable_files();
    files.retain(|name, _| !name.ends_with(".prepared"));
    let (mut next, _) = Bench::open(files, KEPT).expect("it opens");
    run_until_idle(&mut next, 1);
    assert_eq!(reported(&next), [DiskSpace::Little], "a leader's first entry fits as well");
    write(&mut next, 2, vote(5, 3), 1);
    assert_eq!(next.durable(G1), 2);
    let (_, groups) = next.reopen(KEPT).expect("it opens again");
    assert_eq!(groups[&G1].hard_state, vote(5, 3).hard_state.expect("it has one"));
    assert_eq!(groups[&G1].last, id(3, 1));
}

/// RAFT-15: more records arrive while the reserve is being renamed. They must not be written past
/// the end of the reserve, because that write would fail on a full disk and stop the node.
#[test]
fn writes_queued_during_a_segment_switch_do_not_overflow_the_reserve() {
    let mut bench = Bench::new(KEPT);
    run_until_idle(&mut bench, u64::MAX);
    let mut mark = 0;
    let mut append_next = |bench: &mut Bench| {
        mark += 1;
        bench.persist(G1, mark, append(mark..=mark, 1));
        mark
    };
    let mut last = 0;
    while files(&bench, "reserve") == 1 {
        last = append_next(&mut bench);
        assert!(last < 1_000, "it never ends");
        bench.flush();
        while let Some((ticket, operation)) = bench.disk.next() {
            if matches!(&operation, Operation::Rename { from, .. } if from == "reserve") {
                (0..100).for_each(|_| last = append_next(&mut bench));
            }
            complete(&mut bench, ticket, &operation, 1);
        }
    }
    let found = bench.disk.durable_files();
    let newest = found.iter().rfind(|(name, _)| name.ends_with(".log"));
    assert_eq!(newest.map(|(_, file)| file.len()), Some(4 << 10), "as large as the reserve was");
    let retry_at = bench.storage.deadline().expect("it looks for room again");
    for later in [0, 10, 20] {
        bench.flush_at(retry_at + Duration::from_secs(later));
        run_until_idle(&mut bench, u64::MAX);
    }
    assert_eq!(bench.durable(G1), last);
}

/// RAFT-18: after a snapshot on a full disk, the log uses the reserve as its next segment. Writing
/// that segment's header releases the obsolete segments.
#[test]
fn a_snapshot_on_a_full_disk_frees_old_segments() {
    let mut bench = Bench::new(KEPT);
    run_until_idle(&mut bench, u64::MAX);
    let mut mark = 0;
    while files(&bench, ".log") < 4 {
        mark += 1;
        write(&mut bench, mark, append(mark..=mark, 1), u64::MAX);
    }
    run_until_idle(&mut bench, u64::MAX);
    bench.disk.files.borrow_mut().retain(|name, _| !name.ends_with(".prepared"));
    let last = mark;
    let (mut bench, _) = Bench::open(bench.disk.durable_files(), KEPT).expect("it opens");
    run_until_idle(&mut bench, 8 << 10);
    snapshot(&mut bench, G1, id(last, 1), &["state"]);
    write(&mut bench, mark + 1, Record { base: Some(id(last, 1)), ..Record::default() }, 8 << 10);
    assert_eq!(files(&bench, ".log"), 1, "{:?}", bench.disk.durable_files().keys());
    bench.events.clear();
    bench.flush_at(Time::ZERO + Duration::from_secs(20));
    run_until_idle(&mut bench, u64::MAX);
    bench.flush_at(Time::ZERO + Duration::from_secs(40));
    run_until_idle(&mut bench, u64::MAX);
    assert_eq!(reported(&bench), [DiskSpace::Enough]);
    assert_eq!(files(&bench, "reserve"), 1);
    let (_, groups) = bench.reopen(KEPT).expect("it opens");
    assert_eq!((groups[&G1].base, groups[&G1].last), (id(last, 1), id(last, 1)));
    bench.persist(G2, 1, vote(1, 1));
}

/// A disk counts as full if allocating another segment would leave less than `free_bytes_min` bytes
/// free.
#[test]
fn segment_creation_respects_the_free_space_minimum() {
    let options = StorageOptions { free_bytes_min: 100 << 10, ..KEPT };
    let mut bench = Bench::new(options);
    run_until_idle(&mut bench, u64::MAX);
    bench.disk.free.set(107 << 10);
    let mut mark = 0;
    while files(&bench, ".prepared") == 1 {
        mark += 1;
        write(&mut bench, mark, append(mark..=mark, 1), u64::MAX);
    }
    let lack = "109568 bytes are free, 8192 are needed and 102400 must stay free";
    let message = |event: &StorageEvent| matches!(event, StorageEvent::DiskSpace { room: DiskSpace::Enough, lack: Some(what) } if what == lack);
    assert!(bench.events.iter().any(message), "{:?}", bench.events);
    bench.disk.free.set(108 << 10);
    bench.flush_at(Time::ZERO + Duration::from_secs(1));
    run_until_idle(&mut bench, u64::MAX);
    assert_eq!(files(&bench, ".prepared"), 1);
}

/// A log that is waiting for space must not request unnecessary wake-ups. Otherwise the node would
/// busy-loop.
#[test]
fn waiting_for_disk_space_does_not_busy_loop() {
    let options = StorageOptions { reserve_bytes: 0, ..KEPT };
    let mut bench = Bench::new(options);
    run_until_idle(&mut bench, u64::MAX);
    let mut mark = 0;
    let mut now = Time::ZERO;
    while bench.durable(G1) == mark {
        mark += 1;
        write(&mut bench, mark, append(mark..=mark, 1), 1);
    }
    for _ in 0..20 {
        now += Duration::from_secs(1);
        bench.flush_at(now);
        run_until_idle(&mut bench, 1);
        assert!(
            bench.storage.deadline().is_some_and(|at| at > now),
            "{:?}",
            bench.storage.deadline()
        );
    }
}
