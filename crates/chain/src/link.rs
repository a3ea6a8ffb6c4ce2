//! What a replica knows of the one below it: its successor, or a newcomer below the tail.

use std::time::Duration;

use quorate_contracts::{LogIndex, NodeId, Time};

/// The replica above keeps everything that is not committed: together with `have` that is the paper's list of sent updates.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) to: NodeId,
    /// It copies the state, and counts for nothing yet.
    pub(crate) joins: bool,
    /// What it said of itself in this epoch.
    pub(crate) have: Option<Have>,
    /// Entries were sent up to here.
    pub(crate) sent: LogIndex,
    /// It was told that everything is synced, and committed, up to here.
    pub(crate) told: (LogIndex, LogIndex),
    /// A newcomer has nearly everything: from here on nothing commits without it.
    pub(crate) is_close: bool,
    /// It has not answered since then.
    unanswered_since: Option<Time>,
    heard_at: Time,
    /// Only an acknowledgement shows that entries arrive. Other messages must not put off a probe.
    pub(crate) acknowledged_at: Time,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Have {
    pub(crate) last: LogIndex,
    pub(crate) synced: LogIndex,
}

impl Link {
    pub(crate) fn new(now: Time, to: NodeId, joins: bool) -> Self {
        Self {
            to,
            joins,
            have: None,
            sent: LogIndex::ZERO,
            told: Default::default(),
            is_close: false,
            unanswered_since: None,
            heard_at: now,
            acknowledged_at: now,
        }
    }

    pub(crate) fn heard(&mut self, now: Time) {
        (self.unanswered_since, self.heard_at) = (None, now);
    }

    /// Whether it has sent no acknowledgement for this long.
    pub(crate) fn is_quiet(&self, now: Time, duration: Duration) -> bool {
        now.since(self.acknowledged_at) >= duration
    }

    pub(crate) fn probed(&mut self, now: Time) {
        self.unanswered_since.get_or_insert(now);
    }

    /// How far it is. Entries that it lacks are sent again from there on.
    pub(crate) fn acknowledged(&mut self, have: Have, resend: bool) {
        if resend || self.have.is_none() {
            (self.have, self.sent, self.told) = (Some(have), have.last, Default::default());
            return;
        }
        let known = self.have.get_or_insert(have);
        known.last = known.last.max(have.last);
        known.synced = known.synced.max(have.synced);
    }

    /// It has synced so much, as far as is known in this epoch.
    pub(crate) fn synced(&self) -> LogIndex {
        self.have.map_or(LogIndex::ZERO, |have| have.synced)
    }

    /// A newcomer gets one message at a time, a successor everything at once: the head bounds what is on its way.
    pub(crate) fn takes_more(&self) -> bool {
        self.have.is_some_and(|have| !self.joins || have.last >= self.sent)
    }

    /// Whether it has not answered for so long that the chain should go on without it. A newcomer asks for pieces by itself.
    pub(crate) fn is_mute(&self, now: Time, patience: Duration) -> bool {
        let probed_for = self.unanswered_since.map_or(Duration::ZERO, |since| now.since(since));
        probed_for >= patience || (self.joins && now.since(self.heard_at) >= 4 * patience)
    }
}
