//! Counters of one user's requests to one service.

use serde::{Deserialize, Serialize};

use crate::Histogram;

/// Counters of requests.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Usage {
    /// The number of completed requests.
    pub requests: u64,
    /// The number of those that were refused or failed.
    pub errors: u64,
    /// The bytes received from the clients.
    pub received_bytes: u64,
    /// The bytes sent to the clients.
    pub sent_bytes: u64,
    /// The latency of the requests.
    pub durations: Histogram,
}

impl Usage {
    /// Counts a request. A streaming request, which stays open for events, has no duration.
    #[inline]
    pub fn count(&mut self, took_us: Option<u64>, is_error: bool) {
        self.requests += 1;
        self.errors += u64::from(is_error);
        took_us.into_iter().for_each(|us| self.durations.add_us(us));
    }

    /// The sum of both.
    pub fn plus(&self, other: &Self) -> Self {
        self.combine(other, u64::saturating_add)
    }

    /// What has been added since an earlier reading.
    pub fn since(&self, earlier: &Self) -> Self {
        self.combine(earlier, u64::saturating_sub)
    }

    fn combine(&self, other: &Self, by: fn(u64, u64) -> u64) -> Self {
        Self {
            requests: by(self.requests, other.requests),
            errors: by(self.errors, other.errors),
            received_bytes: by(self.received_bytes, other.received_bytes),
            sent_bytes: by(self.sent_bytes, other.sent_bytes),
            durations: self.durations.combine(&other.durations, by),
        }
    }
}
