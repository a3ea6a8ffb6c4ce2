//! Stores a replica's log and snapshots, and decides when to report a write as durable.

use std::io;
use std::time::Duration;

use quorate_contracts::{
    Entry, GroupId, Incarnation, LogIndex, Proposal, Record, Recovered, SnapshotOutput, Time,
    WriteMark, wire_format,
};
use quorate_storage::{Completion, Disk, OpenError, Storage, StorageEvent, StorageOptions};
use serde::{Deserialize, Serialize};

use super::{ChainEnvironment, DriverConfig, LogDirectory};

/// In `everysec` mode, buffered records are written to disk after this interval, or once they
/// exceed `HELD_BYTES_MAX`.
const WRITE_EVERY: Duration = Duration::from_secs(1);
const HELD_BYTES_MAX: usize = 8 << 20;

/// Determines which failures an acknowledged write can survive.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Durability {
    /// A write survives any crash, because it is synced on every replica before it is acknowledged.
    #[default]
    Always,
    /// A write survives as long as one replica stays up. If all replicas crash, the last two
    /// seconds of writes may be lost.
    Everysec,
    /// A write survives as long as one replica stays up. If all replicas crash, all data may be
    /// lost.
    Memory,
}

wire_format!(enum Durability { 1 => Always, 2 => Everysec, 3 => Memory });

pub(super) struct LogStore<D> {
    storage: Storage<D>,
    group: GroupId,
    durability: Durability,
    events: Vec<StorageEvent>,
    /// This field and the following ones are used only in `everysec` mode. They track the buffered
    /// records, their total size and the deadline for writing them.
    held: Vec<(WriteMark, Record)>,
    held_bytes: usize,
    write_at: Option<Time>,
    /// The mark of the last record in the batch that is being written.
    writing: Option<WriteMark>,
    /// The newest record that has not yet been reported to the replica as durable.
    unreported: Option<WriteMark>,
    /// The mark of a record that must be synced even in `everysec` mode. No record is reported as durable
    /// until this one is on the disk.
    awaited: Option<WriteMark>,
    /// The lowest index in the buffered records, and in the batch that is being written.
    held_from: Option<LogIndex>,
    writing_from: Option<LogIndex>,
    /// The first index, the last index and the size of a read that has not started.
    read: Option<(LogIndex, LogIndex, usize)>,
}

impl<D: Disk> LogStore<D> {
    /// Opens the log. If the log is damaged and other nodes can supply the data, the damaged files
    /// are moved aside.
    pub(super) fn open(
        config: &DriverConfig,
        env: &mut impl ChainEnvironment<Disk = D>,
    ) -> io::Result<(Self, Incarnation, Recovered)> {
        let LogDirectory { disk, identity, path } = env.open_directory()?;
        let tail_bytes = config.replica.kept_bytes;
        let options = StorageOptions { tail_bytes, alone: true, ..config.storage };
        let (storage, mut groups) = match Storage::open(disk, identity, options) {
            Ok(opened) => opened,
            Err(error) if is_damage(&error) && config.replica.writes_min > 1 => {
                env.quarantine(&error.to_string())?;
                return Self::open(config, env);
            }
            Err(error) => return Err(io::Error::other(format!("{path}: {error}"))),
        };
        let log = Self {
            storage,
            group: config.group,
            durability: config.durability,
            events: Vec::new(),
            held: Vec::new(),
            held_bytes: 0,
            write_at: None,
            writing: None,
            unreported: None,
            awaited: None,
            held_from: None,
            writing_from: None,
            read: None,
        };
        Ok((log, identity.incarnation, groups.remove(&config.group).unwrap_or_default()))
    }

    /// Whether recovery has discarded a write that may have been acknowledged. In `memory` mode, nothing is
    /// expected to be durable, so this is false.
    pub(super) fn has_torn_tail(&self) -> bool {
        self.durability != Durability::Memory && self.storage.has_discarded_write()
    }

    /// Stores a record according to the durability mode. `must_sync` says whether a command has to be on the
    /// disk before it commits, even in `everysec` mode.
    pub(super) fn persist(
        &mut self,
        mark: WriteMark,
        record: Record,
        must_sync: fn(&[u8]) -> bool,
    ) {
        match self.durability {
            Durability::Always => return self.storage.persist(self.group, mark, record),
            Durability::Everysec => {
                self.held_bytes +=
                    record.entries.iter().map(|entry| entry.data.len()).sum::<usize>();
                let first = record.entries.first().map(|entry| entry.id.index);
                self.held_from = self.held_from.into_iter().chain(first).min();
                let is_urgent = |it: &Entry| {
                    Proposal::from_data(it.data.clone()).is_some_and(|it| must_sync(it.command()))
                };
                if record.entries.iter().any(is_urgent) {
                    self.awaited = Some(mark);
                    self.write_at = Some(Time::ZERO);
                }
                self.held.push((mark, record));
            }
            Durability::Memory => {}
        }
        self.unreported = Some(mark);
    }

    pub(super) fn snapshot(&mut self, work: SnapshotOutput) {
        self.storage.snapshot(self.group, work, &mut self.events);
    }

    /// Queues a read of the log. The replica has only one read at a time.
    pub(super) fn read(&mut self, from: LogIndex, to: LogIndex, bytes_max: usize) {
        self.read = Some((from, to, bytes_max));
    }

    /// Starts the queued read, once its first entry is on the disk.
    fn start_read(&mut self) {
        let Some((from, to, bytes_max)) = self.read else { return };
        let writing_from = if self.writing.is_some() { self.writing_from } else { None };
        let written = self.held_from.into_iter().chain(writing_from).filter_map(LogIndex::prev);
        let to = written.fold(to, LogIndex::min);
        if from <= to {
            self.read = None;
            self.storage.read_log(self.group, from, to, bytes_max, &mut self.events);
        } else {
            self.write_now();
        }
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        let write_at = if self.writing.is_none() { self.write_at } else { None };
        self.storage.deadline().into_iter().chain(write_at).min()
    }

    /// Whether all acknowledged records have been written to disk.
    pub(super) fn is_written(&self) -> bool {
        self.held.is_empty() && self.writing.is_none()
    }

    /// Schedules the buffered records to be written without further delay.
    pub(super) fn write_now(&mut self) {
        if self.write_at.is_some() {
            self.write_at = Some(Time::ZERO);
        }
    }

    /// Starts the writes that are due, and returns the storage events for the replica.
    pub(super) fn poll(&mut self, now: Time, completions: Vec<Completion>) -> Vec<StorageEvent> {
        for completion in completions {
            self.storage.complete(completion, &mut self.events);
        }
        if self.durability != Durability::Always {
            self.report_early(now);
        }
        self.start_read();
        self.storage.flush(now, &mut self.events);
        std::mem::take(&mut self.events)
    }

    /// Reports records as durable before they reach the disk. These reports pause if the disk falls
    /// behind, meaning that the next write is due before the previous one has finished.
    fn report_early(&mut self, now: Time) {
        self.events.retain(|event| {
            let StorageEvent::Persisted { mark, .. } = event else { return true };
            self.writing.take_if(|last| *last <= *mark);
            self.awaited.take_if(|awaited| *awaited <= *mark);
            false
        });
        let is_due = !self.held.is_empty()
            && (*self.write_at.get_or_insert(now + WRITE_EVERY) <= now
                || self.held_bytes > HELD_BYTES_MAX);
        if is_due && self.writing.is_some() {
            return;
        }
        if is_due {
            self.write_at = None;
            self.held_bytes = 0;
            for (mark, record) in self.held.drain(..) {
                self.writing = Some(mark);
                self.storage.persist(self.group, mark, record);
            }
            self.writing_from = self.held_from.take();
        }
        let group = self.group;
        if self.awaited.is_none() {
            self.events
                .extend(self.unreported.take().map(|mark| StorageEvent::Persisted { group, mark }));
        }
    }
}

fn is_damage(error: &OpenError) -> bool {
    use OpenError::{Damaged, DamagedSnapshot, Gap, MissingSnapshot};
    matches!(error, Damaged { .. } | DamagedSnapshot { .. } | MissingSnapshot { .. } | Gap { .. })
}
