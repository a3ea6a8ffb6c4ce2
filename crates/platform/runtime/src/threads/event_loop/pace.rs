//! Throttles background work, such as loading a snapshot or catching up on missed entries. When CPU
//! time is scarce, processes that serve clients take priority.

use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};

/// The shortest pause, which is enough to let other threads run.
const PAUSE: Duration = Duration::from_micros(20);
/// When the CPU is contended, the length of a pause is the duration of the preceding step
/// multiplied by this factor.
const PAUSE_FACTOR: u32 = 3;
/// The longest pause. Pauses are capped because the node must keep responding to other members.
const PAUSE_MAX: Duration = Duration::from_millis(10);
/// After contention is detected, the CPU is treated as contended for this long.
const CONTENTION_WINDOW: Duration = Duration::from_millis(50);

/// Paces the steps of background work.
#[derive(Debug)]
pub(crate) struct Pace {
    /// The start of the current step, in wall time and in CPU time.
    began: (Instant, Duration),
    /// The CPU is assumed to be contended until this time.
    contended_until: Instant,
}

impl Pace {
    pub(crate) fn new(now: Instant) -> Self {
        Self { began: (now, processor_time()), contended_until: now }
    }

    /// Pauses after a step.
    pub(crate) fn pause(&mut self) {
        let now = Instant::now();
        let (began, had) = self.began;
        let pause = self.length(now, now - began, processor_time().saturating_sub(had));
        std::thread::sleep(pause);
        self.began = (Instant::now(), processor_time());
    }

    /// Computes the pause after a step. If the step's wall time (`took`) exceeds its CPU time
    /// (`worked`), the thread had to wait for a CPU.
    fn length(&mut self, now: Instant, took: Duration, worked: Duration) -> Duration {
        if took > worked + worked / 4 + PAUSE {
            self.contended_until = now + CONTENTION_WINDOW;
        }
        let is_crowded = now < self.contended_until;
        let pause = if is_crowded { worked * PAUSE_FACTOR } else { PAUSE };
        pause.clamp(PAUSE, PAUSE_MAX)
    }
}

/// This thread's CPU time.
fn processor_time() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(time.tv_sec.unsigned_abs(), time.tv_nsec.unsigned_abs() as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_are_long_only_under_cpu_contention() {
        let start = Instant::now();
        let mut pace = Pace::new(start);
        let millis = Duration::from_millis;
        // Each row lists a step's end time, wall time and CPU time in milliseconds, followed by the
        // expected pause.
        for (at, took, worked, pause) in [
            (0, 2, 2, PAUSE),
            (1, 4, 2, millis(6)),
            (40, 2, 2, millis(6)),
            (60, 2, 2, PAUSE),
            (61, 900, 100, PAUSE_MAX),
        ] {
            let found = pace.length(start + millis(at), millis(took), millis(worked));
            assert_eq!(found, pause, "at {at} ms");
        }
    }
}
