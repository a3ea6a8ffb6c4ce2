//! Skips an entry of the system group on a stopped node. That group records the skips of all others,
//! so it cannot record its own.

use std::io;

use quorate_contracts::{EntryId, GroupId, LogIndex};
use quorate_raft::Skip;
use quorate_runtime::disk::{DataDir, RealDisk};
use quorate_storage::inspect;
use thiserror::Error;

use crate::skip_file;

/// Why the entry was not skipped. The directory is unchanged.
#[derive(Debug, Error)]
#[expect(missing_docs, reason = "the messages say it")]
pub enum SkipError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the system group was not stuck when this node last ran")]
    NotStuck,
    #[error("the system group has stopped at index {}", .0.index)]
    OtherEntry(EntryId),
    #[error("this node's snapshot includes the entry")]
    InSnapshot,
}

/// Makes the node skip the entry at which its system group is stuck, and returns that entry. A
/// repeated call succeeds.
pub fn skip_system_entry(data_dir: &DataDir, index: LogIndex) -> Result<EntryId, SkipError> {
    let mut stored = skip_file::read(&data_dir.skips())?;
    let is_wanted =
        |(group, entry): &(GroupId, EntryId)| (*group, entry.index) == (GroupId::SYSTEM, index);
    if let Some((_, entry)) = stored.decided().find(is_wanted) {
        return Ok(entry);
    }
    let entry = stored.system_stuck_at.ok_or(SkipError::NotStuck)?;
    if entry.index != index {
        return Err(SkipError::OtherEntry(entry));
    }
    let disk = RealDisk::new(&data_dir.log(), |_| {})?;
    let snapshots = inspect(&disk, &data_dir.identity()).map_err(io::Error::other)?.snapshots;
    if snapshots.iter().any(|it| it.group == GroupId::SYSTEM && it.last.index >= index) {
        return Err(SkipError::InSnapshot);
    }
    stored.insert(GroupId::SYSTEM, entry, Skip::Decided);
    skip_file::write(&data_dir.skips(), &stored)?;
    Ok(entry)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_contracts::{ClusterId, NodeId, SnapshotMeta, Term};
    use quorate_manager::roles::StoredSkips;
    use quorate_storage::StorageOptions;

    use super::*;
    use crate::offline::log::Offline;

    #[test]
    fn only_the_entry_that_the_node_has_failed_at_and_has_not_saved_is_skipped() {
        let scratch = tempfile::tempdir().unwrap();
        let path = scratch.path();
        DataDir::format(path, ClusterId(7), NodeId(1)).unwrap();
        let data_dir = DataDir::open(path, NodeId(1)).unwrap();
        let id = |index| EntryId::new(LogIndex(index), Term(3));
        let options = StorageOptions::default();
        let (mut log, _) = Offline::open(&data_dir.log(), data_dir.identity(), options).unwrap();
        log.begin_snapshot(GroupId::SYSTEM, SnapshotMeta { last: id(9), membership: Bytes::new() });
        log.write_snapshot(GroupId::SYSTEM, Bytes::from_static(b"a state")).unwrap();
        log.finish_snapshot(GroupId::SYSTEM).unwrap();
        drop(log);
        for (stuck_at, index, expected) in [
            (None, 10, "not stuck"),
            (Some(10), 11, "stopped at index 10"),
            (Some(9), 9, "snapshot"),
            (Some(10), 10, "10@3"),
        ] {
            let stored = StoredSkips { system_stuck_at: stuck_at.map(id), ..Default::default() };
            skip_file::write(&data_dir.skips(), &stored).unwrap();
            let outcome = skip_system_entry(&data_dir, LogIndex(index));
            let skipped = skip_file::read(&data_dir.skips()).unwrap().decided().count();
            assert_eq!(skipped, usize::from(outcome.is_ok()));
            let text = outcome.map_or_else(|error| error.to_string(), |entry| entry.to_string());
            assert!(text.contains(expected), "{text}");
        }
    }
}
