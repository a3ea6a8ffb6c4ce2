//! Decides when the next comparison may begin.

use std::time::Duration;

use quorate_contracts::Time;

/// The delay before the first comparison, and the shortest time between two, unless the interval is
/// shorter.
const SOON: Duration = Duration::from_secs(5);
/// After computing a digest, a replica waits this many times as long as the computation took.
const REST_FACTOR: u32 = 20;

#[derive(Debug)]
pub(crate) struct Schedule {
    interval: Duration,
    /// When to begin a comparison, or to ask for one, if the state needs it.
    pub(crate) due_at: Time,
    /// No comparison begins earlier, even if a replica asks for one.
    earliest: Time,
    /// The time from the last comparison's beginning to `earliest`.
    gap: Duration,
}

impl Schedule {
    pub(crate) fn new(now: Time, interval: Duration) -> Self {
        let gap = SOON.min(interval);
        Self { interval, due_at: now + gap, earliest: now, gap }
    }

    /// Records that this replica has begun a comparison. While differences persist, the gap doubles
    /// up to the interval, which slows down rebuilds that do not help.
    pub(crate) fn begun(&mut self, now: Time, has_differences: bool) {
        self.gap = if has_differences { 2 * self.gap } else { SOON }.min(self.interval);
        self.due_at = now + self.interval;
        self.earliest = now + self.gap;
    }

    /// Records that the coordinator has begun a comparison. The coordinator will also begin the next one, so
    /// this replica need not ask for it.
    pub(crate) fn joined(&mut self, now: Time) {
        self.due_at = now + 2 * self.interval;
    }

    /// Records that this replica has asked the coordinator for a comparison.
    pub(crate) fn asked(&mut self, now: Time) {
        self.due_at = now + self.interval;
    }

    /// Makes a comparison due as soon as one may begin.
    pub(crate) fn expedite(&mut self) {
        self.due_at = self.due_at.min(self.earliest);
    }

    /// Makes a comparison due after a short delay.
    pub(crate) fn soon(&mut self, now: Time) {
        self.due_at = self.earliest.max(now + SOON.min(self.interval));
    }

    /// Records how long a digest took, so that a large state is compared rarely.
    pub(crate) fn computed(&mut self, now: Time, took: Duration) {
        self.earliest = self.earliest.max(now + REST_FACTOR * took);
        self.due_at = self.due_at.max(self.earliest);
    }
}
