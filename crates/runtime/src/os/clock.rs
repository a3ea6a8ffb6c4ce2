//! Reads the wall clock and the time since boot.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The time since the Unix epoch, or zero if the clock is set to an earlier date.
pub(crate) fn since_1970() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// The Unix time in milliseconds.
pub fn unix_ms() -> u64 {
    since_1970().as_millis() as u64
}

/// The time since the machine booted. It includes time spent suspended, because a lease must expire
/// even while its holder is suspended.
pub(crate) fn since_boot() -> Duration {
    let clock = rustix::time::ClockId::Boottime;
    rustix::time::clock_gettime(clock).try_into().unwrap_or_default()
}
