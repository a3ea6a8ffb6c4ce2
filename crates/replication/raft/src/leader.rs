//! The leader role: its state, timers, commit rule and quorum check (sections 5.3 and 5.4; thesis, 6.2).
//!
//! Each term starts with a new `Leader`, so state such as a pending transfer or read cannot leak into a later term.
//!
//! The rest of the leader's logic is in the modules `replication`, `snapshot_send`,
//! `read_index`, `transfer`, `change` (membership) and `hibernate`.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_contracts::{Entry, EntryId, EntryKind, Incarnation, LogIndex, NodeId, Record, Time};

use crate::context::Context;
use crate::hibernate::Sleep;
use crate::log::Slice;
use crate::message::Body;
use crate::node::{Outputs, Raft, Role};
use crate::progress::{FollowerView, Progress};
use crate::quarantine::Rebuild;
use crate::read_index::Confirming;
use crate::rounds::Rounds;
use crate::transfer::Transfer;
use crate::{ChangeOutcome, Reply, TransferOutcome};

/// A leader's state (Figure 2, "volatile state on leaders").
#[derive(Debug)]
pub(crate) struct Leader {
    pub(crate) progress: BTreeMap<NodeId, Progress>,
    /// Heartbeat rounds. A response to a round proves that the follower was reachable after that
    /// round began.
    pub(crate) rounds: Rounds,
    /// The index of this term's no-op entry. Once that entry is committed, the commit index is
    /// known to be up to date.
    pub(crate) first: LogIndex,
    pub(crate) heartbeat_at: Time,
    /// The time of the next quorum check (thesis, 6.2).
    pub(crate) quorum_check_at: Time,
    /// The hibernation state.
    pub(crate) sleep: Sleep,
    /// Whether there was activity since the last wake-up.
    pub(crate) was_active: bool,
    /// Whether entries may be ready to send to a follower.
    pub(crate) feed_due: bool,
    /// The log's last index at the time of the previous broadcast. A follower that still needs
    /// entries up to this index is lagging.
    pub(crate) offered: LogIndex,
    /// When to send more entries to lagging followers.
    pub(crate) feed_again_at: Option<Time>,
    /// The first index of the entries that are being read from disk for lagging followers, if a
    /// read is in progress.
    pub(crate) reading: Option<LogIndex>,
    /// Reads that are waiting for a heartbeat round.
    pub(crate) confirming: Confirming,
    /// The leadership transfer in progress.
    pub(crate) transfer: Option<Transfer>,
    /// The earliest time at which a full disk may trigger another leadership transfer.
    pub(crate) hand_over_at: Time,
    /// Whether a caller is waiting for the outcome of a membership change.
    pub(crate) change_asked: bool,
    /// Whether `TimeoutNow` was sent. If so, the lease cannot be used for the rest of the term,
    /// because the recipient could be elected at any time.
    pub(crate) lease_given_up: bool,
    /// The diverged or failed replica that is being rebuilt from this leader's snapshot.
    pub(crate) rebuild: Option<Rebuild>,
}

/// Whether a leader keeps its role after an action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub(crate) enum Leadership {
    Continues,
    Ends,
}

impl Leader {
    /// Replicates the batched entries and handles expired timers.
    fn wake(&mut self, cx: &mut Context<'_>, now: Time, out: &mut Outputs) -> Leadership {
        self.advance_commit(cx);
        self.feed_due = false;
        self.feed_again_at = None;
        let check = !self.is_asleep() && self.quorum_check_at <= now;
        let beat = self.heartbeat_at <= now;
        if check && !self.check_quorum(cx, now) {
            return Leadership::Ends;
        }
        self.begin_read_round(cx, now, out);
        self.feed_everyone(cx, now, out);
        if beat {
            self.send_heartbeats(cx, now, out);
        }
        self.announce_read_round(cx, out);
        self.hand_over_for_room(cx, now);
        self.push_transfer(cx, now, beat, out);
        Leadership::Continues
    }

    /// Handles the messages that only a leader acts on.
    pub(crate) fn receive(
        &mut self,
        cx: &mut Context<'_>,
        now: Time,
        from: NodeId,
        body: &Body,
        out: &mut Outputs,
    ) {
        let round = match *body {
            Body::Accepted { matched, round } => {
                self.handle_accepted(cx, from, matched, round);
                round
            }
            Body::Full { matched, round, takes } => {
                self.handle_full(cx, from, matched, round, takes);
                round
            }
            Body::Rejected { prev, round, .. } if self.has_reverted(from, prev, round) => {
                self.send_reverted(cx, from, round, out);
                round
            }
            Body::Rejected { prev, hint, round } => {
                self.handle_rejected(cx, now, from, prev, hint, round);
                round
            }
            Body::Damaged { hint, round } => {
                self.handle_damaged(cx, now, from, hint, round);
                round
            }
            Body::Hibernating { round } => {
                return self.handle_hibernating(cx, now, from, round, out);
            }
            Body::SnapshotProgress { last, next_offset } => {
                return self.handle_snapshot_progress(cx, now, from, last, next_offset, out);
            }
            _ => return,
        };
        self.record_response(cx, now, from, round, out);
    }

    /// Records the incarnation that `from` reported in a response. If a new server has taken over a
    /// learner's id, the replication progress for that id is reset.
    pub(crate) fn record_incarnation(
        &mut self,
        cx: &Context<'_>,
        now: Time,
        from: NodeId,
        incarnation: Incarnation,
    ) {
        if let Some(progress) = self.progress.get_mut(&from)
            && progress.incarnation.replace(incarnation).is_some_and(|before| before != incarnation)
        {
            // A removed id stays removed, whichever server answers for it.
            let leaving = progress.leaving;
            *progress = Progress::new(cx.log.last().index, now, self.rounds.begin(now));
            progress.incarnation = Some(incarnation);
            progress.leaving = leaving;
        }
    }

    pub(crate) fn deadline(&self, commit: LogIndex) -> Option<(Time, &'static str)> {
        let unannounced = |p: &Progress| p.wants_commit(commit);
        if self.feed_due {
            return Some((Time::ZERO, "entries to replicate"));
        }
        if self.progress.values().any(unannounced) {
            return Some((Time::ZERO, "commit index to send"));
        }
        if self.confirming.has_new() && commit >= self.first {
            return Some((Time::ZERO, "reads to confirm"));
        }
        let heartbeat = Some((self.heartbeat_at, "heartbeat"));
        if let Sleep::Asleep { some_away } = self.sleep {
            return if some_away { heartbeat } else { None };
        }
        let give_up = self.transfer.as_ref().map(|transfer| (transfer.give_up_at, "transfer"));
        let check = Some((self.quorum_check_at, "quorum check"));
        let rest = self.feed_again_at.map(|at| (at, "more entries to replicate"));
        [check, heartbeat, give_up, rest].into_iter().flatten().min()
    }

    /// The last entry that all followers are known to have; `None` if there are no followers.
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
    pub(crate) fn handle_member_lost(&mut self, member: NodeId) {
        if let Some(progress) = self.progress.get_mut(&member) {
            progress.probe(progress.matched.next());
            self.record_activity();
        }
    }

    /// Appends an entry of the current term. A leader never modifies its log in any other way
    /// (Leader Append-Only). The entry is written and sent on the next wake-up.
    pub(crate) fn append_own(&mut self, cx: &mut Context<'_>, kind: EntryKind, data: Bytes) {
        let id = EntryId::new(cx.log.last().index.next(), cx.term);
        if kind == EntryKind::Membership {
            cx.memberships.append(id.index, &data);
        }
        cx.log.append(Entry::new(id, kind, data));
        self.record_activity();
    }

    /// Reports the outcome of any pending transfer or membership change when leadership ends.
    pub(crate) fn report_unfinished(&self, cx: &mut Context<'_>) {
        if let Some(to) = self.transfer.as_ref().map(Transfer::to) {
            cx.answers.push(Reply::Transfer(TransferOutcome::SteppedDown { to }));
        }
        if self.change_asked {
            cx.answers.push(Reply::Members(ChangeOutcome::Unknown));
        }
    }

    /// CheckQuorum: schedules the next check and returns whether a majority responded within the
    /// election timeout. If no majority responded, this leader has probably been replaced, and it
    /// must step down so that clients are not kept waiting.
    fn check_quorum(&mut self, cx: &Context<'_>, now: Time) -> bool {
        let node = cx.config.node;
        let timeout = cx.config.timing.election_max;
        let heard = |n: NodeId| match self.progress.get(&n) {
            Some(progress) => progress.heard,
            None if n == node => now,
            None => Time::ZERO,
        };
        self.quorum_check_at = cx.memberships.current().quorum_value(heard) + timeout;
        now < self.quorum_check_at
    }

    /// Commits entries that are durable on a majority. This rule applies only to entries of the
    /// current term. Committing such an entry also commits all earlier entries (section 5.4.2,
    /// Figure 8).
    pub(crate) fn advance_commit(&self, cx: &mut Context<'_>) {
        if *cx.commit == cx.log.last().index {
            return;
        }
        let node = cx.config.node;
        let own = cx.durability.index();
        let reached = |n: NodeId| match self.progress.get(&n) {
            Some(progress) => progress.matched,
            None if n == node => own,
            None => LogIndex::ZERO,
        };
        let index = cx.membership().quorum_value(reached);
        if index > *cx.commit && cx.log.term_at(index) == Some(cx.term) {
            *cx.commit = index;
        }
    }
}

impl Raft {
    /// Makes this server the leader and appends a no-op entry. Replicating that entry reveals how
    /// far each follower's log matches, and committing it also commits the entries of earlier terms
    /// (RAFT-11).
    pub(crate) fn become_leader(&mut self, now: Time) {
        assert!(
            self.hard_state.voted_for == Some(self.config.node) && self.leader.is_none(),
            "Election Safety: the winner of term {} must have voted for itself, and know no other leader",
            self.term()
        );
        let last = self.log.last().index;
        let others = self.membership().everyone().into_iter().filter(|n| *n != self.config.node);
        let leader = Leader {
            progress: others.map(|node| (node, Progress::new(last, now, 0))).collect(),
            rounds: Rounds::default(),
            first: last.next(),
            heartbeat_at: now + self.config.timing.heartbeat,
            quorum_check_at: now + self.config.timing.election_max,
            sleep: Sleep::Awake { idle_since: now },
            was_active: false,
            feed_due: true,
            offered: last,
            feed_again_at: None,
            reading: None,
            confirming: Confirming::default(),
            transfer: None,
            hand_over_at: now,
            change_asked: false,
            lease_given_up: false,
            rebuild: None,
        };
        self.role = Role::Leader(Box::new(leader));
        self.leader = Some(self.config.node);
        self.leader_commit = self.commit;
        self.campaigns = 0;
        self.incoming = None;
        self.lead(|leader, cx| leader.append_own(cx, EntryKind::Noop, Bytes::new()));
    }

    /// Writes the batched entries to disk, sends them to the followers and handles expired timers.
    pub(crate) fn wake_as_leader(&mut self, now: Time, out: &mut Outputs) {
        let leadership = self.lead(|leader, cx| {
            leader.reset_idle_timer(cx, now);
            leader.advance_change(cx, now, out)
        });
        if leadership == Some(Leadership::Ends) || self.must_resign(now) {
            self.step_down(now);
        }
        // Start the disk write first, so that it runs in parallel with replication (thesis, 10.2.1).
        self.persist_own(out);
        if self.lead(|leader, cx| leader.wake(cx, now, out)) == Some(Leadership::Ends) {
            self.step_down(now);
        }
    }

    /// Becomes a follower with no known leader.
    fn step_down(&mut self, now: Time) {
        self.leader = None;
        self.become_follower(now, self.term(), None);
    }

    /// Writes a single record that contains all entries appended since the last write.
    fn persist_own(&mut self, out: &mut Outputs) {
        let from = self.durability.written().next();
        if let Slice::Entries(entries) = self.log.slice(from, self.log.last().index, usize::MAX) {
            self.persist(Record { entries, ..Record::default() }, out);
        }
    }
}
