//! A simulated server's local clock.

use quorate_contracts::{Random, Time};

const MILLION: u64 = 1_000_000;

/// A monotonic clock with an offset and a drift. Simulated processes read this clock and never see
/// the true simulation time.
#[derive(Clone, Copy, Debug, Default)]
pub struct Clock {
    offset_nanos: u64,
    /// The drift from true time in parts per million. Positive values run fast.
    drift_ppm: i64,
}

impl Clock {
    /// Creates a clock with a random offset and drift. The offset is at most one hour, and the
    /// clock runs fast or slow by at most `drift_ppm_max`.
    pub fn draw(random: &mut Random, drift_ppm_max: u64) -> Self {
        let drift_ppm = random.below(2 * drift_ppm_max + 1) as i64 - drift_ppm_max as i64;
        Self { offset_nanos: random.below(3_600_000_000_000), drift_ppm }
    }

    /// Converts true time to this clock's time.
    pub fn local(&self, at: Time) -> Time {
        // Split the multiplication to avoid overflow.
        let millions = at.as_nanos() / MILLION;
        let rest = at.as_nanos() % MILLION;
        let drift =
            millions as i64 * self.drift_ppm + rest as i64 * self.drift_ppm / MILLION as i64;
        Time::from_nanos(self.offset_nanos + at.as_nanos().wrapping_add_signed(drift))
    }

    /// Returns the earliest true time at which this clock shows at least `local`.
    pub fn global(&self, local: Time) -> Time {
        let shown = local.as_nanos().saturating_sub(self.offset_nanos);
        let rate = MILLION.wrapping_add_signed(self.drift_ppm);
        // Correct for rounding in the division.
        let mut at = shown / rate * MILLION + shown % rate * MILLION / rate;
        while self.local(Time::from_nanos(at)) < local {
            at += 1;
        }
        Time::from_nanos(at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_local_deadline_converts_back_to_global_time_despite_drift() {
        let mut random = Random::new(1);
        for _ in 0..1_000 {
            let clock = Clock::draw(&mut random, 100_000);
            let at = Time::from_nanos(random.below(1 << 50));
            let local = clock.local(at);
            let due = clock.global(local);
            assert!(clock.local(due) >= local, "{clock:?} {at}");
            assert!(due.since(at).as_nanos() < 10, "{clock:?} {at} {due}");
        }
    }
}
