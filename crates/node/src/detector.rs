//! An adaptive failure detector for one member. It notices a stopped process or a vanished host, neither of which closes
//! its connections.
//!
//! The member sends keepalives at a fixed interval. The timeout allows for a few missed keepalives, a retransmission,
//! and a multiple of the worst recent delay. A wrong suspicion is safe, and pre-vote keeps the leader unless a majority
//! shares the suspicion.

use std::time::Duration;

use quorate_contracts::Time;

/// The timeout allows for this multiple of the worst recent delay.
const JITTER_FACTOR: u32 = 3;
/// The worst delay shrinks by a quarter after each such period.
const DECAY_EVERY: Duration = Duration::from_secs(30);
/// Longer delays count as this many intervals, so that one outage is forgotten within minutes.
const JITTER_INTERVALS_MAX: u32 = 5;

/// Decides when a silent member is suspected.
#[derive(Debug)]
pub struct Detector {
    interval: Duration,
    round_trip: Duration,
    jitter: Duration,
    decay_at: Time,
    heard_at: Time,
    /// The next check, and the silence that it confirms. `None` while the member is suspected.
    check: Option<(Time, Duration)>,
}

impl Detector {
    /// Starts watching a member that sends a keepalive every `interval`.
    pub fn new(now: Time, interval: Duration) -> Self {
        let (round_trip, jitter, check) = Default::default();
        let mut detector =
            Self { interval, round_trip, jitter, decay_at: now, heard_at: now, check };
        detector.record_arrival(now);
        detector
    }

    /// Records that any data has arrived from the member.
    pub fn record_arrival(&mut self, now: Time) {
        if self.decay_at <= now {
            (self.jitter, self.decay_at) = (self.jitter * 3 / 4, now + DECAY_EVERY);
        }
        self.record_delay(now.since(self.heard_at).saturating_sub(self.interval));
        let silence = self.interval * 5 / 2;
        (self.heard_at, self.check) = (now, Some((now + silence, silence)));
    }

    /// Adds a sample to the smoothed round-trip time.
    pub fn record_round_trip(&mut self, sample: Duration) {
        self.round_trip = (self.round_trip * 7 + sample) / 8;
    }

    /// Records by how much a timer or a keepalive was late, on either node.
    pub fn record_delay(&mut self, delay: Duration) {
        self.jitter = self.jitter.max(delay.min(self.interval * JITTER_INTERVALS_MAX));
    }

    /// The current timeout.
    pub fn timeout(&self) -> Duration {
        self.interval * 7 / 2 + 2 * self.round_trip + JITTER_FACTOR * self.jitter
    }

    /// When to call [`check`](Self::check).
    pub fn deadline(&self) -> Option<Time> {
        self.check.map(|(at, _)| at)
    }

    /// Returns true once for each silence that exceeds the timeout. The last part of a silence is counted in short
    /// steps, so a node that was itself paused reads its socket before it suspects anyone.
    pub fn check(&mut self, now: Time) -> bool {
        let Some((due, silence)) = self.check.filter(|(due, _)| *due <= now) else { return false };
        self.record_delay(now.since(due));
        let step = self.timeout().saturating_sub(silence).min(self.interval / 2);
        self.check = (!step.is_zero()).then_some((now + step, silence + step));
        self.check.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Plays keepalives with these gaps, and returns the milliseconds of silence until the member is suspected.
    fn detection_ms(gaps_ms: &[u32], round_trip_ms: u32) -> u128 {
        let (mut detector, mut now) = (Detector::new(Time::ZERO, 100 * MS), Time::ZERO);
        for gap in gaps_ms {
            now += *gap * MS;
            detector.record_arrival(now);
            detector.record_round_trip(round_trip_ms * MS);
        }
        loop {
            let due = detector.deadline().unwrap();
            if detector.check(due) {
                assert!(!detector.check(due + 1_000 * MS), "one report for each silence");
                return due.since(now).as_millis();
            }
        }
    }

    #[test]
    fn the_timeout_follows_round_trips_and_jitter() {
        let hiccup_ten_minutes_ago = [&[250][..], &[100; 6_000]].concat();
        for (network, gaps_ms, round_trip_ms, expected_ms) in [
            ("quiet", &[100; 100][..], 0, 350),
            ("busy and punctual", &[1; 100], 0, 350),
            ("between continents", &[100; 100], 150, 649),
            ("one hiccup", &[100, 250, 100], 0, 800),
            ("calm again", &hiccup_ten_minutes_ago, 0, 351),
        ] {
            assert_eq!(detection_ms(gaps_ms, round_trip_ms), expected_ms, "{network}");
        }
    }

    /// RAFT-6: a node that resumes after a pause of any length does not suspect its leader.
    #[test]
    fn a_local_pause_is_not_silence() {
        for pause_ms in 0..3_000 {
            let mut detector = Detector::new(Time::ZERO, 100 * MS);
            assert!(!detector.check(Time::ZERO + pause_ms * MS));
            assert!(!detector.check(Time::ZERO + (pause_ms + 50) * MS));
        }
    }
}
