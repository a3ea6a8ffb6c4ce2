//! The leader role: its state, timers, commit rule and quorum check (sections 5.3 and 5.4; thesis, 6.2).
//!
//! Each term starts with a new `Leader`, so state such as a pending transfer or read cannot leak into a later term.
//!
//! The leader's other duties are in `replication`, `sending` (snapshots), `read_index`, `transfer`, `change`
//! (membership) and `hibernate`.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_contracts::{Entry, EntryId, EntryKind, LogIndex, NodeId, Record, Time};

use crate::hibernate::Sleep;
use crate::log::Slice;
use crate::node::{Outputs, Raft, Role};
use crate::progress::{FollowerView, Progress};
use crate::read_index::Confirming;
use crate::rounds::Rounds;
use crate::transfer::Transfer;
use crate::{ChangeOutcome, Reply, TransferOutcome};

/// A leader's state (Figure 2, "volatile state on leaders").
#[derive(Debug)]
pub(crate) struct Leader {
    pub(crate) progress: BTreeMap<NodeId, Progress>,
    /// Heartbeat rounds. A response proves that the follower was reachable after the round began.
    pub(crate) rounds: Rounds,
    /// The no-op of this term: once it is committed, the commit index is known to be up to date.
    pub(crate) first: LogIndex,
    pub(crate) heartbeat_at: Time,
    /// The time of the next quorum check (thesis, 6.2).
    pub(crate) quorum_check_at: Time,
    /// The hibernation state.
    pub(crate) sleep: Sleep,
    /// Whether there was activity since the last wake-up.
    pub(crate) stirred: bool,
    /// Whether a follower may be ready for unsent entries.
    pub(crate) feed_due: bool,
    /// The last index at the previous broadcast. A follower that still needs entries up to it is lagging.
    pub(crate) offered: LogIndex,
    /// When to send more entries to lagging followers.
    pub(crate) feed_again_at: Option<Time>,
    /// The first index of the pending disk read for lagging followers.
    pub(crate) reading: Option<LogIndex>,
    /// Reads that wait for a round.
    pub(crate) confirming: Confirming,
    /// The leadership transfer in progress.
    pub(crate) transfer: Option<Transfer>,
    /// The earliest time for another transfer caused by a full disk.
    pub(crate) hand_over_at: Time,
    /// Whether a caller is waiting for the outcome of a membership change.
    pub(crate) change_asked: bool,
    /// Whether `TimeoutNow` was sent. Its recipient can be elected at any time for the rest of the term.
    pub(crate) lease_given_up: bool,
}

impl Leader {
    pub(crate) fn deadline(&self, commit: LogIndex) -> Option<(Time, &'static str)> {
        let untold = |p: &Progress| p.wants_commit(commit);
        if self.feed_due {
            return Some((Time::ZERO, "entries to replicate"));
        }
        if self.progress.values().any(untold) {
            return Some((Time::ZERO, "a commit index to tell"));
        }
        if self.confirming.has_new() && commit >= self.first {
            return Some((Time::ZERO, "reads to confirm"));
        }
        let heartbeat = Some((self.heartbeat_at, "heartbeat"));
        if let Sleep::Asleep { some_away } = self.sleep {
            return heartbeat.filter(|_| some_away);
        }
        let give_up = self.transfer.as_ref().map(|transfer| (transfer.give_up_at, "transfer"));
        let check = Some((self.quorum_check_at, "is a majority there?"));
        let rest = self.feed_again_at.map(|at| (at, "more entries to replicate"));
        [check, heartbeat, give_up, rest].into_iter().flatten().min()
    }

    /// The last entry that each follower is known to have; `None` if there are no followers.
    pub(crate) fn known_to_all(&self) -> Option<LogIndex> {
        self.progress.values().map(|progress| progress.matched).min()
    }

    pub(crate) fn matched(&self) -> BTreeMap<NodeId, LogIndex> {
        self.progress.iter().map(|(node, progress)| (*node, progress.matched)).collect()
    }

    pub(crate) fn followers(&self) -> Vec<FollowerView> {
        self.progress.iter().map(|(node, progress)| progress.view(*node)).collect()
    }

    /// Falls back to probing, because in-flight messages to `member` may be lost.
    pub(crate) fn member_lost(&mut self, member: NodeId) {
        if let Some(progress) = self.progress.get_mut(&member) {
            progress.probe(progress.matched.next());
            self.stir();
        }
    }
}

impl Raft {
    /// Becomes leader and appends a no-op, which probes every follower's log and commits the entries of earlier terms
    /// (RAFT-11).
    pub(crate) fn become_leader(&mut self, now: Time) {
        let last = self.log.last().index;
        let others = self.membership().everyone().into_iter().filter(|n| *n != self.config.node);
        let leader = Leader {
            progress: others.map(|node| (node, Progress::new(last, now, 0))).collect(),
            rounds: Rounds::default(),
            first: last.next(),
            heartbeat_at: now + self.config.timing.heartbeat,
            quorum_check_at: now + self.config.timing.election_max,
            sleep: Sleep::Awake { idle_since: now },
            stirred: false,
            feed_due: true,
            offered: last,
            feed_again_at: None,
            reading: None,
            confirming: Confirming::default(),
            transfer: None,
            hand_over_at: now,
            change_asked: false,
            lease_given_up: false,
        };
        self.role = Role::Leader(Box::new(leader));
        self.leader = Some(self.config.node);
        self.leader_commit = self.commit;
        self.campaigns = 0;
        self.incoming = None;
        self.append_own(EntryKind::Noop, Bytes::new());
    }

    /// Appends an entry of the current term, the only change a leader makes to its log (Leader Append-Only). The entry
    /// is written and sent on the next wake-up.
    pub(crate) fn append_own(&mut self, kind: EntryKind, data: Bytes) {
        let id = EntryId::new(self.log.last().index.next(), self.term());
        self.append(Entry::new(id, kind, data));
        self.stir();
    }

    /// The size of the leader's entries that must stay in memory because they are uncommitted or not yet durable
    /// locally.
    pub(crate) fn unsettled_bytes(&self) -> usize {
        let settled = self.commit.min(self.durability.index());
        // The in-memory size is an upper bound and needs no scan.
        if settled == self.log.last().index { 0 } else { self.log.memory_bytes() }
    }

    /// Writes and sends batched entries, and runs the timers that are due.
    pub(crate) fn leader_wake(&mut self, now: Time, out: &mut Outputs) {
        self.rise(now);
        self.go_on_with_change(now, out);
        // Start the disk write first, so that it runs in parallel with replication (thesis, 10.2.1).
        self.persist_own(out);
        let Role::Leader(leader) = &mut self.role else { return };
        (leader.feed_due, leader.feed_again_at) = (false, None);
        let asleep = matches!(leader.sleep, Sleep::Asleep { .. });
        let check = !asleep && leader.quorum_check_at <= now;
        let beat = leader.heartbeat_at <= now;
        if check && !self.majority_was_heard(now) {
            return self.step_down(now);
        }
        self.begin_read_round(now, out);
        self.feed_everyone(now, out);
        if beat {
            self.heartbeat(now, out);
        }
        self.announce_read_round(out);
        self.hand_over_for_room(now);
        self.push_transfer(now, beat, out);
    }

    /// Becomes a follower with no known leader.
    pub(crate) fn step_down(&mut self, now: Time) {
        self.leader = None;
        self.become_follower(now, self.term(), None);
    }

    /// Reports the outcome of any pending transfer or membership change when leadership ends.
    pub(crate) fn end_office(&mut self) {
        let Role::Leader(leader) = &self.role else { return };
        if let Some(to) = leader.transfer.as_ref().map(Transfer::to) {
            self.answers.push(Reply::Transfer(TransferOutcome::SteppedDown { to }));
        }
        if leader.change_asked {
            self.answers.push(Reply::Members(ChangeOutcome::Unknown));
        }
    }

    /// Writes the entries that were appended since the last time, as one record.
    fn persist_own(&mut self, out: &mut Outputs) {
        let from = self.durability.written().next();
        if let Slice::Entries(entries) = self.log.slice(from, self.log.last().index, usize::MAX) {
            self.persist(Record { entries, ..Record::default() }, out);
        }
        self.advance_commit();
    }

    /// CheckQuorum: schedules the next check and returns whether a majority responded within the election timeout. If
    /// not, the leader has probably been replaced and must not keep clients waiting.
    fn majority_was_heard(&mut self, now: Time) -> bool {
        let (node, patience) = (self.config.node, self.config.timing.election_max);
        let Role::Leader(leader) = &mut self.role else { return false };
        let heard = |n: NodeId| match leader.progress.get(&n) {
            Some(progress) => progress.heard,
            None if n == node => now,
            None => Time::ZERO,
        };
        leader.quorum_check_at = self.memberships.current().quorum_value(heard) + patience;
        now < leader.quorum_check_at
    }

    /// Commits entries that are durable on a majority. Only entries of the current term are counted, and earlier ones
    /// commit with them (section 5.4.2, Figure 8).
    pub(crate) fn advance_commit(&mut self) {
        if self.commit == self.log.last().index {
            return;
        }
        let (node, own) = (self.config.node, self.durability.index());
        let Role::Leader(leader) = &self.role else { return };
        let reached = |n: NodeId| match leader.progress.get(&n) {
            Some(progress) => progress.matched,
            None if n == node => own,
            None => LogIndex::ZERO,
        };
        let index = self.membership().quorum_value(reached);
        if index > self.commit && self.log.term_at(index) == Some(self.term()) {
            self.commit_up_to(index);
        }
    }
}
