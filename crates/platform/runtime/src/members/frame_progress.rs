//! Measures the speed of a frame that takes long to arrive.

use quorate_chain::ARRIVAL_INTERVAL;
use quorate_contracts::Time;

/// The progress of one frame.
#[derive(Default)]
pub(super) struct FrameProgress {
    /// When the frame began or was last reported, and how many bytes it had then.
    last: Option<(Time, usize)>,
}

impl FrameProgress {
    /// Records how many bytes of the frame have arrived, and returns the speed if a report is due. The clock
    /// is read only in the middle of a frame.
    pub(super) fn report(&mut self, clock: impl FnOnce() -> Time, bytes: usize) -> Option<u64> {
        let now = (bytes > 0).then(clock)?;
        let (since, had) = *self.last.get_or_insert((now, bytes));
        let took = now.since(since);
        (took >= ARRIVAL_INTERVAL).then(|| {
            self.last = Some((now, bytes));
            (bytes - had) as u64 * 1_000_000 / took.as_micros() as u64
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_frame_is_reported_once_in_each_interval() {
        let mut progress = FrameProgress::default();
        let reads = [
            (0, 0, None),
            (900, 100, None),
            (949, 400, None),
            (950, 600, Some(10_000)),
            (990, 700, None),
            (1_950, 800, Some(200)),
        ];
        for (at_ms, bytes, speed) in reads {
            assert_eq!(progress.report(|| Time::from_millis(at_ms), bytes), speed, "at {at_ms} ms");
        }
    }
}
