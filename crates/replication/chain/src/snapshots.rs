//! Takes snapshots so that the log can be compacted, and rebuilds the state after a restart or a
//! copy. The state is rebuilt from the newest snapshot, and from the entries that recovery left on
//! the disk. Those are replayed a few at a time, once they are known to be committed.

use std::io::Read;
use std::time::Duration;

use quorate_contracts::{
    ChainService, Entry, EntryId, Output, Progress, ServiceInput, SnapshotInput, SnapshotMeta,
    SnapshotOutput, Snapshottable, StateMachine, Time,
};

use crate::Replica;
use crate::proposing::proposal;

/// The number of bytes loaded per step. Loading is split into steps so that the replica can keep
/// handling messages.
const LOAD_BYTES: usize = 1 << 20;
/// The pause after a snapshot that did not fit on the disk.
const SNAPSHOT_AGAIN: Duration = Duration::from_secs(2);

pub(crate) struct Files<M> {
    /// The last entry in the newest snapshot.
    newest: Option<EntryId>,
    /// Whether a snapshot was explicitly requested, in which case it is taken regardless of the
    /// log's size.
    wanted: bool,
    /// If set, no automatic snapshot begins before this time.
    paused_until: Option<Time>,
    /// The last entry and the progress of the snapshot that is being written, if any.
    taking: Option<(EntryId, Progress)>,
    /// The length of that snapshot so far.
    written: u64,
    loading: Loading<M>,
    /// While the log is being replayed, the next entries from the disk.
    replay: Option<Vec<Entry>>,
    /// Whether a disk operation on a received snapshot is pending. The operation may belong to a
    /// transfer that has since been abandoned.
    pub(crate) receiving: bool,
}

/// The stages of loading a snapshot.
enum Loading<M> {
    No,
    Wanted,
    Asked,
    Reading { last: EntryId, machine: M, reader: Box<dyn Read> },
}

impl<M> Files<M> {
    pub(crate) fn recover(newest: Option<EntryId>) -> Self {
        Self {
            newest,
            wanted: false,
            paused_until: None,
            taking: None,
            written: 0,
            loading: newest.map_or(Loading::No, |_| Loading::Wanted),
            replay: None,
            receiving: false,
        }
    }

    /// Whether the state machine may be read and modified.
    pub(crate) fn is_usable(&self) -> bool {
        matches!(self.loading, Loading::No) && self.replay.is_none()
    }

    /// Whether the newest snapshot has been loaded, and no copy is about to replace it.
    pub(crate) fn is_loaded(&self) -> bool {
        matches!(self.loading, Loading::No) && !self.receiving
    }

    /// Whether the next wake-up continues to rebuild the state.
    pub(crate) fn is_loading(&self) -> bool {
        match self.loading {
            Loading::Wanted | Loading::Reading { .. } => true,
            Loading::Asked => false,
            Loading::No => self.replay.as_ref().is_some_and(|entries| !entries.is_empty()),
        }
    }

    /// Whether a piece of a copy can be written. Only one snapshot file can be written at a time,
    /// and the completion of another operation would be mistaken for progress of the copy.
    pub(crate) fn may_receive(&self) -> bool {
        let is_opening = matches!(self.loading, Loading::Wanted | Loading::Asked);
        !self.is_taking() && !self.receiving && !is_opening
    }

    pub(crate) fn is_taking(&self) -> bool {
        self.taking.is_some()
    }

    /// The length of the snapshot so far, while the state machine keeps old values for it.
    pub(crate) fn frozen_at(&self) -> Option<u64> {
        matches!(self.taking, Some((_, Progress::More))).then_some(self.written)
    }

    pub(crate) fn newest(&self) -> Option<EntryId> {
        self.newest
    }

    pub(crate) fn want(&mut self) {
        self.wanted = true;
    }

    pub(crate) fn queue_for_replay(&mut self, entries: Vec<Entry>) {
        if let Some(queued) = &mut self.replay {
            *queued = entries;
        }
    }
}

impl<S: ChainService> Replica<S> {
    /// Does the work on snapshots, copies and the log's files that is due at the end of a step.
    pub(crate) fn maintain_files(&mut self, now: Time, out: &mut Vec<Output<Self>>) {
        self.files.paused_until.take_if(|until| *until <= now);
        self.follow_when_ready(out);
        self.begin_copy(now, out);
        self.take_snapshot(out);
        self.compact_log(now, out);
        self.release_entries();
        let is_idle = self.files.replay.as_ref().is_some_and(Vec::is_empty);
        if is_idle && self.applied.index < self.commit {
            self.read_after(self.applied.index, out);
        }
    }

    /// The size of the log that triggers a snapshot.
    pub(crate) fn snapshot_due_bytes(&self) -> usize {
        let estimate = self.machine.snapshot_bytes_estimate();
        self.config.snapshot_log_bytes.max(usize::try_from(estimate).unwrap_or(usize::MAX))
    }

    /// Whether a snapshot should begin. Automatic snapshots are suspended while a newcomer is
    /// joining, so that they do not delay its copy.
    pub(crate) fn is_snapshot_due(&self) -> bool {
        let is_paused = self.newcomer().is_some() || self.files.paused_until.is_some();
        let is_long = self.log.bytes() >= self.snapshot_due_bytes();
        let is_due =
            self.files.wanted || (!is_paused && (is_long || self.machine.wants_snapshot()));
        let is_free = self.files.is_usable()
            && self.files.taking.is_none()
            && !self.copy_stream.is_frozen()
            && self.accepts_entries();
        let is_covered = self.applied == self.files.newest.unwrap_or_default();
        is_due && is_free && (!is_covered || self.files.wanted)
    }

    /// Starts a snapshot if one is due.
    fn take_snapshot(&mut self, out: &mut Vec<Output<Self>>) {
        if !self.is_state_committed() || !self.is_snapshot_due() {
            return;
        }
        self.files.wanted = false;
        self.files.taking = Some((self.applied, Progress::More));
        self.freeze();
        let meta = SnapshotMeta { last: self.applied, ..SnapshotMeta::default() };
        out.push(Output::Snapshot(SnapshotOutput::Begin { meta }));
        self.write_slice(0, out);
    }

    /// Removes the entries that the newest snapshot covers, once no other replica may need them.
    fn compact_log(&mut self, now: Time, out: &mut Vec<Output<Self>>) {
        if let Some(newest) = self.files.newest
            && newest.index > self.log.outline().base.index
            && self.accepts_entries()
            && !self.keeps_covered_entries(now)
        {
            let (mark, record) = self.log.cut(now, newest);
            out.push(Output::Persist { mark, record });
        }
    }

    fn write_slice(&mut self, offset: u64, out: &mut Vec<Output<Self>>) {
        let Some((_, progress)) = &mut self.files.taking else { return };
        if *progress == Progress::Done {
            return out.push(Output::Snapshot(SnapshotOutput::Finish));
        }
        self.files.written = offset;
        let mut bytes = Vec::new();
        *progress = self.machine.snapshot_slice(self.config.piece_bytes, &mut bytes);
        out.push(Output::Snapshot(SnapshotOutput::Write { offset, bytes: bytes.into() }));
    }

    pub(crate) fn handle_snapshot(
        &mut self,
        now: Time,
        event: SnapshotInput,
        out: &mut Vec<Output<Self>>,
    ) {
        self.files.receiving &= matches!(event, SnapshotInput::Loaded { .. });
        match event {
            SnapshotInput::Written { end } if self.files.is_taking() => self.write_slice(end, out),
            SnapshotInput::Written { end } => self.piece_written(end, out),
            SnapshotInput::Finished { meta, .. } => self.finished(now, meta.last, out),
            SnapshotInput::Cancelled { .. } if self.files.is_taking() => {
                self.files.taking = None;
                self.files.paused_until = Some(now + SNAPSHOT_AGAIN);
                self.machine.cancel_snapshot();
            }
            SnapshotInput::Cancelled { .. } => self.copy_failed(now),
            SnapshotInput::Piece { .. } => unreachable!("a copy is not read from a file"),
            SnapshotInput::Loaded { meta, reader } => {
                if matches!(self.files.loading, Loading::Asked) {
                    let machine = self.machine.blank();
                    self.files.loading = Loading::Reading { last: meta.last, machine, reader };
                }
            }
        }
    }

    fn finished(&mut self, now: Time, last: EntryId, out: &mut Vec<Output<Self>>) {
        self.files.newest = Some(last);
        if self.files.taking.take().is_some() {
            return self.log.cover(last);
        }
        // The copy has replaced the replica's own snapshot, even if its transfer was abandoned.
        // Free the old state first, so that memory never holds two states.
        self.machine = self.machine.blank();
        self.digests.restored(now, last);
        self.files.loading = Loading::Wanted;
        self.files.replay = None;
        self.copied(now, last, out);
        self.serve(now, ServiceInput::Restored);
    }

    /// Suspends the state machine until the entries that are only on disk have been applied. The
    /// caller must know that the chain has this replica's whole log.
    pub(crate) fn begin_replay(&mut self, now: Time) {
        let was_usable = self.files.is_usable();
        self.files.replay = (self.applied.index < self.log.base().index).then(Vec::new);
        if was_usable != self.files.is_usable() {
            self.announce_state(now);
        }
    }

    /// Continues to rebuild the state.
    pub(crate) fn load_more(&mut self, now: Time, out: &mut Vec<Output<Self>>) {
        match &mut self.files.loading {
            Loading::No => self.replay_more(now),
            Loading::Asked => {}
            Loading::Wanted => {
                self.files.loading = Loading::Asked;
                out.push(Output::Snapshot(SnapshotOutput::Load));
            }
            Loading::Reading { last, machine, reader } => {
                let progress = machine.restore_slice(reader, LOAD_BYTES);
                let progress = progress
                    .unwrap_or_else(|error| panic!("snapshot {last} cannot be read: {error}"));
                if progress == Progress::Done {
                    std::mem::swap(&mut self.machine, machine);
                    self.files.loading = Loading::No;
                    self.announce_state(now);
                }
            }
        }
    }

    fn replay_more(&mut self, now: Time) {
        let Some(entries) = self.files.replay.as_mut().map(std::mem::take) else { return };
        let through = self.commit.min(self.log.base().index);
        for entry in entries.iter().take_while(|entry| entry.id.index <= through) {
            self.machine.apply(entry.id.index, proposal(entry).command(), &mut Vec::new());
            self.log.count_replayed(entry);
            self.applied = entry.id;
            self.executed = entry.id;
        }
        if self.applied == self.log.base() {
            self.files.replay = None;
            self.announce_state(now);
        }
    }

    /// Tells the service that the state was replaced, without `Applied` inputs for the entries in between.
    fn announce_state(&mut self, now: Time) {
        self.serve(now, ServiceInput::Restored);
        self.announce_head(now);
    }
}
