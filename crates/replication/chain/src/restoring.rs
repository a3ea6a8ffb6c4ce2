//! Decides which replica restarts the chain after a total outage (CR-12).
//!
//! Every member of the last view had every acknowledged write. But a replica alone cannot distinguish a write
//! torn by the outage, which was never acknowledged, from later corruption of its last batch, which may have
//! been acknowledged (Alagappan et al., FAST '18). So a member returns in one of three conditions:
//!
//! | condition | its log | what it proves |
//! | --- | --- | --- |
//! | *intact* | ends with a whole batch | it has every acknowledged write |
//! | *torn* | ended with a batch that recovery has discarded | nothing about the last writes |
//! | *lost* | is damaged or gone; the replica has a new incarnation, and is no member | nothing |
//!
//! The member with the longest log restores the chain once all members have answered. It proceeds without
//! absent ones after [`Config::restore_wait`](crate::Config::restore_wait), but only if an intact member has
//! answered. Otherwise the chain waits for them, or for an operator's [`Recovery`].
//!
//! The condition need not be stored. A restarted replica writes nothing while it is a member of the last
//! view, so another restart finds the same torn tail.

use std::collections::BTreeSet;

use quorate_contracts::{ChainService, LogIndex, NodeId, Time, wire_format};
use quorate_views::{Epoch, Member};

use crate::view_change::ReplicaState;
use crate::{Body, Replica};

/// An operator's order to restart a chain from one replica's data, even if it lacks acknowledged writes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Recovery {
    /// The epoch in which the operator found the chain down. The order is void in any other epoch.
    pub epoch: Epoch,
    /// The nodes that have told the operator that they do not serve in that view.
    pub idle: BTreeSet<NodeId>,
}

wire_format!(struct Recovery { epoch, idle });

impl<S: ChainService> Replica<S> {
    /// This replica's answer to a roll call.
    pub(crate) fn presence(&self) -> Body<S::Message> {
        let last = self.log.last().index;
        match self.replica_state {
            ReplicaState::Restarted { .. } if self.reports_intact && !self.has_torn_tail => {
                Body::Intact { last }
            }
            ReplicaState::Restarted { .. } => Body::Present { serving: false, last },
            _ => Body::Present { serving: self.is_serving(), last: LogIndex::ZERO },
        }
    }

    /// Whether this restarted member may restore the chain, given that no other member has reported that it
    /// is serving.
    pub(crate) fn may_restore(&self, now: Time) -> bool {
        let others = || self.view().serving().filter(|member| member.node != self.config.node);
        let answer = |member: &Member| self.roll.get(&member.node);
        let last = self.log.last().index;
        let has_every_write = !self.has_torn_tail
            || others().filter_map(answer).any(|it| it.is_intact && it.last <= last);
        let has_waited = now >= self.first_view_at + self.config.restore_wait;
        let is_ruled_out = |member: &Member| match answer(member) {
            Some(answer) if answer.last <= last => true,
            _ if !has_waited || !self.leased_view.silent.contains(&member.node) => false,
            _ => has_every_write || self.is_removed(member.node),
        };
        self.files.is_usable() && others().all(is_ruled_out)
    }

    /// Whether an operator has ordered this replica to restart the chain, and no member can be serving.
    pub(crate) fn must_recover(&self) -> bool {
        let Some(Recovery { epoch, idle }) = &self.recovery else { return false };
        let is_out = |member: &Member| {
            idle.contains(&member.node) || self.leased_view.silent.contains(&member.node)
        };
        *epoch == self.epoch() && !self.is_serving() && self.view().serving().all(is_out)
    }
}
