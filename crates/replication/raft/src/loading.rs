//! Loads a snapshot at startup or after receiving one from the leader. The state is read in slices, so a large snapshot
//! does not block other work. The old state serves until the last slice has been read, if the memory holds both.

use std::io::Read;

use quorate_contracts::{
    EntryId, Memory, Output, Progress, RaftService, SnapshotMeta, SnapshotOutput, Snapshottable,
    Time,
};

use crate::Replica;

/// The progress of loading a snapshot.
#[derive(Default)]
pub(crate) enum Loading<M> {
    #[default]
    No,
    /// A snapshot must be requested from the disk.
    Wanted,
    /// The snapshot has been requested, but the disk has not opened it yet.
    Requested,
    /// The snapshot is open and being read.
    Reading(Box<Reading<M>>),
}

/// A snapshot that is being read.
pub(crate) struct Reading<M> {
    meta: SnapshotMeta,
    reader: Box<dyn Read + Send>,
    /// The partially restored state.
    machine: M,
}

impl<M> Loading<M> {
    /// Whether a load is needed or in progress.
    pub(crate) fn is_on(&self) -> bool {
        !matches!(self, Self::No)
    }

    /// Whether the snapshot is being read.
    pub(crate) fn is_reading(&self) -> bool {
        matches!(self, Self::Reading(_))
    }
}

impl<S: RaftService> Replica<S> {
    /// Requests the newest snapshot from the disk, or reads its next slice.
    pub(crate) fn load(&mut self, now: Time, out: &mut Vec<Output<Self>>) {
        match self.loading {
            Loading::Wanted => {
                self.loading = Loading::Requested;
                out.push(Output::Snapshot(SnapshotOutput::Load));
            }
            Loading::Reading(_) if self.resume_work_at <= now => self.read_slice(now),
            _ => {}
        }
    }

    fn read_slice(&mut self, now: Time) {
        let Loading::Reading(mut reading) = std::mem::take(&mut self.loading) else { return };
        let Reading { meta, reader, machine } = &mut *reading;
        // An error here is a failed read, an unknown format or a bug. The replica fails, because it
        // would otherwise serve clients from an empty state.
        let progress = self.contain(now, None, |replica| {
            let progress = machine.restore_slice(reader, replica.raft.config.limits.apply_bytes);
            progress.unwrap_or_else(|error| panic!("snapshot {}: {error}", meta.last))
        });
        let Some(progress) = progress else { return };
        if progress == Progress::More {
            self.loading = Loading::Reading(reading);
            self.resume_work_at = now.next();
            return;
        }
        self.applied = meta.last;
        self.machine = std::mem::take(machine);
        self.loaded = meta.last.index;
        self.reading = false;
        let checkpoint = self.disk_state().and_then(|state| state.restored_checkpoint());
        self.checkpoints.set_newest(checkpoint);
        self.continue_from_snapshot();
        self.snapshot_progress.forget();
        let long_entry = self.long_entry.take();
        self.events.clear();
        self.resume_after_loading(now);
        if let Some(long_entry) = long_entry {
            self.serve_deferred(now, long_entry);
        }
    }

    /// Starts reading a snapshot that the disk has opened.
    pub(crate) fn begin_reading(
        &mut self,
        now: Time,
        meta: SnapshotMeta,
        reader: Box<dyn Read + Send>,
    ) {
        // Ignore a superseded snapshot. Its replacement has been requested separately.
        if matches!(self.loading, Loading::Requested) && meta.last.index >= self.raft.base().index {
            if !self.has_room_for_both_states() {
                self.make_room(now);
            }
            let machine = self.machine.blank();
            self.loading = Loading::Reading(Reading { meta, reader, machine }.into());
            self.read_slice(now);
        }
    }

    /// Whether the old and the new state fit in memory together. The new one is estimated at twice the
    /// snapshot's size, because small items take up to twice as much space in memory.
    fn has_room_for_both_states(&self) -> bool {
        let Memory { used_bytes, limit_bytes } = self.service.memory(&self.machine);
        let new_bytes = 2 * self.snapshot_progress.last_bytes();
        self.applied == EntryId::ZERO || used_bytes + new_bytes <= limit_bytes
    }
}
