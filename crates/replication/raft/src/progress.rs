//! The leader's replication state for one follower: `nextIndex`, `matchIndex` and flow control.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_contracts::{DiskSpace, Incarnation, LogIndex, NodeId, SnapshotWindow, Time, Window};

/// A leader's view of another server.
#[derive(Debug)]
pub(crate) struct Progress {
    /// The highest index known to be durable on the follower (`matchIndex`).
    pub(crate) matched: LogIndex,
    /// The next index to send (`nextIndex`). This is an optimistic estimate.
    pub(crate) next: LogIndex,
    /// The replication mode.
    pub(crate) feed: ReplicationMode,
    /// The last commit index sent to the follower.
    pub(crate) announced_commit: LogIndex,
    /// When the follower last responded in this term.
    pub(crate) heard: Time,
    /// The follower's incarnation, once it has responded.
    pub(crate) incarnation: Option<Incarnation>,
    /// The round in which probing last started. Rejections from earlier rounds are stale.
    pub(crate) probing_since: u64,
    /// The round that was current when `matched` was last updated. A response to any later round
    /// must have been sent after that update.
    pub(crate) proven_in: u64,
    /// The first round from which acknowledgements are trusted. Earlier ones are ignored, because
    /// the follower has since lost entries or been replaced.
    pub(crate) trusted_since: u64,
    /// The latest round sent to the follower.
    pub(crate) announced_round: u64,
    /// The latest round that the follower acknowledged.
    pub(crate) answered_round: u64,
    /// Whether the follower is hibernating.
    pub(crate) asleep: bool,
    /// The disk space that the follower last reported.
    pub(crate) disk: DiskSpace,
    /// If the follower has been removed, the time at which to stop replicating to it. The delay
    /// lets the follower learn of its removal.
    pub(crate) leaving: Option<Time>,
    /// Whether the follower needed the snapshot, and has not been sent all later entries since.
    pub(crate) is_catching_up: bool,
    /// The last index and size of each in-flight append.
    in_flight: VecDeque<(LogIndex, usize)>,
    in_flight_bytes: usize,
}

/// A follower's replication progress, for status output.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FollowerView {
    /// The follower's id.
    pub node: NodeId,
    /// The highest index known to be durable on the follower (`matchIndex`).
    pub matched: LogIndex,
    /// Next index to send (`nextIndex`).
    pub next: LogIndex,
    /// When the follower last responded in this term.
    pub heard: Time,
    /// The replication mode: `probe` while searching for a matching entry, `replicate` while streaming, `snapshot`
    /// while sending a snapshot, or `asleep` while hibernating.
    pub feed: &'static str,
}

/// A follower's replication mode.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum ReplicationMode {
    /// The match index is unknown, so only one append is sent at a time.
    Probe {
        /// Whether an append is in flight. The next heartbeat repeats the probe.
        sent: bool,
    },
    /// Entries are pipelined without waiting for acknowledgements, up to the window size.
    Replicate,
    /// The follower is being sent a snapshot, because the entries that it needs have been
    /// compacted.
    Snapshot(SnapshotWindow),
}

impl Progress {
    /// Starts probing a follower at the leader's `last` index. Acknowledgements from rounds before
    /// `round` are ignored.
    pub(crate) fn new(last: LogIndex, now: Time, round: u64) -> Self {
        Self {
            matched: LogIndex::ZERO,
            next: last.next(),
            feed: ReplicationMode::Probe { sent: false },
            announced_commit: LogIndex::ZERO,
            heard: now,
            incarnation: None,
            probing_since: 0,
            proven_in: round,
            trusted_since: round,
            announced_round: 0,
            answered_round: 0,
            asleep: false,
            disk: DiskSpace::Enough,
            leaving: None,
            is_catching_up: false,
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
        }
    }

    /// A summary for status output.
    pub(crate) fn view(&self, node: NodeId) -> FollowerView {
        let feed = match self.feed {
            ReplicationMode::Probe { .. } => "probe",
            ReplicationMode::Replicate if self.asleep => "asleep",
            ReplicationMode::Replicate => "replicate",
            ReplicationMode::Snapshot { .. } => "snapshot",
        };
        FollowerView { node, matched: self.matched, next: self.next, heard: self.heard, feed }
    }

    /// Whether flow control allows another append with entries.
    pub(crate) fn has_room(&self, window: Window) -> bool {
        if self.disk == DiskSpace::Reserve {
            return false;
        }
        match self.feed {
            ReplicationMode::Probe { sent } => !sent,
            ReplicationMode::Replicate => {
                self.in_flight.len() < window.messages && self.in_flight_bytes < window.bytes
            }
            ReplicationMode::Snapshot { .. } => false,
        }
    }

    /// Whether the entries in flight could delay a heartbeat.
    pub(crate) fn has_backlog(&self) -> bool {
        const BACKLOG_BYTES: usize = 64 << 10;
        self.in_flight_bytes >= BACKLOG_BYTES
    }

    /// Whether to send the new commit index immediately. A follower that is not in streaming mode
    /// receives it with the next heartbeat instead.
    pub(crate) fn wants_commit(&self, commit: LogIndex) -> bool {
        self.feed == ReplicationMode::Replicate && self.announced_commit < commit
    }

    /// Whether the follower has been silent for at least `after`.
    pub(crate) fn is_away(&self, now: Time, after: Duration) -> bool {
        self.heard + after <= now
    }

    /// Whether the leader can start streaming entries now that the follower has acknowledged
    /// `matched`. During a snapshot transfer, `matched` must be at least the snapshot's last index.
    pub(crate) fn may_stream(&self, matched: LogIndex) -> bool {
        match &self.feed {
            ReplicationMode::Replicate => false,
            ReplicationMode::Probe { .. } => true,
            ReplicationMode::Snapshot(window) => {
                window.last().is_some_and(|end| matched >= end.index)
            }
        }
    }

    /// Whether a rejection at `prev` tells the leader anything new.
    pub(crate) fn is_new(&self, prev: LogIndex) -> bool {
        match self.feed {
            ReplicationMode::Probe { .. } => prev.next() == self.next,
            ReplicationMode::Replicate => prev > self.matched,
            ReplicationMode::Snapshot { .. } => false,
        }
    }

    /// Records that entries up to `last` were sent.
    pub(crate) fn record_sent(&mut self, last: LogIndex, bytes: usize) {
        if let ReplicationMode::Probe { sent } = &mut self.feed {
            *sent = true;
            return;
        }
        self.in_flight.push_back((last, bytes));
        self.in_flight_bytes += bytes;
        self.next = last.next();
    }

    /// Records an acknowledgement up to `index`. Returns whether the match index advanced.
    pub(crate) fn record_match(&mut self, index: LogIndex) -> bool {
        while self.in_flight.front().is_some_and(|(last, _)| *last <= index) {
            if let Some((_, bytes)) = self.in_flight.pop_front() {
                self.in_flight_bytes -= bytes;
            }
        }
        let input = index > self.matched;
        self.matched = self.matched.max(index);
        self.next = self.next.max(index.next());
        input
    }

    /// Records that the follower lost the entries from `next` onwards. Acknowledgements from before
    /// `round` are ignored from now on, because they may refer to the lost entries.
    pub(crate) fn record_loss(&mut self, next: LogIndex, round: u64) {
        self.matched = self.matched.min(next.prev().unwrap_or_default());
        self.proven_in = round;
        self.trusted_since = round;
    }

    /// Whether a rejection at `prev` proves that the follower lost acknowledged entries. It does so
    /// only if the rejected request was sent after the acknowledgement arrived.
    pub(crate) fn has_reverted(&self, prev: LogIndex, round: u64) -> bool {
        prev <= self.matched && round > self.proven_in
    }

    /// Switches to probing, starting at `next`.
    pub(crate) fn probe(&mut self, next: LogIndex) {
        self.feed = ReplicationMode::Probe { sent: false };
        self.next = next.max(self.matched.next());
        self.clear_in_flight();
    }

    /// Switches to streaming from the match index.
    pub(crate) fn replicate(&mut self) {
        self.feed = ReplicationMode::Replicate;
        self.next = self.matched.next();
        self.clear_in_flight();
    }

    /// Switches to sending a snapshot.
    pub(crate) fn begin_snapshot(&mut self, now: Time) {
        self.feed = ReplicationMode::Snapshot(SnapshotWindow::new(now));
        self.is_catching_up = true;
        self.clear_in_flight();
    }

    fn clear_in_flight(&mut self) {
        self.in_flight.clear();
        self.in_flight_bytes = 0;
    }
}
