//! Skips an entry that no replica can apply. All replicas must agree, so the decision comes from
//! outside the group, in two steps. Each replica first promises not to apply the entry, even after
//! a restart with a build that could. Only then is the entry skipped.

use std::collections::BTreeMap;

use quorate_contracts::{Entry, EntryId, LogIndex, Proposal, RaftService, Time};

use crate::Replica;

/// The state of a skip.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Skip {
    /// The replica stops before the entry. The proposal can still be withdrawn.
    Proposed,
    /// The entry has no effect, also in every later replay.
    Decided,
}

/// The skips of one group.
pub type Skips = BTreeMap<EntryId, Skip>;

impl<S: RaftService> Replica<S> {
    /// Gives a new replica the skips that its node has stored.
    #[must_use]
    pub fn with_skips(mut self, skips: Skips) -> Self {
        self.skips = skips;
        self
    }

    /// Whether this replica has promised not to apply `entry`, and its state does not include it.
    pub fn has_stopped_before(&self, entry: EntryId) -> bool {
        let is_stuck = self.outage().is_some_and(|it| it.entry() == Some(entry));
        let is_saved = self.raft.snapshot_index() >= Some(entry.index);
        is_stuck && !is_saved && self.skips.contains_key(&entry)
    }

    pub(crate) fn set_skips(&mut self, now: Time, skips: Skips) {
        let before = std::mem::replace(&mut self.skips, skips);
        if let Some(recovery) = &mut self.recovery
            && let Some(entry) = recovery.stuck_at()
            && self.skips.get(&entry) != before.get(&entry)
        {
            recovery.is_stuck = self.skips.get(&entry) == Some(&Skip::Proposed);
            self.expedite_recovery(now);
        }
        // A replica that was absent from the decision (`--lose-writes-of`) may have applied the entry. Its
        // state must then be replaced.
        let is_new = |(entry, skip): &(&EntryId, &Skip)| {
            **skip == Skip::Decided && before.get(entry) != Some(&Skip::Decided)
        };
        let is_applied = |index: &LogIndex| self.loaded < *index && *index <= self.applied.index;
        let applied = self.skips.iter().filter(is_new).map(|it| it.0.index).find(is_applied);
        if let Some(index) = applied
            && !self.raft.is_quarantined()
        {
            self.raft.enter_quarantine(now, index);
        }
    }

    /// Handles a command for which a skip exists.
    #[cold]
    pub(crate) fn skip(&mut self, now: Time, entry: &Entry, skip: Skip) {
        if skip == Skip::Proposed {
            self.fail(now, Some(entry.id), Box::new("an operator is skipping the entry"));
            return self.recovery.iter_mut().for_each(|recovery| recovery.is_stuck = true);
        }
        // Take a snapshot soon, so that a new replica never gets the entry, which might reach it before the
        // skip does.
        self.raft.compaction_requested = self.raft.compaction_requested.max(entry.id.index);
        self.raft.compaction_urgent = self.raft.compaction_urgent.max(entry.id.index);
        let origin = Proposal::from_data(entry.data.clone()).map(|it| it.origin());
        if origin == Some(self.raft.node()) && self.is_serving() {
            // Only a replica that was absent from the decision still serves at this point. Restart its
            // service, which would otherwise propose the command again.
            return self.fail(now, None, Box::new("an operator has skipped a client's request"));
        }
        self.mark_applied(now, entry);
    }
}
