//! Flow control for one snapshot transfer: which chunk to send next, and how many may be in flight.
//!
//! The window starts at one chunk, and doubles with each round trip until the link or the receiver's
//! disk is busy. Further chunks would only queue, in front of the heartbeats and votes of all groups.
//! The window therefore shrinks when acknowledgements take longer than the quickest one did, as in
//! TCP Vegas. After a loss, the sender goes back to the first unacknowledged chunk.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use crate::{EntryId, Time};

/// After a loss, the window stays at one chunk for this many acknowledgements. A receiver of an older
/// build drops the chunks that arrive while it writes, so a larger window would only waste the link.
const HOLD_AFTER_LOSS: u32 = 16;
/// If a chunk takes longer than this, the link is so slow that a second one would delay heartbeats
/// for too long.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(500);

/// Limits the number and total size of unacknowledged messages to one server (RAFT-13).
#[derive(Clone, Copy, Debug)]
pub struct Window {
    /// The maximum number of messages in flight.
    pub messages: usize,
    /// No further message is sent while this many bytes are in flight.
    pub bytes: usize,
}

/// An unacknowledged chunk.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Chunk {
    end: u64,
    sent_at: Time,
    /// How many chunks were in flight when it was sent, itself included.
    window: usize,
    /// Whether the chunk was retransmitted. Its acknowledgement may then belong to the first copy, so it is
    /// not a valid round-trip sample.
    is_repeated: bool,
}

/// The sender's state of a transfer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SnapshotWindow {
    /// The snapshot's last entry. `None` until the first chunk has been read.
    last: Option<EntryId>,
    /// The offset that the receiver expects, as far as the sender knows.
    acknowledged: u64,
    /// The offset of the next chunk to send. `None` once the last chunk is in flight.
    next: Option<u64>,
    /// The end of the furthest chunk that was sent.
    sent: u64,
    is_reading: bool,
    in_flight: VecDeque<Chunk>,
    /// The size of the window, in chunks.
    chunks_max: usize,
    /// The number of acknowledgements before the window may grow.
    hold: u32,
    round_trip_min: Duration,
    /// Whether the sender has gone back to `acknowledged`. All chunks after a lost one cause the same reply,
    /// and only the first reply counts.
    has_gone_back: bool,
    /// When a chunk was last sent or acknowledged.
    active_at: Time,
    /// The highest offset that the receiver has acknowledged, and when it did so.
    furthest: u64,
    advanced_at: Time,
}

impl SnapshotWindow {
    /// Begins a transfer at offset 0.
    pub fn new(now: Time) -> Self {
        Self {
            last: None,
            acknowledged: 0,
            next: Some(0),
            sent: 0,
            is_reading: false,
            in_flight: VecDeque::new(),
            chunks_max: 1,
            hold: 0,
            round_trip_min: Duration::MAX,
            has_gone_back: false,
            active_at: now,
            furthest: 0,
            advanced_at: now,
        }
    }

    /// The last entry of the snapshot that is being sent.
    pub fn last(&self) -> Option<EntryId> {
        self.last
    }

    /// When the transfer last made progress.
    pub fn advanced_at(&self) -> Time {
        self.advanced_at
    }

    /// Returns the offset of the chunk to read, if there is room for one and no read is pending.
    pub fn begin_read(&mut self, limit: Window) -> Option<u64> {
        self.chunks_max = self.chunks_max.min(limit.messages).max(1);
        let next = self.next?;
        let has_room = self.in_flight.len() < self.chunks_max
            && next - self.acknowledged < limit.bytes.max(1) as u64;
        if self.is_reading || !has_room {
            return None;
        }
        self.is_reading = true;
        Some(next)
    }

    /// Records a chunk that was read, and returns whether to send it. If a newer snapshot has replaced
    /// the file, the transfer starts over.
    pub fn record_read(&mut self, now: Time, last: EntryId, chunk: Range<u64>, done: bool) -> bool {
        if self.last.is_some_and(|sending| sending != last) {
            *self = Self::new(now);
        }
        self.is_reading = false;
        if self.next != Some(chunk.start) {
            return false;
        }
        self.last = Some(last);
        self.next = (!done).then_some(chunk.end);
        let window = self.in_flight.len() + 1;
        let is_repeated = chunk.start < self.sent;
        self.sent = self.sent.max(chunk.end);
        self.in_flight.push_back(Chunk { end: chunk.end, sent_at: now, window, is_repeated });
        self.active_at = now;
        true
    }

    /// Records that the receiver expects `offset`. Chunks may queue for up to `delay_max`.
    pub fn record_reply(&mut self, now: Time, offset: u64, delay_max: Duration) {
        if offset <= self.acknowledged {
            if !self.has_gone_back {
                self.go_back(now, offset);
                self.has_gone_back = true;
            }
            return;
        }
        self.acknowledged = offset;
        self.next = self.next.map(|next| next.max(offset));
        self.has_gone_back = false;
        self.active_at = now;
        if offset > self.furthest {
            self.furthest = offset;
            self.advanced_at = now;
        }
        while let Some(chunk) = self.in_flight.pop_front_if(|chunk| chunk.end <= offset) {
            if !chunk.is_repeated {
                self.resize(now.since(chunk.sent_at), chunk.window, delay_max);
            }
        }
    }

    /// Goes back to the first unacknowledged chunk if nothing has happened for `timeout`, and returns
    /// whether it did.
    pub fn check_timeout(&mut self, now: Time, timeout: Duration) -> bool {
        let is_overdue = now >= self.active_at + timeout;
        if is_overdue {
            self.go_back(now, self.acknowledged);
            self.has_gone_back = false;
            self.is_reading = false;
        }
        is_overdue
    }

    /// Adapts the window to the round trip of a chunk that was one of `window` in flight.
    fn resize(&mut self, round_trip: Duration, window: usize, delay_max: Duration) {
        self.round_trip_min = self.round_trip_min.min(round_trip);
        let delay = round_trip - self.round_trip_min;
        if delay > delay_max {
            // With a queue, the round trip is proportional to the window.
            let wanted = self.round_trip_min + delay_max;
            let fitting = window as u128 * wanted.as_nanos() / round_trip.as_nanos();
            self.chunks_max = self.chunks_max.min(fitting as usize).max(1);
        } else if self.hold > 0 {
            self.hold -= 1;
        } else if delay <= delay_max / 2 && round_trip <= ROUND_TRIP_MAX {
            self.chunks_max += 1;
        }
    }

    fn go_back(&mut self, now: Time, offset: u64) {
        self.acknowledged = offset;
        self.next = Some(offset);
        self.in_flight.clear();
        self.chunks_max = 1;
        self.hold = HOLD_AFTER_LOSS;
        self.active_at = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHUNK_BYTES: u64 = 256 << 10;
    const CHUNKS: u64 = 400;

    struct Outcome {
        /// The part of the link's bandwidth that the transfer used.
        percent: u128,
        /// The longest time that a chunk waited for the link.
        queued: Duration,
    }

    /// Sends 100 MiB over a link with one queue, to a receiver that needs 2 ms for each chunk.
    fn transfer(megabits: u64, round_trip_ms: u64) -> Outcome {
        let on_link = Duration::from_micros(CHUNK_BYTES * 8 / megabits);
        let limit = Window { messages: 128, bytes: 8 << 20 };
        let mut now = Time::ZERO;
        let mut link_free_at = now;
        let mut window = SnapshotWindow::new(now);
        let mut replies = VecDeque::new();
        let mut queued = Duration::ZERO;
        loop {
            while let Some(offset) = window.begin_read(limit) {
                let end = offset + CHUNK_BYTES;
                assert!(window.record_read(
                    now,
                    EntryId::ZERO,
                    offset..end,
                    end == CHUNKS * CHUNK_BYTES
                ));
                queued = queued.max(link_free_at.max(now).since(now));
                link_free_at = link_free_at.max(now) + on_link;
                replies.push_back((link_free_at + Duration::from_millis(round_trip_ms + 2), end));
            }
            let Some((at, offset)) = replies.pop_front() else { break };
            now = at;
            window.record_reply(now, offset, Duration::from_millis(100));
        }
        let percent =
            100 * (on_link * CHUNKS as u32).as_micros() / now.since(Time::ZERO).as_micros();
        Outcome { percent, queued }
    }

    /// RAFT-20: the window fits itself to the link. Heartbeats queue behind the chunks, and must not
    /// come near the election timeout of one second.
    #[test]
    fn a_transfer_fills_the_link_without_a_long_queue() {
        for (megabits, round_trip_ms) in
            [(2, 80), (10, 1), (10, 80), (100, 1), (100, 80), (100, 200), (500, 80)]
        {
            let Outcome { percent, queued } = transfer(megabits, round_trip_ms);
            let link = format!("{megabits} Mbit/s, {round_trip_ms} ms");
            assert!(percent >= 75, "{link}: {percent} % of the link");
            assert!(queued <= Duration::from_millis(450), "{link}: a chunk waited {queued:?}");
        }
    }
}
