//! Automatic compaction (KV-1). If `history_ms` is set, the leader compacts the history that is
//! older than this period. With `compacts_when_full`, it also compacts before the store fills.
//!
//! Revisions have no timestamps, so the leader samples the current revision periodically. A new
//! leader starts without samples, so history can be retained for up to twice the configured period.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_contracts::Time;

use super::{Server, Step};
use crate::Revision;
use crate::command::Body;
use crate::messages::etcdserverpb::CompactionRequest;

/// The number of samples per retention period.
const SAMPLES_PER_PERIOD: u32 = 10;

/// Timestamped samples of the current revision, oldest first.
#[derive(Debug, Default)]
pub(super) struct RevisionSamples {
    samples: VecDeque<(Time, Revision)>,
    /// The revision of the last compaction that was proposed to free space. No further one is proposed
    /// until it has been applied, or until the next tick clears this field.
    for_room: Option<Revision>,
}

impl RevisionSamples {
    /// Samples the current revision if a sample is due. Returns the revision that was current at
    /// time `now - keep`.
    fn sample(&mut self, now: Time, newest: Revision, keep: Duration) -> Option<Revision> {
        if self.samples.back().is_none_or(|(at, _)| *at + keep / SAMPLES_PER_PERIOD <= now) {
            self.samples.push_back((now, newest));
        }
        self.samples.pop_front_if(|(at, _)| *at + keep <= now).map(|(_, revision)| revision)
    }
}

impl Server {
    /// On the leader, compacts the oldest history if the store is nearly full.
    pub(super) fn make_room(&mut self, step: &mut Step<'_>) {
        if self.config.compacts_when_full
            && self.clock.owns_expiry()
            && let Some(revision) = step.store.compaction_for_room(&self.config.limits)
            && self.clock.past.for_room <= Some(step.store.compacted())
        {
            self.clock.past.for_room = Some(revision);
            let request = CompactionRequest { revision: revision.0, physical: false };
            self.propose_as_root(Body::Compact(request), step);
        }
    }

    /// Compacts history older than the retention period. The revision that was current at the cutoff stays readable.
    pub(super) fn forget_history(&mut self, step: &mut Step<'_>) {
        self.clock.past.for_room = None;
        self.make_room(step);
        let keep = Duration::from_millis(self.config.history_ms);
        if keep.is_zero() {
            return;
        }
        let now = self.clock.steady();
        let old = self.clock.past.sample(now, step.store.revision(), keep);
        if let Some(Revision(revision)) = old.filter(|revision| *revision > step.store.compacted())
        {
            let request = CompactionRequest { revision, physical: false };
            self.propose_as_root(Body::Compact(request), step);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks which revision can be compacted at each point in time.
    #[test]
    fn a_revision_is_due_for_compaction_after_the_retention_period() {
        let mut past = RevisionSamples::default();
        let keep = Duration::from_secs(100);
        let mut forgotten = Vec::new();
        for second in 0..=125 {
            let now = Time::ZERO + Duration::from_secs(second);
            let old = past.sample(now, Revision(1000 + second as i64), keep);
            forgotten.extend(old.map(|revision| (second, revision.0)));
        }
        assert_eq!(forgotten, [(100, 1000), (110, 1010), (120, 1020)]);
        assert!(past.samples.len() <= SAMPLES_PER_PERIOD as usize + 1);
    }
}
