//! Decides which view to propose next. Each proposal is a compare-and-set on the epoch, so only one
//! of several concurrent proposals can succeed.

use quorate_contracts::{ChainService, DiskSpace, LogIndex, NodeId, Output, Time};
use quorate_views::{Epoch, Member, Role, View};

use crate::replica::now_reply;
use crate::view_change::{Place, ReplicaState};
use crate::{Body, ChainReply, LeasedView, Reason, Replica};

/// The members of the next view, and why they differ from the current ones.
type Plan = (Vec<Member>, Reason);

/// Another replica's answer to a roll call.
pub(crate) struct Answer {
    pub(crate) serving: bool,
    /// Whether it has restarted with an undamaged log. See `restoring`.
    pub(crate) is_intact: bool,
    pub(crate) last: LogIndex,
    pub(crate) at: Time,
}

/// The most recent disk write of this replica that took long.
pub(crate) struct DiskLag {
    began: Time,
    /// The commit index during the write.
    commit: LogIndex,
    /// Until when the disk counts as lagging.
    until: Time,
}

impl<S: ChainService> Replica<S> {
    /// Answers a roll call, unless this member's disk lags. Its silence keeps another slow member from
    /// leaving: when all disks are slow at once, a shorter chain is no faster.
    pub(crate) fn answer_roll_call(&self, now: Time, from: NodeId, out: &mut Vec<Output<Self>>) {
        if !self.is_serving() || self.disk_lag.as_ref().is_none_or(|lag| now >= lag.until) {
            self.send(from, self.presence(), out);
        }
    }

    /// Detects a lagging disk. A disk counts as lagging from half of `slow_disk` on, and for some time after
    /// the write ends, because the members' slow writes do not begin and end at the same moment.
    pub(crate) fn check_disk_lag(&mut self, now: Time) {
        let Some(began) = self.log.waits_since() else { return };
        // If the last long write has ended and nothing has committed, another disk is to blame.
        let waits_for_others = self
            .disk_lag
            .as_ref()
            .is_some_and(|lag| lag.commit == self.commit && lag.began != began);
        if now.since(began) >= self.config.slow_disk / 2 && !waits_for_others {
            let until = now + self.config.slow_disk;
            self.disk_lag = Some(DiskLag { began, commit: self.commit, until });
        }
    }

    /// Proposes a new view if the membership needs to change.
    pub(crate) fn propose_view(&mut self, now: Time, out: &mut Vec<Output<Self>>) {
        if now < self.propose_at || self.epoch() == Epoch(0) {
            return;
        }
        if self.takeover().is_some() {
            self.replica_state = ReplicaState::Restarted { first: Some(self.epoch()) };
            self.place = Place::default();
        }
        if let Some((members, reason)) = self.next_members(now) {
            self.propose_at = now + 2 * self.config.retry_interval;
            out.push(now_reply(ChainReply::Change { from: self.epoch(), members, reason }));
        }
    }

    /// Why this replica must restart the chain with the data that it has, if it must.
    fn takeover(&self) -> Option<Reason> {
        if self.must_take_over() {
            Some(Reason::TakesOver)
        } else if self.must_recover() {
            Some(Reason::Recovers)
        } else {
            None
        }
    }

    fn next_members(&self, now: Time) -> Option<Plan> {
        let view = &self.leased_view.view;
        let node = self.config.node;
        if self.must_leave() {
            return (!self.has_diverged()).then(|| self.left(Reason::Contradicted));
        }
        if let Some(reason) = self.takeover() {
            return self.files.is_loaded().then(|| (vec![self.as_member(Role::Serving)], reason));
        }
        match &self.replica_state {
            ReplicaState::Restarted { .. } if view.serving().all(|member| member.node != node) => {
                self.joined(now, now)
            }
            ReplicaState::Restarted { .. } => {
                let serves = |it: &Member| self.roll.get(&it.node).is_some_and(|it| it.serving);
                if view.serving().any(serves) {
                    return Some(self.left(Reason::Restarted));
                }
                let alone = || (vec![self.as_member(Role::Serving)], Reason::Restores);
                self.may_restore(now).then(alone)
            }
            ReplicaState::Outside { join_at } => self.joined(now, *join_at),
            ReplicaState::Serving if self.has_recent_grant(now) => self.repaired(now),
            // Leave if the disk has failed or is low on space. A stuck newcomer would prevent other
            // replicas from joining, and would stop the commits once it has almost caught up.
            ReplicaState::Copying(_) | ReplicaState::Following => {
                let moved = (!self.is_placed()).then_some(Reason::Moved);
                self.disk_fault().or(moved).map(|reason| self.left(reason))
            }
            ReplicaState::Serving => None,
        }
    }

    /// Returns this replica's membership record for a new chain, or `None` if it may not create
    /// one.
    pub(crate) fn founder(&self) -> Option<Member> {
        let may_create = self.assignment.as_ref().is_none_or(|it| it.may_create);
        let may_found = may_create && self.config.joins && self.files.is_usable();
        may_found.then(|| self.as_member(Role::Serving))
    }

    fn left(&self, reason: Reason) -> Plan {
        (without(self.view(), |member| member == self.config.node), reason)
    }

    fn as_member(&self, role: Role) -> Member {
        Member { node: self.config.node, incarnation: self.config.incarnation, role }
    }

    /// Returns the member list with this replica added as a newcomer, unless another replica is
    /// already joining. Any stale record of this replica is removed either way, because that record
    /// may be stalling the chain.
    fn joined(&self, now: Time, join_at: Time) -> Option<Plan> {
        let view = &self.leased_view.view;
        let node = self.config.node;
        let mut members = without(view, |member| member == node);
        let is_listed = members.len() < view.members.len();
        let is_free = members.iter().all(|member| member.role == Role::Serving);
        let may_join = self.config.joins && now >= join_at && !self.is_slow(now);
        if is_free && may_join && self.is_placed() {
            members.push(self.as_member(Role::Joining));
        } else if !is_listed {
            return None;
        }
        let reason = self.joins.abandoned.unwrap_or(if is_listed {
            Reason::Restarted
        } else {
            Reason::Joins
        });
        members.iter().any(|member| member.role == Role::Serving).then_some((members, reason))
    }

    /// Removes failed or slow members, or promotes the newcomer to tail.
    fn repaired(&self, now: Time) -> Option<Plan> {
        let view = &self.leased_view.view;
        if let Some(reason) = view.members.iter().find_map(|it| self.member_fault(now, it.node)) {
            return Some((without(view, |it| self.member_fault(now, it).is_some()), reason));
        }
        if let Some(plan) = self.without_disconnected() {
            return Some(plan);
        }
        if let Some(slow) = view.serving().find(|it| self.slow_links.blames(it.node)) {
            return Some((without(view, |it| it == slow.node), Reason::SlowLink(slow.node)));
        }
        if self.is_slow(now) && self.present(now) >= self.config.replicas_min {
            return Some(self.left(self.disk_fault().unwrap_or(Reason::SlowDisk)));
        }
        let next_tail = self.next_tail()?;
        let mut members = view.members.clone();
        let joined = members.iter_mut().filter(|member| member.node == next_tail);
        joined.for_each(|member| member.role = Role::Serving);
        Some((members, Reason::CaughtUp(next_tail)))
    }

    /// Removes the members that are disconnected, without waiting for their leases to expire. Enough members
    /// must remain, so that killing all nodes in a row does not leave the data on one disk.
    fn without_disconnected(&self) -> Option<Plan> {
        let LeasedView { view, disconnected, .. } = &self.leased_view;
        let is_gone = |node| node != self.config.node && disconnected.contains(&node);
        let gone = view.members.iter().find(|member| is_gone(member.node))?;
        let remaining = view.serving().filter(|member| !is_gone(member.node)).count();
        (remaining >= self.config.replicas_min)
            .then(|| (without(view, is_gone), Reason::Disconnected(gone.node)))
    }

    /// Why another member must be removed, if it must.
    fn member_fault(&self, now: Time, member: NodeId) -> Option<Reason> {
        if member != self.config.node && self.leased_view.silent.contains(&member) {
            return Some(Reason::NoLease(member));
        }
        let link = self.successor.as_ref().filter(|link| link.to == member)?;
        let timeout = self.config.successor_timeout + self.transit_time();
        match (link.is_unresponsive(now, timeout), link.joins) {
            (true, false) => Some(Reason::Unresponsive(member)),
            (true, true) => Some(Reason::NewcomerUnresponsive(member)),
            (false, true) if self.is_newcomer_too_slow() || self.is_copy_stuck(now) => {
                Some(Reason::NewcomerTooSlow(member))
            }
            (false, _) => None,
        }
    }

    /// Why this replica's disk cannot take entries, if it cannot.
    fn disk_fault(&self) -> Option<Reason> {
        if self.disk_failed {
            Some(Reason::FailedDisk)
        } else if self.room < DiskSpace::Enough {
            Some(Reason::FullDisk)
        } else {
            None
        }
    }

    /// Whether the disk is slow enough to stall the whole chain.
    fn is_slow(&self, now: Time) -> bool {
        let timeout = self.config.slow_disk + self.config.transfer_time(self.in_flight_bytes);
        let owes = self.log.waits_since().is_some_and(|at| now.since(at) >= timeout);
        owes || self.disk_fault().is_some()
    }

    /// Counts the other replicas that recently confirmed that they are serving.
    fn present(&self, now: Time) -> usize {
        self.roll.keys().filter(|node| self.is_present(now, **node)).count()
    }

    pub(crate) fn is_present(&self, now: Time, node: NodeId) -> bool {
        let recent = 4 * self.config.retry_interval;
        self.roll.get(&node).is_some_and(|it| it.serving && now.since(it.at) <= recent)
    }

    /// Asks the other members whether they are serving, if this replica has restarted or needs to
    /// leave the chain.
    pub(crate) fn poll_members(&self, now: Time, out: &mut Vec<Output<Self>>) {
        let restarted = matches!(self.replica_state, ReplicaState::Restarted { .. });
        if restarted || (self.is_serving() && (self.is_slow(now) || !self.is_placed())) {
            let others = self.leased_view.view.serving().filter(|m| m.node != self.config.node);
            others.for_each(|member| self.send(member.node, Body::RollCall, out));
        }
    }
}

fn without(view: &View, is_gone: impl Fn(NodeId) -> bool) -> Vec<Member> {
    view.members.iter().filter(|member| !is_gone(member.node)).copied().collect()
}
