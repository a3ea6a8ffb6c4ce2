//! Counts the work that one kind of task does in a round of the event loop, and says when it must wait.

use quorate_contracts::Time;

/// The work, in keys, after which a task waits for the next round. It takes 10 to 30 ms.
pub(super) const ROUND_WORK: u64 = 100_000;

/// The work of one kind of task. All steps of a round have the same time.
#[derive(Debug, Default)]
pub(super) struct Round {
    at: Time,
    work: u64,
}

impl Round {
    pub(super) fn add(&mut self, now: Time, work: u64) {
        self.work = if self.at == now { self.work.saturating_add(work) } else { work };
        self.at = now;
    }

    /// The time until which the task must wait, if it must.
    pub(super) fn waits_until(&self, now: Time) -> Option<Time> {
        self.must_wait(now).then(|| now.next())
    }

    pub(super) fn must_wait(&self, now: Time) -> bool {
        self.at == now && self.work >= ROUND_WORK
    }

    /// When a task that had to wait should try again.
    pub(super) fn resume_at(&self) -> Time {
        self.at.next()
    }
}
