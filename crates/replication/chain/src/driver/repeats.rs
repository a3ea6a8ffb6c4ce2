//! Rate-limits notices, so that a persistent fault does not flood the operator's log with the same line.

use std::time::Duration;

use quorate_contracts::Time;
use quorate_views::Epoch;

use crate::Reason;

/// The minimum interval between two notices about the same disk fault.
const REMIND_EVERY: Duration = Duration::from_secs(600);

/// The notices that have been given recently.
#[derive(Default)]
pub(super) struct NoticeLimiter {
    /// The reasons that were given for changing the view of `epoch`.
    reasons: Vec<Reason>,
    epoch: Epoch,
    abandoned_snapshot_at: Time,
    full_disk_at: Time,
}

impl NoticeLimiter {
    pub(super) fn admits_proposal(&mut self, from: Epoch, reason: Reason) -> bool {
        if std::mem::replace(&mut self.epoch, from) != from {
            self.reasons.clear();
        }
        let is_new = !self.reasons.contains(&reason);
        if is_new {
            self.reasons.push(reason);
        }
        is_new
    }

    pub(super) fn admits_abandoned_snapshot(&mut self, now: Time) -> bool {
        admit(&mut self.abandoned_snapshot_at, now)
    }

    pub(super) fn admits_full_disk(&mut self, now: Time) -> bool {
        admit(&mut self.full_disk_at, now)
    }
}

fn admit(next_at: &mut Time, now: Time) -> bool {
    let is_due = *next_at <= now;
    if is_due {
        *next_at = now + REMIND_EVERY;
    }
    is_due
}
