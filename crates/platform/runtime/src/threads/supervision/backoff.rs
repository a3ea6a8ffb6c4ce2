//! The delay before a restart, which keeps a component that fails at every start from restarting in a tight
//! loop.

use std::time::Duration;

use serde::{Deserialize, Serialize};

const FIRST_DELAY: Duration = Duration::from_millis(100);
const DELAY_MAX: Duration = Duration::from_secs(30);
/// After a run of this length, the next failure counts as the first.
const STABLE_RUN: Duration = Duration::from_secs(300);

/// Doubles the delay with each failure in a row.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Backoff {
    failures_in_a_row: u32,
}

impl Backoff {
    /// Counts a failure that has ended a run of this length, and returns the delay.
    pub(crate) fn after(&mut self, run: Duration) -> Duration {
        let earlier = if run < STABLE_RUN { self.failures_in_a_row } else { 0 };
        self.failures_in_a_row = earlier.saturating_add(1);
        FIRST_DELAY.saturating_mul(2u32.saturating_pow(earlier)).min(DELAY_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_doubles_up_to_a_limit_and_a_stable_run_resets_it() {
        let mut backoff = Backoff::default();
        let delays = Vec::from_iter((0..100).map(|_| backoff.after(Duration::ZERO).as_millis()));
        assert_eq!(delays[..4], [100, 200, 400, 800]);
        assert_eq!(delays[9..], [30_000; 91]);
        assert_eq!(backoff.after(STABLE_RUN), FIRST_DELAY);
        assert_eq!(backoff.after(Duration::ZERO), 2 * FIRST_DELAY);
    }
}
