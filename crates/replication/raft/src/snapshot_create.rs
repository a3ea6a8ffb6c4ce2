//! Takes a snapshot of the local state, one slice at a time. At most one disk write is in flight.
//! While memory is short, entries are applied only as fast as the snapshot advances.

use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{
    Histogram, LogIndex, Output, Progress, RaftService, SnapshotInput, SnapshotMeta,
    SnapshotOutput, SnapshotPace, Snapshottable, Time, WireFormat,
};

use crate::{Limits, Replica};

const POLL_EVERY: Duration = Duration::from_millis(5);

/// The progress of the local snapshot, and the counters that trigger the next one.
#[derive(Debug)]
pub(crate) struct SnapshotProgress {
    stage: Stage,
    /// Bytes applied since the last snapshot.
    log_bytes: u64,
    /// Entries applied since the last snapshot.
    log_entries: u64,
    /// Size of the last snapshot.
    last_bytes: u64,
    /// Whether a snapshot was explicitly requested. If so, it is taken regardless of the log's
    /// length.
    wanted: bool,
    /// Whether the state of the snapshot in progress has been discarded.
    is_abandoned: bool,
    /// The pacing state of the most recent snapshot.
    pace: Option<SnapshotPace>,
    /// What the checkpoint in progress covers.
    meta: SnapshotMeta,
    /// When the last snapshot began.
    began_at: Time,
    /// How long each finished snapshot has taken.
    durations: Box<Histogram>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// No snapshot is in progress.
    Idle,
    /// A checkpoint's pages are being synced.
    Syncing { poll_at: Time },
    /// The next slice is ready to be written at this offset.
    Slice { offset: u64 },
    /// A chunk that ends at `end` is being written.
    Writing { end: u64, done: bool },
    /// The file is being synced and renamed.
    Finishing,
}

impl SnapshotProgress {
    pub(crate) fn new(last_bytes: u64) -> Self {
        let (log_bytes, log_entries, wanted, is_abandoned, durations) = Default::default();
        let stage = Stage::Idle;
        let meta = SnapshotMeta::default();
        Self {
            stage,
            meta,
            log_bytes,
            log_entries,
            last_bytes,
            wanted,
            is_abandoned,
            pace: None,
            began_at: Time::ZERO,
            durations,
        }
    }

    /// The size of the newest snapshot.
    pub(crate) fn last_bytes(&self) -> u64 {
        self.last_bytes
    }

    /// The length of the snapshot so far, while the state machine keeps old values for it.
    fn written(&self) -> Option<u64> {
        match self.stage {
            Stage::Slice { offset: end } | Stage::Writing { end, done: false } => Some(end),
            Stage::Idle
            | Stage::Syncing { .. }
            | Stage::Writing { done: true, .. }
            | Stage::Finishing => None,
        }
    }

    /// Counts an applied entry.
    pub(crate) fn count_applied(&mut self, bytes: u64) {
        self.log_bytes += bytes;
        self.log_entries += 1;
    }

    /// Requests a snapshot as soon as possible.
    pub(crate) fn want(&mut self) {
        self.wanted = true;
    }

    /// Requests a snapshot, provided that taking one would free part of the log.
    pub(crate) fn want_for_room(&mut self) {
        self.wanted |= self.log_entries > 0;
    }

    /// Abandons the current snapshot after the state has been replaced.
    pub(crate) fn forget(&mut self) {
        self.stage = Stage::Idle;
        self.log_bytes = 0;
        self.log_entries = 0;
    }

    /// Takes no snapshot until the next one is due by the log's growth.
    pub(crate) fn postpone(&mut self) {
        self.log_bytes = 0;
        self.log_entries = 0;
        self.wanted = false;
        self.is_abandoned = !matches!(self.stage, Stage::Idle | Stage::Finishing);
    }

    /// Whether no snapshot is in progress.
    pub(crate) fn is_idle(&self) -> bool {
        self.stage == Stage::Idle
    }

    /// When to ask whether a checkpoint's pages are durable.
    pub(crate) fn deadline(&self) -> Option<Time> {
        if let Stage::Syncing { poll_at } = self.stage { Some(poll_at) } else { None }
    }

    /// Whether the next slice is due.
    pub(crate) fn has_work(&self) -> bool {
        matches!(self.stage, Stage::Slice { .. })
    }

    /// Whether a disk operation on the file is pending.
    fn is_busy(&self) -> bool {
        matches!(self.stage, Stage::Syncing { .. } | Stage::Writing { .. } | Stage::Finishing)
    }

    fn is_due(&self, limits: &Limits) -> bool {
        let long = self.log_bytes > limits.snapshot_log_bytes.max(self.last_bytes);
        self.stage == Stage::Idle
            && (self.wanted || long || self.log_entries >= limits.snapshot_entries)
    }
}

impl<S: RaftService> Replica<S> {
    /// How long each of this replica's own snapshots has taken, from its start until it was durable.
    pub fn snapshot_durations(&self) -> &Histogram {
        &self.snapshot_progress.durations
    }

    /// Starts a snapshot if one is due and none is being sent or received. By default, a snapshot
    /// is due once the log has grown by 64 MiB or by the size of the last snapshot, whichever is
    /// larger.
    pub(crate) fn maybe_take_snapshot(&mut self, now: Time, out: &mut Vec<Output<Self>>) {
        let is_due = match self.recovery {
            None => self.snapshot_progress.is_due(&self.raft.config.limits) || self.holds_back(),
            Some(_) => self.must_snapshot_while_stuck(),
        };
        if is_due
            && self.has_state()
            && !self.raft.is_receiving_snapshot()
            && !self.is_waiting_for_transfer(now)
        {
            self.snapshot_progress.began_at = now;
            self.snapshot_progress.wanted = false;
            self.snapshot_progress.is_abandoned = false;
            self.snapshot_progress.log_bytes = 0;
            self.snapshot_progress.log_entries = 0;
            let membership = self.raft.memberships.at(self.applied.index).to_bytes();
            let meta = SnapshotMeta { last: self.applied, membership };
            match self.disk_state().is_some_and(|state| state.takes_checkpoints()) {
                true => self.begin_checkpoint(now, meta),
                false => self.begin_snapshot(now, meta, out),
            }
        }
    }

    fn begin_snapshot(&mut self, now: Time, meta: SnapshotMeta, out: &mut Vec<Output<Self>>) {
        if self.contain(now, None, |replica| replica.machine.begin_snapshot()).is_some() {
            out.push(Output::Snapshot(SnapshotOutput::Begin { meta }));
            self.snapshot_progress.stage = Stage::Slice { offset: 0 };
            let memory = self.service.memory(&self.machine);
            let pace = SnapshotPace::begin(memory, self.machine.snapshot_bytes_estimate());
            self.snapshot_progress.pace = Some(pace);
        }
    }

    fn begin_checkpoint(&mut self, now: Time, meta: SnapshotMeta) {
        let begun = self.contain(now, None, |it| it.disk_state()?.begin_checkpoint().ok());
        let Some(checkpoint) = begun.flatten() else { return self.give_up_for_room() };
        self.checkpoints.pending = Some(checkpoint);
        self.snapshot_progress.meta = meta;
        self.snapshot_progress.stage = Stage::Syncing { poll_at: now + POLL_EVERY };
        self.raft.snapshot_file_busy = true;
    }

    /// Writes a checkpoint's manifest once its pages are durable.
    pub(crate) fn poll_checkpoint(&mut self, now: Time, out: &mut Vec<Output<Self>>) {
        let progress = &mut self.snapshot_progress;
        let is_due = progress.deadline().is_some_and(|at| at <= now);
        if !is_due {
            return;
        }
        let Some(checkpoint) = &mut self.checkpoints.pending else { return };
        match checkpoint.poll() {
            Ok(None) => progress.stage = Stage::Syncing { poll_at: now + POLL_EVERY },
            // The replica has failed meanwhile, perhaps on a damaged page that only this checkpoint still
            // needs.
            Ok(Some(_)) if progress.is_abandoned => self.abandon_snapshot(),
            Ok(Some(bytes)) => {
                progress.stage = Stage::Writing { end: bytes.len() as u64, done: true };
                out.push(Output::Snapshot(SnapshotOutput::Begin { meta: progress.meta.clone() }));
                out.push(Output::Snapshot(SnapshotOutput::Write { offset: 0, bytes }));
            }
            Err(error) => {
                self.abandon_snapshot();
                self.fail(now, None, Box::new(format!("a checkpoint cannot be synced: {error}")));
            }
        }
    }

    /// Tries again when the next regular snapshot is due, because disk space may have been freed by then.
    fn give_up_for_room(&mut self) {
        self.abandon_snapshot();
        self.raft.compaction_requested = LogIndex::ZERO;
        self.raft.compaction_urgent = LogIndex::ZERO;
    }

    /// If the next entry must wait for the snapshot in progress, returns the latest time at which the wait
    /// ends.
    #[inline]
    pub(crate) fn waits_for_snapshot(&mut self, now: Time) -> Option<Time> {
        let written = self.snapshot_progress.written()?;
        let memory = self.service.memory(&self.machine);
        self.snapshot_progress.pace.as_mut()?.holds_until(now, memory, written)
    }

    /// Gives up the snapshot in progress, and frees the old values that it keeps.
    fn abandon_snapshot(&mut self) {
        if self.snapshot_progress.written().is_some() {
            self.machine.cancel_snapshot();
        }
        self.checkpoints.pending = None;
        self.snapshot_progress.stage = Stage::Idle;
    }

    /// Whether a transfer postpones the next snapshot. It does unless the disk needs the space.
    fn is_waiting_for_transfer(&self, now: Time) -> bool {
        let raft = &self.raft;
        raft.as_leader().is_some_and(|leader| leader.is_sending_snapshot(&raft.config, now))
            && raft.compaction_urgent <= raft.snapshot_index().unwrap_or_default()
    }

    /// Whether a new snapshot is needed to release the entries that the storage layer wants to
    /// free.
    fn holds_back(&self) -> bool {
        let through = self.raft.compaction_requested;
        self.snapshot_progress.stage == Stage::Idle
            && self.applied.index >= through
            && self.raft.snapshot_index().unwrap_or_default() < through
    }

    /// Whether a replica that is stuck must save its last good state, because the log needs room.
    /// Until then it keeps its snapshot, from which a corrected build can replay more.
    fn must_snapshot_while_stuck(&self) -> bool {
        let saved = self.raft.snapshot_index().unwrap_or_default();
        self.has_last_good_state()
            && self.snapshot_progress.is_idle()
            && saved < self.raft.compaction_requested.min(self.applied.index)
    }

    /// Writes the next slice if one is due.
    pub(crate) fn write_snapshot_slice(&mut self, now: Time, out: &mut Vec<Output<Self>>) {
        if self.snapshot_progress.is_abandoned && self.snapshot_progress.has_work() {
            self.snapshot_progress.stage = Stage::Idle;
        }
        if self.raft.is_receiving_snapshot() {
            // Abandon the local snapshot, because the one from the leader has replaced it.
            self.abandon_snapshot();
        }
        if let Stage::Slice { offset } = self.snapshot_progress.stage {
            let mut bytes = Vec::new();
            let piece = self.raft.config.limits.snapshot_piece_bytes;
            let progress =
                self.contain(now, None, |it| it.machine.snapshot_slice(piece, &mut bytes));
            let Some(progress) = progress else { return };
            let done = progress == Progress::Done;
            let end = offset + bytes.len() as u64;
            self.snapshot_progress.stage = Stage::Writing { end, done };
            out.push(Output::Snapshot(SnapshotOutput::Write { offset, bytes: Bytes::from(bytes) }));
        }
        self.raft.snapshot_file_busy = self.snapshot_progress.is_busy();
    }

    /// Handles a completed disk operation on the local snapshot. The Raft core receives the same
    /// event, and compacts the log once the snapshot is durable.
    pub(crate) fn handle_own_snapshot(
        &mut self,
        now: Time,
        event: &SnapshotInput,
        out: &mut Vec<Output<Self>>,
    ) {
        match (event, self.snapshot_progress.stage) {
            (SnapshotInput::Written { end: written }, Stage::Writing { end, done })
                if *written == end =>
            {
                self.snapshot_progress.stage =
                    if done { Stage::Finishing } else { Stage::Slice { offset: end } };
                if done {
                    out.push(Output::Snapshot(SnapshotOutput::Finish));
                }
            }
            (SnapshotInput::Cancelled { .. }, Stage::Syncing { .. }) => {}
            (SnapshotInput::Cancelled { .. }, _) => self.give_up_for_room(),
            (SnapshotInput::Finished { bytes, .. }, stage) => {
                self.snapshot_progress.last_bytes = *bytes;
                let checkpoint = self.checkpoints.pending.take_if(|_| stage == Stage::Finishing);
                self.checkpoints.set_newest(checkpoint);
                if stage == Stage::Finishing {
                    let took = now.since(self.snapshot_progress.began_at);
                    self.snapshot_progress.durations.add(took);
                    self.snapshot_progress.stage = Stage::Idle;
                }
            }
            _ => {}
        }
        self.raft.snapshot_file_busy = self.snapshot_progress.is_busy();
    }
}
