//! Tests that disk usage stays bounded despite frequent restarts and quiet groups.

use std::collections::BTreeMap;

use quorate_contracts::{GroupId, LogIndex, Record, Time};
use quorate_storage::{StorageEvent, StorageOptions};

use crate::support::{Bench, Files, G1, G2, LARGE, append, id, snapshot, vote};

/// Restarts the storage as if the process had been killed, so no idle mark follows the last batch.
fn restart(bench: &Bench) -> Bench {
    let (mut next, _) = bench.reopen(LARGE).expect("it opens");
    next.flush();
    next.run_until_idle();
    next
}

/// Handles `CompactionRequest` events as Raft would, by taking a snapshot and compacting the log.
fn handle_compaction_requests(
    bench: &mut Bench,
    last: &BTreeMap<GroupId, u64>,
    reported: &mut BTreeMap<GroupId, u64>,
) {
    for event in std::mem::take(&mut bench.events) {
        let StorageEvent::CompactionRequest { group, through, .. } = event else { continue };
        *reported.entry(group).or_default() += 1;
        assert!(through <= LogIndex(last[&group]), "{through} of {}", last[&group]);
        snapshot(bench, group, id(last[&group], 1), &["state"]);
        let base = Some(id(through.0, 1));
        bench.write(group, 1_000, Record { base, ..Record::default() });
    }
}

fn segments(files: &Files) -> (usize, usize) {
    let logs: Vec<usize> =
        files.iter().filter(|(name, _)| name.ends_with(".log")).map(|(_, f)| f.len()).collect();
    (logs.len(), logs.iter().sum())
}

/// RAFT-17, RAFT-23: a node crashes 200 times. One group writes after each restart, and another only at the beginning.
/// Disk usage and recovery work stay bounded, and the quiet group takes only a few snapshots.
#[test]
fn the_log_stays_bounded_with_an_idle_group_across_many_restarts() {
    let mut bench = Bench::new(LARGE);
    bench.write(G2, 1, append(1..=3, 1));
    let mut last = BTreeMap::from([(G1, 0), (G2, 3)]);
    let mut reported = BTreeMap::new();
    let mut most = (0, 0);
    for generation in 0..200 {
        let next = last[&G1] + 1;
        bench.write(G1, next, append(next..=next + 19, 1));
        last.insert(G1, next + 19);
        handle_compaction_requests(&mut bench, &last, &mut reported);
        let (files, bytes) = segments(&bench.disk.durable_files());
        most = (most.0.max(files), most.1.max(bytes));
        assert!(files <= 66, "life {generation}: {files} files");
        assert!(bytes <= 5 * LARGE.segment_bytes as usize, "life {generation}: {bytes} bytes");
        bench = restart(&bench);
    }
    assert!(most.0 > 30, "{} files: the bound was met", most.0);
    assert!((1..=8).contains(&reported[&G2]), "the quiet group was told {} times", reported[&G2]);
    let (_, groups) = bench.reopen(LARGE).expect("it opens");
    assert_eq!((groups[&G1].last, groups[&G2].last), (id(4_000, 1), id(3, 1)));
}

/// RAFT-18: a group with a large state may pin as many bytes of the log as its snapshot occupies. A
/// group with a small state may pin only a few segments.
#[test]
fn log_retention_scales_with_the_size_of_the_state() {
    let mut bench = Bench::new(LARGE);
    bench.write(G2, 1, append(1..=3, 1));
    let piece = &*"x".repeat(1 << 19).leak();
    snapshot(&mut bench, G2, id(2, 1), &[piece]);
    let mut last = 0;
    let mut held = 0;
    let reported = |bench: &Bench, of| {
        let to = |event: &StorageEvent| matches!(event, StorageEvent::CompactionRequest { group, .. } if *group == of);
        bench.events.iter().any(to)
    };
    while !reported(&bench, G2) {
        bench.write(G1, last + 1, append(last + 1..=last + 100, 1));
        last += 100;
        if held == 0 && reported(&bench, G1) {
            held = segments(&bench.disk.durable_files()).1;
        }
    }
    let bytes = segments(&bench.disk.durable_files()).1;
    assert!(((1 << 19)..(1 << 20)).contains(&bytes), "{bytes} bytes for a state of half a MiB");
    let segment = LARGE.segment_bytes as usize;
    assert!((4 * segment..=6 * segment).contains(&held), "{held} bytes for a small state");
}

/// RAFT-20: a leader may put off a request for a follower that catches up, until the disk cannot
/// afford it.
#[test]
fn a_compaction_request_becomes_urgent_at_the_disk_budget() {
    let segment = LARGE.segment_bytes;
    for (why, free, catch_up_bytes_max, pinned_segments) in [
        ("four times the usual limit", u64::MAX, u64::MAX, 17),
        ("the configured budget", u64::MAX, 8 * segment, 9),
        ("little free space", 5 * segment, u64::MAX, 5),
    ] {
        let mut bench = Bench::new(StorageOptions { catch_up_bytes_max, ..LARGE });
        bench.disk.free.set(free);
        let is_urgent = |event: &StorageEvent| {
            matches!(event, StorageEvent::CompactionRequest { urgent_below: 1.., .. })
        };
        let mut last = 0;
        while !bench.events.drain(..).any(|event| is_urgent(&event)) {
            bench.write(G1, last + 1, append(last + 1..=last + 100, 1));
            last += 100;
        }
        assert_eq!(segments(&bench.disk.durable_files()).0 - 1, pinned_segments, "{why}");
    }
}

#[test]
fn a_large_state_may_keep_four_times_its_size_while_the_disk_has_room() {
    let state_bytes = 10 * LARGE.segment_bytes;
    for (free, pinned_segments) in [(u64::MAX, 41), (5 * LARGE.segment_bytes, 5)] {
        let mut bench = Bench::new(LARGE);
        bench.disk.free.set(free);
        let is_urgent = |event: &StorageEvent| match event {
            StorageEvent::CompactionRequest { urgent_below, .. } => state_bytes < *urgent_below,
            _ => false,
        };
        let mut last = 0;
        while !bench.events.drain(..).any(|event| is_urgent(&event)) {
            bench.write(G1, last + 1, append(last + 1..=last + 100, 1));
            last += 100;
        }
        assert_eq!(segments(&bench.disk.durable_files()).0 - 1, pinned_segments);
    }
}

/// RAFT-16: trimming a finished segment frees only unwritten space. It keeps the idle mark and any apparently torn
/// write.
#[test]
fn a_segment_trimmed_after_a_restart_keeps_all_written_bytes() {
    let mut bench = Bench::new(LARGE);
    bench.write(G1, 1, append(1..=3, 1));
    bench.flush_at(Time::ZERO + LARGE.idle);
    bench.run_until_idle();
    bench.persist(G1, 2, append(4..=9, 1));
    bench.flush_at(Time::ZERO + LARGE.idle);
    let (_, write) = bench.disk.next().expect("the batch is on its way");
    bench.disk.execute(&write, 200).expect("a part of it is there");
    let torn = bench.disk.durable_files()["000001.log"].clone();
    assert_eq!(torn.len(), LARGE.segment_bytes as usize);

    let (mut next, groups) = bench.reopen(LARGE).expect("it opens");
    assert_eq!(groups[&G1].last, id(3, 1));
    next.write(G1, 3, append(4..=4, 2));
    let kept = &next.disk.durable_files()["000001.log"];
    assert_eq!(kept[..], torn[..kept.len()], "it is as it was");
    assert!(torn[kept.len()..].iter().all(|byte| *byte == 0), "the rest was never used");
    assert!((256..1_024).contains(&kept.len()), "{} bytes", kept.len());
    let (_, groups) = next.reopen(LARGE).expect("it opens again");
    assert_eq!(groups[&G1].last, id(4, 2));
}

/// RAFT-16: acknowledged entries survive a crash at any point during segment rotation and trimming.
#[test]
fn a_crash_around_a_trim_loses_nothing() {
    for crash_after in 0.. {
        let mut bench = Bench::new(LARGE);
        bench.write(G1, 1, append(1..=3, 1));
        let (mut bench, _) = bench.reopen(LARGE).expect("it opens");
        bench.persist(G1, 2, append(4..=6, 1));
        bench.flush();
        let left = bench.run_at_most(crash_after);
        let acknowledged = if bench.durable(G1) == 2 { 6 } else { 3 };
        for _ in 0..3 {
            let (next, groups) = bench.reopen(LARGE).expect("it opens");
            let found = groups[&G1].last.index.0;
            assert!(found >= acknowledged, "crash after {crash_after}: {found}");
            bench = next;
            bench.write(G1, 3, vote(2, 1));
        }
        if left > 0 {
            return;
        }
    }
}
