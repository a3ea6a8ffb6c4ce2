//! When a URL is tried again after a temporary failure.

use std::time::{Duration, Instant};

const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(8);
/// A URL gets this many attempts even if they take longer than the retry time.
const ATTEMPTS_MIN: u32 = 3;

/// The failures of one URL in this process.
#[derive(Clone, Copy)]
pub(crate) struct Backoff {
    first: Instant,
    failures: u32,
    /// The time of the next attempt.
    pub(crate) due: Instant,
}

impl Backoff {
    /// Adds a failure to the `earlier` ones. Returns `None` if the URL has been tried for long enough.
    pub(crate) fn after(earlier: Option<Self>, now: Instant, retry_time: Duration) -> Option<Self> {
        let (first, failures) = earlier.map_or((now, 1), |it| (it.first, it.failures + 1));
        let is_over =
            now - first >= retry_time && (failures >= ATTEMPTS_MIN || retry_time.is_zero());
        let pause = PAUSE_MAX.min(PAUSE_MIN * (1 << (failures - 1).min(16)));
        (!is_over).then_some(Self { first, failures, due: now + pause })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_attempt_is_made_after_the_retry_time() {
        for (retry_seconds, request_seconds, attempts) in [
            (30, 0, &[0.0, 0.5, 1.5, 3.5, 7.5, 15.5, 23.5, 31.5][..]),
            (30, 30, &[0.0, 30.5, 61.5]),
            (1, 0, &[0.0, 0.5, 1.5]),
            (0, 0, &[0.0]),
        ] {
            let [retry_time, request] = [retry_seconds, request_seconds].map(Duration::from_secs);
            let start = Instant::now();
            let mut backoff = None;
            let mut times = vec![0.0];
            let mut now = start;
            while let Some(next) = Backoff::after(backoff, now + request, retry_time) {
                backoff = Some(next);
                now = next.due;
                times.push((now - start).as_secs_f64());
            }
            assert_eq!(times, attempts, "{retry_seconds} s");
        }
    }
}
