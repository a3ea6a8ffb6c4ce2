//! The file `skips.json`: the entries that this node's Raft groups must not apply. A group replays
//! its log before the node knows the cluster's records, so the node keeps its own copy.
//!
//! The file lies next to the log. A recovery, a restore and an import all make a new directory for
//! their log, so a skip never meets another history.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::Path;

use quorate_contracts::{EntryId, GroupId, LogIndex, Term};
use quorate_raft::{Skip, Skips};
use quorate_runtime::disk::write_atomically;
use serde::{Deserialize, Serialize};

const FORMAT: u32 = 1;

/// The content of the file.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct StoredSkips {
    /// The version of the records that the skips are from.
    records: u64,
    pub(crate) groups: BTreeMap<GroupId, Skips>,
    /// The entry that the system group could not apply in the node's last run.
    pub(crate) system_stuck_at: Option<EntryId>,
}

#[derive(Serialize, Deserialize)]
struct File {
    format: u32,
    records: u64,
    skips: Vec<Row>,
    /// An index and a term.
    system_stuck_at: Option<(u64, u64)>,
}

#[derive(Serialize, Deserialize)]
struct Row {
    group: GroupId,
    index: u64,
    term: u64,
    is_decided: bool,
}

impl StoredSkips {
    /// Reads the file, if there is one. A node must not start with a damaged one.
    pub(crate) fn read(path: &Path) -> io::Result<Self> {
        let unusable = |cause: &dyn std::fmt::Display| {
            io::Error::other(format!("{}: {cause}; copy it from another member", path.display()))
        };
        let file: File = match std::fs::read(path) {
            Ok(text) => serde_json::from_slice(&text).map_err(|error| unusable(&error))?,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Self::default()),
            Err(error) => return Err(unusable(&error)),
        };
        if file.format != FORMAT {
            let text = format!("{} has format {}; run a newer build", path.display(), file.format);
            return Err(io::Error::other(text));
        }
        let id = |(index, term)| EntryId::new(LogIndex(index), Term(term));
        let system_stuck_at = file.system_stuck_at.map(id);
        let mut stored = Self { records: file.records, system_stuck_at, ..Self::default() };
        for Row { group, index, term, is_decided } in file.skips {
            let skip = if is_decided { Skip::Decided } else { Skip::Proposed };
            stored.insert(group, id((index, term)), skip);
        }
        Ok(stored)
    }

    /// Replaces the file durably.
    pub(crate) fn write(&self, path: &Path) -> io::Result<()> {
        let row = |(group, entry, skip): (GroupId, EntryId, Skip)| Row {
            group,
            index: entry.index.0,
            term: entry.term.0,
            is_decided: skip == Skip::Decided,
        };
        let file = File {
            format: FORMAT,
            records: self.records,
            skips: self.all().map(row).collect(),
            system_stuck_at: self.system_stuck_at.map(|it| (it.index.0, it.term.0)),
        };
        write_atomically(path, &serde_json::to_vec(&file)?)
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = (GroupId, EntryId, Skip)> {
        let groups = self.groups.iter();
        groups.flat_map(|(group, skips)| skips.iter().map(|(entry, skip)| (*group, *entry, *skip)))
    }

    pub(crate) fn decided(&self) -> impl Iterator<Item = (GroupId, EntryId)> {
        self.all().filter(|it| it.2 == Skip::Decided).map(|(group, entry, _)| (group, entry))
    }

    pub(crate) fn insert(&mut self, group: GroupId, entry: EntryId, skip: Skip) {
        self.groups.entry(group).or_default().insert(entry, skip);
    }

    /// Takes up the skips of a version of the records, unless that version is old. A decided skip stays.
    pub(crate) fn follow(&mut self, records: u64, groups: BTreeMap<GroupId, Skips>) {
        if records <= self.records {
            return;
        }
        let mut next = Self { records, groups, ..*self };
        self.decided().for_each(|(group, entry)| next.insert(group, entry, Skip::Decided));
        // An equal proposal may be a later one, whose promise an older withdrawal must not end.
        if next.groups != self.groups || next.all().any(|it| it.2 == Skip::Proposed) {
            *self = next;
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    const FORMAT_1: &str = r#"{"format":1,"records":12,"skips":[{"group":0,"index":9,"term":2,"is_decided":true},{"group":2,"index":17,"term":3,"is_decided":false}],"system_stuck_at":[30,4]}"#;
    const ENTRY: EntryId = EntryId::new(LogIndex(17), Term(3));

    #[test]
    fn format_1_is_read_and_written_and_a_damaged_file_is_refused() {
        let scratch = tempfile::tempdir().unwrap();
        let path = scratch.path().join("skips");
        assert_eq!(StoredSkips::read(&path).unwrap(), StoredSkips::default());
        std::fs::write(&path, FORMAT_1).unwrap();
        let stored = StoredSkips::read(&path).unwrap();
        let decided = (GroupId::SYSTEM, EntryId::new(LogIndex(9), Term(2)), Skip::Decided);
        let proposed = (GroupId::KEY_VALUE, ENTRY, Skip::Proposed);
        assert_eq!(Vec::from_iter(stored.all()), [decided, proposed]);
        assert_eq!(stored.system_stuck_at, Some(EntryId::new(LogIndex(30), Term(4))));
        stored.write(&path).unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), FORMAT_1);
        for text in [&FORMAT_1[..40], &FORMAT_1.replace(r#""format":1"#, r#""format":2"#)] {
            std::fs::write(&path, text).unwrap();
            assert!(StoredSkips::read(&path).is_err(), "{text}");
        }
    }

    #[test]
    fn only_newer_records_withdraw_a_proposal_and_none_withdraw_a_decision() {
        let proposed = Some(Skip::Proposed);
        let decided = Some(Skip::Decided);
        let mut stored = StoredSkips::default();
        for (version, in_records, expected) in [
            (10, proposed, proposed),
            (12, proposed, proposed),
            (11, None, proposed),
            (13, None, None),
            (14, decided, decided),
            (15, None, decided),
            (16, proposed, decided),
        ] {
            let groups = in_records.map(|skip| (GroupId::KEY_VALUE, [(ENTRY, skip)].into()));
            stored.follow(version, groups.into_iter().collect());
            assert_eq!(stored.all().next().map(|it| it.2), expected, "version {version}");
        }
    }
}
