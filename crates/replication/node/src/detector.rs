//! An adaptive failure detector for one member. It detects failures that leave the connection open,
//! such as a frozen process or an unreachable host.
//!
//! The member sends keepalives at a fixed interval. The timeout allows for a few missed keepalives,
//! a retransmission, and a multiple of the worst recent delay. Suspecting a healthy member does not
//! affect safety. Because of pre-vote, a leader is replaced only if a majority suspects it.

use std::time::Duration;

use quorate_contracts::Time;

/// The worst recent delay is multiplied by this factor and added to the timeout.
const JITTER_FACTOR: u32 = 3;
/// How often the recorded worst delay is reduced by a quarter.
const DECAY_EVERY: Duration = Duration::from_secs(30);
/// A recorded delay is capped at this many keepalive intervals, so that the timeout returns to
/// normal within minutes of an outage.
const JITTER_INTERVALS_MAX: u32 = 5;

/// Decides when a member has been silent for so long that it has probably failed.
#[derive(Debug)]
pub struct Detector {
    interval: Duration,
    round_trip: Duration,
    jitter: Duration,
    decay_at: Time,
    heard_at: Time,
    /// The time of the next check, and how long the member will have been silent by then. This is
    /// `None` while the member is suspected of having failed.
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

    /// Records that data has arrived from the member.
    pub fn record_arrival(&mut self, now: Time) {
        if self.decay_at <= now {
            self.jitter = self.jitter * 3 / 4;
            self.decay_at = now + DECAY_EVERY;
        }
        self.record_delay(now.since(self.heard_at).saturating_sub(self.interval));
        let silence = self.interval * 5 / 2;
        self.heard_at = now;
        self.check = Some((now + silence, silence));
    }

    /// Adds a sample to the smoothed round-trip time.
    pub fn record_round_trip(&mut self, sample: Duration) {
        self.round_trip = (self.round_trip * 7 + sample) / 8;
    }

    /// Records how late a timer or a keepalive was. The delay may have occurred on either node.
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

    /// Returns true when the member has been silent for longer than the timeout. Each period of
    /// silence is reported only once. The last part of the timeout is counted down in short steps.
    /// If this node was itself paused, those steps give it time to read its socket before it
    /// suspects the member.
    pub fn check(&mut self, now: Time) -> bool {
        let Some((due, silence)) = self.check.filter(|(due, _)| *due <= now) else { return false };
        self.record_delay(now.since(due));
        let step = self.timeout().saturating_sub(silence).min(self.interval / 2);
        self.check = (!step.is_zero()).then_some((now + step, silence + step));
        let silent_for = now.since(self.heard_at);
        assert!(
            self.check.is_some() || silent_for >= self.timeout(),
            "No early suspicion: a silence of {silent_for:?} must reach the timeout of {:?}",
            self.timeout()
        );
        self.check.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Simulates keepalives that arrive at these intervals and then stop. Returns how many
    /// milliseconds it takes to detect the failure.
    fn detection_ms(gaps_ms: &[u32], round_trip_ms: u32) -> u128 {
        let mut detector = Detector::new(Time::ZERO, 100 * MS);
        let mut now = Time::ZERO;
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

    /// RAFT-6: when a node resumes after a pause, it does not assume that its leader has failed,
    /// however long the pause was.
    #[test]
    fn a_local_pause_does_not_make_the_peer_suspect() {
        for pause_ms in 0..3_000 {
            let mut detector = Detector::new(Time::ZERO, 100 * MS);
            assert!(!detector.check(Time::ZERO + pause_ms * MS));
            assert!(!detector.check(Time::ZERO + (pause_ms + 50) * MS));
        }
    }
}
