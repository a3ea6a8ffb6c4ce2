//! The interface between a replica and its driver.

use std::collections::BTreeSet;

use quorate_contracts::{EntryId, NodeId, Time};
use quorate_views::{Epoch, Member, View};

/// What a node knows of the chain's view, from the configuration service.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Outlook {
    /// Who belongs to the chain.
    pub view: View,
    /// Members that certainly hold no lease.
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
    /// The epoch of its view.
    pub epoch: Epoch,
    /// Whether it is a full member with all acknowledged writes.
    pub serving: bool,
    /// Whether writes enter here.
    pub head: bool,
    /// Whether writes commit here.
    pub tail: bool,
    /// The successor, which may be a newcomer.
    pub successor: Option<NodeId>,
    /// The last entry of its log.
    pub last: EntryId,
    /// The last entry that it applied.
    pub applied: EntryId,
    /// The last entry that its newest snapshot covers.
    pub snapshot: Option<EntryId>,
    /// When its lease ends.
    pub lease_until: Time,
    /// How often it has asked the tail what is committed.
    pub version_queries: u64,
    /// It has applied entries that the chain has lost, which happens only if the driver reports writes as durable
    /// early. It cannot join until the driver discards its data.
    pub ahead: bool,
}
