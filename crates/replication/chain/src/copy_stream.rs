//! The tail's side of a state transfer, or *copy*. The tail freezes its state (copy-on-write), and encodes a
//! piece whenever the [`SnapshotWindow`] has room for one. The copy never touches the tail's disk.
//!
//! Each request of the newcomer carries the offset that it has written. Only the pieces from there on are
//! kept. A newcomer never goes back within an epoch, so a request for an earlier piece is a delayed
//! duplicate. It also repeats its request on every tick, so a repeated request does not indicate a loss: on a
//! slow link, the piece is still in flight. The tail resends only after a timeout that adapts to the link.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{
    ChainService, EntryId, LogIndex, NodeId, Output, Progress, SnapshotWindow, Snapshottable, Time,
    Window,
};

use crate::reason::{CopyCause, Transfer};
use crate::replica::now_reply;
use crate::{Body, ChainReply, Replica};

/// The maximum number of pieces in flight. Each side buffers that many in memory.
pub(crate) const PIECES_MAX: usize = 4;
/// The initial, minimum and maximum retransmission timeouts, in retry intervals.
const TIMEOUT_FIRST: u32 = 8;
const TIMEOUT_MIN: u32 = 2;
const TIMEOUT_MAX: u32 = 256;

/// The state of the transfer to the newcomer of this epoch.
#[derive(Debug, Default)]
pub(crate) enum CopyStream {
    #[default]
    None,
    /// The newcomer has requested a copy. It begins once the state has reached this index, and no snapshot is
    /// being taken.
    Wanted(LogIndex),
    Sending(Box<Position>),
}

#[derive(Debug)]
pub(crate) struct Position {
    /// The last entry in the frozen state.
    copy: EntryId,
    /// The offset that the newcomer has confirmed.
    offset: u64,
    /// The encoded pieces from that offset on.
    unconfirmed: VecDeque<Bytes>,
    progress: Progress,
    window: SnapshotWindow,
    timeout: Duration,
    /// Whether a piece was resent since the last confirmation. The time until the next one is then not a
    /// valid round-trip sample (Karn's rule).
    has_resent: bool,
}

impl CopyStream {
    /// Whether the copy is using the state machine's snapshot.
    pub(crate) fn is_frozen(&self) -> bool {
        self.frozen().is_some()
    }

    /// The offset that the newcomer has confirmed, if the copy is using the state machine's snapshot.
    pub(crate) fn frozen_at(&self) -> Option<u64> {
        self.frozen().map(|position| position.offset)
    }

    /// When the newcomer last confirmed a piece, if the copy is using the state machine's snapshot.
    pub(crate) fn advanced_at(&self) -> Option<Time> {
        self.frozen().map(|position| position.window.advanced_at())
    }

    fn frozen(&self) -> Option<&Position> {
        match self {
            Self::Sending(position) if position.progress == Progress::More => Some(position),
            _ => None,
        }
    }
}

impl Position {
    fn new(now: Time, copy: EntryId, retry_interval: Duration) -> Self {
        Self {
            copy,
            offset: 0,
            unconfirmed: VecDeque::new(),
            progress: Progress::More,
            window: SnapshotWindow::new(now),
            timeout: retry_interval * TIMEOUT_FIRST,
            has_resent: false,
        }
    }

    /// The number of unconfirmed pieces before `offset`, if one of them begins or ends there.
    fn pieces_before(&self, offset: u64) -> Option<usize> {
        let ends = self.unconfirmed.iter().scan(self.offset, |end, piece| {
            *end += piece.len() as u64;
            Some(*end)
        });
        std::iter::once(self.offset).chain(ends).position(|end| end == offset)
    }

    /// Handles a request of the newcomer, which has written the copy up to `offset`.
    fn confirm(&mut self, now: Time, offset: u64, retry_interval: Duration) {
        let shortest = retry_interval * TIMEOUT_MIN;
        let longest = retry_interval * TIMEOUT_MAX;
        if let Some(written @ 1..) = self.pieces_before(offset) {
            if !std::mem::take(&mut self.has_resent) {
                self.timeout = (3 * now.since(self.window.advanced_at())).clamp(shortest, longest);
            }
            self.window.record_reply(now, offset, shortest);
            self.unconfirmed.drain(..written);
            self.offset = offset;
        } else if self.window.check_timeout(now, self.timeout) {
            self.timeout = (2 * self.timeout).min(longest);
            self.has_resent = true;
        }
    }

    /// If the window has room, returns the next piece with its offset, and whether it is the last one.
    fn next_piece(
        &mut self,
        now: Time,
        slice_bytes: usize,
        mut encode: impl FnMut(&mut Vec<u8>) -> Progress,
    ) -> Option<(u64, Bytes, bool)> {
        let limit = Window { messages: PIECES_MAX, bytes: PIECES_MAX * slice_bytes };
        let offset = self.window.begin_read(limit)?;
        let index = self.pieces_before(offset).expect("the window knows only the ends of pieces");
        while index == self.unconfirmed.len() && self.progress == Progress::More {
            let mut slice = Vec::new();
            self.progress = encode(&mut slice);
            let slice = Bytes::from(slice);
            // A slice is usually a little longer than requested, so split it only if it is more than twice as
            // long.
            self.unconfirmed.extend(slice.chunks(2 * slice_bytes).map(|it| slice.slice_ref(it)));
        }
        let is_last = self.progress == Progress::Done && index + 1 >= self.unconfirmed.len();
        let bytes = self.unconfirmed.get(index).cloned().unwrap_or_default();
        self.window.record_read(now, self.copy, offset..offset + bytes.len() as u64, is_last);
        Some((offset, bytes, is_last))
    }
}

impl<S: ChainService> Replica<S> {
    /// Handles the newcomer's request for a piece.
    pub(crate) fn give_copy(
        &mut self,
        now: Time,
        to: NodeId,
        at_least: LogIndex,
        cause: CopyCause,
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
                // The newcomer will treat only the entries in the copy as written offline, so the copy must
                // cover all such entries.
                let offline = self.log.written_offline().min(self.log.last().index);
                self.copy_stream = CopyStream::Wanted(at_least.max(offline));
                out.push(now_reply(ChainReply::Transfer(Transfer::SendsCopy(to, cause))));
            }
            CopyStream::Wanted(_) => {}
            CopyStream::Sending(position) => {
                let offset = if copy == Some(position.copy) { offset } else { 0 };
                position.confirm(now, offset, self.config.retry_interval);
                self.send_pieces(now, to, out);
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
    pub(crate) fn begin_copy(&mut self, now: Time, out: &mut Vec<Output<Self>>) {
        if self.is_copy_due()
            && self.is_state_committed()
            && let Some(to) = self.newcomer()
        {
            self.freeze();
            let position = Position::new(now, self.applied, self.config.retry_interval);
            self.copy_stream = CopyStream::Sending(Box::new(position));
            self.send_pieces(now, to, out);
        }
    }

    /// Sends the pieces for which the window has room.
    fn send_pieces(&mut self, now: Time, to: NodeId, out: &mut Vec<Output<Self>>) {
        // A diverged replica sends no copy. Otherwise two diverged replicas could rebuild each other forever.
        if self.must_leave() {
            return;
        }
        let slice_bytes = self.config.piece_bytes;
        while let CopyStream::Sending(position) = &mut self.copy_stream
            && let Some((offset, bytes, last)) = position
                .next_piece(now, slice_bytes, |it| self.machine.snapshot_slice(slice_bytes, it))
        {
            let copy = position.copy;
            self.send(to, Body::Piece { copy, offset, bytes, last }, out);
        }
    }

    /// Ends the copy, and frees the old values that its copy-on-write snapshot retains.
    pub(crate) fn end_copy(&mut self) {
        if std::mem::take(&mut self.copy_stream).is_frozen() {
            self.machine.cancel_snapshot();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PIECE_BYTES: usize = 1 << 20;
    const PIECES: u32 = 100;
    const TICK: Duration = Duration::from_millis(50);

    /// Copies 100 MiB over a link with one queue, to a newcomer that also asks on every tick. Returns
    /// the number of pieces sent, and the percentage of the link that the copy used.
    fn copy(megabits: u64, round_trip_ms: u64, lost: Option<u32>) -> (u32, u128) {
        let on_link = Duration::from_micros(PIECE_BYTES as u64 * 8 / megabits);
        let mut now = Time::ZERO;
        let mut tail = Position::new(now, EntryId::ZERO, TICK);
        let mut link_free_at = now;
        let mut arrivals = VecDeque::new();
        let mut encoded = 0;
        let mut encode = |slice: &mut Vec<u8>| {
            *slice = vec![0; PIECE_BYTES];
            encoded += 1;
            if encoded < PIECES { Progress::More } else { Progress::Done }
        };
        let mut sent = 0;
        let mut written = 0;
        loop {
            while let Some(piece) = tail.next_piece(now, PIECE_BYTES, &mut encode) {
                sent += 1;
                link_free_at = link_free_at.max(now) + on_link;
                if Some(sent) != lost {
                    arrivals
                        .push_back((link_free_at + Duration::from_millis(round_trip_ms), piece));
                }
            }
            now += TICK;
            if let Some((at, (offset, bytes, last))) = arrivals.pop_front_if(|(at, _)| *at <= now) {
                now = at;
                if offset == written && last {
                    let busy = on_link * PIECES;
                    return (sent, 100 * busy.as_micros() / now.since(Time::ZERO).as_micros());
                } else if offset == written {
                    written += bytes.len() as u64;
                }
            }
            tail.confirm(now, written, TICK);
        }
    }

    #[test]
    fn a_copy_fills_a_slow_or_distant_link_without_duplicates() {
        for (megabits, round_trip_ms) in
            [(2, 80), (10, 1), (10, 80), (100, 1), (100, 80), (100, 150)]
        {
            let (sent, percent) = copy(megabits, round_trip_ms, None);
            let link = format!("{megabits} Mbit/s, {round_trip_ms} ms");
            assert!(percent >= 70, "{link}: {percent} % of the link");
            assert!(sent <= PIECES + 8, "{link}: {sent} pieces");
        }
    }

    #[test]
    fn a_lost_piece_is_sent_again() {
        for lost in [1, 2, 50, PIECES] {
            let (sent, _) = copy(100, 80, Some(lost));
            assert!(sent > PIECES && sent <= PIECES + 8, "piece {lost}: {sent} pieces");
        }
    }
}
