//! ReadIndex: linearizable reads without a log entry (thesis, 6.4; RAFT-21). The leader records its
//! commit index and confirms its leadership with a heartbeat round that starts after the read
//! arrived. The server that received the read waits until it has applied that index, and then
//! responds.
//!
//! ```text
//!   Read(id) ──▶ Reads: batch, attempt ──ReadRequest──▶ leader: Confirming ──round──▶ majority
//!   ReadReady(ids, index) ◀── same attempt ──ReadAnswer── index ◀──── answers of the round
//! ```
//!
//! This is linearizable because the leader records the commit index after the read arrives, and a
//! majority of the voters then confirm that they are still in the leader's term. A newer leader
//! therefore cannot have committed anything before the index was recorded. Each attempt has a
//! unique id, so a late response is never used for newer reads. A new leader does not know the true
//! commit index until it commits an entry of its own term, so it delays reads until then.
//!
//! A follower's request is such a confirmation too: it carries the follower's term, and it left after
//! the reads arrived. If that follower and the leader are a majority, as with three voters, no newer
//! leader had been elected when the reads arrived, and the leader answers without a round.
//!
//! Correctness depends on clocks only if `Config::lease` is set. After acknowledging a round, a
//! voter refuses to vote for another server for the length of the lease (see `candidate`).
//! During that period, shortened to allow for clock drift, the leader can serve reads without
//! starting a new round. This holds even if the process is paused, because `now` is always sampled
//! after the read arrives.
//!
//! The `replica` module holds each read back until its read index has been applied.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_contracts::{Incarnation, LogIndex, NodeId, Refusal, RequestId, Time};

use crate::context::Context;
use crate::leader::Leader;
use crate::node::{Outputs, Raft};
use crate::{Attempt, Body, Reply};

/// The maximum number of read requests that a leader queues. Excess requests are dropped, and their senders retry.
const HELD_MAX: usize = 10_000;

/// The pending reads from this server's own clients. They are tracked regardless of the server's
/// role.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    /// The batches of reads, oldest first.
    batches: VecDeque<Batch>,
    /// How many reads the batches hold.
    count: usize,
    next: Attempt,
    /// The leader to which the pending attempts were sent, and its term. If either changes, the
    /// attempts become invalid.
    asked: Option<(NodeId, quorate_contracts::Term)>,
    ask_again_at: Time,
}

#[derive(Debug)]
struct Batch {
    ids: Vec<RequestId>,
    since: Time,
    attempt: Option<Attempt>,
}

/// The read requests that are waiting for the leader to confirm its leadership.
#[derive(Debug, Default)]
pub(crate) struct Confirming {
    /// Requests that arrived after the latest round began.
    new: Vec<(NodeId, Attempt)>,
    /// Requests waiting for their round to be acknowledged.
    rounds: VecDeque<Round>,
}

#[derive(Debug)]
struct Round {
    round: u64,
    index: LogIndex,
    readers: Vec<(NodeId, Attempt)>,
}

impl Confirming {
    pub(crate) fn has_new(&self) -> bool {
        !self.new.is_empty()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.new.is_empty() && self.rounds.is_empty()
    }
}

impl Reads {
    /// Creates an empty queue. The first attempt id, `first`, must be random, so that a response
    /// from before a restart cannot match a new attempt.
    pub(crate) fn new(first: u64) -> Self {
        Self { next: Attempt(first), ..Self::default() }
    }

    fn add(&mut self, now: Time, id: RequestId) {
        self.count += 1;
        match self.batches.back_mut() {
            Some(batch) if batch.attempt.is_none() => batch.ids.push(id),
            _ => self.batches.push_back(Batch { ids: vec![id], since: now, attempt: None }),
        }
    }

    /// Completes an attempt. Its reads can be served once `index` is applied.
    pub(crate) fn complete(&mut self, attempt: Attempt, index: LogIndex) -> Option<Reply> {
        let ids = self.take(attempt);
        (!ids.is_empty()).then_some(Reply::ReadReady { ids, index })
    }

    /// Removes and returns the reads of `attempt`.
    fn take(&mut self, attempt: Attempt) -> Vec<RequestId> {
        let mut ids = Vec::new();
        self.batches.retain_mut(|batch| {
            let answered = batch.attempt == Some(attempt);
            if answered {
                ids.append(&mut batch.ids);
            }
            !answered
        });
        self.count -= ids.len();
        ids
    }

    /// Removes and returns the reads that arrived at or before `since`.
    fn take_older(&mut self, since: Time) -> Vec<RequestId> {
        let mut ids = Vec::new();
        while self.batches.front().is_some_and(|batch| batch.since <= since) {
            ids.extend(self.batches.pop_front().into_iter().flat_map(|batch| batch.ids));
        }
        self.count -= ids.len();
        ids
    }
}

impl Raft {
    /// Queues a read from a local client.
    pub(crate) fn read(&mut self, now: Time, id: RequestId) {
        if self.reads.count >= self.config.limits.reads {
            let ids = vec![id];
            let reason = Refusal::Busy;
            self.answers.push(Reply::ReadRefused { ids, reason });
        } else {
            self.reads.add(now, id);
        }
    }

    /// How long reads wait for a leader before they are refused.
    fn read_timeout(&self) -> Duration {
        2 * self.config.timing.election_max
    }

    /// The next time at which a pending read must be sent or retried, or will time out.
    pub(crate) fn reads_deadline(&self) -> Option<(Time, &'static str)> {
        let oldest = self.reads.batches.front()?;
        let to_ask = self.reads.batches.iter().any(|batch| batch.attempt.is_none());
        if self.leader.is_some() && (to_ask || self.asked_another()) {
            return Some((Time::ZERO, "request a read index"));
        }
        let give_up = (oldest.since + self.read_timeout(), "read timeout");
        let again = self.leader.map(|_| (self.reads.ask_again_at, "retry reads"));
        [Some(give_up), again].into_iter().flatten().min()
    }

    fn asked_another(&self) -> bool {
        self.reads.asked != self.leader.map(|leader| (leader, self.term()))
    }

    /// Rejects the reads that have timed out, and requests a read index for new reads. Retries all
    /// pending reads after a leader change or a timeout.
    pub(crate) fn ask_for_reads(&mut self, now: Time, out: &mut Outputs) {
        let timeout = self.read_timeout();
        if now.since(Time::ZERO) >= timeout {
            let since = Time::from_nanos(now.as_nanos() - timeout.as_nanos() as u64);
            let ids = self.reads.take_older(since);
            if !ids.is_empty() {
                self.answers.push(Reply::ReadRefused { ids, reason: Refusal::NoLeader });
            }
        }
        let Some(leader) = self.leader else { return };
        if self.reads.batches.is_empty() {
            return;
        }
        let anew = self.asked_another() || self.reads.ask_again_at <= now;
        let attempt = self.reads.next;
        let mut any = false;
        for batch in self.reads.batches.iter_mut().filter(|b| anew || b.attempt.is_none()) {
            batch.attempt = Some(attempt);
            any = true;
        }
        if any {
            self.reads.next = Attempt(attempt.0.wrapping_add(1));
            self.reads.asked = Some((leader, self.term()));
            self.reads.ask_again_at = now + self.config.timing.election_min / 2;
            self.ask_for_index(now, leader, attempt, out);
        }
    }

    fn ask_for_index(&mut self, now: Time, leader: NodeId, attempt: Attempt, out: &mut Outputs) {
        if leader == self.config.node {
            self.lead(|own, _| own.queue_read(leader, attempt));
        } else {
            self.wake_follower(now);
            let when = self.gate_on_term(out);
            self.send(out, when, leader, Body::ReadRequest { attempt });
        }
    }
}

impl Leader {
    /// Answers a request of the current term at once if its sender completes a majority. Another
    /// incarnation does not count, because it has no record of the voter's term.
    pub(crate) fn handle_read_request(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        incarnation: Incarnation,
        attempt: Attempt,
        out: &mut Outputs,
    ) {
        let is_voter = cx.membership().incarnation_of(from) == Some(incarnation);
        let is_majority = cx.membership().is_quorum(|node| node == from || node == cx.config.node);
        if is_voter && is_majority && *cx.commit >= self.first {
            cx.answer_readers(&[(from, attempt)], *cx.commit, out);
        } else {
            self.queue_read(from, attempt);
        }
    }

    /// Queues a read index request. A server that is not the leader ignores such requests, and the
    /// sender retries once it has found the leader.
    pub(crate) fn queue_read(&mut self, from: NodeId, attempt: Attempt) {
        if self.confirming.new.len() < HELD_MAX {
            self.confirming.new.push((from, attempt));
            self.record_activity();
        }
    }

    /// Starts a heartbeat round to confirm new reads. If the leader holds a lease, it answers them
    /// immediately instead. Does nothing until an entry of this term is committed.
    pub(crate) fn begin_read_round(&mut self, cx: &mut Context<'_>, now: Time, out: &mut Outputs) {
        let index = *cx.commit;
        let lease = self.check_lease(cx, now);
        if !self.confirming.has_new() || index < self.first {
            return;
        }
        let readers = std::mem::take(&mut self.confirming.new);
        if lease {
            return cx.answer_readers(&readers, index, out);
        }
        let round = self.rounds.begin(now);
        self.confirming.rounds.push_back(Round { round, index, readers });
    }

    /// Sends a heartbeat to every voter that has not had a message from the leader since the latest
    /// read round began.
    pub(crate) fn announce_read_round(&mut self, cx: &mut Context<'_>, out: &mut Outputs) {
        let Some(Round { round, .. }) = self.confirming.rounds.back() else { return };
        let unannounced =
            self.progress.iter().filter(|(_, progress)| progress.announced_round < *round);
        for to in unannounced.map(|(node, _)| *node).collect::<Vec<_>>() {
            if cx.membership().is_voter(to) {
                self.send_heartbeat(cx, to, out);
            }
        }
        self.confirm_reads(cx, out);
    }

    /// Answers the waiting reads of each heartbeat round that a majority has acknowledged.
    pub(crate) fn confirm_reads(&mut self, cx: &mut Context<'_>, out: &mut Outputs) {
        if self.confirming.rounds.is_empty() {
            return;
        }
        let answered = self.answered_round(cx);
        while self.confirming.rounds.front().is_some_and(|first| first.round <= answered)
            && let Some(Round { index, readers, .. }) = self.confirming.rounds.pop_front()
        {
            cx.answer_readers(&readers, index, out);
        }
    }

    /// The newest round that a majority has acknowledged.
    fn answered_round(&self, cx: &Context<'_>) -> u64 {
        let node = cx.config.node;
        cx.membership().quorum_value(|n| match self.progress.get(&n) {
            Some(progress) => progress.answered_round,
            None if n == node => self.rounds.newest(),
            None => 0,
        })
    }

    /// Whether the lease guarantees that no other leader has been elected (thesis, 6.4.1). Always false unless a bound
    /// on clock drift is configured.
    fn check_lease(&mut self, cx: &Context<'_>, now: Time) -> bool {
        let Some(lease) = cx.config.lease else { return false };
        let length = lease.length(cx.config.timing.election_min);
        let answered = self.answered_round(cx);
        self.rounds.forget_before(answered);
        let began = self.rounds.began(answered);
        !self.lease_given_up && began.is_some_and(|began| now < began + length)
    }
}

impl Context<'_> {
    fn answer_readers(
        &mut self,
        readers: &[(NodeId, Attempt)],
        index: LogIndex,
        out: &mut Outputs,
    ) {
        for (to, attempt) in readers {
            if *to == self.config.node {
                self.answers.extend(self.reads.complete(*attempt, index));
            } else {
                let body = Body::ReadAnswer { attempt: *attempt, index };
                self.send(out, *to, body);
            }
        }
    }
}
