//! Tests that snapshot files are written atomically despite faults.

use std::io::{self, Read};

use crate::support::{
    Bench, Files, G1, IDENTITY, LARGE, TestDisk, append, id, load, shape, snapshot, snapshot_work,
    vote,
};
use bytes::Bytes;
use quorate_contracts::{
    GroupId, LogIndex, NodeId, Record, SnapshotInput, SnapshotMeta, SnapshotOutput, Time,
};
use quorate_storage::{
    OpenError, Operation, SnapshotContent, Start, StorageEvent, StorageOptions, finished_name,
};

fn meta(index: u64) -> SnapshotMeta {
    crate::support::meta(id(index, 1))
}

fn work(index: u64, pieces: &[&'static str]) -> Vec<SnapshotOutput> {
    snapshot_work(id(index, 1), pieces)
}

fn take(bench: &mut Bench, index: u64, pieces: &[&'static str]) {
    snapshot(bench, G1, id(index, 1), pieces);
}

/// RAFT-17: a restart finds the newest snapshot, and the log after it.
#[test]
fn the_newest_snapshot_survives_a_restart() {
    let mut bench = Bench::new(LARGE);
    bench.write(G1, 1, append(1..=9, 1));
    take(&mut bench, 4, &["one ", "two"]);
    take(&mut bench, 7, &["newer"]);
    bench.write(G1, 2, Record { base: Some(id(6, 1)), ..Record::default() });
    let (mut next, groups) = bench.reopen(LARGE).expect("it opens");
    assert_eq!(groups[&G1].snapshot, Some((meta(7), 5)));
    assert_eq!(shape(&groups[&G1]), "7@1 8@1 9@1");
    assert_eq!(load(&mut next), "newer");
    let snapshots =
        bench.disk.durable_files().keys().filter(|name| name.ends_with(".snap")).count();
    assert_eq!(snapshots, 1, "the older one is gone");
}

/// RAFT-18, RAFT-20: a crash at any operation leaves the old snapshot or the new one.
#[test]
fn a_crash_leaves_either_the_old_or_the_new_snapshot() {
    let operations = 9;
    for crash_after in 0..=operations {
        let mut bench = Bench::new(LARGE);
        bench.write(G1, 1, append(1..=9, 1));
        take(&mut bench, 4, &["old"]);
        let mut left = crash_after;
        'crash: for work in work(7, &["new ", "state"]) {
            bench.storage.snapshot(G1, work, &mut bench.events);
            while let Some((ticket, operation)) = bench.disk.next() {
                if left == 0 {
                    let _ = bench.disk.execute(&operation, 3);
                    break 'crash;
                }
                left -= 1;
                bench.execute(ticket, &operation);
            }
        }
        let (mut next, groups) = bench.reopen(LARGE).expect("it opens");
        next.run_until_idle();
        let text = load(&mut next);
        let expected = match groups[&G1].snapshot.as_ref().map(|(meta, _)| meta.last.index.0) {
            Some(4) => "old",
            Some(7) => "new state",
            other => panic!("crash after {crash_after}: snapshot {other:?}"),
        };
        assert_eq!(text, expected, "crash after {crash_after}");
    }
}

/// RAFT-20: after a crash between saving a received snapshot and updating the log, the snapshot replaces the log.
#[test]
fn a_snapshot_beyond_the_log_replaces_it() {
    let mut bench = Bench::new(LARGE);
    bench.write(G1, 1, append(1..=3, 1));
    take(&mut bench, 50, &["far ahead"]);
    let (_, groups) = bench.reopen(LARGE).expect("it opens");
    assert_eq!((groups[&G1].base, groups[&G1].last), (id(50, 1), id(50, 1)));
}

/// Chunks can be read back unchanged, so that they can be sent to other members.
#[test]
fn a_snapshot_piece_is_read_for_a_member_at_the_requested_offset() {
    let mut bench = Bench::new(LARGE);
    take(&mut bench, 4, &["one ", "two"]);
    bench.events.clear();
    let read = SnapshotOutput::Read { offset: 4, bytes_max: 100, to: NodeId(3) };
    bench.storage.snapshot(G1, read, &mut bench.events);
    bench.run_until_idle();
    let [StorageEvent::Snapshot { result: SnapshotInput::Piece { bytes, last, to, .. }, .. }] =
        &bench.events[..]
    else {
        panic!("{:?}", bench.events)
    };
    assert_eq!((&bytes[..], *last, *to), (&b"two"[..], true, NodeId(3)));
}

/// RAFT-20: a read returns at most the requested size, even if the file's chunks are larger.
#[test]
fn a_piece_larger_than_the_read_limit_is_sent_in_parts() {
    let mut bench = Bench::new(LARGE);
    take(&mut bench, 4, &["one ", "piece that is longer than the others", "."]);
    let mut content = Vec::new();
    let mut parts = 0;
    loop {
        bench.events.clear();
        let offset = content.len() as u64;
        let to = NodeId(3);
        let read = SnapshotOutput::Read { offset, bytes_max: 10, to };
        bench.storage.snapshot(G1, read, &mut bench.events);
        bench.run_until_idle();
        let Some(StorageEvent::Snapshot { result, .. }) = bench.events.pop() else {
            panic!("none")
        };
        let SnapshotInput::Piece { offset: found, bytes, last, .. } = result else {
            panic!("{result:?}")
        };
        assert!(found == offset && (1..=10).contains(&bytes.len()), "{bytes:?} at {found}");
        content.extend_from_slice(&bytes);
        parts += 1;
        if last {
            break;
        }
    }
    assert_eq!(content, b"one piece that is longer than the others.");
    assert_eq!(parts, 1 + 4 + 1);
}

/// Builds a log and compacts its first entries into a snapshot.
fn with_a_log_behind_it() -> Bench {
    let mut bench = Bench::new(LARGE);
    bench.write(G1, 1, append(1..=6, 1));
    take(&mut bench, 4, &["one ", "two"]);
    bench.write(G1, 2, Record { base: Some(id(4, 1)), ..vote(3, 2) });
    bench
}

fn flip(bench: &Bench, name: &str, bit: usize) -> Files {
    let mut bad = bench.disk.durable_files();
    bad.get_mut(name).expect("it is there")[bit / 8] ^= 1 << (bit % 8);
    bad
}

/// RAFT-16: any bit flip in a snapshot is detected at startup. The server treats everything except its term and vote as
/// lost. A standalone server instead fails with the file and offset, and changes nothing.
#[test]
fn every_flipped_bit_of_a_snapshot_is_noticed() {
    let bench = with_a_log_behind_it();
    let name = "snapshot-1-4-1.snap";
    for bit in 0..bench.disk.durable_files()[name].len() * 8 {
        let bad = flip(&bench, name, bit);
        let (opened, groups) = Bench::open(bad.clone(), LARGE).expect("others may have it");
        let found = &groups[&G1];
        assert_eq!((found.base, found.last, &found.snapshot), (id(0, 0), id(0, 0), &None));
        assert_eq!(
            (found.lost, found.hard_state),
            (Some(LogIndex(6)), vote(3, 2).hard_state.unwrap())
        );
        assert_eq!(opened.storage.damage()[0].file, name, "bit {bit}");
        match Bench::open(bad, StorageOptions { alone: true, ..LARGE }) {
            Err(OpenError::DamagedSnapshot { file, what, .. }) => {
                assert_eq!(file, name);
                assert!(what.ends_with("there is no other member to send it again"), "{what}");
            }
            other => panic!("bit {bit}: {:?}", other.err()),
        }
    }
}

/// RAFT-16, RAFT-20: a damaged snapshot is kept across restarts until a leader replaces it. Repair completes once the
/// leader has restored all acknowledged entries.
#[test]
fn a_damaged_snapshot_is_kept_until_a_new_one_is_installed() {
    let name = "snapshot-1-4-1.snap";
    let bad = flip(&with_a_log_behind_it(), name, 480);
    let (mut bench, _) = Bench::open(bad, LARGE).expect("it opens");
    bench.run_until_idle();
    bench.write(G1, 3, vote(4, 0));
    let (mut bench, groups) = bench.reopen(LARGE).expect("it opens");
    bench.run_until_idle();
    assert_eq!(groups[&G1].lost, Some(LogIndex(6)), "it is still lost");
    let files = bench.disk.durable_files();
    assert!(files.contains_key(name) && files.contains_key("000001.log"), "{:?}", files.keys());
    take(&mut bench, 5, &["anew"]);
    let installed =
        Record { base: Some(id(5, 1)), truncate_from: Some(LogIndex(6)), ..Record::default() };
    bench.write(G1, 4, installed);
    bench.write(G1, 5, Record { confirmed: true, ..append(6..=7, 4) });
    assert!(!bench.disk.durable_files().contains_key(name));
    let (mut bench, groups) = bench.reopen(LARGE).expect("it opens");
    assert!(groups[&G1].is_whole() && bench.storage.damage().is_empty());
    assert_eq!(shape(&groups[&G1]), "6@4 7@4");
    assert_eq!(load(&mut bench), "anew");
}

/// RAFT-16, RAFT-17: if the snapshot at the log's base is missing, the server treats the group's data as lost. It keeps
/// the log files and does not vote until a leader sends a snapshot. A standalone server fails and names the missing
/// file.
#[test]
fn a_missing_snapshot_comes_back_from_a_leader() {
    let mut files = with_a_log_behind_it().disk.durable_files();
    files.remove("snapshot-1-4-1.snap").expect("it has one");
    let what = "it is missing: the log of group g1 begins after entry 4, and there is no snapshot";
    let alone = Bench::open(files.clone(), StorageOptions { alone: true, ..LARGE });
    let message = alone.err().map(|error| error.to_string());
    let nobody = "; there is no other member to send it again";
    assert_eq!(message, Some(format!("snapshot-1-*.snap: {what}{nobody}")));
    let seen =
        quorate_storage::inspect(&TestDisk::with(files.clone()), &IDENTITY).expect("it reads");
    assert_eq!(seen.start, Start::Repairs);
    assert_eq!(seen.problems.len(), 1, "{:?}", seen.problems);
    assert_eq!(seen.problems[0].what, what);
    let (mut bench, groups) = Bench::open(files, LARGE).expect("others have it");
    assert_eq!((groups[&G1].base, groups[&G1].lost), (id(0, 0), Some(LogIndex(6))));
    for mark in 3..6 {
        bench.run_until_idle();
        bench.write(G1, mark, vote(mark, 0));
        let (next, groups) = bench.reopen(LARGE).expect("it opens");
        assert_eq!(groups[&G1].lost, Some(LogIndex(6)), "it is still lost");
        assert!(next.disk.durable_files().contains_key("000001.log"), "what is left is kept");
        bench = next;
    }
    take(&mut bench, 6, &["anew"]);
    let installed =
        Record { base: Some(id(6, 1)), truncate_from: Some(LogIndex(7)), ..Record::default() };
    bench.write(G1, 6, installed);
    bench.write(G1, 7, Record { confirmed: true, ..append(7..=7, 6) });
    let (mut bench, groups) = bench.reopen(LARGE).expect("it opens");
    assert!(groups[&G1].is_whole() && bench.storage.damage().is_empty());
    assert_eq!((shape(&groups[&G1]), load(&mut bench)), ("7@6".to_string(), "anew".to_string()));
}

/// A damaged snapshot causes no data loss if an older snapshot and the log cover the same entries.
#[test]
fn a_damaged_snapshot_falls_back_to_an_older_one_and_the_log() {
    let mut bench = Bench::new(LARGE);
    bench.write(G1, 1, append(1..=9, 1));
    take(&mut bench, 4, &["older"]);
    let older = bench.disk.durable_files()["snapshot-1-4-1.snap"].clone();
    take(&mut bench, 7, &["newer"]);
    let mut bad = flip(&bench, "snapshot-1-7-1.snap", 520);
    bad.insert("snapshot-1-4-1.snap".to_string(), older);
    let options = StorageOptions { alone: true, ..LARGE };
    let (mut next, groups) = Bench::open(bad, options).expect("nothing is lost");
    assert!(groups[&G1].is_whole());
    assert_eq!(groups[&G1].last, id(9, 1));
    assert_eq!(load(&mut next), "older");
    next.run_until_idle();
    assert!(!next.disk.durable_files().contains_key("snapshot-1-7-1.snap"), "it is of no use");
}

/// A full disk cancels only the current snapshot. The log and the previous snapshot are unaffected,
/// and a later snapshot can succeed.
#[test]
fn a_full_disk_during_a_snapshot_cancels_only_the_snapshot() {
    for fails in 0..4 {
        let mut bench = Bench::new(LARGE);
        bench.write(G1, 1, append(1..=9, 1));
        take(&mut bench, 4, &["old"]);
        bench.events.clear();
        let mut done = 0;
        for work in work(7, &["new"]) {
            bench.storage.snapshot(G1, work, &mut bench.events);
            while let Some((ticket, operation)) = bench.disk.next() {
                let result = match (&operation, done == fails) {
                    (Operation::Remove { .. } | Operation::Rename { .. }, _) | (_, false) => {
                        bench.disk.execute(&operation, usize::MAX)
                    }
                    (_, true) => Err(io::ErrorKind::StorageFull.into()),
                };
                done += 1;
                bench.complete(ticket, result);
            }
        }
        let cancelled = |event: &&StorageEvent| {
            matches!(event, StorageEvent::Snapshot { result: SnapshotInput::Cancelled { .. }, .. })
        };
        assert_eq!(bench.events.iter().filter(cancelled).count(), 1, "operation {fails}");
        assert!(!bench.disk.durable_files().keys().any(|name| name.ends_with(".unfinished")));
        bench.write(G1, 2, append(10..=10, 1));
        assert_eq!((bench.durable(G1), load(&mut bench).as_str()), (2, "old"), "operation {fails}");
        take(&mut bench, 9, &["newer"]);
        assert_eq!(load(&mut bench), "newer", "operation {fails}");
    }
}

/// RAFT-15: if a chunk write fails while the trailer is being written, the file does not become the
/// group's snapshot.
#[test]
fn a_snapshot_with_a_failed_write_is_never_finalized() {
    for (error, stops) in [(io::ErrorKind::StorageFull, false), (io::ErrorKind::Other, true)] {
        let mut bench = Bench::new(LARGE);
        bench.write(G1, 1, append(1..=9, 1));
        take(&mut bench, 4, &["old"]);
        for work in work(7, &["new"]) {
            bench.storage.snapshot(G1, work, &mut bench.events);
        }
        while let Some((ticket, operation)) = bench.disk.next() {
            let is_piece =
                matches!(&operation, Operation::Write { data, .. } if data.ends_with(b"new"));
            let done = bench.disk.execute(&operation, usize::MAX);
            let result = if is_piece { Err(error.into()) } else { done };
            bench.complete(ticket, result);
        }
        assert_eq!(bench.storage.has_failed(), stops, "{error}");
        let (mut next, groups) = bench.reopen(LARGE).expect("it opens");
        assert_eq!(groups[&G1].snapshot, Some((meta(4), 3)), "{error}");
        assert_eq!(load(&mut next), "old", "{error}");
    }
}

/// Each snapshot chunk is synced separately, after the previous one is durable. Log writes continue in parallel.
#[test]
fn snapshot_pieces_are_synced_separately_without_blocking_the_log() {
    let mut bench = Bench::new(LARGE);
    bench.run_until_idle();
    let mut synced = Vec::new();
    for work in work(4, &["one ", "two ", "three"]) {
        let reported = bench.events.len();
        bench.storage.snapshot(G1, work, &mut bench.events);
        let mut waiting = Vec::new();
        while let Some((ticket, operation)) = bench.disk.next() {
            assert!(operation.is_background(), "{operation:?}");
            if let Operation::Write { data, sync: true, .. } = &operation {
                synced.push(data.len());
            }
            waiting.push((ticket, operation));
        }
        assert_eq!(bench.events.len(), reported, "nothing is told of before it is durable");
        for (ticket, operation) in waiting {
            bench.execute(ticket, &operation);
        }
    }
    assert_eq!(synced, [8 + 4, 8 + 4, 8 + 5, 16], "three pieces, and the end");
    let before = bench.storage.counters().syncs;
    bench.storage.snapshot(G1, work(7, &[]).remove(0), &mut bench.events);
    let piece = SnapshotOutput::Write { offset: 0, bytes: Bytes::from_static(b"on its way") };
    bench.storage.snapshot(G1, piece, &mut bench.events);
    bench.persist(G1, 1, append(1..=3, 1));
    bench.flush();
    let mut aside = 0;
    while let Some((ticket, operation)) = bench.disk.next() {
        if operation.is_background() {
            aside += 1;
            continue;
        }
        bench.execute(ticket, &operation);
    }
    assert_eq!((bench.durable(G1), bench.storage.counters().syncs), (1, before + 1));
    assert!(aside > 1, "the snapshot's operations did not even begin");
}

/// Snapshot writes are rate-limited to leave disk bandwidth for the log.
#[test]
fn snapshots_are_paced() {
    let options = StorageOptions { snapshot_bytes_per_second: 4_000, ..LARGE };
    let mut bench = Bench::new(options);
    let piece = Bytes::from(vec![7; 1_000]);
    bench.storage.snapshot(G1, SnapshotOutput::Begin { meta: meta(4) }, &mut bench.events);
    let mut reported_at = Vec::new();
    let mut now = Time::ZERO;
    for i in 0..4 {
        let write = SnapshotOutput::Write { offset: i * 1_000, bytes: piece.clone() };
        bench.storage.snapshot(G1, write, &mut bench.events);
        bench.run_until_idle();
        if bench.events.is_empty() {
            now = bench.storage.deadline().expect("a piece is to be told of");
            bench.flush_at(now);
        }
        assert_eq!(bench.events.drain(..).count(), 1);
        reported_at.push(now.since(Time::ZERO).as_millis());
    }
    assert_eq!(reported_at, [0, 250, 500, 750]);
}

/// ZK-19: a finished snapshot can be read on its own as a backup. Any corrupt or missing byte is detected.
#[test]
fn reading_an_exported_snapshot_detects_truncation_and_corruption() {
    let mut bench = Bench::new(LARGE);
    bench.write(G1, 1, append(1..=4, 1));
    take(&mut bench, 4, &["one ", "two"]);
    let whole = Bytes::from(bench.disk.durable_files()[&finished_name(G1, id(4, 1))].clone());
    let (group, meta, content) = in_pieces(&mut &whole[..]).expect("it is whole");
    assert_eq!((group, meta, &content[..]), (G1, self::meta(4), &b"one two"[..]));
    for at in 0..whole.len() {
        assert!(in_pieces(&mut &whole[..at]).is_err(), "cut at {at}");
        let mut bytes = whole.to_vec();
        bytes[at] ^= 0x40;
        assert!(in_pieces(&mut &bytes[..]).is_err(), "byte {at} flipped");
    }
    // The reader must stop at the trailer, because a backup concatenates several snapshots.
    let longer = [&whole[..], b"more"].concat();
    let mut rest = &longer[..];
    in_pieces(&mut rest).expect("it is whole");
    assert_eq!(rest, b"more", "nothing is taken of what follows its end");
}

/// Reads a file with the streaming reader.
fn in_pieces(file: &mut &[u8]) -> io::Result<(GroupId, SnapshotMeta, Vec<u8>)> {
    let (group, meta, mut reader) = SnapshotContent::open(file)?;
    let mut content = Vec::new();
    reader.read_to_end(&mut content)?;
    Ok((group, meta, content))
}
