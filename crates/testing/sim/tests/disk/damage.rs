//! Tests of corruption and loss of durable data.

use crate::node::{GROUPS, IDENTITY, MARKED, Node, OPTIONS, append};
use quorate_contracts::{EntryKind, GroupId, HardState, NodeId, Random, Record, Recovered, Term};
use quorate_sim::{DiskFaults, PHYSICAL_SECTOR_BYTES, SimDisk};
use quorate_storage::{Disk, FileInfo, Storage, inspect};
use std::collections::{BTreeMap, BTreeSet};

/// Returns a node that has written several segments and a snapshot.
fn written() -> Node {
    let mut node = Node::new(DiskFaults::default(), 3);
    let mut random = Random::new(4);
    for i in 0..32 {
        for group in GROUPS {
            node.persist_anything(group, &mut random);
        }
        node.run_until_idle();
        if i == 7 {
            node.begin_snapshot(GROUPS[1]);
            node.run_until_idle();
        }
    }
    node
}

fn segments(disk: &SimDisk) -> Vec<FileInfo> {
    let mut files = disk.list().expect("it lists");
    files.retain(|file| file.name.ends_with(".log"));
    files
}

/// Whether `quorate log verify` would report damage on this disk.
fn notices(disk: &SimDisk) -> bool {
    !inspect(disk, &IDENTITY).expect("the disk reads").problems.is_empty()
}

fn open(disk: SimDisk) -> Option<BTreeMap<GroupId, Recovered>> {
    Storage::open(disk, IDENTITY, OPTIONS).ok().map(|(_, found)| found)
}

/// Returns the offset at which the written part of a file ends.
fn used(disk: &SimDisk, file: &FileInfo) -> u64 {
    let bytes = disk.read_at(&file.name, 0, file.bytes as usize).expect("it reads");
    bytes.iter().rposition(|byte| *byte != 0).map_or(0, |at| at as u64 + 1)
}

/// RAFT-16: once the log has been idle, a flipped bit in any byte is detected. This covers segment and batch headers,
/// records, and the data of commands, memberships and no-ops.
#[test]
fn every_corrupt_byte_of_an_idle_log_is_detected() {
    let mut node = written();
    let entries = node.histories.values().flat_map(|history| history.now.entries.values());
    let kinds: BTreeSet<EntryKind> = entries.map(|entry| entry.kind).collect();
    assert_eq!(kinds.len(), 3, "there are entries of each kind");
    node.rest();
    let good = open(node.disk.fork()).expect("it opens");
    let files = segments(&node.disk);
    assert!(files.len() > 2, "{files:?}");
    for (at, file) in files.iter().enumerate() {
        let mut end = used(&node.disk, file);
        if at + 1 == files.len() {
            // Skip the trailing idle marker, which contains no data that could be lost.
            end -= 300;
        }
        for byte in 0..end {
            let disk = node.disk.fork();
            assert!(disk.rot(&file.name, byte, (byte % 8) as u8));
            let noticed = notices(&disk);
            assert!(noticed, "{} byte {byte} was not noticed", file.name);
            if let Some(found) = open(disk) {
                // The damaged data may be obsolete, such as a replaced entry.
                let reported = found.values().any(|group| !group.is_whole());
                assert!(reported || found == good, "{} byte {byte}: gone in silence", file.name);
            }
        }
    }
}

/// RAFT-16: corruption can be mistaken for a torn write only in the last batch, and only until the
/// log becomes idle.
#[test]
fn corruption_is_treated_as_a_torn_write_only_in_the_last_batch() {
    let node = written();
    let good = open(node.disk.fork()).expect("it opens");
    let files = segments(&node.disk);
    let file = files.last().expect("there are segments");
    let mut taken_for_a_tear = None;
    for byte in 0..used(&node.disk, file) {
        let disk = node.disk.fork();
        disk.rot(&file.name, byte, (byte % 8) as u8);
        let Some(found) = open(disk.clone()) else { continue };
        if !notices(&disk) {
            let before = |group: &GroupId| found[group].mark.0 + 1 >= good[group].mark.0;
            assert!(GROUPS.iter().all(before), "byte {byte}: more than one batch is gone");
            taken_for_a_tear.get_or_insert(byte);
        } else {
            assert_eq!(taken_for_a_tear, None, "byte {byte}: the last batch begins before it");
        }
    }
    assert!(taken_for_a_tear.is_some(), "the last batch is the last");
}

/// RAFT-16: many small batches share the log's last sector. After each batch, every sector is garbled
/// in turn. A node that starts knows its newest vote, and either has each entry or knows that it lacks
/// some. Only the very last batch of a busy log can be mistaken for a torn write, and that is logged.
#[test]
fn a_garbled_sector_is_never_mistaken_for_the_end_of_the_log() {
    let group = GROUPS[0];
    let mut node = Node::with(DiskFaults::default(), 3, MARKED);
    let mut repairable = 0;
    for index in 1..=120 {
        let hard_state = HardState { term: Term(index), voted_for: Some(NodeId(1)) };
        node.persist(
            group,
            Record { hard_state: Some(hard_state), ..append(index, index, index, 20) },
        );
        node.run_until_idle();
        let is_idle = index % 3 == 0;
        if is_idle {
            node.rest();
        }
        let newest =
            inspect(&node.disk, &IDENTITY).expect("it reads").segments.pop().expect("it has one");
        if newest.batches == 1 && !is_idle {
            // Skip a segment's first write, because nothing proves that it completed.
            continue;
        }
        for byte in (0..newest.used_bytes + 2 * PHYSICAL_SECTOR_BYTES)
            .step_by(PHYSICAL_SECTOR_BYTES as usize)
        {
            let case = format!("{index} entries, byte {byte} of {}", newest.file);
            let disk = node.disk.fork();
            disk.garble(&newest.file, byte);
            let Ok((storage, found)) = Storage::open(disk, IDENTITY, MARKED) else {
                assert_eq!(byte, 0, "{case}: only a lost segment header prevents the start");
                continue;
            };
            let found = &found[&group];
            if !is_idle && storage.damage().is_empty() && found.last.index.0 + 1 == index {
                assert!(storage.torn_write().is_some(), "{case}");
                continue;
            }
            assert_eq!(found.hard_state, hard_state, "{case}");
            assert_eq!(found.lost.unwrap_or(found.last.index).0, index, "{case}");
            repairable += u64::from(!found.is_whole());
        }
    }
    assert!(repairable > 50, "{repairable}");
}

/// RAFT-16: a missing newest segment or swapped segments prevent startup. A missing older segment
/// is detected. It may cause entries to be lost, but never the term, vote or write mark.
#[test]
fn a_missing_or_swapped_segment_is_noticed() {
    let node = written();
    let good = open(node.disk.fork()).expect("it opens");
    let files = segments(&node.disk);
    for (at, file) in files.iter().enumerate() {
        let disk = node.disk.fork();
        disk.lose_file(&file.name);
        assert!(notices(&disk), "without {}", file.name);
        match open(disk) {
            None => assert_eq!(at + 1, files.len(), "without {}", file.name),
            Some(found) => {
                // The segment's content may be obsolete.
                let reported = found.values().any(|group| !group.is_whole());
                assert!(reported || found == good, "without {}: gone in silence", file.name);
                let kept = |group: &Recovered| (group.hard_state, group.mark);
                assert!(found.iter().all(|(id, group)| kept(group) == kept(&good[id])));
                assert_eq!(found.len(), good.len());
            }
        }
        for other in files.iter().filter(|other| other.name > file.name) {
            let disk = node.disk.fork();
            disk.swap(&file.name, &other.name);
            assert!(open(disk).is_none(), "{} and {} swapped", file.name, other.name);
        }
    }
}
