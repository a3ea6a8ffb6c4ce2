//! State transfer to a joining replica (a newcomer). The newcomer copies the tail's snapshot in
//! pieces and then receives the log entries that follow it. The chain keeps accepting writes during
//! the transfer.

use bytes::Bytes;
use quorate_contracts::{
    EntryId, NodeId, Output, Service, ServiceInput, SnapshotMeta, SnapshotOutput, Time,
};

use crate::view_change::ReplicaState;
use crate::{Body, Replica};

/// The progress of a transfer.
#[derive(Debug, Default)]
pub(crate) struct Copying {
    /// The last entry that the snapshot covers.
    copy: Option<EntryId>,
    written: u64,
    /// The end offset of the piece being written, and whether it is the last piece.
    writing: Option<(u64, bool)>,
    /// Whether the whole file has been received and is now being synced or loaded.
    is_whole: bool,
}

impl<S: Service> Replica<S> {
    fn copying(&mut self) -> Option<&mut Copying> {
        match &mut self.replica_state {
            ReplicaState::Copying(copying) => Some(copying),
            _ => None,
        }
    }

    /// Requests the next piece of the snapshot. The request is repeated on every tick.
    pub(crate) fn want_copy(&mut self, out: &mut Vec<Output<Self>>) {
        // The copy must not be older than the local state, or stale reads would go back in time.
        let (tail, at_least) = (self.place.predecessor, self.applied.index);
        let Some(Copying { copy, written, writing: None, is_whole: false }) = self.copying() else {
            return;
        };
        let body = Body::WantCopy { at_least, copy: *copy, offset: *written };
        if let Some(tail) = tail {
            self.send(tail, body, out);
        }
    }

    pub(crate) fn take_piece(
        &mut self,
        from: EntryId,
        (offset, bytes, last): (u64, Bytes, bool),
        out: &mut Vec<Output<Self>>,
    ) {
        // Only one snapshot file can be written at a time, so wait for any local snapshot to
        // finish. Also wait for pending disk operations from an abandoned transfer, because their
        // completion would be mistaken for progress in this transfer.
        let is_busy = self.files.is_taking() || self.files.receiving || !self.files.is_usable();
        let Some(copying) = self.copying().filter(|copying| copying.writing.is_none()) else {
            return;
        };
        let begins = copying.copy != Some(from) && offset == 0;
        if is_busy
            || copying.is_whole
            || (!begins && (copying.copy, copying.written) != (Some(from), offset))
        {
            return;
        }
        if begins {
            *copying = Copying { copy: Some(from), ..Copying::default() };
            let meta = SnapshotMeta { last: from, ..SnapshotMeta::default() };
            out.push(Output::Snapshot(SnapshotOutput::Begin { meta }));
        }
        copying.writing = Some((offset + bytes.len() as u64, last));
        self.files.receiving = true;
        out.push(Output::Snapshot(SnapshotOutput::Write { offset, bytes }));
    }

    /// Continues the transfer after a piece has been written to disk.
    pub(crate) fn piece_written(&mut self, end: u64, out: &mut Vec<Output<Self>>) {
        let Some(copying) = self.copying() else { return };
        let Some((_, last)) = copying.writing.take_if(|(expected, _)| *expected == end) else {
            return;
        };
        copying.written = end;
        copying.is_whole = last;
        if last {
            self.files.receiving = true;
            out.push(Output::Snapshot(SnapshotOutput::Finish));
        }
        self.want_copy(out);
    }

    /// Whether `file` is the snapshot that this replica has just finished receiving.
    pub(crate) fn is_copy(&self, file: EntryId) -> bool {
        let ReplicaState::Copying(Copying { copy, is_whole, .. }) = &self.replica_state else {
            return false;
        };
        *is_whole && *copy == Some(file)
    }

    /// Replaces the log once the received snapshot has been loaded, and starts accepting entries
    /// from the tail.
    pub(crate) fn copied(&mut self, now: Time, base: EntryId, out: &mut Vec<Output<Self>>) {
        let (mark, record) = self.log.replace(now, base);
        out.push(Output::Persist { mark, record });
        self.forget_in_flight();
        (self.applied, self.commit, self.replica_state) =
            (base, base.index, ReplicaState::Following);
        self.executed = base;
        self.serve(now, ServiceInput::Restored);
        self.tell_head(now);
        self.acknowledge(true, out);
    }

    /// Makes this newcomer start over, because the tail has discarded entries that it needs. The
    /// newcomer rejoins in a new epoch, so that its earlier acknowledgements are ignored.
    pub(crate) fn copy_again(&mut self, now: Time, last: quorate_contracts::LogIndex) {
        if self.replica_state.is_following() && self.log.last().index == last {
            self.replica_state = ReplicaState::Outside { join_at: now };
        }
    }

    /// Gives up a transfer that does not fit on the disk, and joins again later. The log may still
    /// have preallocated space, so a retry could keep other replicas from joining forever.
    pub(crate) fn copy_failed(&mut self, now: Time) {
        if self.copying().is_some() {
            self.replica_state = ReplicaState::Outside { join_at: now + self.config.rejoin };
        }
    }

    /// Sends a piece of the newest snapshot to the newcomer. If that snapshot is too old, schedules
    /// a new one instead.
    pub(crate) fn give_copy(
        &mut self,
        to: NodeId,
        at_least: quorate_contracts::LogIndex,
        (copy, offset): (Option<EntryId>, u64),
        out: &mut Vec<Output<Self>>,
    ) {
        if self.successor.as_ref().is_none_or(|link| link.to != to || !link.joins) {
            return;
        }
        if at_least > self.log.last().index {
            return self.send(to, Body::Behind, out);
        }
        let newest = self.files.newest().filter(|last| *last == self.log.base());
        let Some(newest) = newest.filter(|last| last.index >= at_least) else {
            if self.applied.index >= at_least && !self.files.is_taking() {
                self.files.want();
            }
            return;
        };
        let offset = if copy == Some(newest) { offset } else { 0 };
        self.read_piece(offset, to, out);
    }
}
