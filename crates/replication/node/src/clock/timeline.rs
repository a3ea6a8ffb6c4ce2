//! A time of day that advances with the monotonic clock.

use std::ops::Add;
use std::time::Duration;

use quorate_contracts::{Time, wire_format};

/// A time of day, as a function of one machine's monotonic clock. The difference between two timelines is
/// constant, so they can be compared without reading a clock.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Timeline {
    /// The Unix time at which the monotonic clock showed zero.
    origin_us: i64,
}

wire_format!(struct Timeline { origin_us });

impl Timeline {
    /// The timeline that shows `unix_us` at `now`.
    pub fn through(now: Time, unix_us: i64) -> Self {
        Self { origin_us: unix_us.saturating_sub(micros(now.since(Time::ZERO))) }
    }

    /// The Unix time in microseconds.
    pub fn unix_us(self, now: Time) -> i64 {
        self.origin_us.saturating_add(micros(now.since(Time::ZERO)))
    }

    /// The Unix time in milliseconds.
    pub fn unix_ms(self, now: Time) -> i64 {
        self.unix_us(now).div_euclid(1_000)
    }

    /// How far this timeline is ahead of another. The result is negative if it is behind.
    pub fn lead_ms(self, other: Self) -> i64 {
        self.origin_us.saturating_sub(other.origin_us) / 1_000
    }

    /// Whether two timelines differ by at most `distance`.
    pub fn is_within(self, distance: Duration, other: Self) -> bool {
        u128::from(self.origin_us.abs_diff(other.origin_us)) <= distance.as_micros()
    }
}

impl Add<Duration> for Timeline {
    type Output = Self;

    fn add(self, ahead: Duration) -> Self {
        Self { origin_us: self.origin_us.saturating_add(micros(ahead)) }
    }
}

fn micros(duration: Duration) -> i64 {
    duration.as_micros().try_into().unwrap_or(i64::MAX)
}
