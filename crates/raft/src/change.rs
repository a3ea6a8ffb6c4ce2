//! Membership changes by joint consensus (section 6; thesis, chapter 4; RAFT-22). Any set of voters can be replaced by
//! any other, even one that excludes the leader.
//!
//! ```text
//!   voters A, learners B ──── both majorities decide: joint A+B ────▶ voters B
//!                        append                     committed: append        committed: done
//! ```
//!
//! A server uses the newest membership in its log, committed or not. Changes run one at a time: the next can start once
//! the previous one is committed and the leader has committed an entry of its own term. Only learners that have caught
//! up can become voters, so a change never waits for an empty server. Changing only the learners affects no quorum and
//! takes a single entry. A leader elected during a change completes it. A leader that removes itself keeps leading,
//! without counting itself, until the final entry is committed. It then asks the most up-to-date voter to campaign and
//! steps down.
//!
//! The leader keeps replicating to removed servers for a limited time, so that they learn of their removal. If they
//! miss it, pre-vote stops them from disrupting the group.
//!
//! The driver authorizes changes and knows the addresses of new servers.

use std::collections::BTreeSet;

use quorate_contracts::{EntryId, EntryKind, Incarnation, LogIndex, NodeId, Time, Wire};

use crate::node::{Outputs, Raft, Role};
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
        /// The index at which it took effect.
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
        /// Its match index.
        matched: LogIndex,
        /// The leader's last entry.
        last: EntryId,
    },
    /// This server lost leadership during the change, which may or may not complete.
    Unknown,
}

impl Members {
    /// Creates a member set with these voters and no learners.
    pub fn voters(voters: impl IntoIterator<Item = NodeId>) -> Self {
        Self { voters: voters.into_iter().collect(), learners: BTreeSet::new() }
    }
}

impl Membership {
    /// Whether two sets of voters must agree.
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// The first membership on the way to `wanted`. `heard` returns the incarnation of a new voter.
    fn towards(&self, wanted: Members, heard: impl Fn(NodeId) -> Incarnation) -> Self {
        let Members { voters, learners } = wanted;
        let same = voters == self.voters;
        let outgoing = if same { BTreeSet::new() } else { self.voters.clone() };
        let life = |node: &NodeId| (*node, self.life_of(*node).unwrap_or_else(|| heard(*node)));
        let lives = voters.union(&outgoing).map(life);
        let lives = lives.filter(|(_, life)| *life != Incarnation::FOUNDER).collect();
        Self { voters, outgoing, learners, lives }
    }

    /// The membership that ends a joint change.
    fn left(&self) -> Self {
        let mut left = Self { outgoing: BTreeSet::new(), ..self.clone() };
        left.lives.retain(|node, _| left.voters.contains(node));
        left
    }
}

impl Raft {
    /// Starts a membership change. The outcome is reported when the change is committed or refused.
    pub(crate) fn change_members(&mut self, now: Time, wanted: Members) {
        let current = self.membership();
        let outcome = match self.refuses_change(now, &wanted) {
            Some(refused) => refused,
            None if (&current.voters, &current.learners) == (&wanted.voters, &wanted.learners) => {
                ChangeOutcome::Done { at: self.memberships.newest().0 }
            }
            None => {
                let heard = |node| self.life_heard(node);
                self.append_membership(now, current.towards(wanted, heard));
                if let Role::Leader(leader) = &mut self.role {
                    leader.change_asked = true;
                }
                return;
            }
        };
        self.answers.push(Reply::Members(outcome));
    }

    fn refuses_change(&self, now: Time, wanted: &Members) -> Option<ChangeOutcome> {
        let Role::Leader(leader) = &self.role else {
            return Some(ChangeOutcome::NotLeader { leader: self.leader });
        };
        let (since, current) = self.memberships.newest();
        let under_way = since > self.commit || current.is_joint() || leader.transfer.is_some();
        if under_way || self.commit < leader.first {
            return Some(ChangeOutcome::Busy);
        }
        if wanted.voters.is_empty() || !wanted.voters.is_disjoint(&wanted.learners) {
            return Some(ChangeOutcome::Meaningless);
        }
        let mut new = wanted.voters.difference(&current.voters);
        let behind = new.find(|node| !self.has_caught_up(now, **node))?;
        let matched = leader.progress.get(behind).map_or(LogIndex::ZERO, |p| p.matched);
        Some(ChangeOutcome::NotCaughtUp { node: *behind, matched, last: self.log.last() })
    }

    /// Whether the learner is reachable and has caught up enough to be promoted without stalling the group. Always
    /// false unless this server is the leader.
    pub fn has_caught_up(&self, now: Time, node: NodeId) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        let (lag, patience) = (self.config.limits.promotion_lag, self.config.timing.election_min);
        leader.progress.get(&node).is_some_and(|progress| {
            // Require an acknowledgement: with a short log, even a server that never responded has little lag.
            let behind = self.log.last().index.distance_from(progress.matched);
            let known = progress.matched != LogIndex::ZERO;
            // A hibernating server is up to date and silent. It counts as reachable until its connection is lost.
            let is_there = progress.asleep || now < progress.heard + patience;
            known && behind <= lag && is_there
        })
    }

    /// The incarnation that responds under this id.
    fn life_heard(&self, node: NodeId) -> Incarnation {
        let Role::Leader(leader) = &self.role else { return Incarnation::FOUNDER };
        let heard = leader.progress.get(&node).and_then(|progress| progress.life);
        heard.unwrap_or(Incarnation::FOUNDER)
    }

    /// Appends a membership, which takes effect immediately (section 6).
    fn append_membership(&mut self, now: Time, membership: Membership) {
        let (last, node) = (self.log.last().index, self.config.node);
        let stays_until = now + self.config.timing.election_max;
        let everyone = membership.everyone();
        self.append_own(EntryKind::Membership, membership.to_bytes());
        let Role::Leader(leader) = &mut self.role else { return };
        // A member that is added again may be a different server with a different log.
        leader.progress.retain(|member, progress| {
            let leaves = !everyone.contains(member);
            let stays = leaves || progress.leaving.is_none();
            progress.leaving = leaves.then_some(stays_until);
            stays
        });
        let round = leader.rounds.begin(now);
        for member in everyone.into_iter().filter(|member| *member != node) {
            leader.progress.entry(member).or_insert_with(|| Progress::new(last, now, round));
        }
    }

    /// Whether this server may campaign. Voters may, and so may a server whose removal is not known to be committed. It
    /// may hold the only copy of that entry, in which case no other server can win (thesis, 4.2.2).
    pub(crate) fn may_campaign(&self) -> bool {
        let (since, newest) = self.memberships.newest();
        let leaving = || self.is_voter_in(self.memberships.before(since));
        self.is_voter_in(newest) || (since > self.commit && leaving())
    }

    /// Whether the newest membership is committed and requires a further step.
    pub(crate) fn change_is_due(&self) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        let (since, membership) = self.memberships.newest();
        since <= self.commit
            && leader.first <= self.commit
            && (membership.is_joint()
                || leader.change_asked
                || !membership.voters.contains(&self.config.node))
    }

    /// Takes the next step after a membership is committed: leaves joint consensus, or reports completion. Resigns if
    /// the change removed this server from the voters.
    pub(crate) fn go_on_with_change(&mut self, now: Time, out: &mut Outputs) {
        if !self.change_is_due() {
            return;
        }
        let (at, membership) = self.memberships.newest();
        if membership.is_joint() {
            self.append_membership(now, membership.left());
            return;
        }
        let removed = !membership.voters.contains(&self.config.node);
        if let Role::Leader(leader) = &mut self.role
            && std::mem::take(&mut leader.change_asked)
        {
            self.answers.push(Reply::Members(ChangeOutcome::Done { at }));
        }
        if removed {
            self.resign(now, out);
        }
    }

    /// Steps down after this leader's removal. First sends the commit index to all followers and asks the most
    /// up-to-date voter to campaign.
    fn resign(&mut self, now: Time, out: &mut Outputs) {
        self.feed_everyone(now, out);
        if let Some(successor) = self.best_successor(now) {
            self.ask_to_campaign(successor, out);
        }
        self.step_down(now);
    }

    /// Stops replicating to removed servers that know of their removal or whose grace period has ended.
    pub(crate) fn forget_those_that_left(&mut self, now: Time) {
        let (since, _) = self.memberships.newest();
        let Role::Leader(leader) = &mut self.role else { return };
        leader.progress.retain(|_, progress| match progress.leaving {
            Some(until) => {
                now < until && (progress.matched < since || progress.told_commit < since)
            }
            None => true,
        });
    }
}
