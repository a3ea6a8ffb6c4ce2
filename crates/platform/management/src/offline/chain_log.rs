//! Reads and changes single entries in the log of a stopped chain replica.
//!
//! An entry is replaced by one further record in the log, as when a damaged entry is repaired. A crash
//! therefore leaves either the old entry or the new one. The entry keeps its id, so the same record marks the
//! log as written offline. No replica then assumes that equal ids mean equal entries, and a replica that was
//! not changed gets a copy of the state when it joins.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorate_contracts::{Entry, EntryId, GroupId, HardState, LogIndex, Record, Recovered, Term};
use quorate_runtime::chain_directory::{ChainName, Directory};
use quorate_runtime::disk::DataDir;
use quorate_storage::{Identity, StorageOptions};

use super::log::{Offline, OfflineError};

/// The size of one read.
const READ_BYTES: usize = 1 << 20;

/// A chain replica's log, opened without changing any file.
#[derive(Debug)]
pub struct ChainLog {
    path: PathBuf,
    identity: Identity,
    group: GroupId,
    log: Offline,
    found: Recovered,
}

impl ChainLog {
    /// Opens the log of a chain in the data directory of `node`. Returns `None` if there is none.
    pub fn open(
        data_dir: &Path,
        node: Identity,
        chain: ChainName,
    ) -> Result<Option<Self>, OfflineError> {
        let directory = Directory::new(data_dir, chain);
        let path = directory.log();
        let identity = directory.identity(node).map_err(|error| io_error(&path, error))?;
        let Some(identity) = identity else { return Ok(None) };
        let (log, mut groups) = Offline::open_read_only(&path, identity, options())?;
        let found = groups.remove(&chain.group).unwrap_or_default();
        Ok(Some(Self { path, identity, group: chain.group, log, found }))
    }

    /// The last entry that the snapshot covers. A replica that starts applies the entries after it.
    pub fn snapshot(&self) -> EntryId {
        self.found.snapshot.as_ref().map_or(EntryId::ZERO, |(meta, _)| meta.last)
    }

    /// The last entry.
    pub fn last(&self) -> EntryId {
        self.found.last
    }

    /// Reads some entries from index `from` on. Returns none if that entry is not in the log.
    pub fn read(&mut self, from: LogIndex) -> Result<Vec<Entry>, OfflineError> {
        self.log.read(self.group, from, self.found.last.index, READ_BYTES)
    }

    /// Replaces the data of an entry, after copying all files of the replica to a directory beside
    /// them. Returns that directory. `_locked` proves that the node is not running.
    pub fn replace(
        self,
        _locked: &DataDir,
        old: &Entry,
        data: Bytes,
    ) -> Result<PathBuf, OfflineError> {
        let Self { path, identity, group, log, found } = self;
        drop(log);
        let kept = keep_copy(path.parent().unwrap_or(&path))?;
        let (mut log, _) = Offline::open(&path, identity, options())?;
        let hard_state = HardState { term: Term(found.last.index.0), voted_for: None };
        let entries = vec![Entry::new(old.id, old.kind, data)];
        let record = Record { hard_state: Some(hard_state), entries, ..Record::default() };
        log.persist(group, found.mark.next(), record)?;
        Ok(kept)
    }
}

/// Marks all entries of a replica's log as written offline, if the directory holds one. The replica
/// then gets a copy of the state when it joins.
pub(super) fn distrust_entries(directory: &Directory, node: Identity) -> Result<(), OfflineError> {
    let path = directory.log();
    let identity = directory.identity(node).map_err(|error| io_error(&path, error))?;
    let Some(identity) = identity else { return Ok(()) };
    let (mut log, groups) = Offline::open(&path, identity, options())?;
    groups.into_iter().try_for_each(|(group, found)| {
        let hard_state = Some(HardState { term: Term(found.last.index.0), voted_for: None });
        log.persist(group, found.mark.next(), Record { hard_state, ..Record::default() })
    })
}

fn options() -> StorageOptions {
    // Use no reserve, which leaves an existing reserve file unchanged. Its configured size is not known here.
    let segment_bytes = 1 << 20;
    let reserve_bytes = 0;
    StorageOptions {
        alone: true,
        tail_bytes: 0,
        segment_bytes,
        reserve_bytes,
        ..Default::default()
    }
}

fn io_error(path: &Path, error: io::Error) -> OfflineError {
    OfflineError::Io { path: path.to_path_buf(), error }
}

/// Copies a directory to the first free name of the form `NAME.original-1`.
fn keep_copy(directory: &Path) -> Result<PathBuf, OfflineError> {
    let mut names = (1..).map(|number| directory.with_extension(format!("original-{number}")));
    let kept = names.find(|name| !name.exists()).unwrap_or_default();
    if let Err(error) = copy_durably(directory, &kept) {
        _ = fs::remove_dir_all(&kept);
        return Err(io_error(&kept, error));
    }
    Ok(kept)
}

fn copy_durably(from: &Path, to: &Path) -> io::Result<()> {
    if from.is_dir() {
        fs::create_dir(to)?;
        for entry in fs::read_dir(from)? {
            let name = entry?.file_name();
            copy_durably(&from.join(&name), &to.join(&name))?;
        }
    } else {
        fs::copy(from, to)?;
    }
    to.ancestors().take(2).try_for_each(|path| File::open(path)?.sync_all())
}
