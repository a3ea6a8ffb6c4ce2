//! The interface between a replica and its driver.

use std::collections::BTreeSet;

use quorate_contracts::{EntryId, NodeId, Time};
use quorate_views::{Epoch, Member, View};

/// A node's knowledge of the chain's view, as received from the configuration service.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Outlook {
    /// The chain's membership.
    pub view: View,
    /// Members that are known to hold no lease.
    pub silent: BTreeSet<NodeId>,
    /// When this node's lease ends, by its own clock.
    pub lease_until: Time,
}

/// A request to a replica.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ChainRequest<R> {
    /// A client request.
    Client(R),
    /// A new view or lease. The node must deliver this before it acknowledges the view.
    Outlook(Outlook),
}

/// An output of a replica.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ChainReply<R> {
    /// To a client of the service.
    Client(R),
    /// To the configuration service: sets the members if the epoch is unchanged.
    Change {
        /// The view to replace.
        from: Epoch,
        /// The members, from head to tail; newcomers last.
        members: Vec<Member>,
    },
    /// To the configuration service: requests the current view.
    AskView,
}

/// A replica's observable state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Status {
    /// The epoch of the replica's view.
    pub epoch: Epoch,
    /// Whether the replica is a full member with all acknowledged writes.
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
    /// When the replica's lease expires.
    pub lease_until: Time,
    /// The number of times that the replica has asked the tail for the commit index.
    pub version_queries: u64,
    /// Whether the replica has applied entries that the chain has lost. This happens only if the
    /// driver reports writes as durable too early. The replica cannot join until the driver
    /// discards its data.
    pub ahead: bool,
}
