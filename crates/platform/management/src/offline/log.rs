//! Synchronous access to a stopped node's log, for creating and repairing data directories. Each
//! operation returns only after its changes are durable.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, channel};

use bytes::Bytes;
use quorate_contracts::{
    Entry, GroupId, LogIndex, Record, Recovered, SnapshotInput, SnapshotMeta, SnapshotOutput, Time,
    WriteMark,
};
use quorate_runtime::disk::RealDisk;
use quorate_storage::{
    Completion, Disk, FileInfo, Identity, OpenError, Operation, Storage, StorageEvent,
    StorageOptions, Ticket,
};
use thiserror::Error;

/// Why an offline operation failed.
#[derive(Debug, Error)]
#[expect(missing_docs, reason = "the messages say it")]
pub enum OfflineError {
    #[error("{path}: {error}")]
    Open { path: PathBuf, error: OpenError },
    #[error("{path}: {error}")]
    Io { path: PathBuf, error: io::Error },
    #[error("{path}: {reason}")]
    Disk { path: PathBuf, reason: String },
}

/// The log of a stopped node.
#[derive(Debug)]
pub(crate) struct Offline {
    path: PathBuf,
    storage: Storage<OfflineDisk>,
    completions: Receiver<Completion>,
    /// The number of bytes written so far to the current snapshot.
    offset: u64,
    now: Time,
}

/// A disk that can ignore the writes with which the storage layer prepares to append.
#[derive(Debug)]
struct OfflineDisk {
    files: RealDisk,
    is_writable: bool,
}

impl Disk for OfflineDisk {
    fn list(&self) -> io::Result<Vec<FileInfo>> {
        self.files.list()
    }

    fn sync_existing(&self, name: &str) -> io::Result<()> {
        if self.is_writable { self.files.sync_existing(name) } else { Ok(()) }
    }

    fn free_bytes(&self) -> io::Result<u64> {
        self.files.free_bytes()
    }

    fn read_at(&self, name: &str, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        self.files.read_at(name, offset, length)
    }

    fn open_at(&self, name: &str, offset: u64) -> io::Result<Box<dyn Read + Send>> {
        self.files.open_at(name, offset)
    }

    fn submit(&mut self, ticket: Ticket, operation: Operation) {
        if self.is_writable || matches!(operation, Operation::Read { .. }) {
            self.files.submit(ticket, operation);
        }
    }
}

impl Offline {
    /// Opens the log in `path`, and returns each group's recovered state.
    pub(crate) fn open(
        path: &Path,
        identity: Identity,
        options: StorageOptions,
    ) -> Result<(Self, BTreeMap<GroupId, Recovered>), OfflineError> {
        Self::open_with(path, identity, options, true)
    }

    /// Opens the log for [`read`](Self::read) alone. No file changes.
    pub(crate) fn open_read_only(
        path: &Path,
        identity: Identity,
        options: StorageOptions,
    ) -> Result<(Self, BTreeMap<GroupId, Recovered>), OfflineError> {
        Self::open_with(path, identity, options, false)
    }

    fn open_with(
        path: &Path,
        identity: Identity,
        options: StorageOptions,
        is_writable: bool,
    ) -> Result<(Self, BTreeMap<GroupId, Recovered>), OfflineError> {
        let path = path.to_path_buf();
        let (completed, completions) = channel();
        let files = RealDisk::new(&path, move |completion| {
            let _ = completed.send(completion); // the receiver is gone after a failure
        })
        .map_err(|error| OfflineError::Io { path: path.clone(), error })?;
        let (storage, recovered) =
            Storage::open(OfflineDisk { files, is_writable }, identity, options)
                .map_err(|error| OfflineError::Open { path: path.clone(), error })?;
        Ok((Self { path, storage, completions, offset: 0, now: Time::ZERO }, recovered))
    }

    /// Makes a record durable.
    pub(crate) fn persist(
        &mut self,
        group: GroupId,
        mark: WriteMark,
        record: Record,
    ) -> Result<(), OfflineError> {
        self.storage.persist(group, mark, record);
        self.wait(|event| matches!(event, StorageEvent::Persisted { .. }).then_some(()))
    }

    /// Reads entries from index `from` up to at most index `to`. Returns at least one entry, unless
    /// entry `from` is not in the log.
    pub(crate) fn read(
        &mut self,
        group: GroupId,
        from: LogIndex,
        to: LogIndex,
        bytes_max: usize,
    ) -> Result<Vec<Entry>, OfflineError> {
        let mut events = Vec::new();
        self.storage.read_log(group, from, to, bytes_max, &mut events);
        let entries = |event| match event {
            StorageEvent::Read { entries, .. } => Some(entries),
            _ => None,
        };
        match events.pop().and_then(entries) {
            Some(entries) => Ok(entries),
            None => self.wait(entries),
        }
    }

    /// Begins a snapshot of a group. Only one snapshot can be written at a time.
    pub(crate) fn begin_snapshot(&mut self, group: GroupId, meta: SnapshotMeta) {
        self.offset = 0;
        self.work(group, SnapshotOutput::Begin { meta });
    }

    /// Appends to the snapshot.
    pub(crate) fn write_snapshot(
        &mut self,
        group: GroupId,
        bytes: Bytes,
    ) -> Result<(), OfflineError> {
        let offset = self.offset;
        let length = bytes.len() as u64;
        self.work(group, SnapshotOutput::Write { offset, bytes });
        self.offset += length;
        self.wait(|event| match event {
            StorageEvent::Snapshot { result: SnapshotInput::Written { .. }, .. } => Some(()),
            _ => None,
        })
    }

    /// Completes the snapshot and makes it the group's current one.
    pub(crate) fn finish_snapshot(&mut self, group: GroupId) -> Result<(), OfflineError> {
        self.work(group, SnapshotOutput::Finish);
        self.wait(|event| match event {
            StorageEvent::Snapshot { result: SnapshotInput::Finished { .. }, .. } => Some(()),
            _ => None,
        })
    }

    /// Submits a snapshot operation. Its result arrives later as a disk completion.
    fn work(&mut self, group: GroupId, work: SnapshotOutput) {
        self.storage.snapshot(group, work, &mut Vec::new());
    }

    /// Runs the storage layer until the expected event occurs. Throttling delays are skipped by
    /// advancing the clock, because no clients are competing for the disk.
    fn wait<T>(
        &mut self,
        mut wanted: impl FnMut(StorageEvent) -> Option<T>,
    ) -> Result<T, OfflineError> {
        let failed = |path: &Path, reason| OfflineError::Disk { path: path.to_path_buf(), reason };
        let mut events = Vec::new();
        loop {
            self.now = self.storage.deadline().map_or(self.now, |due| due.max(self.now));
            self.storage.flush(self.now, &mut events);
            for event in events.drain(..) {
                if let Some(reason) = failure(&event) {
                    return Err(failed(&self.path, reason));
                }
                if let Some(happened) = wanted(event) {
                    return Ok(happened);
                }
            }
            let Ok(completion) = self.completions.recv() else {
                return Err(failed(&self.path, "its disk thread ended".to_owned()));
            };
            self.storage.complete(completion, &mut events);
        }
    }
}

/// The error in a storage event, if any.
fn failure(event: &StorageEvent) -> Option<String> {
    match event {
        StorageEvent::Failed { reason }
        | StorageEvent::DiskSpace { lack: Some(reason), .. }
        | StorageEvent::Snapshot { result: SnapshotInput::Cancelled { reason }, .. } => {
            Some(reason.clone())
        }
        _ => None,
    }
}
