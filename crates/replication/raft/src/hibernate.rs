//! Hibernation of idle groups (RAFT-23). Many groups share one process, so an idle group should not
//! send messages or run timers.
//!
//! ```text
//!   leader, idle for `hibernate_after`        follower
//!      ──── Hibernate { last, round } ────▶   same log, all committed and durable: sleeps
//!      ◀─────── Hibernating { round } ─────
//!   all have answered: sleeps, no heartbeats   no election timer
//! ```
//!
//! **Driver requirements** when `Timing::hibernate_after` is set. A hibernating follower relies on
//! `Input::MemberLost` to detect that its leader is gone. When a connection closes or has been
//! silent for `election_min`, the driver must deliver that input to every group at both ends of the
//! connection. The driver must also send keepalives on each connection. All groups share them, and
//! four per `election_min` are enough. A member that resumes after a pause needs no special
//! handling, because the other members report its connection as lost.
//!
//! Any of these events wakes a leader: a proposal, a read, a leadership transfer, a membership
//! change, a lost connection, a vote request or a response from a lagging member. It then sends a
//! heartbeat immediately.
//!
//! A follower wakes up when it receives a message from its leader, a message with a later term, or
//! a client request that needs the leader. It also wakes up when it loses the connection to its
//! leader or its disk space level changes.
//!
//! A server that cannot campaign, such as a learner, finds its leader by sending `Awake` messages.
//! It does so at startup and when it loses the connection to a hibernating leader.
//!
//! A hibernating follower rejects vote requests as if it had just heard from its leader.
//!
//! A delayed `Hibernate` message can arrive after the leader has died and the driver has reported
//! the lost connection. To cover this case, a hibernating follower that gets a vote request also
//! wakes up and sends `Awake` to its leader. If the leader does not respond, the election timeout
//! fires as usual. The driver therefore affects only how quickly failover happens.
//!
//! Unreachable members do not keep a group awake. The leader sends them an occasional heartbeat.
//! When such a member becomes reachable again, the group wakes up only if that member campaigns or
//! needs to catch up.
//!
//! Stopping the timers is safe, because Raft's safety does not depend on them. The lease is
//! measured from the last heartbeat round and expires as usual, so a read in a hibernating group
//! starts a new round.
//!
//! Heartbeats are not coalesced across groups. Hibernation makes that unnecessary, because only groups with traffic
//! stay awake.

use std::time::Duration;

use quorate_contracts::{EntryId, NodeId, Time};

use crate::context::Context;
use crate::leader::Leader;
use crate::node::{Outputs, Raft};
use crate::progress::{Progress, ReplicationMode};
use crate::{Body, Message};

/// During hibernation, the heartbeat interval is multiplied by this factor, and heartbeats are sent
/// only to unreachable members.
const SLOWER: u32 = 30;

/// A leader's hibernation state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Sleep {
    /// Not hibernating.
    Awake {
        /// The time of the last activity.
        idle_since: Time,
    },
    /// The followers have been asked to hibernate.
    Requested {
        /// The heartbeat round in which the request was sent.
        round: u64,
    },
    /// Hibernating: only unreachable members get heartbeats.
    Asleep {
        /// Whether any member is unreachable.
        some_away: bool,
    },
}

impl Leader {
    pub(crate) fn is_asleep(&self) -> bool {
        matches!(self.sleep, Sleep::Asleep { .. })
    }

    /// Records activity and schedules an immediate wake-up, which ends hibernation.
    pub(crate) fn record_activity(&mut self) {
        self.was_active = true;
        self.feed_due = true;
    }

    /// Whether all reachable followers have the full log and commit index, and no operation is pending.
    fn is_quiet(&self, now: Time, last: EntryId, away_after: Duration) -> bool {
        let content = |p: &Progress| {
            p.is_away(now, away_after)
                || (p.feed == ReplicationMode::Replicate
                    && p.matched == last.index
                    && p.announced_commit == last.index)
        };
        self.confirming.is_empty()
            && self.transfer.is_none()
            && self.hand_over_at <= now
            && !self.change_asked
            && self.progress.values().all(content)
    }

    /// Resets the idle timer if there was activity since the last wake-up. If the leader was hibernating, a heartbeat
    /// is due immediately.
    pub(crate) fn reset_idle_timer(&mut self, cx: &Context<'_>, now: Time) {
        let timing = cx.config.timing;
        if !std::mem::take(&mut self.was_active) {
            return;
        }
        if let Sleep::Asleep { .. } = self.sleep {
            self.heartbeat_at = now;
            self.quorum_check_at = now + timing.election_max;
            let asleep = self.progress.values_mut().filter(|p| p.asleep);
            asleep.for_each(|progress| progress.heard = now);
        }
        self.progress.values_mut().for_each(|progress| progress.asleep = false);
        self.sleep = Sleep::Awake { idle_since: now };
    }

    /// Updates the hibernation state when a heartbeat is due, and returns the servers that should
    /// receive the heartbeat. An idle leader asks its followers to hibernate instead of sending a
    /// heartbeat.
    pub(crate) fn advance_sleep(
        &mut self,
        cx: &Context<'_>,
        now: Time,
        out: &mut Outputs,
    ) -> Vec<NodeId> {
        let everyone = self.others();
        match (self.sleep, cx.config.timing.hibernate_after) {
            (Sleep::Awake { idle_since }, Some(after))
                if now >= idle_since + after && self.may_sleep(cx, now) =>
            {
                self.ask_to_sleep(cx, now, out);
                Vec::new()
            }
            (Sleep::Requested { .. }, _) => {
                // At least one follower did not confirm that it is hibernating. Stay awake and try
                // again later.
                self.sleep = Sleep::Awake { idle_since: now };
                everyone
            }
            (Sleep::Asleep { .. }, _) => {
                let away = self.progress.iter().filter(|(_, progress)| !progress.asleep);
                away.map(|(node, _)| *node).collect()
            }
            (Sleep::Awake { .. }, _) => everyone,
        }
    }

    fn may_sleep(&self, cx: &Context<'_>, now: Time) -> bool {
        let last = cx.log.last();
        let away_after = cx.config.timing.election_max;
        *cx.commit == last.index
            && cx.durability.index() == last.index
            && !cx.membership().is_joint()
            && self.is_quiet(now, last, away_after)
    }

    fn ask_to_sleep(&mut self, cx: &Context<'_>, now: Time, out: &mut Outputs) {
        let last = cx.log.last();
        let round = self.rounds.begin(now);
        self.sleep = Sleep::Requested { round };
        for to in self.others() {
            cx.send(out, to, Body::Hibernate { last, round });
        }
        self.sleep_if_all_do(cx, now);
    }

    /// Records that a follower is hibernating.
    pub(crate) fn handle_hibernating(
        &mut self,
        cx: &mut Context<'_>,
        now: Time,
        from: NodeId,
        round: u64,
        out: &mut Outputs,
    ) {
        if self.sleep == (Sleep::Requested { round })
            && let Some(progress) = self.progress.get_mut(&from)
        {
            progress.asleep = true;
        }
        self.record_response(cx, now, from, round, out);
        self.sleep_if_all_do(cx, now);
    }

    fn sleep_if_all_do(&mut self, cx: &Context<'_>, now: Time) {
        let timing = cx.config.timing;
        let awake = |p: &Progress| !p.asleep && !p.is_away(now, timing.election_max);
        let Sleep::Requested { .. } = self.sleep else { return };
        if !self.was_active && !self.progress.values().any(awake) {
            let some_away = self.progress.values().any(|progress| !progress.asleep);
            self.sleep = Sleep::Asleep { some_away };
            self.heartbeat_at = now + SLOWER * timing.heartbeat;
        }
    }

    /// How long until the next heartbeat.
    pub(crate) fn heartbeat_interval(&self, cx: &Context<'_>) -> Duration {
        let interval = cx.config.timing.heartbeat;
        if self.is_asleep() { SLOWER * interval } else { interval }
    }

    /// Wakes the leader, or keeps it awake, if a member's message requires work. Messages from non-members are ignored.
    pub(crate) fn record_message_activity(&mut self, cx: &Context<'_>, from: NodeId, body: &Body) {
        let last = cx.log.last().index;
        if !self.progress.contains_key(&from) {
            return;
        }
        let disturbs = match body {
            Body::Accepted { matched, .. } => {
                // Wake up if the sender was unreachable and has come back, or if it has stopped
                // hibernating.
                let asleep = self.progress.get(&from).is_some_and(|progress| progress.asleep);
                self.is_asleep() && !(asleep && *matched == last)
            }
            Body::RequestVote { .. }
            | Body::Awake
            | Body::ReadRequest { .. }
            | Body::Rejected { .. }
            | Body::Damaged { .. }
            | Body::SnapshotProgress { .. } => true,
            _ => false,
        };
        if disturbs {
            self.record_activity();
        }
    }
}

impl Raft {
    /// Whether the group is hibernating on this server.
    pub fn is_hibernating(&self) -> bool {
        self.as_leader().map_or(self.sleeping, Leader::is_asleep)
    }

    /// Wakes a hibernating follower and restarts its election timer, as if it had just heard from its leader.
    pub(crate) fn wake_follower(&mut self, now: Time) {
        if std::mem::take(&mut self.sleeping) {
            self.leader_heard_at = now;
            self.reset_election(now);
        }
    }

    /// Wakes a hibernating follower and its leader. If the leader is gone, the election timeout fires as usual.
    pub(crate) fn wake_leader(&mut self, now: Time, out: &mut Outputs) {
        if self.sleeping
            && let Some(leader) = self.leader
        {
            self.wake_follower(now);
            let when = self.gate_on_term(out);
            self.send(out, when, leader, Body::Awake);
        }
    }

    /// Whether this server must actively look for the leader. This applies to a server that cannot
    /// campaign, because it is a learner or has a damaged log. Waiting is not enough, because after
    /// a short outage a hibernating leader may still assume that this server is hibernating too.
    pub(crate) fn seeks_leader(&self) -> bool {
        self.config.timing.hibernate_after.is_some()
            && self.leader.is_none()
            && !self.is_electable()
            && self.membership().everyone().contains(&self.config.node)
    }

    /// Sends `Awake` to all voters. Retries use the same backoff as elections.
    pub(crate) fn seek_leader(&mut self, now: Time, out: &mut Outputs) {
        if self.seeks_leader() && self.election_at.is_some_and(|at| at <= now) {
            self.campaign_again_later(now);
            let when = self.gate_on_term(out);
            let message = Message {
                term: self.term(),
                incarnation: self.config.incarnation,
                body: Body::Awake,
            };
            self.ask_voters(when, &message, out);
        }
    }

    /// If another voter starts an election, wakes this follower and checks that the leader is
    /// alive. The other voter may have detected that the leader failed. It may also be the former
    /// leader itself, which has restarted unnoticed and cannot hear the votes.
    pub(crate) fn wake_on_campaign(
        &mut self,
        now: Time,
        from: NodeId,
        body: &Body,
        out: &mut Outputs,
    ) {
        let asks = matches!(body, Body::RequestVote { .. });
        if asks && self.membership().is_voter(from) {
            self.wake_leader(now, out);
        }
    }

    /// Handles `Hibernate`. The follower hibernates if its log is intact and identical to the
    /// leader's. Otherwise, it treats the message as a heartbeat and sends no confirmation.
    pub(crate) fn hibernate(
        &mut self,
        now: Time,
        from: NodeId,
        last: EntryId,
        round: u64,
        out: &mut Outputs,
    ) {
        self.accept_leader(now, from);
        if self.log.last() != last || self.durability.index() < last.index || !self.is_whole() {
            return;
        }
        self.leader_commit = last.index;
        self.commit_up_to(last.index);
        self.sleeping = true;
        let when = self.gate_on_term(out);
        self.send(out, when, from, Body::Hibernating { round });
    }
}

#[cfg(test)]
mod tests {
    use quorate_contracts::{Incarnation, Input, Output, Process, Recovered, Term};

    use super::*;
    use crate::{Config, Message};

    /// RAFT-23: the connection from a hibernating leader to a learner breaks. Only the learner is
    /// notified, and it has no election timer. Unless the learner looks for the leader, it remains
    /// leaderless until another server wakes the group.
    #[test]
    fn a_learner_sends_awake_when_it_loses_its_hibernating_leader() {
        let leader = NodeId(1);
        let learner = NodeId(2);
        let config = Config { learners: vec![learner], ..Config::new(learner, [leader]) };
        let mut raft = Raft::new(config, Recovered::default(), 1);
        let body = Body::Hibernate { last: EntryId::ZERO, round: 1 };
        let message = Message { term: Term(1), incarnation: Incarnation::FOUNDER, body };
        raft.step(Time::ZERO, Input::Received { from: leader, message }, &mut Vec::new());
        assert!(raft.is_hibernating());
        let mut out = Vec::new();
        raft.step(Time::ZERO, Input::MemberLost { member: leader }, &mut out);
        let asked = out.iter().any(|output| match output {
            Output::Send { to, message, .. } => *to == leader && message.body == Body::Awake,
            _ => false,
        });
        assert!(asked);
    }

    /// RAFT-23: if a learner restarts and the hibernating leader does not notice, the learner looks
    /// for the leader. Otherwise it would never learn the commit index, because it has no election
    /// timer.
    #[test]
    fn a_starting_learner_keeps_sending_awake_while_unanswered() {
        let leader = NodeId(1);
        let learner = NodeId(2);
        let mut config = Config { learners: vec![learner], ..Config::new(learner, [leader]) };
        config.timing.hibernate_after = Some(Duration::from_secs(1));
        let mut raft = Raft::new(config, Recovered::default(), 1);
        let mut asked = 0;
        while asked < 3
            && let Some((at, _)) = raft.deadline()
        {
            let mut out = Vec::new();
            raft.step(at, Input::Wake, &mut out);
            asked += out.iter().filter(|output| matches!(output, Output::Send { to, message, .. } if *to == leader && message.body == Body::Awake)).count();
        }
        assert_eq!(asked, 3, "as long as nobody answers");
    }
}
