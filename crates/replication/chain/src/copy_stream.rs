//! The tail's side of a copy. The tail freezes its state (copy-on-write), and encodes one piece
//! whenever the newcomer asks for it. The copy never touches the tail's disk.
//!
//! Only the current piece is kept, so that it can be sent again. A newcomer never goes back within an
//! epoch, so a request for an earlier piece is a delayed duplicate.

use bytes::{Buf, Bytes};
use quorate_contracts::{EntryId, LogIndex, NodeId, Output, Progress, Service, StateMachine};

use crate::reason::{CopyCause, Transfer};
use crate::replica::now_reply;
use crate::{Body, ChainReply, Replica};

/// The copy for the newcomer of this epoch.
#[derive(Debug, Default)]
pub(crate) enum CopyStream {
    #[default]
    None,
    /// The state must first reach this index, and must not be in use by a snapshot.
    Wanted(LogIndex),
    Sending(Position),
}

#[derive(Debug)]
pub(crate) struct Position {
    /// The last entry in the frozen state.
    copy: EntryId,
    /// The offset of `unconfirmed` in the copy.
    offset: u64,
    /// The encoded bytes that the newcomer has not confirmed.
    unconfirmed: Bytes,
    progress: Progress,
}

impl CopyStream {
    /// Whether the state machine's snapshot is in use.
    pub(crate) fn is_frozen(&self) -> bool {
        matches!(self, Self::Sending(Position { progress: Progress::More, .. }))
    }
}

impl Position {
    /// The length of the current piece. A slice is usually a little longer than was asked for, and
    /// then still makes one piece.
    fn piece_bytes(&self, slice_bytes: usize) -> usize {
        self.unconfirmed.len().min(2 * slice_bytes)
    }
}

impl<S: Service> Replica<S> {
    /// Handles the newcomer's request for a piece.
    pub(crate) fn give_copy(
        &mut self,
        to: NodeId,
        (at_least, cause): (LogIndex, CopyCause),
        (copy, offset): (Option<EntryId>, u64),
        out: &mut Vec<Output<Self>>,
    ) {
        if self.newcomer() != Some(to) {
            return;
        }
        match &mut self.copy_stream {
            CopyStream::None if at_least > self.log.last().index => {
                self.send(to, Body::Behind, out)
            }
            CopyStream::None => {
                // The newcomer marks only the copy as written offline, so it must cover all of that.
                let offline = self.log.written_offline().min(self.log.last().index);
                self.copy_stream = CopyStream::Wanted(at_least.max(offline));
                out.push(now_reply(ChainReply::Transfer(Transfer::SendsCopy(to, cause))));
            }
            CopyStream::Wanted(_) => {}
            CopyStream::Sending(position) => {
                let offset = if copy == Some(position.copy) { offset } else { 0 };
                let piece_bytes = position.piece_bytes(self.config.piece_bytes);
                if offset == position.offset + piece_bytes as u64 {
                    position.offset = offset;
                    position.unconfirmed.advance(piece_bytes);
                }
                if offset == position.offset {
                    self.send_piece(to, out);
                }
            }
        }
    }

    /// Whether a copy waits only for the state to be committed.
    pub(crate) fn is_copy_due(&self) -> bool {
        matches!(self.copy_stream, CopyStream::Wanted(at_least) if at_least <= self.applied.index)
            && self.files.is_usable()
            && !self.files.is_taking()
    }

    /// Freezes the state and sends the first piece, if a copy is due.
    pub(crate) fn begin_copy(&mut self, out: &mut Vec<Output<Self>>) {
        if self.is_copy_due()
            && self.is_state_committed()
            && let Some(to) = self.newcomer()
        {
            self.machine.begin_snapshot();
            let (copy, unconfirmed, progress) = (self.applied, Bytes::new(), Progress::More);
            self.copy_stream =
                CopyStream::Sending(Position { copy, offset: 0, unconfirmed, progress });
            self.send_piece(to, out);
        }
    }

    fn send_piece(&mut self, to: NodeId, out: &mut Vec<Output<Self>>) {
        // Otherwise two contradicted replicas could rebuild each other forever.
        if self.must_leave() {
            return;
        }
        let CopyStream::Sending(position) = &mut self.copy_stream else { return };
        while position.unconfirmed.is_empty() && position.progress == Progress::More {
            let mut slice = Vec::new();
            position.progress = self.machine.snapshot_slice(self.config.piece_bytes, &mut slice);
            position.unconfirmed = slice.into();
        }
        let bytes = position.unconfirmed.slice(..position.piece_bytes(self.config.piece_bytes));
        let last = position.progress == Progress::Done && bytes.len() == position.unconfirmed.len();
        let piece = Body::Piece { copy: position.copy, offset: position.offset, bytes, last };
        self.send(to, piece, out);
    }

    /// Forgets the copy, and frees the old values that its frozen state holds.
    pub(crate) fn end_copy(&mut self) {
        if std::mem::take(&mut self.copy_stream).is_frozen() {
            self.machine.cancel_snapshot();
        }
    }
}
