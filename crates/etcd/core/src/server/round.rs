//! Limits the work that one kind of task does in one round of the event loop.

use quorate_contracts::Time;

/// The work budget of one round, counted in keys. That much work takes 10 to 30 ms.
pub(super) const ROUND_WORK: u64 = 100_000;

/// The work that one kind of task has done in the current round. A round is identified by its time, which
/// is the same for all of its steps.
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

    /// If the task has used up this round's budget, returns the time at which it may continue.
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
