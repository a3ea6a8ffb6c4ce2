//! Tracks how long a lock is guaranteed to be held. A server keeps the lock for a fixed time after each
//! renewal.

use std::cell::Cell;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// The longest time between a signal to the command and SIGKILL.
pub(super) const GRACE_MAX: Duration = Duration::from_secs(2);

/// A time on a clock that all processes of the host share, and that runs while the host sleeps.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment(u64);

impl Moment {
    pub(super) const PAST: Self = Self(0);

    /// Reads the clock.
    pub fn now() -> Self {
        let time = Duration::try_from(clock_gettime(ClockId::Boottime));
        Self::PAST.after(time.expect("the time since boot is positive"))
    }

    pub(super) fn after(self, time: Duration) -> Self {
        Self(self.0.saturating_add(time.as_millis().try_into().unwrap_or(u64::MAX)))
    }

    pub(super) fn to_bytes(self) -> [u8; 8] {
        self.0.to_be_bytes()
    }

    pub(super) fn from_bytes(bytes: [u8; 8]) -> Self {
        Self(u64::from_be_bytes(bytes))
    }
}

/// The time for which no other client can get the lock.
pub struct Term {
    length: Duration,
    end: Cell<Moment>,
}

impl Term {
    /// The term of a lease or session with this timeout, which was requested at `asked`.
    pub fn new(timeout: Duration, asked: Moment) -> Self {
        // The margin allows time to kill the command, and for a renewal that a server has not yet reported to
        // its leader.
        let length = timeout - timeout / 20;
        Self { length, end: Cell::new(asked.after(length)) }
    }

    /// Records that a server has confirmed a renewal that was requested at `asked`.
    pub fn renew(&self, asked: Moment) {
        self.end.set(asked.after(self.length));
    }

    /// The pause between renewals.
    pub fn pause(&self) -> Duration {
        (self.length / 4).min(Duration::from_millis(500))
    }

    /// Returns once the term has ended.
    pub async fn ended(&self) {
        while Moment::now() < self.end() {
            tokio::time::sleep(super::POLL * 5).await;
        }
    }

    pub(super) fn end(&self) -> Moment {
        self.end.get()
    }

    /// How long before the lock expires the command is interrupted.
    pub(super) fn grace(&self) -> Duration {
        (self.length / 6).min(GRACE_MAX)
    }
}
