//! Verifies all replicas in the background, so that damage is found before a reader needs the bytes.
//!
//! A *pass* reads the replicas in the order of their ids. It ends at the chunk that was the newest
//! when it began, so writes cannot prolong it. It reads as fast as is necessary to end within the
//! period, and yields to clients only while it has time to spare.

use std::time::Duration;

use quorate_contracts::Time;
use quorate_namespace::{ChunkId, Extent};

use super::context::{Context, pace};
use super::store::{Replica, Store};
use crate::config::{BLOCK_BYTES, PIECE_BYTES_MAX};
use crate::disk::{Purpose, Work};

/// The minimum scrub rate in bytes per second. It applies even if a lower rate would finish the pass in time.
const RATE_MIN: u64 = 4 << 20;
/// A pass that is late reads at most this many times as fast as the period requires.
const CATCH_UP_MAX: u64 = 4;
/// A read waits at most this many ticks for an idle disk, or for its chunk's lock.
const DEFERRALS_MAX: u32 = 20;
/// The bytes of a pass are counted again after this many heartbeats, because replicas come and go.
const COUNT_EVERY: u32 = 60;

/// The progress of a node's scrub, which should be saved across restarts. Its durations advance only while
/// the node runs and has replicas, so they do not depend on the wall clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ScrubProgress {
    /// The number of whole passes.
    pub passes: u64,
    /// The time since the last whole pass ended, or since the first one began.
    pub age: Duration,
    /// The running pass, or `None` between two passes.
    pub pass: Option<ScrubPass>,
}

/// The position of a pass.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ScrubPass {
    /// The chunk that is being verified.
    pub chunk: ChunkId,
    /// The verified bytes of that chunk.
    pub offset: u32,
    /// The last chunk of the pass.
    pub last: ChunkId,
    /// The time since the pass began.
    pub elapsed: Duration,
    /// The bytes before the position.
    pub done_bytes: u64,
    /// The bytes after the position.
    pub left_bytes: u64,
}

#[derive(Default)]
pub(super) struct Scrub {
    pub(super) progress: ScrubProgress,
    /// When the rate allows the next read, or the next pass begins.
    due: Time,
    /// When the next read must start for the pass to end in time.
    latest: Time,
    reading: bool,
    deferrals: u32,
    count_at: Time,
    woken: Option<Time>,
    /// Whether a pass has begun since the node started. The first pass starts without the usual pause,
    /// because whatever stopped the node may have damaged files.
    has_begun: bool,
    /// When the last pass of this run ended, and how long it took.
    ended: Option<(Time, Duration)>,
}

impl Scrub {
    pub(super) fn deadline(&self, store: &Store) -> Option<Time> {
        (!self.reading && store.can_scrub()).then_some(self.due)
    }

    pub(super) fn wake(&mut self, cx: &mut Context, store: &mut Store) {
        self.count_time(cx.now, store);
        if self.deadline(store).is_none_or(|due| due > cx.now) {
            return;
        }
        let mut pass = self.progress.pass.unwrap_or_else(|| self.begin(store));
        if self.count_at <= cx.now {
            self.count_at = cx.now + cx.config.heartbeat * COUNT_EVERY;
            pass.count_bytes(store);
        }
        match pass.next(store) {
            Some((range, replica)) => {
                self.read(cx, store, &mut pass, range, replica);
                self.progress.pass = Some(pass);
            }
            None => self.end(cx, pass),
        }
    }

    fn count_time(&mut self, now: Time, store: &Store) {
        let time = now.since(self.woken.replace(now).unwrap_or(now));
        if !store.replicas.is_empty() {
            self.progress.age += time;
            self.progress.pass.iter_mut().for_each(|pass| pass.elapsed += time);
        }
    }

    fn begin(&mut self, store: &Store) -> ScrubPass {
        self.has_begun = true;
        self.count_at = Time::ZERO;
        let last = store.replicas.keys().next_back().copied().unwrap_or_default();
        ScrubPass { last, ..ScrubPass::default() }
    }

    /// Applies a new period or pause to the wait for the next pass. A running pass adopts a new rate with its
    /// next read.
    pub(super) fn reschedule(&mut self, cx: &Context) {
        if let (None, Some((at, took))) = (self.progress.pass, self.ended) {
            self.due = cx.now.max(at + pause(cx, took));
        }
    }

    fn end(&mut self, cx: &Context, pass: ScrubPass) {
        self.ended = self.has_begun.then_some((cx.now, pass.elapsed));
        self.due = cx.now + if self.has_begun { pause(cx, pass.elapsed) } else { cx.tick() };
        let passes = self.progress.passes + 1;
        self.progress = ScrubProgress { passes, age: Duration::ZERO, pass: None };
    }

    fn read(
        &mut self,
        cx: &mut Context,
        store: &mut Store,
        pass: &mut ScrubPass,
        range: Extent,
        Replica { disk, serial, size, .. }: Replica,
    ) {
        self.due = cx.now + cx.tick();
        self.deferrals += 1;
        let has_waited = self.deferrals > DEFERRALS_MAX;
        if !(store.is_idle(disk) || has_waited || self.latest < self.due) {
            return;
        }
        if store.locked.insert(range.chunk) {
            let bytes = cost(range.length);
            let needed = pass.needed_rate(cx.config.scrub_period);
            let rate = cx.config.scrub_rate.unwrap_or(needed.max(RATE_MIN));
            self.due = cx.now + pace(bytes as usize, rate);
            self.latest = cx.now + pace(bytes as usize, needed);
            self.reading = true;
            self.deferrals = 0;
            store.submit(cx, disk, Work::Read { range, serial, purpose: Purpose::Scrub { size } });
        } else if has_waited {
            // The replica is being written, and that may go on for hours. The next pass reads it.
            pass.chunk = ChunkId(range.chunk.0.saturating_add(1));
            pass.offset = 0;
            self.deferrals = 0;
        }
    }

    /// Keeps the position, so that the range is read again. This is for a read that failed through no fault
    /// of the replica.
    pub(super) fn repeat(&mut self) {
        self.reading = false;
    }

    pub(super) fn finished(&mut self, cx: &mut Context, range: Extent, bytes: usize) {
        self.reading = false;
        cx.counters.scrubbed_bytes += bytes as u64;
        if let Some(pass) = &mut self.progress.pass {
            pass.chunk = range.chunk;
            pass.offset = range.end();
            pass.done_bytes += cost(range.length);
            pass.left_bytes = pass.left_bytes.saturating_sub(cost(range.length));
        }
    }
}

/// The pause after a pass that took this long.
fn pause(cx: &Context, took: Duration) -> Duration {
    let rest_of_period = cx.config.scrub_period.saturating_sub(took);
    cx.config.scrub_pause.unwrap_or(rest_of_period).max(cx.tick())
}

/// The bytes that a read counts towards the rate limit. Even the shortest read takes as long as reading a
/// block.
fn cost(bytes: u32) -> u64 {
    bytes.max(BLOCK_BYTES).into()
}

impl ScrubPass {
    /// The next range to verify. A disk that answers no reads is left out, so that it cannot hold
    /// up the others. Its replicas count as lost.
    fn next(&self, store: &Store) -> Option<(Extent, Replica)> {
        let mut left = store.replicas.range(self.chunk..).take_while(|(id, _)| **id <= self.last);
        left.find_map(|(&chunk, replica)| {
            let offset = if chunk == self.chunk { self.offset } else { 0 };
            let length = replica.intact.saturating_sub(offset).min(PIECE_BYTES_MAX);
            // An unaligned offset means that the previous read reached the end of the replica. Skip
            // bytes appended since then, so that the scrub finishes.
            let is_wanted = length > 0 && offset.is_multiple_of(PIECE_BYTES_MAX);
            (is_wanted && store.is_readable(replica.disk))
                .then_some((Extent { chunk, offset, length }, *replica))
        })
    }

    fn count_bytes(&mut self, store: &Store) {
        self.done_bytes = 0;
        self.left_bytes = 0;
        for (chunk, replica) in store.replicas.range(..=self.last) {
            let bytes = cost(replica.intact);
            let done = match *chunk == self.chunk {
                true => bytes.min(self.offset.into()),
                false => bytes * u64::from(*chunk < self.chunk),
            };
            self.done_bytes += done;
            self.left_bytes += bytes - done;
        }
    }

    /// The rate in bytes per second at which the pass would finish with a tenth of the period to spare.
    fn needed_rate(&self, period: Duration) -> u64 {
        let rate = |bytes: u64, time: Duration| (bytes as f64 / time.as_secs_f64()) as u64;
        let time_left = (period - period / 10).saturating_sub(self.elapsed);
        let most = rate((self.done_bytes + self.left_bytes) * CATCH_UP_MAX, period);
        rate(self.left_bytes, time_left).min(most)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_follows_from_the_bytes_and_the_time_that_are_left() {
        const TB: u64 = 1_000_000_000_000;
        let days = |count: u64| Duration::from_secs(count * 86_400);
        for (case, done_bytes, left_bytes, elapsed, megabytes_per_second) in [
            ("the start", 0, 30 * TB, days(0), 12),
            ("on time", 20 * TB, 10 * TB, days(18), 12),
            ("behind", 10 * TB, 20 * TB, days(18), 25),
            ("overdue", 10 * TB, 20 * TB, days(40), 46),
            ("the end", 30 * TB, 0, days(40), 0),
        ] {
            let pass = ScrubPass { done_bytes, left_bytes, elapsed, ..ScrubPass::default() };
            assert_eq!(pass.needed_rate(days(30)) / 1_000_000, megabytes_per_second, "{case}");
        }
    }
}
