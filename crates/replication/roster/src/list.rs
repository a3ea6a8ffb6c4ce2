//! Members and the versioned roster.

use std::collections::{BTreeMap, BTreeSet};

use quorate_contracts::{NodeId, wire_format};

/// A roster's version, which increases with each change. Version 0 is the configured roster.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct RosterVersion(pub u64);

/// A member of the cluster.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Member {
    /// Whether the member should vote. A non-voter still receives the log and serves clients.
    pub votes: bool,
    /// The peer address, as `host:port`.
    pub address: String,
    /// The details that each service publishes about the member.
    pub published: BTreeMap<String, String>,
}

/// All members.
pub type List = BTreeMap<NodeId, Member>;

/// A versioned list of the cluster's members.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Roster {
    /// The roster's version.
    pub version: RosterVersion,
    /// The cluster's members.
    pub members: List,
}

impl Roster {
    /// The members that should vote.
    pub fn voters(&self) -> BTreeSet<NodeId> {
        self.members_by_vote(true)
    }

    /// The members that should not vote.
    pub fn observers(&self) -> BTreeSet<NodeId> {
        self.members_by_vote(false)
    }

    fn members_by_vote(&self, votes: bool) -> BTreeSet<NodeId> {
        let members = self.members.iter().filter(|(_, member)| member.votes == votes);
        members.map(|(id, _)| *id).collect()
    }
}

/// The host of a `host:port`, without the brackets of an IPv6 address.
pub fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']'])
}

wire_format!(struct RosterVersion { 0 });
wire_format!(struct Member { votes, address, published });
wire_format!(struct Roster { version, members });
