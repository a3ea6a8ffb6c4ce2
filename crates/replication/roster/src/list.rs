//! Members and the versioned roster.

use std::collections::{BTreeMap, BTreeSet};

use quorate_contracts::{Malformed, NodeId, WireFormat, WireReader, WireWriter};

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

impl WireFormat for Member {
    fn encode(&self, out: &mut WireWriter) {
        out.bool(self.votes);
        out.bytes(self.address.as_bytes());
        encode_published(&self.published, out);
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        let (votes, address) = (input.bool()?, input.str()?.to_string());
        Ok(Self { votes, address, published: decode_published(input)? })
    }
}

pub(crate) fn encode_published(published: &BTreeMap<String, String>, out: &mut WireWriter) {
    out.u32(published.len() as u32);
    for (service, text) in published {
        out.bytes(service.as_bytes());
        out.bytes(text.as_bytes());
    }
}

pub(crate) fn decode_published(
    input: &mut WireReader<'_>,
) -> Result<BTreeMap<String, String>, Malformed> {
    (0..input.count(8)?).map(|_| Ok((input.str()?.to_string(), input.str()?.to_string()))).collect()
}

pub(crate) fn encode_list(list: &List, out: &mut WireWriter) {
    out.u32(list.len() as u32);
    for (id, member) in list {
        out.u64(id.0);
        member.encode(out);
    }
}

pub(crate) fn decode_list(input: &mut WireReader<'_>) -> Result<List, Malformed> {
    (0..input.count(17)?).map(|_| Ok((NodeId(input.u64()?), Member::decode(input)?))).collect()
}

impl WireFormat for Roster {
    fn encode(&self, out: &mut WireWriter) {
        out.u64(self.version.0);
        encode_list(&self.members, out);
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        Ok(Self { version: RosterVersion(input.u64()?), members: decode_list(input)? })
    }
}
