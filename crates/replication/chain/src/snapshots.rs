//! Takes snapshots so that the log can be compacted. Also sends snapshots to joining replicas, and
//! loads them after a restart or a state transfer.

use std::io::Read;

use quorate_contracts::{
    EntryId, NodeId, Output, Progress, Service, SnapshotInput, SnapshotMeta, SnapshotOutput,
    StateMachine, Time,
};

use crate::{Body, Replica};

/// The number of bytes loaded per step. Loading is split into steps so that the replica can keep
/// handling messages.
const LOAD_BYTES: usize = 1 << 20;

pub(crate) struct Files<M> {
    /// The last entry in the newest snapshot.
    newest: Option<EntryId>,
    /// Whether a snapshot was explicitly requested, in which case it is taken regardless of the
    /// log's size.
    wanted: bool,
    /// The last entry and the progress of the snapshot that is being written, if any.
    taking: Option<(EntryId, Progress)>,
    loading: Loading<M>,
    /// Whether a snapshot piece is being read from disk for a newcomer.
    reading: bool,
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
        let loading = newest.map_or(Loading::No, |_| Loading::Wanted);
        Self { newest, wanted: false, taking: None, loading, reading: false, receiving: false }
    }

    /// Whether the state machine may be read and modified.
    pub(crate) fn is_usable(&self) -> bool {
        matches!(self.loading, Loading::No)
    }

    /// Whether the next wake-up continues loading a snapshot.
    pub(crate) fn is_loading(&self) -> bool {
        matches!(self.loading, Loading::Wanted | Loading::Reading { .. })
    }

    pub(crate) fn is_taking(&self) -> bool {
        self.taking.is_some()
    }

    pub(crate) fn newest(&self) -> Option<EntryId> {
        self.newest
    }

    pub(crate) fn want(&mut self) {
        self.wanted = true;
    }
}

impl<S: Service> Replica<S> {
    /// Whether a snapshot should begin. Automatic snapshots are suspended while a newcomer is
    /// joining, so that the log keeps the entries that the newcomer needs.
    pub(crate) fn is_snapshot_due(&self) -> bool {
        let joins = self.successor.as_ref().is_some_and(|link| link.joins);
        let estimate = self.machine.snapshot_bytes_estimate();
        let due =
            self.config.snapshot_log_bytes.max(usize::try_from(estimate).unwrap_or(usize::MAX));
        let is_due = self.files.wanted
            || (!joins && (self.log.bytes() >= due || self.machine.wants_snapshot()));
        let is_free =
            self.files.is_usable() && self.files.taking.is_none() && self.accepts_entries();
        let is_covered = self.applied == self.files.newest.unwrap_or_default();
        is_due && is_free && (!is_covered || self.files.wanted)
    }

    /// Starts a snapshot if one is due.
    pub(crate) fn take_snapshot(&mut self, out: &mut Vec<Output<Self>>) {
        if !self.is_state_committed() || !self.is_snapshot_due() {
            return;
        }
        self.files.wanted = false;
        self.files.taking = Some((self.applied, Progress::More));
        self.machine.begin_snapshot();
        let meta = SnapshotMeta { last: self.applied, ..SnapshotMeta::default() };
        out.push(Output::Snapshot(SnapshotOutput::Begin { meta }));
        self.write_slice(0, out);
    }

    /// Evicts applied entries from memory, unless a newcomer is joining. All full members already
    /// have these entries.
    pub(crate) fn release_entries(&mut self) {
        if self.successor.as_ref().is_none_or(|link| !link.joins) {
            self.log.release(self.applied.index, self.config.kept_bytes);
        }
    }

    fn write_slice(&mut self, offset: u64, out: &mut Vec<Output<Self>>) {
        let Some((_, progress)) = &mut self.files.taking else { return };
        if *progress == Progress::Done {
            return out.push(Output::Snapshot(SnapshotOutput::Finish));
        }
        let mut bytes = Vec::new();
        *progress = self.machine.snapshot_slice(self.config.piece_bytes, &mut bytes);
        out.push(Output::Snapshot(SnapshotOutput::Write { offset, bytes: bytes.into() }));
    }

    pub(crate) fn snapshot_news(
        &mut self,
        now: Time,
        news: SnapshotInput,
        out: &mut Vec<Output<Self>>,
    ) {
        self.files.receiving &=
            matches!(news, SnapshotInput::Piece { .. } | SnapshotInput::Loaded { .. });
        match news {
            SnapshotInput::Written { end } if self.files.is_taking() => self.write_slice(end, out),
            SnapshotInput::Written { end } => self.piece_written(end, out),
            SnapshotInput::Finished { meta, .. } => self.finished(now, meta.last, out),
            SnapshotInput::Cancelled { .. } => {
                self.files.taking = None;
                self.copy_failed(now);
            }
            SnapshotInput::Piece { meta, offset, bytes, last, to } => {
                self.files.reading = false;
                self.send(to, Body::Piece { copy: meta.last, offset, bytes, last }, out);
            }
            SnapshotInput::Loaded { meta, reader } => {
                if matches!(self.files.loading, Loading::Asked) {
                    let machine = self.machine.blank();
                    self.files.loading = Loading::Reading { last: meta.last, machine, reader };
                }
            }
        }
    }

    /// Reads a piece for a newcomer. Repeated requests are ignored while a read is pending.
    pub(crate) fn read_piece(&mut self, offset: u64, to: NodeId, out: &mut Vec<Output<Self>>) {
        if !std::mem::replace(&mut self.files.reading, true) {
            let bytes_max = self.config.piece_bytes;
            out.push(Output::Snapshot(SnapshotOutput::Read { offset, bytes_max, to }));
        }
    }

    fn finished(&mut self, now: Time, last: EntryId, out: &mut Vec<Output<Self>>) {
        self.files.newest = Some(last);
        if self.files.taking.take().is_some() {
            let (mark, record) = self.log.cut(now, last);
            out.push(Output::Persist { mark, record });
        } else if self.is_copy(last) {
            self.files.loading = Loading::Wanted;
        }
    }

    /// Continues loading the newest snapshot.
    pub(crate) fn load_more(&mut self, now: Time, out: &mut Vec<Output<Self>>) {
        match &mut self.files.loading {
            Loading::No | Loading::Asked => {}
            Loading::Wanted => {
                self.files.loading = Loading::Asked;
                out.push(Output::Snapshot(SnapshotOutput::Load));
            }
            Loading::Reading { last, machine, reader } => {
                let progress = machine.restore_slice(reader, LOAD_BYTES);
                let progress = progress
                    .unwrap_or_else(|error| panic!("snapshot {last} cannot be read: {error}"));
                if progress == Progress::Done {
                    self.loaded(now, out);
                }
            }
        }
    }

    fn loaded(&mut self, now: Time, out: &mut Vec<Output<Self>>) {
        let loading = std::mem::replace(&mut self.files.loading, Loading::No);
        let Loading::Reading { last, machine, .. } = loading else { return };
        self.machine = machine;
        if self.is_copy(last) {
            self.copied(now, last, out);
        } else {
            self.serve(now, quorate_contracts::ServiceInput::Restored);
            self.tell_head(now);
        }
    }
}
