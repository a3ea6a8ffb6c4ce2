//! Tests which kinds of damage can be repaired and which prevent startup (RAFT-16). The tests cover
//! missing segments, corrupt headers and corrupt membership entries.

use bytes::Bytes;
use quorate_contracts::{Entry, EntryKind, LogIndex, Record, Time};
use quorate_storage::{OpenError, StorageOptions};

use crate::support::{
    Bench, Files, G1, G2, Groups, LARGE, SMALL, append, id, rot_text, shape, snapshot, vote,
};

/// The last entry of group 1 in [`written`].
const LAST: LogIndex = LogIndex(48);

/// Writes a log of several segments, and returns its files and its recovered state. Group 2 has
/// voted twice and has no entries.
fn written() -> (Files, Groups) {
    let mut bench = Bench::new(SMALL);
    for i in 1..=12 {
        let hard_state = vote(i, 1 + i % 3).hard_state;
        bench.write(G1, i, Record { hard_state, ..append(4 * i - 3..=4 * i, 1) });
        match i {
            1 => bench.write(G2, 1, vote(7, 3)),
            6 => bench.write(G2, 2, vote(9, 1)),
            _ => {}
        }
    }
    let (next, found) = bench.reopen(SMALL).expect("it opens");
    assert!(next.storage.damage().is_empty() && found.values().all(|group| group.is_whole()));
    (bench.disk.durable_files(), found)
}

/// The name of the newest segment, and the names of the others in order.
fn segments(files: &Files) -> (String, Vec<String>) {
    let names = files.keys().filter(|name| name.ends_with(".log")).cloned();
    let mut names: Vec<String> = names.collect();
    assert!(names.len() > 3, "{names:?}");
    (names.pop().expect("there are some"), names)
}

fn without(files: &Files, name: &str) -> Files {
    let mut files = files.clone();
    files.remove(name).expect("it is there");
    files
}

fn refusal(files: Files, options: StorageOptions) -> String {
    Bench::open(files, options).err().expect("it refuses").to_string()
}

/// Asserts that group 1 lost entries but no group lost its term or vote.
fn assert_only_entries_are_lost(found: &Groups, whole: &Groups, why: &str) {
    for group in [G1, G2] {
        assert_eq!(found[&group].hard_state, whole[&group].hard_state, "{why}");
        assert_eq!(found[&group].mark, whole[&group].mark, "{why}");
    }
    assert_eq!(found[&G1].lost, Some(LAST), "{why}");
    assert!(found[&G1].last.index < LAST && found[&G2].is_whole(), "{why}");
}

/// RAFT-4, RAFT-15, RAFT-16: a server refuses to start without its newest segment. If an older
/// segment is missing, only entries are lost, because each segment repeats all terms and votes. A
/// standalone server refuses to start in both cases.
#[test]
fn a_missing_older_segment_loses_entries_but_not_the_vote() {
    let (files, whole) = written();
    let (newest, older) = segments(&files);
    let why = refusal(without(&files, &newest), SMALL);
    assert_eq!(why, format!("segment {newest} is missing, though it was written"));
    for name in older {
        let (bench, found) = Bench::open(without(&files, &name), SMALL).expect("others have it");
        assert_only_entries_are_lost(&found, &whole, &name);
        assert_eq!(bench.storage.damage()[0].file, name);
        let why = refusal(without(&files, &name), StorageOptions { alone: true, ..SMALL });
        assert!(why.starts_with(&format!("{name}, byte 0: it is missing")), "{why}");
        assert!(why.contains("there is no other member to send it again"), "{why}");
    }
}

/// RAFT-16: a loss is reported after every restart until a leader repairs it. Once a snapshot covers the gap, the
/// segment is not reported as missing either.
#[test]
fn entries_of_a_missing_segment_are_restored_durably() {
    let (files, _) = written();
    let (mut bench, found) = Bench::open(without(&files, "000002.log"), SMALL).expect("it opens");
    let next = found[&G1].last.index.0 + 1;
    for mark in 13..16 {
        bench.run_until_idle();
        bench.write(G1, mark, vote(mark, 2));
        let (again, found) = bench.reopen(SMALL).expect("it opens");
        assert_eq!(found[&G1].lost, Some(LAST), "it is still lost");
        assert_eq!(Some(found[&G1].hard_state), vote(mark, 2).hard_state);
        bench = again;
    }
    bench.run_until_idle();
    bench.write(G1, 16, Record { confirmed: true, ..append(next..=50, 16) });
    let (mut bench, found) = bench.reopen(SMALL).expect("it opens");
    assert!(found[&G1].is_whole() && found[&G1].last == id(50, 16), "{:?}", found[&G1]);
    let ids = shape(&found[&G1]);
    assert!(ids.starts_with("1@1 2@1") && ids.ends_with("49@16 50@16"), "{ids}");

    bench.run_until_idle();
    snapshot(&mut bench, G1, id(50, 16), &["state"]);
    bench.write(G1, 17, Record { base: Some(id(50, 16)), ..Record::default() });
    (18..30).for_each(|mark| bench.write(G1, mark, append(mark + 33..=mark + 33, 16)));
    let (next, found) = bench.reopen(SMALL).expect("it opens");
    assert!(found[&G1].is_whole() && next.storage.damage().is_empty());
}

/// RAFT-16: a corrupt header in an older segment causes no data loss. Entries are lost only if the
/// first batch is damaged too.
#[test]
fn an_older_segment_is_read_without_its_header() {
    let (files, whole) = written();
    let (newest, older) = segments(&files);
    for name in older {
        for byte in [0, 9, 45, 63] {
            let mut bad = files.clone();
            bad.get_mut(&name).expect("it is there")[byte] ^= 1;
            let (bench, found) = Bench::open(bad, SMALL).expect("it opens");
            assert_eq!(found, whole, "{name}, byte {byte}");
            let damage = &bench.storage.damage()[0];
            assert_eq!((&damage.file, damage.byte, damage.headers_lost), (&name, 0, false));
        }
        let mut bad = files.clone();
        bad.get_mut(&name).expect("it is there")[..128].fill(0);
        let (_, found) = Bench::open(bad, SMALL).expect("others have it");
        assert_only_entries_are_lost(&found, &whole, &name);
    }
    let mut bad = files;
    bad.get_mut(&newest).expect("it is there")[9] ^= 1;
    assert_eq!(refusal(bad, SMALL), format!("{newest}: the header fails its checksum"));
}

/// RAFT-4, RAFT-16: a crash leaves an empty segment. Recovery must detect the loss of the preceding
/// segment, which holds the latest term and vote.
#[test]
fn a_missing_newest_segment_is_detected_even_if_an_empty_one_follows() {
    let mut bench = Bench::new(LARGE);
    bench.write(G1, 1, vote(3, 2));
    let mut files = bench.disk.durable_files();
    let prepared = files.remove("000002.prepared").expect("it is made ready ahead of need");
    files.insert("000002.log".to_string(), prepared);
    let (_, found) = Bench::open(files.clone(), LARGE).expect("a crash leaves it like that");
    assert_eq!(Some(found[&G1].hard_state), vote(3, 2).hard_state);
    let why = refusal(without(&files, "000001.log"), LARGE);
    assert_eq!(why, "segment 000001.log is missing, though it was written");
}

/// RAFT-4, RAFT-16: if the first batches are corrupt and no later batch lists all groups, recovery
/// could miss a group, and the server could then vote twice in the same term. To guard against
/// this, the second batch of a new log also lists all groups.
#[test]
fn a_group_recorded_only_in_damaged_batches_is_not_silently_dropped() {
    let mut bench = Bench::new(LARGE);
    bench.write(G2, 1, vote(7, 3));
    (1..=3).for_each(|mark| bench.write(G1, mark, append(mark..=mark, 1)));
    let (_, found) = Bench::open(without_batches(&bench, 0..1), LARGE).expect("the second tells");
    assert_eq!(Some(found[&G2].hard_state), vote(7, 3).hard_state);
    let why = refusal(without_batches(&bench, 0..2), LARGE);
    assert!(why.starts_with("000001.log, byte 64: ") && why.contains("some group"), "{why}");
}

/// Returns a copy of the files in which the given batches of the first segment have corrupt
/// headers.
fn without_batches(bench: &Bench, rotten: std::ops::Range<usize>) -> Files {
    let mut files = bench.disk.durable_files();
    let log = files.get_mut("000001.log").expect("it is there");
    let begins = |at: &usize| log[*at..].starts_with(b"QBCH");
    let batches: Vec<usize> = (0..log.len()).step_by(64).filter(begins).collect();
    batches[rotten].iter().for_each(|at| log[at + 9] ^= 1);
    files
}

/// RAFT-15, RAFT-16: a group's first batch is corrupt. Unless a later batch lists all groups,
/// startup must fail. Otherwise the server could vote twice in the same term. A torn batch was
/// never acknowledged and is harmless.
#[test]
fn a_group_that_began_in_a_damaged_batch_is_not_taken_for_a_new_one() {
    let mut bench = Bench::new(LARGE);
    bench.write(G1, 1, append(1..=1, 1));
    bench.write(G2, 1, vote(7, 3));
    let (_, found) = Bench::open(without_batches(&bench, 1..2), LARGE).expect("it is a tear");
    assert!(found[&G1].is_whole() && !found.contains_key(&G2), "{found:?}");

    bench.write(G1, 2, append(2..=2, 1));
    let why = refusal(without_batches(&bench, 1..2), LARGE);
    assert!(why.starts_with("000001.log, byte ") && why.contains("some group"), "{why}");

    bench.flush_at(Time::ZERO + LARGE.idle);
    bench.run_until_idle();
    let (_, found) = Bench::open(without_batches(&bench, 1..2), LARGE).expect("a mark tells");
    assert_eq!(Some(found[&G2].hard_state), vote(7, 3).hard_state);
    assert!(found.values().all(|group| group.is_whole()), "only a vote was in there");
}

/// RAFT-16: a busy log writes no idle marks. Damage in its newest segment is still repairable, because periodic batches
/// record the state of quiet groups.
#[test]
fn a_busy_log_periodically_rewrites_an_idle_groups_state() {
    let options = StorageOptions { segment_bytes: 4 << 20, ..LARGE };
    let mut bench = Bench::new(options);
    bench.write(G1, 1, append(1..=1, 1));
    bench.write(G2, 1, vote(7, 3));
    for i in 2..=40 {
        let data = Bytes::from(vec![b'x'; 32 << 10]);
        let entries = vec![Entry::new(id(i, 1), EntryKind::Command, data)];
        bench.write(G1, i, Record { entries, ..Record::default() });
    }
    let (_, found) = Bench::open(without_batches(&bench, 1..2), options).expect("it was told");
    assert_eq!(Some(found[&G2].hard_state), vote(7, 3).hard_state);
    assert!(found.values().all(|group| group.is_whole()), "only a vote was in there");
}

/// RAFT-16, RAFT-22: a corrupt membership entry prevents startup unless a snapshot covers it. The
/// error gives the entry's file, offset and index, even if there is other damage.
#[test]
fn a_corrupt_membership_entry_is_fatal_unless_a_snapshot_covers_it() {
    let mut bench = Bench::new(LARGE);
    bench.write(G1, 1, append(1..=1, 1));
    let members = Entry::new(id(2, 1), EntryKind::Membership, Bytes::from_static(b"n1 n2 n3"));
    bench.write(G1, 2, Record { entries: vec![members], ..Record::default() });
    (3..=5).for_each(|mark| bench.write(G1, mark, append(mark..=mark, 1)));
    let rotten = |bench: &Bench| {
        let mut files = bench.disk.durable_files();
        for text in ["set x=1 in 1", "n1 n2 n3"] {
            rot_text(&mut files, text);
        }
        files
    };
    let files = rotten(&bench);
    let Err(OpenError::Damaged { file, byte, what }) = Bench::open(files.clone(), LARGE) else {
        panic!("nobody else can give that back")
    };
    assert!(
        what.contains("entry 2@1") && what.ends_with("defines the group's membership"),
        "{what}"
    );
    let batch = &files[&file][byte as usize..];
    assert!(batch.starts_with(b"QBCH") && batch[64..].windows(8).any(|data| data == b"o1 n2 n3"));

    snapshot(&mut bench, G1, id(3, 1), &["state"]);
    let (next, found) = Bench::open(rotten(&bench), LARGE).expect("the snapshot tells the members");
    assert!(found[&G1].is_whole() && !next.storage.damage().is_empty());
    assert_eq!(shape(&found[&G1]), "4@1 5@1");
}

/// The fixture is a busy log of 40 batches with one entry and one vote each, and a mark in the sector
/// behind them.
#[test]
fn a_stored_log_with_a_mark_in_its_own_sector_opens() {
    let mut segment = include_bytes!("../formats/marked.segment").to_vec();
    let open = |segment: &[u8]| {
        let files = Files::from([("000001.log".to_string(), segment.to_vec())]);
        Bench::open(files, LARGE).expect("it opens").1.remove(&G1).expect("it has the group")
    };
    let whole = open(&segment);
    assert!(whole.is_whole() && whole.last == id(40, 40), "{whole:?}");
    segment[4096..8192].fill(0);
    let damaged = open(&segment);
    assert_eq!((damaged.hard_state, damaged.lost), (whole.hard_state, Some(LogIndex(40))));
}

/// RAFT-16: a snapshot covers the damaged entry, and the rest of its batch is still needed.
#[test]
fn damage_to_an_entry_before_the_logs_base_loses_nothing() {
    let mut bench = Bench::new(LARGE);
    let mut record = append(1..=3, 1);
    record.entries[0] = Entry::new(id(1, 1), EntryKind::Command, Bytes::from_static(b"rotten"));
    bench.write(G1, 1, record);
    snapshot(&mut bench, G1, id(1, 1), &["state"]);
    bench.write(G1, 2, Record { base: Some(id(1, 1)), ..append(4..=4, 1) });
    let mut files = bench.disk.durable_files();
    rot_text(&mut files, "rotten");
    let (_, found) = Bench::open(files, LARGE).expect("it opens");
    assert!(found[&G1].is_whole());
    assert_eq!(shape(&found[&G1]), "2@1 3@1 4@1");
}
