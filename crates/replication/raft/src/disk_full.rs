//! Behaviour on a full disk. Reads, elections and in-flight writes continue, but new writes are refused.
//!
//! ```text
//!              leads                               follows
//!   Little     accepts only vital proposals;       accepts entries; reports low space
//!              hands over to a voter with space
//!   Reserve    refuses all proposals               accepts no entries, and gets none until it reports space;
//!                                                  uses the reserve to keep voting and responding
//! ```
//!
//! Even a leader with enough space refuses proposals if a majority of the voters are low on space,
//! because the proposals could not be committed. The leader therefore stops accepting proposals
//! before the followers stop accepting entries. As a result, proposals that were already accepted
//! can be committed even if all disks fill up. The same holds for a new leader's first entry, which
//! must be committed before reads can be served.
//!
//! If the leader's disk hangs, the leader also transfers leadership once its unwritten entries
//! reach the memory limit.
//!
//! Recovery is automatic. The storage layer reports when space is available again, and the server
//! tells the leader in its next heartbeat response. If the group is hibernating, the server wakes
//! the group first.
//!
//! The `storage` crate measures the free space.

use std::time::Duration;

use quorate_contracts::{
    DiskSpace, Entry, Input, LogIndex, NodeId, Output, Proposal, RaftService, Refusal, Time, When,
};

use crate::context::Context;
use crate::leader::Leader;
use crate::node::{Outputs, Raft};
use crate::progress::{Progress, ReplicationMode};
use crate::{Body, Replica, ReplicaMessage};

/// How often a follower checks whether a leader with a full disk has free space again.
const ASK_EVERY: Duration = Duration::from_millis(250);

impl Raft {
    /// The disk space available for the log.
    pub fn room(&self) -> DiskSpace {
        self.room
    }

    pub(crate) fn set_room(&mut self, now: Time, room: DiskSpace, out: &mut Outputs) {
        self.room = room;
        self.lead(|leader, _| leader.record_activity());
        self.wake_leader(now, out);
    }

    /// The space level that applies to new proposals. It is the lower of the leader's own level and
    /// the level that a majority of the voters have.
    pub(crate) fn room_to_commit(&self) -> DiskSpace {
        let Some(leader) = self.as_leader() else { return self.room };
        if leader.progress.values().all(|progress| progress.disk == DiskSpace::Enough) {
            return self.room;
        }
        let room = |node: NodeId| match leader.progress.get(&node) {
            Some(progress) => progress.disk,
            None if node == self.config.node => self.room,
            None => DiskSpace::Enough,
        };
        self.room.min(self.membership().quorum_value(room))
    }

    /// Discards the entries if only the reserved disk space is left. The leader resends them later.
    pub(crate) fn with_room_for(&self, entries: Vec<Entry>) -> Vec<Entry> {
        if self.room == DiskSpace::Reserve { Vec::new() } else { entries }
    }

    /// Builds the acknowledgement for entries up to `matched`. If disk space is low, the message
    /// reports that too.
    pub(crate) fn acceptance(&self, matched: LogIndex, round: u64) -> Body {
        match self.room {
            DiskSpace::Enough => Body::Accepted { matched, round },
            DiskSpace::Little => Body::Full { matched, round, takes: true },
            DiskSpace::Reserve => Body::Full { matched, round, takes: false },
        }
    }
}

impl Leader {
    /// Handles `Full`: an acknowledgement up to `matched` from a follower that is low on disk space.
    pub(crate) fn handle_full(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        matched: LogIndex,
        round: u64,
        takes: bool,
    ) {
        self.handle_accepted(cx, from, matched, round);
        let Some(progress) = self.progress.get_mut(&from) else { return };
        progress.disk = if takes { DiskSpace::Little } else { DiskSpace::Reserve };
        if !takes && !matches!(progress.feed, ReplicationMode::Snapshot { .. }) {
            // Go back to probing, because the follower discarded the entries that were streamed to
            // it.
            progress.probe(progress.matched.next());
        }
    }

    /// Transfers leadership to a voter with free space if the leader's disk is full or hangs. If
    /// the transfer fails, the leader waits before trying again. In the meantime it refuses writes,
    /// so that clients are not kept waiting.
    pub(crate) fn hand_over_for_room(&mut self, cx: &Context<'_>, now: Time) {
        let fit = cx.room == DiskSpace::Enough && !cx.is_held_up();
        if fit || now < self.hand_over_at || self.transfer.is_some() {
            return;
        }
        let Some(to) = self.successor_with_room(cx, now) else { return };
        if self.begin_transfer(cx, now, Some(to)).is_ok() {
            self.hand_over_at = now + 5 * cx.config.timing.election_max;
        }
    }

    /// Of the voters that recently reported enough disk space, returns the one with the longest
    /// log.
    fn successor_with_room(&self, cx: &Context<'_>, now: Time) -> Option<NodeId> {
        let timeout = cx.config.timing.election_min;
        let fit = |(node, progress): &(&NodeId, &Progress)| {
            cx.membership().is_voter(**node)
                && progress.disk == DiskSpace::Enough
                && progress.answered_round > 0
                && now < progress.heard + timeout
        };
        let fit = self.progress.iter().filter(fit);
        fit.max_by_key(|(_, progress)| progress.matched).map(|(node, _)| *node)
    }
}

impl Context<'_> {
    /// Whether proposals are refused only because the leader's own disk lags behind the commit index.
    fn is_held_up(&self) -> bool {
        *self.commit == self.log.last().index
            && self.log.bytes_after(self.durability.index()) > self.config.limits.uncommitted_bytes
    }
}

/// A follower's state while its leader is out of disk space.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaderFull {
    /// When to ask the leader whether it has space again. After the probe has been sent, this field
    /// holds the deadline for a reply. If no refusal arrives by then, the leader is assumed to have
    /// space.
    pub(crate) ask_at: Time,
    asked: bool,
}

impl<S: RaftService> Replica<S> {
    pub(crate) fn set_room(&mut self, now: Time, room: DiskSpace) {
        if room < DiskSpace::Enough {
            self.snapshot_progress.want_for_room();
        }
        self.raft_step(now, Input::DiskSpace(room));
    }

    /// The reason why this server cannot append the command, if any.
    pub(crate) fn refuses(&self, command: &[u8]) -> Option<Refusal> {
        match self.proposal_refusal() {
            Some(Refusal::NoRoom) if self.admits_vital(command) => None,
            Some(Refusal::NoLeader) if self.leader_full.is_some() && !S::is_vital(command) => {
                Some(Refusal::NoRoom)
            }
            refusal => refusal,
        }
    }

    fn admits_vital(&self, command: &[u8]) -> bool {
        self.raft.room_to_commit() == DiskSpace::Little && S::is_vital(command)
    }

    /// When the disk is nearly full, appends only the vital proposals, which clients need in order
    /// to keep reading. Returns the proposals that were not appended.
    pub(crate) fn take_vital(
        &mut self,
        now: Time,
        reason: Refusal,
        proposals: Vec<Proposal>,
    ) -> Vec<Proposal> {
        if reason != Refusal::NoRoom {
            return proposals;
        }
        let vital = |proposal: &Proposal| self.admits_vital(proposal.command());
        let (taken, refused): (Vec<_>, _) = proposals.into_iter().partition(vital);
        taken.into_iter().for_each(|proposal| self.append(now, proposal));
        refused
    }

    /// Handles the refusal of forwarded proposals and returns the reason to report to the service.
    /// If the leader's disk is full, this server refuses further proposals itself until the leader
    /// has space again.
    pub(crate) fn handle_refusal(&mut self, now: Time, from: NodeId, reason: Refusal) -> Refusal {
        if reason != Refusal::NoRoom {
            return reason;
        }
        if self.raft.leader() == Some(from) {
            self.leader_full = Some(LeaderFull { ask_at: now + ASK_EVERY, asked: false });
        }
        Refusal::Busy
    }

    /// Sends an empty `Forward` to check whether the leader's disk is still full. A leader with
    /// enough space does not respond.
    pub(crate) fn ask_for_room(&mut self, now: Time, out: &mut Vec<Output<Self>>) {
        let Some(full) = self.leader_full.filter(|full| full.ask_at <= now) else { return };
        let leader = self.raft.leader().filter(|leader| *leader != self.raft.node());
        let (Some(to), false) = (leader, full.asked) else {
            self.leader_full = None;
            return;
        };
        self.leader_full = Some(LeaderFull { ask_at: now + ASK_EVERY, asked: true });
        out.push(Output::Send {
            when: When::Now,
            to,
            message: ReplicaMessage::Forward(Vec::new()),
        });
    }
}
