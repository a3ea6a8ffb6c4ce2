//! What is asked of a replica, and what it says to others than replicas.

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

/// What is asked of a replica.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ChainRequest<R> {
    /// A client of the service asks.
    Client(R),
    /// News of the view or the lease. The node tells the configuration service that it knows of a view only after this.
    Outlook(Outlook),
}

/// What a replica says.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ChainReply<R> {
    /// To a client of the service.
    Client(R),
    /// To the configuration service: the members should be these, if the view still has that epoch.
    Change {
        /// The view to replace.
        from: Epoch,
        /// The members, from head to tail; newcomers last.
        members: Vec<Member>,
    },
    /// To the configuration service: there is a newer view.
    AskView,
}

/// What a replica looks like from outside.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Status {
    /// The view in which it acts.
    pub epoch: Epoch,
    /// Whether it holds everything that was acknowledged, and counts.
    pub serving: bool,
    /// Whether writes enter here.
    pub head: bool,
    /// Whether writes commit here.
    pub tail: bool,
    /// The replica below, also if it is a newcomer.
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
