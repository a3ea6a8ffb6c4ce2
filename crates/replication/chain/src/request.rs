//! The interface between a replica and its driver.

use std::collections::BTreeSet;

use quorate_contracts::{EntryId, NodeId, Time};
use quorate_views::{Epoch, Member, View};

use crate::{Assignment, Reason, Recovery, Transfer};

/// The latest view and lease that a node has received from the configuration service.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LeasedView {
    /// The chain's membership.
    pub view: View,
    /// Members that have stopped renewing their leases, and whose leases have expired.
    pub silent: BTreeSet<NodeId>,
    /// Members that are disconnected from a majority of the voters.
    pub disconnected: BTreeSet<NodeId>,
    /// When this node's lease expires, according to the node's own clock.
    pub lease_until: Time,
    /// The other members do not count this node as silent before this time.
    pub present_until: Time,
}

/// A request to a replica.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ChainRequest<R> {
    /// A client request.
    Client(R),
    /// A new view or lease. The node must pass this to the replica before it acknowledges the view.
    ViewChanged(LeasedView),
    /// This member is working on a slow command, and answers nothing until it ends.
    Busy(NodeId),
    /// A message has been arriving for [`ARRIVAL_INTERVAL`](crate::ARRIVAL_INTERVAL) since it
    /// began, or since the last such request.
    Arriving {
        /// Where the message comes from.
        sender: NodeId,
        /// The transfer rate during that interval.
        bytes_per_second: u64,
    },
    /// Every member of the cluster understands [`Body::Intact`](crate::Body::Intact).
    ReportIntact,
    /// An operator accepts the loss of the writes that this replica lacks.
    Recover(Recovery),
    /// The head refuses writes while fewer replicas than this are serving.
    WritesMin(usize),
    /// The chain's assignment from the placement table, or `None` if the chain has no row.
    Assign(Option<Assignment>),
}

/// An output of a replica.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ChainReply<R> {
    /// A reply to a client of the service.
    Client(R),
    /// Asks the configuration service to replace the member list, provided that the epoch has not
    /// changed.
    Change {
        /// The epoch of the view to replace.
        from: Epoch,
        /// The members in order from head to tail, followed by any newcomers.
        members: Vec<Member>,
        /// Why the members should change.
        reason: Reason,
    },
    /// Tells operators how a newcomer gets its data.
    Transfer(Transfer),
    /// Asks the configuration service for the current view.
    AskView,
}

/// A replica's observable state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Status {
    /// The epoch of the replica's view.
    pub epoch: Epoch,
    /// Whether the replica is a full member and has every acknowledged write.
    pub serving: bool,
    /// Whether the replica is the head, where writes enter the chain.
    pub head: bool,
    /// Whether the replica is the tail, where writes commit.
    pub tail: bool,
    /// The successor, which may be a newcomer.
    pub successor: Option<NodeId>,
    /// The last entry in the replica's log.
    pub last: EntryId,
    /// The last entry that the replica applied.
    pub applied: EntryId,
    /// The last entry that the replica's newest snapshot covers.
    pub snapshot: Option<EntryId>,
    /// The other members do not count the replica as silent before this time.
    pub present_until: Time,
    /// The number of times that the replica has asked the tail for the commit index.
    pub version_queries: u64,
    /// Whether the replica has applied entries that the chain has lost. This happens only if the
    /// driver reports writes as durable too early. The replica cannot join until the driver
    /// discards its data.
    pub ahead: bool,
}
