//! Tests `quorate log` on a node's data directory.

use std::path::{Path, PathBuf};
use std::sync::mpsc::channel;

use quorate_contracts::{
    ClusterId, Entry, EntryId, EntryKind, GroupId, HardState, LogIndex, NodeId, Record, Term, Time,
    WriteMark,
};
use quorate_server::{DataDir, RealDisk};
use quorate_storage::{Storage, StorageEvent, StorageOptions};
use tempfile::TempDir;

use crate::{Ran, exits_with, quorate};

/// A data directory with a few batches in it.
struct Written(TempDir);

impl Written {
    fn new() -> Self {
        let dir = TempDir::new().expect("a directory can be made");
        DataDir::format(dir.path(), ClusterId(7), NodeId(2)).expect("a new directory can be made");
        write_batches(dir.path());
        Self(dir)
    }

    fn segment(&self) -> PathBuf {
        self.0.path().join("log/000001.log")
    }

    fn quorate(&self, verb: &str) -> Ran {
        quorate(&["log", verb, self.0.path().to_str().unwrap()])
    }

    /// Finds `text` in the log segment and flips a bit in its first byte. Returns that byte's
    /// offset.
    fn damage(&self, text: &str) -> usize {
        let mut bytes = std::fs::read(self.segment()).expect("the segment reads");
        let found = bytes.windows(text.len()).position(|window| window == text.as_bytes());
        let at = found.expect("the text is in the log");
        bytes[at] ^= 1;
        std::fs::write(self.segment(), bytes).expect("the segment can be written");
        at
    }
}

fn write_batches(dir: &Path) {
    let (sender, completions) = channel();
    let disk = RealDisk::new(&DataDir::log_of(dir), move |completion| {
        let _ = sender.send(completion);
    });
    let identity = DataDir::identity_of(dir).expect("it was just made");
    let options = StorageOptions { segment_bytes: 1 << 16, ..StorageOptions::default() };
    let disk = disk.expect("threads can be started");
    let (mut storage, _) = Storage::open(disk, identity, options).expect("an empty log opens");
    let mut events = Vec::new();
    for index in 1..=3 {
        let id = EntryId::new(LogIndex(index), Term(4));
        let data = format!("set x={index}").into();
        let hard_state = Some(HardState { term: Term(4), voted_for: Some(NodeId(3)) });
        let entries = vec![Entry::new(id, EntryKind::Command, data)];
        let record = Record { hard_state, entries, ..Record::default() };
        storage.persist(GroupId::COORDINATION, WriteMark(index), record);
        storage.flush(Time::ZERO, &mut events);
        let durable = |event: &StorageEvent| matches!(event, StorageEvent::Persisted { mark, .. } if mark.0 == index);
        while !events.iter().any(durable) {
            storage.complete(completions.recv().expect("the disk answers"), &mut events);
        }
    }
}

#[test]
fn an_intact_directory_passes_inspect_and_verify() {
    let written = Written::new();
    let text = written.quorate("inspect").stdout;
    for part in [
        "node 2 of cluster 7",
        "000001.log: 3 batches from 1 on, 3 entries",
        "term 4, vote for n3; 3 entries after 0@0, the last one 3@4",
        "no damage",
    ] {
        assert!(text.contains(part), "{part:?} is not in:\n{text}");
    }
    let verified = written.quorate("verify");
    assert_eq!(verified.code, 0, "{verified:?}");
    assert!(verified.stdout.contains("is whole: 3 entries in 3 batches"), "{verified:?}");
}

/// RAFT-16: a damage report names the file, the byte offset, the entry and the remedy. The files
/// are not modified.
#[test]
fn damage_is_reported_with_file_offset_entry_and_remedy() {
    let written = Written::new();
    let at = written.damage("set x=2");
    let before = std::fs::read(written.segment()).expect("the segment reads");
    let verified = written.quorate("verify");
    assert_eq!(verified.code, 74, "{verified:?}");
    let text = verified.stderr;
    let batch = at / 64 * 64;
    let near = |byte: usize| text.contains(&format!("000001.log, byte {byte}"));
    assert!((0..4).any(|back| near(batch - 64 * back)), "{text}");
    assert!(
        text.contains("entry 2@4") && text.contains("start the node while the others serve"),
        "{text}"
    );
    assert!(written.quorate("inspect").stdout.contains("the data of 2@4 is damaged"));
    assert_eq!(before, std::fs::read(written.segment()).expect("the segment reads"));
}

#[test]
fn a_missing_directory_is_a_configuration_error() {
    exits_with(78, &["log", "verify", "/nonexistent/quorate"]);
}

/// Both the text and the JSON output predict whether the node would refuse to start. The text also
/// gives the remedy. A torn tail does not count as damage.
#[test]
fn verify_predicts_whether_a_node_would_start_repair_or_refuse() {
    let written = Written::new();
    let whole = std::fs::read(written.segment()).expect("the segment reads");
    let json = |written: &Written| {
        let ran = quorate(&["log", "verify", "--json", written.0.path().to_str().unwrap()]);
        let value: serde_json::Value =
            serde_json::from_str(&ran.stdout).expect("it is JSON, whatever is wrong");
        (ran.code, value["whole"].clone(), value["start"].clone())
    };
    assert_eq!(json(&written), (0, true.into(), "whole".into()));

    let end = whole.iter().rposition(|byte| *byte != 0).expect("it was written to");
    let mut torn = whole.clone();
    torn[end - 3..].fill(0);
    std::fs::write(written.segment(), torn).expect("the segment can be written");
    assert_eq!(json(&written), (0, true.into(), "whole".into()));
    let text = written.quorate("inspect").stdout;
    assert!(text.contains("torn by a crash") && text.contains("no damage"), "{text}");

    std::fs::write(written.segment(), &whole).expect("the segment can be written");
    written.damage("set x=1");
    assert_eq!(json(&written), (74, false.into(), "mends".into()));

    let mut bad = whole;
    bad[20] ^= 1;
    std::fs::write(written.segment(), bad).expect("the segment can be written");
    assert_eq!(json(&written), (74, false.into(), "refuses".into()));
    let text = written.quorate("verify").stderr;
    assert!(
        text.contains("would refuse to start") && text.contains("docs/running/disks.md"),
        "{text}"
    );
}

/// Each directory that is commonly mistaken for a data directory gets its own advice.
#[test]
fn each_kind_of_wrong_directory_gets_its_own_hint() {
    let written = Written::new();
    let dir = TempDir::new().expect("a directory can be made");
    let error_for =
        |path: &Path| exits_with(78, &["log", "inspect", path.to_str().unwrap()]).stderr;
    for (inside, word) in [
        ("cluster.json", "a whole cluster"),
        ("version-2", "quorate import"),
        ("member/wal", "etcd"),
    ] {
        let one = dir.path().join(word.replace(' ', "-"));
        std::fs::create_dir_all(one.join(inside)).expect("a directory can be made");
        let text = error_for(&one);
        assert!(text.contains(word), "{text}");
    }
    assert!(error_for(&written.0.path().join("log")).contains("inside a data directory"));
    assert!(error_for(Path::new("/nonexistent/quorate")).contains("is the path right?"));
}
