//! Leadership transfer (thesis, 3.10; RAFT-7). The leader stops accepting proposals and brings the
//! target's log up to date. It then asks the target to start an election immediately.
//!
//! The target skips the pre-vote, and voters vote for it even though the leader is alive. If the
//! transfer does not finish within an election timeout, the leader starts accepting proposals
//! again. It cannot use its lease for the rest of the term, because the target may still campaign.
//! When the leader steps down, any pending transfer is discarded along with the rest of its state.

use quorate_contracts::{DiskSpace, NodeId, Refusal, Time};

use crate::context::Context;
use crate::leader::Leader;
use crate::node::{Outputs, Raft};
use crate::{Body, Reply};

/// A leadership transfer in progress.
#[derive(Debug)]
pub(crate) struct Transfer {
    to: NodeId,
    /// When to abort the transfer.
    pub(crate) give_up_at: Time,
    /// Whether the target has been asked to campaign.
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
    /// Refused: another transfer is in progress.
    Busy,
    /// Refused: the target is this server or is not a voter, or no other voter is reachable.
    NoSuchVoter,
}

impl Raft {
    /// The reason why this server currently refuses proposals, if any.
    pub fn proposal_refusal(&self) -> Option<Refusal> {
        let Some(leader) = self.as_leader() else { return Some(Refusal::NoLeader) };
        // Entries stay in memory until they are both committed and durable on this server.
        let settled = self.commit.min(self.durability.index());
        if leader.transfer.is_some() || self.is_quarantined() || self.lacks_state {
            Some(Refusal::Transferring)
        } else if self.room_to_commit() < DiskSpace::Enough {
            Some(Refusal::NoRoom)
        } else if self.log.bytes_after(settled) > self.config.limits.uncommitted_bytes {
            Some(Refusal::Busy)
        } else {
            None
        }
    }

    /// Transfers leadership to the given voter, or to the one with the longest log.
    pub(crate) fn transfer(&mut self, now: Time, to: Option<NodeId>) {
        let begun = self.lead(|leader, cx| leader.begin_transfer(cx, now, to));
        if let Err(refused) =
            begun.unwrap_or(Err(TransferOutcome::NotLeader { leader: self.leader }))
        {
            self.answers.push(Reply::Transfer(refused));
        }
    }
}

impl Leader {
    pub(crate) fn begin_transfer(
        &mut self,
        cx: &Context<'_>,
        now: Time,
        to: Option<NodeId>,
    ) -> Result<(), TransferOutcome> {
        let best = self.best_successor(cx, now);
        let give_up_at = now + cx.config.timing.election_max;
        let voters = &cx.memberships.current().voters;
        if self.transfer.is_some() {
            return Err(TransferOutcome::Busy);
        }
        let to = to.or(best).filter(|to| *to != cx.config.node && voters.contains(to));
        let to = to.ok_or(TransferOutcome::NoSuchVoter)?;
        self.transfer = Some(Transfer { to, give_up_at, asked: false });
        self.record_activity();
        Ok(())
    }

    /// Of the voters that responded recently, returns the one with the longest log.
    pub(crate) fn best_successor(&self, cx: &Context<'_>, now: Time) -> Option<NodeId> {
        let timeout = cx.config.timing.election_min;
        let voters = &cx.memberships.current().voters;
        let alive = self
            .progress
            .iter()
            .filter(|(node, progress)| voters.contains(node) && now < progress.heard + timeout);
        alive.max_by_key(|(_, progress)| progress.matched).map(|(node, _)| *node)
    }

    /// Advances a transfer. Sends `TimeoutNow` once the target has caught up, and repeats it with each heartbeat in
    /// case it is lost.
    pub(crate) fn push_transfer(
        &mut self,
        cx: &mut Context<'_>,
        now: Time,
        beat: bool,
        out: &mut Outputs,
    ) {
        let last = cx.log.last().index;
        let Some(transfer) = &mut self.transfer else { return };
        let to = transfer.to;
        if transfer.give_up_at <= now {
            self.transfer = None;
            cx.answers.push(Reply::Transfer(TransferOutcome::TimedOut { to }));
            return;
        }
        let whole = self.progress.get(&to).is_some_and(|progress| progress.matched == last);
        if whole && (beat || !transfer.asked) {
            transfer.asked = true;
            self.ask_to_campaign(cx, to, out);
        }
    }

    /// Asks a voter to campaign immediately. The leader gives up its lease, because the message
    /// could be delayed and trigger an election at any later time.
    pub(crate) fn ask_to_campaign(&mut self, cx: &Context<'_>, to: NodeId, out: &mut Outputs) {
        self.lease_given_up = true;
        cx.send(out, to, Body::TimeoutNow);
    }

    /// Schedules a wake-up if `from` is the transfer target and has just caught up.
    pub(crate) fn check_transfer_target(&mut self, cx: &Context<'_>, from: NodeId) {
        let last = cx.log.last().index;
        let ready = self.progress.get(&from).is_some_and(|progress| progress.matched == last);
        if let Some(transfer) = &self.transfer
            && (transfer.to, transfer.asked, ready) == (from, false, true)
        {
            self.feed_due = true;
        }
    }
}
