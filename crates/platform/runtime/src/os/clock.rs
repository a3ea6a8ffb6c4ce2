//! The clocks of this process. Timestamps and expiry times use [`unix_ms`], and leases use [`Uptime`].

use std::ops::RangeInclusive;
use std::sync::{PoisonError, RwLock};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use quorate_contracts::Time;
use quorate_node::clock::{Clocks, Reading, Source, Timeline};

/// How long a request waits for the voters to agree on the time. The next constant is the polling interval.
const WAIT_MAX: Duration = Duration::from_secs(2);
const WAIT_STEP: Duration = Duration::from_millis(10);

/// The current cluster time. It is `None` in command-line tools.
static CLUSTER_TIME: RwLock<Option<Reading>> = RwLock::new(None);

/// The cluster time in Unix milliseconds. A process that has none reads the host's wall clock.
pub fn unix_ms() -> u64 {
    cluster_time().map_or_else(wall_ms, |reading| read_ms(reading.time))
}

/// Waits briefly if this node has not synchronized with a majority's clocks since its host booted. A request
/// that needs a majority anyway calls this before it reads the time.
pub async fn wait_for_voters() {
    for _ in 0..WAIT_MAX.as_millis() / WAIT_STEP.as_millis() {
        if cluster_time().is_none_or(|reading| reading.source != Source::Alone) {
            return;
        }
        Box::pin(tokio::time::sleep(WAIT_STEP)).await;
    }
}

/// The timestamp to store for a file that is written at `unix_ms`. The two differ only after the clocks of a
/// majority have jumped back, because a file that is dated too early would expire too early.
pub fn file_date_ms(unix_ms: i64) -> i64 {
    match cluster_time() {
        Some(reading) if reading.file_date() > reading.time => {
            reading.file_date().unix_ms(boot_clock())
        }
        _ => unix_ms,
    }
}

/// The Unix time in milliseconds by which files expire, unless their expiry is paused.
pub fn file_expiry_ms() -> Option<i64> {
    match cluster_time() {
        Some(reading) => reading.file_expiry().map(|time| time.unix_ms(boot_clock())),
        None => Some(wall_ms().cast_signed()),
    }
}

/// The range of Unix seconds within which the true time may lie. If cluster time is certain, the range has a
/// single value.
pub fn plausible_unix_s() -> RangeInclusive<u64> {
    let Clocks { wall, .. } = read_clocks();
    let times = cluster_time().map_or(wall..=wall, |reading| reading.plausible(wall));
    read_ms(*times.start()) / 1_000..=read_ms(*times.end()) / 1_000
}

/// The cluster's time, if this process has one.
pub fn cluster_time() -> Option<Reading> {
    *CLUSTER_TIME.read().unwrap_or_else(PoisonError::into_inner)
}

/// Sets the cluster's time for all threads of this process.
pub fn set_cluster_time(reading: Option<Reading>) {
    *CLUSTER_TIME.write().unwrap_or_else(PoisonError::into_inner) = reading;
}

/// A timeline's current Unix time in milliseconds, or zero if that is before 1970.
pub(crate) fn read_ms(timeline: Timeline) -> u64 {
    timeline.unix_ms(boot_clock()).try_into().unwrap_or(0)
}

/// Reads both clocks of the host. It tries again if the thread was preempted between the two.
pub fn read_clocks() -> Clocks {
    const GAP_MAX: Duration = Duration::from_micros(20);
    let mut attempts = 0..8;
    loop {
        let before = boot_clock();
        let wall_us = since_1970().as_micros().try_into().unwrap_or(i64::MAX);
        let after = boot_clock();
        if after.since(before) <= GAP_MAX || attempts.next().is_none() {
            return Clocks { now: after, wall: Timeline::through(after, wall_us) };
        }
    }
}

/// The host's wall clock, or zero if it is set to a date before 1970.
pub(crate) fn since_1970() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// The host's wall clock in Unix milliseconds. It may be wrong, so use it only to report on the host.
pub(crate) fn wall_ms() -> u64 {
    since_1970().as_millis() as u64
}

/// The time since the machine booted. It includes time spent suspended, because a lease must expire
/// even while its holder is suspended.
pub fn since_boot() -> Duration {
    let clock = rustix::time::ClockId::Boottime;
    rustix::time::clock_gettime(clock).try_into().unwrap_or_default()
}

/// The time since the machine booted, as a point in time.
pub fn boot_clock() -> Time {
    Time::ZERO + since_boot()
}

/// The clock of a driver. It starts at zero, and counts the time that the machine is suspended,
/// which [`Instant`] and the timers do not.
#[derive(Clone, Copy, Debug)]
pub struct Uptime {
    started: Instant,
    started_since_boot: Duration,
    suspended: Duration,
}

impl Uptime {
    /// Starts the clock.
    pub fn start() -> Self {
        let started = Instant::now();
        Self { started, started_since_boot: since_boot(), suspended: Duration::ZERO }
    }

    /// Reads the clock.
    pub fn read(&mut self) -> Time {
        // Read the boot clock first, so that a delay between the two readings never looks like a suspension.
        let passed = since_boot().saturating_sub(self.started_since_boot);
        self.advance(passed, self.started.elapsed())
    }

    /// Converts a deadline on this clock to an `Instant` for a timer.
    pub fn instant(&self, deadline: Time) -> Instant {
        self.started + deadline.since(Time::ZERO + self.suspended)
    }

    fn advance(&mut self, passed: Duration, running: Duration) -> Time {
        self.suspended = self.suspended.max(passed.saturating_sub(running));
        Time::ZERO + running + self.suspended
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uptime_counts_a_suspension_and_timers_leave_it_out() {
        let seconds = Duration::from_secs;
        let mut uptime = Uptime::start();
        assert_eq!(uptime.advance(seconds(1), seconds(1)), Time::ZERO + seconds(1));
        assert_eq!(uptime.advance(seconds(62), seconds(2)), Time::ZERO + seconds(62));
        assert_eq!(uptime.instant(Time::ZERO + seconds(65)), uptime.started + seconds(5));
        assert_eq!(uptime.instant(Time::ZERO + seconds(30)), uptime.started, "it is overdue");
    }
}
