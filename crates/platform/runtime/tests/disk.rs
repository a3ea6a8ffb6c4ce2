//! Tests the storage on a real file system.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "this is the real world")]

use std::path::Path;
use std::sync::mpsc::{Receiver, channel};

use quorate_contracts::{
    ClusterId, Entry, EntryId, EntryKind, GroupId, Incarnation, LogIndex, NodeId, Record, Term,
    Time, WriteMark,
};
use quorate_runtime::disk::RealDisk;
use quorate_storage::{
    Completion, Disk, Identity, OpenError, Operation, Storage, StorageEvent, StorageOptions, Ticket,
};
use tempfile::TempDir;

/// Creates a temporary directory for one test, and a `RealDisk` that uses it.
fn disk() -> (TempDir, RealDisk, Receiver<Completion>) {
    let directory = TempDir::new().expect("a temporary directory can be made");
    let (sender, completions) = channel();
    let disk = RealDisk::new(directory.path(), move |completion| {
        let _ = sender.send(completion);
    });
    (directory, disk.expect("threads can be started"), completions)
}

/// A segment that does not fit on the disk is removed. If it stayed partly allocated, a later write
/// could hit a full disk.
#[test]
fn a_file_that_does_not_fit_is_not_left_behind() {
    let (_directory, mut disk, completions) = disk();
    let name = "000001.prepared".to_string();
    disk.submit(Ticket(1), Operation::Create { name, bytes: 1 << 55 });
    let completion = completions.recv().expect("the disk answers");
    assert!(completion.result.is_err(), "no file system here holds 32 PiB");
    assert_eq!(disk.list().expect("the directory reads"), []);
}

/// `read_at` and `open_at` both return the written data, starting at the given offset.
#[test]
fn written_data_is_read_back() {
    let (_directory, mut disk, completions) = disk();
    let name = || "000001.log".to_string();
    disk.submit(Ticket(1), Operation::Create { name: name(), bytes: 4_096 });
    completions.recv().expect("the disk answers").result.expect("it can be made");
    let offset = 100;
    let data = "durable".into();
    disk.submit(Ticket(2), Operation::Write { name: name(), offset, data, sync: true });
    completions.recv().expect("the disk answers").result.expect("it can be written to");
    assert_eq!(disk.read_at(&name(), 103, 4).expect("it reads"), b"able");
    let mut rest = Vec::new();
    let mut reader = disk.open_at(&name(), 100).expect("it opens");
    reader.read_to_end(&mut rest).expect("it reads");
    assert_eq!((rest.len(), &rest[..7]), (3_996, &b"durable"[..]));
}

/// Removing a file does not truncate its other hard links, which backups may use.
#[test]
fn removing_a_file_leaves_its_hard_links_intact() {
    let (directory, mut disk, completions) = disk();
    let name = || "000001.log".to_string();
    let data = vec![7; 5 << 20];
    let kept = directory.path().join("kept");
    disk.submit(Ticket(1), Operation::Create { name: name(), bytes: 5 << 20 });
    completions.recv().expect("the disk answers").result.expect("it can be made");
    let write = Operation::Write { name: name(), offset: 0, data: data.clone().into(), sync: true };
    disk.submit(Ticket(2), write);
    completions.recv().expect("the disk answers").result.expect("it can be written to");
    std::fs::hard_link(directory.path().join(name()), &kept).expect("it can be linked to");
    disk.submit(Ticket(3), Operation::Remove { name: name() });
    completions.recv().expect("the disk answers").result.expect("it can be removed");
    assert!(!directory.path().join(name()).exists());
    assert!(std::fs::read(&kept).expect("it is there") == data);
}

const GROUP: GroupId = GroupId(1);

/// Opens the storage in a directory. Also returns the completion channel, the last log index, and
/// whether the log is intact.
fn open(directory: &Path) -> (Storage<RealDisk>, Receiver<Completion>, u64, bool) {
    try_open(directory).expect("it opens")
}

fn try_open(
    directory: &Path,
) -> Result<(Storage<RealDisk>, Receiver<Completion>, u64, bool), OpenError> {
    let identity = Identity { cluster: ClusterId(1), node: NodeId(2), incarnation: Incarnation(3) };
    let (sender, completions) = channel();
    let disk = RealDisk::new(directory, move |completion| {
        let _ = sender.send(completion);
    });
    let options = StorageOptions { segment_bytes: 1 << 16, ..StorageOptions::default() };
    let disk = disk.expect("threads can be started");
    let (storage, found) = Storage::open(disk, identity, options)?;
    let last = found.get(&GROUP).map_or(0, |group| group.last.index.0);
    let whole = found.values().all(|group| group.is_whole());
    Ok((storage, completions, last, whole))
}

/// Durably writes one entry as its own record.
fn write(storage: &mut Storage<RealDisk>, completions: &Receiver<Completion>, index: u64) {
    write_padded(storage, completions, index, 0);
}

fn write_padded(
    storage: &mut Storage<RealDisk>,
    completions: &Receiver<Completion>,
    index: u64,
    bytes: usize,
) {
    let id = EntryId::new(LogIndex(index), Term(1));
    let entries = vec![Entry::new(id, EntryKind::Command, format!("entry {index:<bytes$}").into())];
    storage.persist(GROUP, WriteMark(index), Record { entries, ..Record::default() });
    let mut events = Vec::new();
    storage.flush(Time::ZERO, &mut events);
    let durable = |event: &StorageEvent| matches!(event, StorageEvent::Persisted { mark, .. } if mark.0 == index);
    while !events.iter().any(durable) {
        storage.complete(completions.recv().expect("the disk answers"), &mut events);
    }
}

/// RAFT-16, on real files: no matter where the last write is torn, all earlier entries survive and
/// the log is considered intact. Bit rot in an earlier entry is reported as damage.
#[test]
fn torn_writes_and_bit_rot_in_real_files_are_distinguished() {
    let (directory, disk, _completions) = disk();
    drop(disk);
    let (mut storage, completions, ..) = open(directory.path());
    (1..=3).for_each(|index| write(&mut storage, &completions, index));
    drop(storage);
    let log = directory.path().join("000001.log");
    let good = std::fs::read(&log).expect("the segment reads");
    let position = |text: &str| {
        let found = good.windows(text.len()).position(|window| window == text.as_bytes());
        found.expect("the entry is in the log")
    };
    let second = position("entry 2") + 7;
    let end = position("entry 3") + 7;
    for cut in (second..=end).step_by(7).chain([end]) {
        let mut torn = good.clone();
        torn[cut..].fill(0);
        std::fs::write(&log, torn).expect("the segment can be written");
        let expected = if cut == end { 3 } else { 2 };
        let (_storage, _completions, last, whole) = open(directory.path());
        assert_eq!((last, whole), (expected, true), "cut at {cut} of {end}");
    }
    let mut rotten = good.clone();
    rotten[position("entry 2")] ^= 1;
    std::fs::write(&log, rotten).expect("the segment can be written");
    let (_storage, _completions, last, whole) = open(directory.path());
    assert_eq!((last, whole), (3, false));
}

/// RAFT-16, on real files: missing and renamed segments are detected. The log fails to open if the
/// newest segment is missing or two segments are swapped. If an older segment is missing, the log
/// opens and reports possible data loss.
#[test]
fn missing_and_swapped_real_files_are_noticed() {
    let (directory, disk, _completions) = disk();
    drop(disk);
    let (mut storage, completions, ..) = open(directory.path());
    // Each entry nearly fills a segment.
    (1..=3).for_each(|index| write_padded(&mut storage, &completions, index, 60_000));
    drop(storage);
    let path = |number: u64| directory.path().join(format!("{number:06}.log"));
    let aside = directory.path().join("aside");
    let rename = |from: &Path, to: &Path| std::fs::rename(from, to).expect("it can be renamed");
    for number in 1..=3 {
        rename(&path(number), &aside);
        let found = try_open(directory.path()).map(|(_, _, last, whole)| (last, whole));
        match number {
            3 => assert!(matches!(found, Err(OpenError::MissingSegment { .. })), "{found:?}"),
            // The log ends at the missing segment.
            _ => assert!(
                matches!(found, Ok((last, false)) if last + 1 == number),
                "without {number}: {found:?}"
            ),
        }
        rename(&aside, &path(number));
    }
    rename(&path(1), &aside);
    rename(&path(2), &path(1));
    rename(&aside, &path(2));
    let swapped = try_open(directory.path()).map(|(_, _, last, whole)| (last, whole));
    assert!(matches!(swapped, Err(OpenError::BadSegment { .. })), "{swapped:?}");
}
