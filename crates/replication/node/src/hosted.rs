//! The interface between a node and its groups, which is the same for all services.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{
    DiskSpace, Entry, GroupId, LogIndex, Malformed, NodeId, SnapshotInput, Time, WriteMark,
};
use quorate_raft::{Members, Membership, Skips};
use quorate_roster::{Convergence, Roster};

/// An input that any group accepts, regardless of its service.
pub enum Event {
    /// The group's deadline has passed.
    Wake,
    /// A second has passed.
    Second {
        /// The time of day, in milliseconds since 1970.
        unix_ms: i64,
        /// The node's uptime.
        uptime: Duration,
    },
    /// Client requests are waiting to be collected from the group's [`ClientAdapter`](crate::ClientAdapter).
    Requests,
    /// The connection to a member was lost.
    MemberLost(NodeId),
    /// The group's writes are durable up to this mark.
    Persisted(WriteMark),
    /// A log read has completed.
    Read {
        /// The first index requested.
        from: LogIndex,
        /// The entries that were read, with no gaps between them.
        entries: Vec<Entry>,
    },
    /// A snapshot operation has completed.
    Snapshot(SnapshotInput),
    /// Take a snapshot of the current state.
    TakeSnapshot,
    /// The available disk space has changed.
    DiskSpace(DiskSpace),
    /// The group should release its old entries, because they prevent too much of the shared log
    /// from being deleted.
    CompactionRequest {
        /// The last entry to release.
        through: LogIndex,
        /// If the group's state is smaller than this many bytes, it must release the entries even if a
        /// follower is catching up from them.
        urgent_below: u64,
    },
    /// The disk failed.
    DiskFailed(String),
    /// If this node is the leader, transfer leadership to the given voter. If no voter is given,
    /// choose the most up-to-date one.
    Transfer(Option<NodeId>),
    /// If this node is the leader, change the membership.
    ChangeMembers(Members),
    /// Transfer leadership before a graceful shutdown.
    HandOver,
    /// A new roster has taken effect in the groups.
    Members(Arc<Roster>),
    /// Stop accepting client requests.
    Drain,
    /// Tell these members that this node is waiting for the group to be bootstrapped.
    Announce(Vec<NodeId>),
    /// Bootstrap the group with these members, unless it has already started.
    Bootstrap(Membership),
    /// Compare digests with the other replicas at this interval from now on.
    CompareDigests(Duration),
    /// Replaces the set of entries that the group must skip on an operator's order.
    Skip(Skips),
}

/// A group or other component that shares a node's log, connections and timers.
pub trait Hosted<E> {
    /// The group's id.
    fn id(&self) -> GroupId;

    /// The time of the next wake-up.
    fn deadline(&self) -> Option<Time>;

    /// Handles an event and executes the resulting outputs.
    fn step(&mut self, now: Time, event: Event, environment: &mut E);

    /// Handles a member's message. A malformed message has no effect.
    fn received(
        &mut self,
        now: Time,
        from: NodeId,
        body: &Bytes,
        environment: &mut E,
    ) -> Result<(), Malformed>;

    /// Sends client replies at the end of a round.
    fn flush(&mut self) {}

    /// The group's progress in applying the roster.
    fn convergence(&self, _wanted: &Roster) -> Convergence {
        Convergence::Complete
    }

    /// Whether this group has finished removing the members that are no longer in the roster. A
    /// lagging replica returns false, because its membership may be out of date.
    fn has_converged(&self, _wanted: &Roster) -> bool {
        true
    }

    /// Whether the group has a leader, as far as this node knows.
    fn is_led(&self) -> bool {
        false
    }

    /// If this node leads the group, takes the next step in changing the group's membership to
    /// match `wanted`. `wanted` must be the newest roster. Members are removed only if `may_remove`
    /// is true.
    fn follow(&mut self, _now: Time, _wanted: &Roster, _may_part: bool, _environment: &mut E) {}

    /// Whether the group was added to an existing cluster and has not been bootstrapped yet on this
    /// node.
    fn is_waiting(&self) -> bool {
        false
    }

    /// Whether all these members recently announced that they host the group.
    fn is_known_by(&self, _now: Time, _others: &[NodeId]) -> bool {
        false
    }

    /// Returns the group's membership if this node is the leader and the committed membership
    /// matches the roster. Returns `None` while entries are still being sent to a removed member.
    fn leads_all_of(&self, _roster: &Roster) -> Option<Membership> {
        None
    }

    /// Whether shutdown must wait for a leadership transfer or for unanswered requests.
    fn is_busy(&self) -> bool {
        false
    }
}
