//! Counts the work that one kind of task does in a round of the event loop, and says when it must wait.
//!
//! A single request may take much longer than a round should. If such rounds followed each other,
//! every message of another group would wait for one, and a lease renewal takes four messages. So
//! the task pauses after each long round but the first.

use std::time::Duration;

use quorate_contracts::Time;

/// The work, in keys, after which a task waits for the next round. It takes 10 to 30 ms.
pub(super) const ROUND_WORK: u64 = 100_000;
/// Requests that each fit into a round never add up to this much.
const LONG_ROUND_WORK: u64 = 2 * ROUND_WORK;
/// A round also seems long if the process was stopped, so pauses have a limit.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// A long round counts as the first if the task has had none for this long.
const MEMORY: Duration = Duration::from_secs(1);

/// The work of one kind of task. All steps of a round have the same time.
#[derive(Debug, Default)]
pub(super) struct Round {
    at: Time,
    work: u64,
    paused_until: Time,
    /// A long round that starts before this time is followed by a pause.
    remembered_until: Time,
}

impl Round {
    pub(super) fn add(&mut self, now: Time, work: u64) {
        self.work = if self.at == now { self.work.saturating_add(work) } else { work };
        self.at = now;
    }

    /// The time until which the task must wait, if it must.
    pub(super) fn waits_until(&self, now: Time) -> Option<Time> {
        let is_spent = self.is_long() || (self.at == now && self.work >= ROUND_WORK);
        (is_spent || now < self.paused_until).then(|| self.paused_until.max(now.next()))
    }

    pub(super) fn must_wait(&self, now: Time) -> bool {
        self.waits_until(now).is_some()
    }

    /// When a task that had to wait should try again.
    pub(super) fn resume_at(&self) -> Time {
        self.paused_until.max(self.at.next())
    }

    /// When [`advance`](Self::advance) is due. The next round's time shows how long this one took.
    pub(super) fn deadline(&self) -> Option<Time> {
        self.is_long().then(|| self.at.next())
    }

    /// Ends a long round. A pause lasts `factor` times as long as the round did.
    pub(super) fn advance(&mut self, now: Time, factor: u32) {
        if self.is_long() && self.at < now {
            if self.at < self.remembered_until {
                self.paused_until = now + (now.since(self.at) * factor).min(PAUSE_MAX);
            }
            (self.work, self.remembered_until) = (0, self.paused_until.max(now) + MEMORY);
        }
    }

    fn is_long(&self) -> bool {
        self.work >= LONG_ROUND_WORK
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_repeated_long_rounds_cause_pauses() {
        let (mut round, at) = (Round::default(), |ms| Time::ZERO + Duration::from_millis(ms));
        for (case, work, start, end, paused_until) in [
            ("the first", LONG_ROUND_WORK, 0, 100, None),
            ("the second", LONG_ROUND_WORK, 100, 200, Some(400)),
            ("a full round", LONG_ROUND_WORK - 1, 400, 500, None),
            ("a stopped process", LONG_ROUND_WORK, 500, 9_000, Some(10_000)),
            ("after a quiet second", LONG_ROUND_WORK, 11_000, 11_100, None),
        ] {
            assert!(!round.must_wait(at(start)), "{case}");
            round.add(at(start), work);
            assert!(round.must_wait(at(start)), "{case}");
            round.advance(at(end), 2);
            assert_eq!(round.waits_until(at(end)), paused_until.map(at), "{case}");
        }
    }
}
