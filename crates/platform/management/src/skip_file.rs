//! The file `skips.json`: the entries that this node's Raft groups must not apply.
//!
//! The file lies next to the log. A recovery, a restore and an import all make a new directory for their log,
//! so a skip is never applied to a different log.

use std::io::{self, ErrorKind};
use std::path::Path;

use quorate_contracts::{EntryId, GroupId, LogIndex, Term};
use quorate_manager::roles::StoredSkips;
use quorate_raft::Skip;
use quorate_runtime::disk::write_atomically;
use serde::{Deserialize, Serialize};

const FORMAT: u32 = 1;

#[derive(Serialize, Deserialize)]
struct File {
    format: u32,
    records: u64,
    skips: Vec<Row>,
    /// The index and term of the entry that the system group cannot apply.
    system_stuck_at: Option<(u64, u64)>,
}

#[derive(Serialize, Deserialize)]
struct Row {
    group: GroupId,
    index: u64,
    term: u64,
    is_decided: bool,
}

/// Reads the file, if there is one. A node must not start with a damaged one.
pub(crate) fn read(path: &Path) -> io::Result<StoredSkips> {
    let unusable = |cause: &dyn std::fmt::Display| {
        io::Error::other(format!("{}: {cause}; copy it from another member", path.display()))
    };
    let file: File = match std::fs::read(path) {
        Ok(text) => serde_json::from_slice(&text).map_err(|error| unusable(&error))?,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(StoredSkips::default()),
        Err(error) => return Err(unusable(&error)),
    };
    if file.format != FORMAT {
        let text = format!("{} has format {}; run a newer build", path.display(), file.format);
        return Err(io::Error::other(text));
    }
    let id = |(index, term)| EntryId::new(LogIndex(index), Term(term));
    let system_stuck_at = file.system_stuck_at.map(id);
    let mut stored =
        StoredSkips { records: file.records, system_stuck_at, ..StoredSkips::default() };
    for Row { group, index, term, is_decided } in file.skips {
        let skip = if is_decided { Skip::Decided } else { Skip::Proposed };
        stored.insert(group, id((index, term)), skip);
    }
    Ok(stored)
}

/// Replaces the file durably.
pub(crate) fn write(path: &Path, stored: &StoredSkips) -> io::Result<()> {
    let row = |(group, entry, skip): (GroupId, EntryId, Skip)| Row {
        group,
        index: entry.index.0,
        term: entry.term.0,
        is_decided: skip == Skip::Decided,
    };
    let file = File {
        format: FORMAT,
        records: stored.records,
        skips: stored.all().map(row).collect(),
        system_stuck_at: stored.system_stuck_at.map(|it| (it.index.0, it.term.0)),
    };
    write_atomically(path, &serde_json::to_vec(&file)?)
}

/// Reads the file when a node starts, before any group runs.
pub(crate) fn open(path: &Path) -> io::Result<StoredSkips> {
    let mut stored = read(path)?;
    // Clear the record of the stuck entry. This run may be able to apply it, and it must not be skipped after
    // that.
    if stored.system_stuck_at.take().is_some() {
        write(path, &stored)?;
    }
    Ok(stored)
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
        assert_eq!(read(&path).unwrap(), StoredSkips::default());
        std::fs::write(&path, FORMAT_1).unwrap();
        let stored = read(&path).unwrap();
        let decided = (GroupId::SYSTEM, EntryId::new(LogIndex(9), Term(2)), Skip::Decided);
        let proposed = (GroupId::KEY_VALUE, ENTRY, Skip::Proposed);
        assert_eq!(Vec::from_iter(stored.all()), [decided, proposed]);
        assert_eq!(stored.system_stuck_at, Some(EntryId::new(LogIndex(30), Term(4))));
        write(&path, &stored).unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), FORMAT_1);
        for text in [&FORMAT_1[..40], &FORMAT_1.replace(r#""format":1"#, r#""format":2"#)] {
            std::fs::write(&path, text).unwrap();
            assert!(read(&path).is_err(), "{text}");
        }
    }
}
