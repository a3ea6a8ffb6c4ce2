//! Leadership transfer (thesis, 3.10; RAFT-7). The leader stops accepting proposals, brings the target's log up to date
//! and asks it to campaign immediately.
//!
//! The target skips the pre-vote, and voters vote for it although the leader is alive. If the transfer does not finish
//! within an election timeout, the leader resumes. It cannot use its lease for the rest of the term, because the target
//! may still campaign. A transfer is dropped with the rest of the leader's state.

use quorate_contracts::{NodeId, Refusal, Room, Time, When};

use crate::node::{Outputs, Raft, Role};
use crate::{Body, Reply};

/// A transfer under way.
#[derive(Debug)]
pub(crate) struct Transfer {
    to: NodeId,
    /// When to abort the transfer.
    pub(crate) give_up_at: Time,
    /// The target was asked to campaign.
    asked: bool,
}

impl Transfer {
    /// The target of the transfer.
    pub(crate) fn to(&self) -> NodeId {
        self.to
    }
}

/// The result of a leadership transfer request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TransferOutcome {
    /// This server stepped down. The target is probably the new leader.
    SteppedDown {
        /// The target of the transfer.
        to: NodeId,
    },
    /// The target did not take over in time, so this server remains the leader.
    TimedOut {
        /// The target of the transfer.
        to: NodeId,
    },
    /// Refused: this server is not the leader.
    NotLeader {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// Refused: another transfer or a membership change is in progress.
    Busy,
    /// Refused: the target is not another voter, or no other voter is reachable.
    NoSuchVoter,
}

impl Raft {
    /// Hands over leadership to that voter, or to the one whose log is the longest.
    pub(crate) fn transfer(&mut self, now: Time, to: Option<NodeId>) {
        if let Err(refused) = self.begin_transfer(now, to) {
            self.answers.push(Reply::Transfer(refused));
        }
    }

    pub(crate) fn begin_transfer(
        &mut self,
        now: Time,
        to: Option<NodeId>,
    ) -> Result<(), TransferOutcome> {
        let best = self.best_successor(now);
        let give_up_at = now + self.config.timing.election_max;
        let voters = &self.memberships.current().voters;
        let Role::Leader(leader) = &mut self.role else {
            return Err(TransferOutcome::NotLeader { leader: self.leader });
        };
        if leader.transfer.is_some() {
            return Err(TransferOutcome::Busy);
        }
        let to = to.or(best).filter(|to| *to != self.config.node && voters.contains(to));
        let to = to.ok_or(TransferOutcome::NoSuchVoter)?;
        leader.transfer = Some(Transfer { to, give_up_at, asked: false });
        leader.stir();
        Ok(())
    }

    /// The voter with the longest log among those that responded recently.
    pub(crate) fn best_successor(&self, now: Time) -> Option<NodeId> {
        let patience = self.config.timing.election_min;
        let Role::Leader(leader) = &self.role else { return None };
        let voters = &self.memberships.current().voters;
        let alive = leader
            .progress
            .iter()
            .filter(|(node, progress)| voters.contains(node) && now < progress.heard + patience);
        alive.max_by_key(|(_, progress)| progress.matched).map(|(node, _)| *node)
    }

    /// Advances a transfer. Sends `TimeoutNow` once the target has caught up, and repeats it with each heartbeat in
    /// case it is lost.
    pub(crate) fn push_transfer(&mut self, now: Time, beat: bool, out: &mut Outputs) {
        let last = self.log.last().index;
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(transfer) = &mut leader.transfer else { return };
        let to = transfer.to;
        if transfer.give_up_at <= now {
            leader.transfer = None;
            self.answers.push(Reply::Transfer(TransferOutcome::TimedOut { to }));
            return;
        }
        let whole = leader.progress.get(&to).is_some_and(|progress| progress.matched == last);
        if whole && (beat || !transfer.asked) {
            transfer.asked = true;
            self.ask_to_campaign(to, out);
        }
    }

    /// Asks a voter to campaign immediately. The message may arrive at any later time, so the leader gives up its
    /// lease.
    pub(crate) fn ask_to_campaign(&mut self, to: NodeId, out: &mut Outputs) {
        if let Role::Leader(leader) = &mut self.role {
            leader.lease_given_up = true;
        }
        self.send(out, When::Now, to, Body::TimeoutNow);
    }

    /// Schedules a wake-up if `from` is the transfer target and has just caught up.
    pub(crate) fn transfer_heard(&mut self, from: NodeId) {
        let last = self.log.last().index;
        let Role::Leader(leader) = &mut self.role else { return };
        let ready = leader.progress.get(&from).is_some_and(|progress| progress.matched == last);
        if let Some(transfer) = &leader.transfer
            && (transfer.to, transfer.asked, ready) == (from, false, true)
        {
            leader.feed_due = true;
        }
    }

    /// The reason why this server currently refuses proposals, if any.
    pub(crate) fn refuses_proposals(&self) -> Option<Refusal> {
        match &self.role {
            Role::Leader(leader) if leader.transfer.is_some() => Some(Refusal::Transferring),
            Role::Leader(_) if self.room_to_commit() < Room::Enough => Some(Refusal::NoRoom),
            Role::Leader(_) if self.unsettled_bytes() > self.config.limits.uncommitted_bytes => {
                Some(Refusal::Busy)
            }
            Role::Leader(_) => None,
            _ => Some(Refusal::NoLeader),
        }
    }
}
