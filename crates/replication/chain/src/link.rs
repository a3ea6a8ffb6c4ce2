//! Tracks the progress of a replica's successor. The tail has a successor only while a new replica
//! is joining.

use std::time::Duration;

use quorate_contracts::{Entry, LogIndex, NodeId, Time};

/// The successor's progress. The log entries after `acked` correspond to the paper's `Sent` list.
#[derive(Debug)]
pub(crate) struct Successor {
    pub(crate) to: NodeId,
    /// Whether the successor is a newcomer.
    pub(crate) joins: bool,
    /// The positions that the successor acknowledged in this epoch.
    pub(crate) acked: Option<AckedPosition>,
    /// The index of the last entry sent.
    pub(crate) sent: LogIndex,
    /// The size of the last entries that were sent together.
    pub(crate) message_bytes: usize,
    /// The synced and committed positions last sent to the successor.
    pub(crate) announced: (LogIndex, LogIndex),
    /// Whether the newcomer has almost caught up. From then on, the tail commits only entries that
    /// the newcomer has synced.
    pub(crate) is_close: bool,
    /// The time of the oldest unanswered probe.
    unanswered_since: Option<Time>,
    heard_at: Time,
    /// When the last acknowledgement arrived. Other messages must not postpone a probe, because
    /// they do not prove that the successor is receiving entries.
    acknowledged_at: Time,
    /// When the acknowledgement first became overdue.
    overdue_since: Option<Time>,
    /// Until this time, the entries that the successor lacks are assumed to be still in flight.
    flows_until: Time,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct AckedPosition {
    pub(crate) last: LogIndex,
    pub(crate) synced: LogIndex,
}

impl Successor {
    pub(crate) fn new(now: Time, to: NodeId, joins: bool) -> Self {
        Self {
            to,
            joins,
            acked: None,
            sent: LogIndex::ZERO,
            message_bytes: 0,
            announced: Default::default(),
            is_close: false,
            unanswered_since: None,
            heard_at: now,
            acknowledged_at: now,
            overdue_since: None,
            flows_until: Time::ZERO,
        }
    }

    pub(crate) fn heard(&mut self, now: Time) {
        self.unanswered_since = None;
        self.heard_at = now;
    }

    pub(crate) fn record_sent(&mut self, entries: &[Entry]) {
        if let Some(last) = entries.last() {
            self.sent = last.id.index;
            self.message_bytes = entries.iter().map(|entry| entry.data.len()).sum();
        }
    }

    pub(crate) fn postpone_probe(&mut self, now: Time) {
        self.acknowledged_at = now;
        self.overdue_since = None;
    }

    /// Notes that a long message to or from the successor is making progress.
    pub(crate) fn record_flow(&mut self, now: Time, counts_for: Duration) {
        self.postpone_probe(now);
        self.flows_until = now + counts_for;
    }

    /// Whether to honour a request to resend. On a slow link, the answer to a probe arrives while the entries
    /// sent after that probe are still in flight. If entries are really lost, the successor repeats its
    /// request.
    pub(crate) fn may_resend(&self, now: Time) -> bool {
        now >= self.flows_until
    }

    /// Notes that an acknowledgement is overdue, and returns for how long it has been.
    pub(crate) fn mark_overdue(&mut self, now: Time) -> Duration {
        now.since(*self.overdue_since.get_or_insert(now))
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
    pub(crate) fn acknowledged(&mut self, acked: AckedPosition, resend: bool) {
        if resend || self.acked.is_none() {
            self.acked = Some(acked);
            self.sent = acked.last;
            self.announced = Default::default();
            return;
        }
        let known = self.acked.get_or_insert(acked);
        known.last = known.last.max(acked.last);
        known.synced = known.synced.max(acked.synced);
    }

    /// The synced position that the successor acknowledged in this epoch.
    pub(crate) fn synced(&self) -> LogIndex {
        self.acked.map_or(LogIndex::ZERO, |acked| acked.synced)
    }

    /// Whether more entries may be sent to the successor. A newcomer is sent one message at a time.
    /// Full members need no such limit, because the head already limits the entries in flight.
    pub(crate) fn takes_more(&self) -> bool {
        self.acked.is_some_and(|acked| !self.joins || acked.last >= self.sent)
    }

    /// Whether the successor has been silent long enough to be removed. A newcomer is expected to
    /// keep requesting snapshot pieces.
    pub(crate) fn is_unresponsive(&self, now: Time, timeout: Duration) -> bool {
        let probed_for = self.unanswered_since.map_or(Duration::ZERO, |since| now.since(since));
        probed_for >= timeout || (self.joins && now.since(self.heard_at) >= 4 * timeout)
    }
}
