//! Tests that the log survives crashes and disk faults.

use std::io;
use std::time::Duration;

use crate::support::{Bench, G1, G2, LARGE, SMALL, append, id, replace, shape, snapshot, vote};
use quorate_contracts::{LogIndex, Random, Record, Term, Time, WriteMark};
use quorate_storage::{OpenError, Operation, StorageEvent};

/// RAFT-15, RAFT-23, ZK-10: all groups' queued records share one sync. Records that arrive during
/// the write share the next sync.
#[test]
fn a_hundred_records_of_two_groups_need_only_two_syncs() {
    let mut bench = Bench::new(LARGE);
    bench.write(G1, 1, vote(1, 1));
    let before = bench.storage.counters().syncs;
    for mark in 2..=50 {
        bench.persist(G1, mark, append(mark - 1..=mark - 1, 1));
        bench.persist(G2, mark, append(mark - 1..=mark - 1, 1));
    }
    bench.flush();
    bench.persist(G1, 51, append(50..=50, 1));
    bench.flush();
    bench.persist(G2, 51, append(50..=50, 1));
    bench.flush();
    assert_eq!(bench.durable(G1), 1, "nothing is vouched for before the disk has it");
    bench.run_until_idle();
    assert_eq!((bench.durable(G1), bench.durable(G2)), (51, 51));
    let after = bench.storage.counters();
    assert_eq!((after.syncs - before, after.entries), (2, 100));
}

/// RAFT-15: the acknowledged term, vote and log survive a restart.
#[test]
fn entries_and_votes_survive_a_restart() {
    let mut bench = Bench::new(SMALL);
    bench.write(G1, 1, vote(1, 2));
    bench.write(G1, 2, append(1..=5, 1));
    bench.write(G1, 3, Record { hard_state: vote(3, 1).hard_state, ..replace(4..=6, 3) });
    bench.write(G2, 1, vote(7, 3));
    let (_, groups) = bench.reopen(SMALL).expect("it opens");
    assert_eq!(shape(&groups[&G1]), "1@1 2@1 3@1 4@3 5@3 6@3");
    assert_eq!(groups[&G1].term_starts, [id(1, 1), id(4, 3)]);
    assert_eq!((groups[&G1].hard_state.term, groups[&G1].mark), (Term(3), WriteMark(3)));
    assert_eq!((groups[&G2].hard_state.term, groups[&G2].last), (Term(7), id(0, 0)));
}

/// RAFT-15: one record can truncate a group's log to its base and append the same entries again.
#[test]
fn a_log_can_be_rewritten_from_its_base() {
    let mut bench = Bench::new(SMALL);
    bench.write(G1, 1, append(1..=4, 1));
    bench.write(G1, 2, append(5..=6, 2));
    snapshot(&mut bench, G1, id(2, 1), &["state"]);
    bench.write(G1, 3, Record { base: Some(id(2, 1)), ..Record::default() });
    let mut rewrite = replace(3..=4, 1);
    rewrite.entries.extend(append(5..=6, 2).entries);
    bench.write(G1, 4, rewrite);
    let (_, groups) = bench.reopen(SMALL).expect("it opens");
    assert_eq!(shape(&groups[&G1]), "3@1 4@1 5@2 6@2");
    assert_eq!(groups[&G1].term_starts, [id(3, 1), id(5, 2)]);
}

/// RAFT-16: wherever the last write is torn, recovery finds all earlier records and either all or none of the last one.
/// The log remains writable.
#[test]
fn a_tail_torn_at_any_byte_is_discarded() {
    let mut bench = Bench::new(LARGE);
    bench.write(G1, 1, append(1..=3, 1));
    bench.persist(G1, 2, append(4..=6, 1));
    bench.flush();
    let Some((_, last_write)) = bench.disk.next() else { panic!("a write was submitted") };
    let Operation::Write { data, .. } = &last_write else { panic!("{last_write:?}") };
    let before = bench.disk.durable_files();
    // Ignore trailing zeros, because padding looks the same as unwritten, preallocated space.
    let whole = data.iter().rposition(|byte| *byte != 0).expect("it says something") + 1;
    for cut in 0..=whole {
        let torn = Bench::open(before.clone(), LARGE).expect("it opened before").0;
        torn.disk.execute(&last_write, cut).expect("memory takes it");
        let (mut next, groups) = torn.reopen(LARGE).expect("a torn tail is no damage");
        let found = shape(&groups[&G1]);
        let expected = if cut == whole { "1@1 2@1 3@1 4@1 5@1 6@1" } else { "1@1 2@1 3@1" };
        assert_eq!(found, expected, "cut at {cut} of {whole}");
        // The torn record never reappears on later restarts.
        next.run_until_idle();
        next.write(G1, 10, replace(4..=4, 2));
        let (_, groups) = next.reopen(LARGE).expect("it opens again");
        assert_eq!(shape(&groups[&G1]), "1@1 2@1 3@1 4@2", "cut at {cut}");
    }
}

/// RAFT-16: damage to acknowledged data causes an error that names the file. Damage in the last
/// batch can be mistaken for a torn write only until an idle mark is written.
#[test]
fn every_flipped_bit_of_an_idle_log_is_detected() {
    let mut bench = Bench::new(LARGE);
    bench.write(G1, 1, append(1..=2, 1));
    bench.write(G1, 2, append(3..=3, 1));
    let unmarked = used(&bench);
    bench.flush_at(Time::ZERO + LARGE.idle);
    bench.run_until_idle();
    assert!(used(&bench) > unmarked, "a mark was written");
    let good = bench.disk.durable_files();
    for bit in 0..unmarked * 8 {
        let mut bad = good.clone();
        bad.get_mut("000001.log").expect("it is there")[bit / 8] ^= 1 << (bit % 8);
        match Bench::open(bad, LARGE) {
            Err(OpenError::Damaged { file, .. } | OpenError::BadSegment { file, .. }) => {
                assert_eq!(file, "000001.log");
            }
            Err(other) => panic!("bit {bit}: {other}"),
            Ok((_, groups)) => assert!(!groups[&G1].is_whole(), "bit {bit} was not noticed"),
        }
    }
}

/// The number of bytes written to the first segment.
fn used(bench: &Bench) -> usize {
    let log = &bench.disk.durable_files()["000001.log"];
    log.iter().rposition(|byte| *byte != 0).expect("it was written to").next_multiple_of(64)
}

/// RAFT-15: after a failed sync, no write is acknowledged or retried.
#[test]
fn a_failed_sync_stops_the_storage() {
    let mut bench = Bench::new(LARGE);
    bench.run_until_idle();
    bench.persist(G1, 1, vote(1, 2));
    bench.flush();
    bench.run_until_idle();
    bench.persist(G1, 2, vote(2, 2));
    bench.flush();
    let (ticket, _) = bench.disk.next().expect("a write was submitted");
    bench.complete(ticket, Err(io::Error::other("the device is gone")));
    bench.persist(G1, 3, vote(3, 2));
    bench.flush();
    bench.run_until_idle();
    assert_eq!(bench.durable(G1), 1);
    let failed = |event: &StorageEvent| matches!(event, StorageEvent::Failed { reason } if reason.contains("the device is gone"));
    assert_eq!(bench.events.iter().filter(|event| failed(event)).count(), 1);
}

/// A failed preallocation loses no data. It is retried with backoff, and writes resume once there is space.
#[test]
fn segment_creation_on_a_full_disk_is_retried_with_backoff() {
    let mut bench = Bench::new(LARGE);
    bench.persist(G1, 1, vote(1, 2));
    let mut tries = Vec::new();
    for ms in 0..2_000 {
        bench.flush_at(Time::ZERO + Duration::from_millis(ms));
        while let Some((ticket, operation)) = bench.disk.next() {
            assert!(matches!(operation, Operation::Create { .. }), "{operation:?}");
            tries.push(ms);
            bench.complete(ticket, Err(io::ErrorKind::StorageFull.into()));
        }
    }
    assert_eq!(tries, [0, 100, 300, 700, 1_500]);
    let reported = bench
        .events
        .iter()
        .filter(|e| matches!(e, StorageEvent::DiskSpace { lack: Some(_), .. }))
        .count();
    assert_eq!((reported, bench.durable(G1)), (1, 0));
    let retry_at = bench.storage.deadline().expect("it tries again");
    bench.flush_at(retry_at);
    bench.run_until_idle();
    assert_eq!(bench.durable(G1), 1, "the same record, once there is space");
    assert!(
        bench
            .events
            .iter()
            .any(|event| matches!(event, StorageEvent::DiskSpace { lack: None, .. }))
    );
}

/// RAFT-15: a failed rename has an unknown outcome and is not retried.
#[test]
fn a_failed_rename_stops_the_storage() {
    let mut bench = Bench::new(LARGE);
    bench.run_until_idle();
    bench.persist(G1, 1, vote(1, 2));
    bench.flush();
    let (ticket, operation) = bench.disk.next().expect("the segment is to be named");
    assert!(matches!(operation, Operation::Rename { .. }), "{operation:?}");
    bench.complete(ticket, Err(io::Error::other("the directory is gone")));
    bench.flush();
    bench.run_until_idle();
    assert!(bench.storage.has_failed() && bench.durable(G1) == 0);
}

/// Segments covered by a snapshot are removed without losing an idle group's term and vote.
#[test]
fn removing_segments_keeps_an_idle_groups_vote() {
    let mut bench = Bench::new(SMALL);
    bench.write(G2, 1, vote(7, 3));
    for i in 1..=20 {
        bench.write(G1, i, append(4 * i - 3..=4 * i, 1));
    }
    let logs = |bench: &Bench| {
        bench.disk.durable_files().keys().filter(|name| name.ends_with(".log")).count()
    };
    assert!(logs(&bench) > 5, "every few records begin a segment");
    snapshot(&mut bench, G1, id(80, 1), &["state"]);
    bench.write(G1, 21, Record { base: Some(id(80, 1)), ..Record::default() });
    (22..=26).for_each(|mark| bench.write(G1, mark, append(mark + 59..=mark + 59, 1)));
    assert!(logs(&bench) <= 4, "{} are left", logs(&bench));
    let (_, groups) = bench.reopen(SMALL).expect("it opens");
    assert_eq!(groups[&G2].hard_state, vote(7, 3).hard_state.expect("it has one"));
    assert_eq!((groups[&G1].base, groups[&G1].last), (id(80, 1), id(85, 1)));
}

/// A single read returns the latest version of the requested entries, even if they span several batches.
#[test]
fn entries_are_read_back_from_the_disk() {
    let mut bench = Bench::new(SMALL);
    bench.write(G1, 1, append(1..=6, 1));
    bench.write(G1, 2, replace(4..=8, 2));
    bench.write(G1, 3, append(9..=9, 2));
    for (from, bytes_max, expected) in [
        (1, 1 << 20, "1@1 2@1 3@1 4@2 5@2 6@2 7@2 8@2 9@2"),
        (4, 1 << 20, "4@2 5@2 6@2 7@2 8@2 9@2"),
        (2, 40, "2@1 3@1"),
        (2, 1, "2@1"),
        (10, 1 << 20, ""),
    ] {
        bench.events.clear();
        bench.storage.read_log(G1, LogIndex(from), LogIndex(10), bytes_max, &mut bench.events);
        bench.run_until_idle();
        let [StorageEvent::Read { entries, .. }] = &bench.events[..] else {
            panic!("{:?}", bench.events)
        };
        let ids: Vec<String> = entries.iter().map(|entry| entry.id.to_string()).collect();
        assert_eq!(ids.join(" "), expected, "from {from}, at most {bytes_max} B");
    }
}

/// RAFT-16: repairing a corrupt entry while it is being read does not count as new damage.
#[test]
fn an_entry_repaired_during_a_read_is_returned_by_the_next_read() {
    let mut bench = Bench::new(LARGE);
    (1..=3).for_each(|index| bench.write(G1, index, append(index..=index, 1)));
    bench.disk.files.borrow_mut().values_mut().for_each(|file| {
        let found = file.windows(7).position(|window| window == b"set x=2");
        found.into_iter().for_each(|at| file[at] ^= 1);
    });
    let begin = |bench: &mut Bench, from| {
        bench.events.clear();
        bench.storage.read_log(G1, LogIndex(from), LogIndex(3), 1 << 20, &mut bench.events);
    };
    let end = |bench: &mut Bench| {
        bench.run_until_idle();
        bench.events.iter().find_map(|event| match event {
            StorageEvent::Read { entries, .. } => Some(entries.len()),
            _ => None,
        })
    };
    begin(&mut bench, 1);
    assert_eq!(end(&mut bench), Some(1), "up to the rotten one");
    begin(&mut bench, 2);
    bench.persist(G1, 4, append(2..=2, 1));
    bench.flush();
    assert_eq!(end(&mut bench), Some(0), "where it was");
    assert!(!bench.storage.has_failed());
    begin(&mut bench, 2);
    assert_eq!(end(&mut bench), Some(1), "where it is now");
}

/// RAFT-16: three groups write randomly until a crash at a random operation and byte. Recovery finds a prefix of the
/// writes that includes every acknowledged record.
#[test]
fn a_crash_at_any_point_loses_no_acknowledged_write() {
    for seed in 0..400 {
        let mut random = Random::new(seed);
        let mut bench = Bench::new(SMALL);
        let mut last = 0;
        let mut history = vec![String::new()];
        let mut tail: Vec<String> = Vec::new();
        for mark in 1..=random.between(1, 30) {
            let from = if last > 0 && random.chance_ppm(200_000) {
                random.between(1, last + 1)
            } else {
                last + 1
            };
            last = from + random.below(4);
            bench.persist(G1, mark, replace(from..=last, mark));
            bench.persist(G2, mark, vote(mark, 1));
            tail.truncate(from as usize - 1);
            tail.extend((from..=last).map(|index| id(index, mark).to_string()));
            history.push(tail.join(" "));
            bench.flush();
            bench.run_at_most(random.below(4) as usize);
        }
        if let Some((_, torn)) = bench.disk.next() {
            let bytes = random.below(2_000) as usize;
            let _ = bench.disk.execute(&torn, bytes);
        }
        let (_, groups) =
            bench.reopen(SMALL).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        let found = groups.get(&G1).map_or(0, |group| group.mark.0);
        assert!(found >= bench.durable(G1), "seed {seed}: {found} is before {}", bench.durable(G1));
        let shape = groups.get(&G1).map(shape).unwrap_or_default();
        assert_eq!(shape, history[found as usize], "seed {seed}, mark {found}");
    }
}
