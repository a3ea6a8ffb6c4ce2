//! The snapshots of a state machine that keeps its state on disk ([`DiskState`]).
//!
//! ```text
//!   changed pages ──synced──▶ manifest in the snapshot file ──durable──▶ old pages and entries are freed
//! ```
//!
//! Invariant: a manifest never leaves its node. Raft's reads of the snapshot file are answered from an
//! export of the checkpoint, so the receiver gets a whole snapshot.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Read};
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{
    Checkpoint, DiskState, Export, Input, NodeId, RaftService, SnapshotInput, SnapshotMeta,
    Snapshottable, Time, WireFormat,
};

use crate::{Limits, Replica};

/// An export is dropped if no chunk has been requested for this long.
const EXPORT_IDLE_MAX: Duration = Duration::from_secs(60);
/// A state above this size costs more to send than all the log that storage lets a group keep, so such a
/// group keeps its log after a snapshot.
const LARGE_STATE_BYTES: u64 = 64 << 20;

/// What the newest snapshot file holds.
#[derive(Default)]
enum Newest {
    /// There is none, or it has not been loaded yet.
    #[default]
    Unknown,
    Whole,
    Manifest(Box<dyn Checkpoint>),
}

#[derive(Default)]
pub(crate) struct Checkpoints {
    newest: Newest,
    /// The checkpoint that is being taken.
    pub(crate) pending: Option<Box<dyn Checkpoint>>,
    transfers: BTreeMap<NodeId, Transfer>,
}

/// An export for one receiver.
struct Transfer {
    export: Export,
    /// The most recent chunks with their offsets, kept for retransmission.
    recent: VecDeque<(u64, Bytes)>,
    end: u64,
    /// The byte at `end`. Reading it ahead tells which chunk is the last.
    next_byte: Option<u8>,
    /// The offset that Raft waits for, and when it last asked.
    wanted: Option<u64>,
    asked_at: Time,
}

impl Transfer {
    fn new(export: Export) -> Self {
        let recent = VecDeque::new();
        Self { export, recent, end: 0, next_byte: None, wanted: None, asked_at: Time::ZERO }
    }

    fn has_passed(&self, offset: u64) -> bool {
        self.recent.front().is_some_and(|(start, _)| offset < *start)
    }

    fn has_ended(&self) -> bool {
        self.end > 0 && self.next_byte.is_none()
    }

    /// The chunk at an offset. If the offset is ahead of the export, returns the export's next chunk instead,
    /// so that no step reads for long. Raft then asks again.
    fn chunk(&mut self, offset: u64, limits: &Limits) -> io::Result<Option<(u64, Bytes)>> {
        if offset >= self.end {
            return (!self.has_ended()).then(|| self.read_next(limits)).transpose();
        }
        let known = self.recent.iter().rfind(|(start, _)| *start <= offset);
        Ok(known.map(|(start, bytes)| (offset, bytes.slice((offset - start) as usize..))))
    }

    fn read_next(&mut self, limits: &Limits) -> io::Result<(u64, Bytes)> {
        let length = limits.snapshot_piece_bytes.max(1);
        let mut bytes = Vec::with_capacity(length + 1);
        bytes.extend(self.next_byte);
        (&mut self.export).take((length + 1 - bytes.len()) as u64).read_to_end(&mut bytes)?;
        self.next_byte = if bytes.len() > length { bytes.pop() } else { None };
        let chunk = (self.end, Bytes::from(bytes));
        self.end += chunk.1.len() as u64;
        if self.recent.len() > limits.window_bytes / length + 1 {
            self.recent.pop_front();
        }
        self.recent.push_back(chunk.clone());
        Ok(chunk)
    }
}

impl Checkpoints {
    /// When the next chunk should be exported.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.transfers.values().filter_map(|it| it.wanted.map(|_| it.asked_at.next())).min()
    }

    /// Notes that the newest snapshot file holds this checkpoint, or else a whole snapshot.
    pub(crate) fn set_newest(&mut self, checkpoint: Option<Box<dyn Checkpoint>>) {
        self.transfers.clear();
        self.newest = checkpoint.map_or(Newest::Whole, Newest::Manifest);
        if let Newest::Manifest(checkpoint) = &self.newest {
            checkpoint.publish();
        }
    }
}

impl<S: RaftService> Replica<S> {
    /// Starts an export of the current state, if the machine supports that. The replica must have no
    /// outage.
    pub fn export(&self) -> Option<(SnapshotMeta, Export)> {
        let export = self.machine.export()?;
        let index = self.applied.index.max(self.raft.base().index);
        let membership = self.raft.memberships.at(index).to_bytes();
        Some((SnapshotMeta { last: self.applied, membership }, export))
    }

    pub(crate) fn disk_state(&mut self) -> Option<&mut dyn DiskState> {
        self.machine.on_disk()
    }

    pub(crate) fn is_blocked_by_disk(&mut self) -> bool {
        self.disk_state().is_some_and(|state| state.is_blocked())
    }

    /// Runs the maintenance of a state on disk. It is called about once a second.
    pub(crate) fn maintain_disk_state(&mut self, now: Time) {
        if self.disk_state().is_none() || !self.is_between_entries() {
            return;
        }
        self.checkpoints.transfers.retain(|_, it| now < it.asked_at + EXPORT_IDLE_MAX);
        self.contain(now, None, |it| it.disk_state().map(DiskState::maintain));
        if self.is_blocked_by_disk() {
            self.hand_over(now);
        }
        let is_large = self.machine.snapshot_bytes_estimate() > LARGE_STATE_BYTES;
        let Some(state) = self.machine.on_disk().filter(|it| it.takes_checkpoints()) else {
            return;
        };
        self.raft.keeps_log = is_large;
        let is_due = state.wants_checkpoint() || matches!(self.checkpoints.newest, Newest::Whole);
        let is_current = self.raft.snapshot_index() <= Some(self.applied.index);
        if is_due && is_current && self.snapshot_progress.is_idle() {
            self.snapshot_progress.want();
        }
        self.hand_over_if(now, |it, voter| it.service.should_hand_over_to(voter, &it.machine));
    }

    /// Whether the snapshot file can be sent as it is. It cannot while a checkpoint is pending, because one
    /// of the same index would replace the file with a manifest.
    pub(crate) fn may_send_snapshot_file(&mut self) -> bool {
        let Checkpoints { newest, pending, .. } = &self.checkpoints;
        matches!((newest, pending), (Newest::Whole, None)) || self.disk_state().is_none()
    }

    /// Answers a read of the snapshot file from an export instead. If no checkpoint is loaded, the read is
    /// dropped, and Raft retries it.
    pub(crate) fn request_export(&mut self, now: Time, to: NodeId, offset: u64) {
        let Checkpoints { newest: Newest::Manifest(checkpoint), transfers, .. } =
            &mut self.checkpoints
        else {
            return;
        };
        let usable = transfers.remove(&to).filter(|transfer| !transfer.has_passed(offset));
        let transfer = usable.unwrap_or_else(|| Transfer::new(checkpoint.export()));
        transfers.insert(to, Transfer { wanted: Some(offset), asked_at: now, ..transfer });
    }

    /// Gives Raft a chunk that it has asked for.
    pub(crate) fn export_chunk(&mut self, now: Time) {
        let mut due = self.checkpoints.transfers.iter_mut().filter(|(_, it)| it.asked_at < now);
        let next = due.find_map(|(to, it)| Some((*to, it.wanted.take()?, it)));
        let Some(((to, offset, transfer), meta)) = next.zip(self.raft.snapshot.as_ref()) else {
            return;
        };
        match transfer.chunk(offset, &self.raft.config.limits) {
            Ok(Some((offset, bytes))) => {
                let last = transfer.has_ended() && offset + bytes.len() as u64 == transfer.end;
                let piece = SnapshotInput::Piece { meta: meta.clone(), offset, bytes, last, to };
                self.raft_step(now, Input::Snapshot(piece));
            }
            Ok(None) => {}
            Err(error) => {
                self.checkpoints.transfers.clear();
                self.checkpoints.newest = Newest::Unknown;
                self.fail(now, None, Box::new(error.to_string()));
            }
        }
    }
}
