//! Tracks the progress of a replica's successor. The tail has a successor only while a new replica
//! is joining.

use std::time::Duration;

use quorate_contracts::{LogIndex, NodeId, Time};

/// The successor's progress. The log entries after `have` correspond to the paper's `Sent` list.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) to: NodeId,
    /// Whether the successor is a newcomer.
    pub(crate) joins: bool,
    /// The positions that the successor acknowledged in this epoch.
    pub(crate) have: Option<Have>,
    /// The index of the last entry sent.
    pub(crate) sent: LogIndex,
    /// The synced and committed positions last sent to the successor.
    pub(crate) told: (LogIndex, LogIndex),
    /// Whether the newcomer has almost caught up. From then on, the tail commits only entries that
    /// the newcomer has synced.
    pub(crate) is_close: bool,
    /// The time of the oldest unanswered probe.
    unanswered_since: Option<Time>,
    heard_at: Time,
    /// When the last acknowledgement arrived. Other messages must not postpone a probe, because
    /// they do not prove that the successor is receiving entries.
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

    /// Whether the successor has sent no acknowledgement for at least `duration`.
    pub(crate) fn is_quiet(&self, now: Time, duration: Duration) -> bool {
        now.since(self.acknowledged_at) >= duration
    }

    pub(crate) fn probed(&mut self, now: Time) {
        self.unanswered_since.get_or_insert(now);
    }

    /// Records an acknowledgement. If entries must be resent, resets `sent` to the successor's last
    /// entry.
    pub(crate) fn acknowledged(&mut self, have: Have, resend: bool) {
        if resend || self.have.is_none() {
            (self.have, self.sent, self.told) = (Some(have), have.last, Default::default());
            return;
        }
        let known = self.have.get_or_insert(have);
        known.last = known.last.max(have.last);
        known.synced = known.synced.max(have.synced);
    }

    /// The synced position that the successor acknowledged in this epoch.
    pub(crate) fn synced(&self) -> LogIndex {
        self.have.map_or(LogIndex::ZERO, |have| have.synced)
    }

    /// Whether more entries may be sent to the successor. A newcomer is sent one message at a time.
    /// Full members need no such limit, because the head already limits the entries in flight.
    pub(crate) fn takes_more(&self) -> bool {
        self.have.is_some_and(|have| !self.joins || have.last >= self.sent)
    }

    /// Whether the successor has been silent long enough to be removed. A newcomer is expected to
    /// keep requesting snapshot pieces.
    pub(crate) fn is_mute(&self, now: Time, patience: Duration) -> bool {
        let probed_for = self.unanswered_since.map_or(Duration::ZERO, |since| now.since(since));
        probed_for >= patience || (self.joins && now.since(self.heard_at) >= 4 * patience)
    }
}
