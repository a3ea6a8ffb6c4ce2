//! The newcomer's side of a state transfer, or *copy*. It writes the pieces of the tail's state to a snapshot
//! file, loads that file, and then receives the log entries that follow. The chain keeps accepting writes
//! during the transfer.

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_contracts::{
    ChainService, EntryId, LogIndex, Output, SnapshotMeta, SnapshotOutput, Time,
};

use crate::copy_stream::PIECES_MAX;
use crate::reason::{Reason, Transfer};
use crate::replica::now_reply;
use crate::view_change::ReplicaState;
use crate::{Body, ChainReply, Replica};

/// The maximum number of times that the rejoin delay doubles if copies keep failing for lack of disk space.
const DOUBLINGS_MAX: u32 = 4;

/// The progress of a transfer.
#[derive(Debug, Default)]
pub(crate) struct Copying {
    /// The last entry that the snapshot covers.
    copy: Option<EntryId>,
    written: u64,
    /// The end offset of the piece being written, and whether it is the last piece.
    writing: Option<(u64, bool)>,
    /// The pieces that follow it, and wait for the disk.
    queued: VecDeque<(Bytes, bool)>,
    /// Whether the whole file has been received and is now being synced or loaded.
    is_whole: bool,
    /// Whether the log is known to be a prefix of the tail's log.
    pub(crate) matches_tail: bool,
}

impl Copying {
    pub(crate) fn has_begun(&self) -> bool {
        self.copy.is_some()
    }

    /// Queues a piece that arrives during a write, if it is the next one.
    fn queue(&mut self, copy: EntryId, offset: u64, bytes: Bytes, last: bool) {
        let Some((end, false)) = self.writing else { return };
        let next = end + self.queued.iter().map(|(it, _)| it.len() as u64).sum::<u64>();
        if (self.copy, next) == (Some(copy), offset) && self.queued.len() < PIECES_MAX {
            self.queued.push_back((bytes, last));
        }
    }
}

impl<S: ChainService> Replica<S> {
    fn copying(&mut self) -> Option<&mut Copying> {
        match &mut self.replica_state {
            ReplicaState::Copying(copying) => Some(copying),
            _ => None,
        }
    }

    /// Requests the missing entries, or the next piece of a copy. The request is repeated on every
    /// tick.
    pub(crate) fn want_copy(&mut self, out: &mut Vec<Output<Self>>) {
        let Some(&mut Copying { copy, written: offset, writing: None, is_whole: false, .. }) =
            self.copying()
        else {
            return;
        };
        let for_entries = if copy.is_none() { self.request_for_entries() } else { None };
        // The copy must not be older than the local state, or stale reads would go back in time.
        let for_copy = Body::WantCopy { at_least: self.applied.index, copy, offset };
        if let Some(tail) = self.place.predecessor {
            self.send(tail, for_entries.unwrap_or(for_copy), out);
        }
    }

    pub(crate) fn take_piece(
        &mut self,
        from: EntryId,
        offset: u64,
        bytes: Bytes,
        last: bool,
        out: &mut Vec<Output<Self>>,
    ) {
        let is_busy = !self.files.may_receive();
        let Some(copying) = self.copying() else { return };
        if copying.writing.is_some() {
            return copying.queue(from, offset, bytes, last);
        }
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
            out.push(now_reply(ChainReply::Transfer(Transfer::ReceivesCopy(from))));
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
        let next = copying.copy.zip(copying.queued.pop_front());
        if last {
            self.files.receiving = true;
            out.push(Output::Snapshot(SnapshotOutput::Finish));
        }
        self.want_copy(out);
        if let Some((copy, (bytes, last))) = next {
            self.take_piece(copy, end, bytes, last, out);
        }
    }

    /// Replaces the log once a received snapshot is durable.
    pub(crate) fn copied(&mut self, now: Time, base: EntryId, out: &mut Vec<Output<Self>>) {
        let (mark, record) = self.log.replace(now, base);
        out.push(Output::Persist { mark, record });
        self.forget_in_flight();
        self.applied = base;
        self.executed = base;
        self.commit = base.index;
        if let Some(copying) = self.copying() {
            copying.matches_tail = copying.is_whole;
        }
    }

    /// Makes this newcomer start over, because the tail has discarded entries that it needs. The
    /// newcomer rejoins in a new epoch, so that its earlier acknowledgements are ignored.
    pub(crate) fn copy_again(&mut self, now: Time, last: LogIndex) {
        if self.replica_state.is_following() && self.log.last().index == last {
            self.replica_state = ReplicaState::Outside { join_at: now };
            self.joins.abandoned = Some(Reason::EntriesGone);
        }
    }

    /// Gives up a transfer that does not fit on the disk, and joins again later. The log may still
    /// have preallocated space, so a retry could keep other replicas from joining forever.
    pub(crate) fn copy_failed(&mut self, now: Time) {
        if self.copying().is_some() {
            let delay = self.config.rejoin * (1 << self.joins.failed_copies.min(DOUBLINGS_MAX));
            self.replica_state = ReplicaState::Outside { join_at: now + delay };
            self.joins.abandoned = Some(Reason::CopyDoesNotFit);
            self.joins.failed_copies += 1;
        }
    }
}
