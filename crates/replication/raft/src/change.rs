//! Changes a group's membership using joint consensus (section 6; thesis, chapter 4; RAFT-22). Any
//! set of voters can be replaced by any other, even one that excludes the leader.
//!
//! ```text
//!   voters A, learners B ──── both majorities decide: joint A+B ────▶ voters B
//!                        append                     committed: append        committed: done
//! ```
//!
//! A server uses the newest membership in its log, whether or not it is committed. Only one change
//! runs at a time. The next change can start once the previous one is committed and the leader has
//! committed an entry of its own term. A learner must catch up before it can become a voter, so a
//! change never has to wait for a server with an empty log. A change that involves only learners
//! does not affect the quorum, so it needs only one log entry.
//!
//! If a new leader is elected during a change, it completes the change. A leader that removes
//! itself remains the leader until the final entry is committed, but does not count towards the new
//! quorum. It then asks the most up-to-date voter to campaign, and steps down.
//!
//! The leader keeps replicating to removed servers for a limited time, so that they learn of their
//! removal. If a server never learns that it was removed, pre-vote prevents it from disrupting the
//! group.
//!
//! The driver is responsible for authorizing changes and for tracking the addresses of new servers.

use std::collections::BTreeSet;

use quorate_contracts::{EntryId, EntryKind, Incarnation, LogIndex, NodeId, Time, WireFormat};

use crate::config::Config;
use crate::context::Context;
use crate::leader::{Leader, Leadership};
use crate::membership::Memberships;
use crate::node::{Outputs, Raft};
use crate::progress::Progress;
use crate::{Membership, Reply};

/// The requested members of a group.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Members {
    /// The servers that count towards a quorum.
    pub voters: BTreeSet<NodeId>,
    /// The servers that receive the log but do not vote.
    pub learners: BTreeSet<NodeId>,
}

/// The result of a membership change request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ChangeOutcome {
    /// The requested membership is committed.
    Done {
        /// The index at which the membership took effect.
        at: LogIndex,
    },
    /// Refused: this server is not the leader.
    NotLeader {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// Refused: another change or a transfer is in progress, or the leader has not yet committed an entry of its term.
    /// Retry shortly.
    Busy,
    /// Refused: the request has no voters, or lists a server as both voter and learner.
    Meaningless,
    /// Refused: a new voter has not caught up. Add it as a learner first and wait.
    NotCaughtUp {
        /// The lagging server.
        node: NodeId,
        /// The lagging server's match index.
        matched: LogIndex,
        /// The leader's last entry.
        last: EntryId,
    },
    /// This server lost leadership while the change was in progress. The change may or may not
    /// complete.
    Unknown,
}

impl Members {
    /// Creates a member set with these voters and no learners.
    pub fn voters(voters: impl IntoIterator<Item = NodeId>) -> Self {
        Self { voters: voters.into_iter().collect(), learners: BTreeSet::new() }
    }
}

impl Membership {
    /// Whether this is a joint membership, in which decisions need a majority of both the old and
    /// the new voters.
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Returns the membership to append as the first step of a change to `wanted`. `heard` returns
    /// the incarnation of a new voter.
    fn towards(&self, wanted: Members, heard: impl Fn(NodeId) -> Incarnation) -> Self {
        let Members { voters, learners } = wanted;
        let same = voters == self.voters;
        let outgoing = if same { BTreeSet::new() } else { self.voters.clone() };
        let incarnation =
            |node: &NodeId| (*node, self.incarnation_of(*node).unwrap_or_else(|| heard(*node)));
        let incarnations = voters.union(&outgoing).map(incarnation);
        let incarnations =
            incarnations.filter(|(_, incarnation)| *incarnation != Incarnation::FOUNDER).collect();
        Self { voters, outgoing, learners, incarnations }
    }

    /// Returns the final membership of a joint change, without the outgoing voters.
    fn left(&self) -> Self {
        let mut left = Self { outgoing: BTreeSet::new(), ..self.clone() };
        left.incarnations.retain(|node, _| left.voters.contains(node));
        left
    }
}

impl Raft {
    /// Whether the learner is reachable and has caught up enough to be promoted without stalling the group. Always
    /// false unless this server is the leader.
    pub fn has_caught_up(&self, now: Time, node: NodeId) -> bool {
        let last = self.log.last().index;
        self.as_leader().is_some_and(|leader| leader.has_caught_up(&self.config, last, now, node))
    }

    pub(crate) fn request_change(&mut self, now: Time, wanted: Members) {
        if self.lead(|leader, cx| leader.change_members(cx, now, wanted)).is_none() {
            self.answers.push(Reply::Members(ChangeOutcome::NotLeader { leader: self.leader }));
        }
    }

    /// Whether this server may start an election. Every voter may do so. A removed voter may also
    /// do so until it knows that its removal is committed. This is necessary because it may hold
    /// the only copy of the entry that removes it, in which case no other server can win (thesis,
    /// 4.2.2).
    pub(crate) fn may_campaign(&self) -> bool {
        let (since, newest) = self.memberships.newest();
        let leaving = || self.is_voter_in(self.memberships.before(since));
        self.is_voter_in(newest) || (since > self.commit && leaving())
    }
}

impl Leader {
    /// Starts a membership change. The outcome is reported when the change is committed or refused.
    fn change_members(&mut self, cx: &mut Context<'_>, now: Time, wanted: Members) {
        let current = cx.membership();
        let outcome = match self.change_refusal(cx, now, &wanted) {
            Some(refused) => refused,
            None if (&current.voters, &current.learners) == (&wanted.voters, &wanted.learners) => {
                ChangeOutcome::Done { at: cx.memberships.newest().0 }
            }
            None => {
                let heard = |node| self.reported_incarnation(node);
                let next = current.towards(wanted, heard);
                self.append_membership(cx, now, next);
                self.change_asked = true;
                return;
            }
        };
        cx.answers.push(Reply::Members(outcome));
    }

    fn change_refusal(
        &self,
        cx: &Context<'_>,
        now: Time,
        wanted: &Members,
    ) -> Option<ChangeOutcome> {
        let (since, current) = cx.memberships.newest();
        let under_way = since > *cx.commit || current.is_joint() || self.transfer.is_some();
        if under_way || *cx.commit < self.first {
            return Some(ChangeOutcome::Busy);
        }
        if wanted.voters.is_empty() || !wanted.voters.is_disjoint(&wanted.learners) {
            return Some(ChangeOutcome::Meaningless);
        }
        let mut new = wanted.voters.difference(&current.voters);
        let behind =
            new.find(|node| !self.has_caught_up(cx.config, cx.log.last().index, now, **node))?;
        let matched = self.progress.get(behind).map_or(LogIndex::ZERO, |p| p.matched);
        Some(ChangeOutcome::NotCaughtUp { node: *behind, matched, last: cx.log.last() })
    }

    fn has_caught_up(&self, config: &Config, last: LogIndex, now: Time, node: NodeId) -> bool {
        let lag = config.limits.promotion_lag;
        let timeout = config.timing.election_min;
        self.progress.get(&node).is_some_and(|progress| {
            // Require at least one acknowledgement. Otherwise, with a short log, even a server that
            // has never responded would appear to have caught up.
            let behind = last.distance_from(progress.matched);
            let known = progress.matched != LogIndex::ZERO;
            // A hibernating server is up to date but sends no messages, so treat it as reachable
            // until its connection is lost.
            let is_there = progress.asleep || now < progress.heard + timeout;
            known && behind <= lag && is_there
        })
    }

    /// Returns the incarnation that `node` reported in its responses.
    fn reported_incarnation(&self, node: NodeId) -> Incarnation {
        let heard = self.progress.get(&node).and_then(|progress| progress.incarnation);
        heard.unwrap_or(Incarnation::FOUNDER)
    }

    /// Appends a membership entry. The new membership takes effect immediately (section 6).
    fn append_membership(&mut self, cx: &mut Context<'_>, now: Time, membership: Membership) {
        let last = cx.log.last().index;
        let node = cx.config.node;
        let stays_until = now + cx.config.timing.election_max;
        let everyone = membership.everyone();
        self.append_own(cx, EntryKind::Membership, membership.to_bytes());
        // Discard the old progress of a member that is being re-added, because it may now be a
        // different server with a different log.
        self.progress.retain(|member, progress| {
            let leaves = !everyone.contains(member);
            let stays = leaves || progress.leaving.is_none();
            progress.leaving = leaves.then_some(stays_until);
            stays
        });
        let round = self.rounds.begin(now);
        for member in everyone.into_iter().filter(|member| *member != node) {
            self.progress.entry(member).or_insert_with(|| Progress::new(last, now, round));
        }
    }

    /// Whether the newest membership is committed and the leader must now take the next step of the
    /// change.
    pub(crate) fn change_is_due(
        &self,
        node: NodeId,
        memberships: &Memberships,
        commit: LogIndex,
    ) -> bool {
        let (since, membership) = memberships.newest();
        since <= commit
            && self.first <= commit
            && (membership.is_joint() || self.change_asked || !membership.voters.contains(&node))
    }

    /// Continues a change once its latest entry is committed, either by leaving joint consensus or
    /// by reporting that the change is complete. The leader resigns if it is no longer a voter.
    pub(crate) fn advance_change(
        &mut self,
        cx: &mut Context<'_>,
        now: Time,
        out: &mut Outputs,
    ) -> Leadership {
        if !self.change_is_due(cx.config.node, cx.memberships, *cx.commit) {
            return Leadership::Continues;
        }
        let (at, membership) = cx.memberships.newest();
        if membership.is_joint() {
            let next = membership.left();
            self.append_membership(cx, now, next);
            return Leadership::Continues;
        }
        let removed = !membership.voters.contains(&cx.config.node);
        if std::mem::take(&mut self.change_asked) {
            cx.answers.push(Reply::Members(ChangeOutcome::Done { at }));
        }
        if removed {
            self.resign(cx, now, out);
            return Leadership::Ends;
        }
        Leadership::Continues
    }

    /// Prepares a removed leader to step down. Sends the commit index to all followers and asks the most
    /// up-to-date voter to campaign.
    fn resign(&mut self, cx: &Context<'_>, now: Time, out: &mut Outputs) {
        self.feed_everyone(cx, now, out);
        if let Some(successor) = self.best_successor(cx, now) {
            self.ask_to_campaign(cx, successor, out);
        }
    }

    /// Stops replicating to a removed server once it has learned of its removal or its grace period
    /// has ended.
    pub(crate) fn forget_removed(&mut self, cx: &Context<'_>, now: Time) {
        let (since, _) = cx.memberships.newest();
        self.progress.retain(|_, progress| match progress.leaving {
            Some(until) => {
                now < until && (progress.matched < since || progress.announced_commit < since)
            }
            None => true,
        });
    }
}
