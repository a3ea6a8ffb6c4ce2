//! Epochs, members and views.

use std::collections::BTreeMap;
use std::fmt;

use quorate_contracts::{
    Incarnation, LogIndex, Malformed, NodeId, Term, WireFormat, WireReader, WireWriter,
};

/// A view's version number, starting at 1. Every message between members carries an epoch. If that
/// epoch is lower than the receiver's, the receiver rejects the message. If it is higher, the
/// receiver fetches the current view.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Epoch(pub u64);

impl Epoch {
    /// The epoch after this one.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }

    /// Converts the epoch for use in log entries, where it takes the place of Raft's term.
    pub fn as_term(self) -> Term {
        Term(self.0)
    }
}

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "e{}", self.0)
    }
}

impl fmt::Debug for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A member's role.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Role {
    /// The member has all acknowledged writes and may serve reads under a lease.
    Serving,
    /// The member is still copying the state and does not count as a replica yet.
    Joining,
}

/// A member of a view. The meaning of the members' order depends on the system that uses the view.
/// For example, a chain lists its members from head to tail.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Member {
    /// The node.
    pub node: NodeId,
    /// Identifies the node's data directory. If a node loses its disk, it restarts with a new
    /// incarnation and no longer counts as a member.
    pub incarnation: Incarnation,
    /// The member's role.
    pub role: Role,
}

/// The members and their roles in one epoch.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct View {
    /// The view's version.
    pub epoch: Epoch,
    /// The members, in the order that the system specified.
    pub members: Vec<Member>,
    /// The nodes that have lost their serving role but may not know it yet. Each node maps to the
    /// index of the entry that revoked its role.
    pub leaving: BTreeMap<NodeId, LogIndex>,
}

impl View {
    /// Whether all nodes have stopped acting on older views.
    pub fn is_settled(&self) -> bool {
        self.leaving.is_empty()
    }

    /// Returns the members that have the `Serving` role, in order.
    pub fn serving(&self) -> impl DoubleEndedIterator<Item = &Member> {
        self.members.iter().filter(|member| member.role == Role::Serving)
    }

    /// Finds the member with this node id and incarnation.
    pub fn member(&self, node: NodeId, incarnation: Incarnation) -> Option<&Member> {
        self.members.iter().find(|member| (member.node, member.incarnation) == (node, incarnation))
    }
}

impl WireFormat for Member {
    fn encode(&self, out: &mut WireWriter) {
        out.u64(self.node.0);
        out.u64(self.incarnation.0);
        out.bool(self.role == Role::Serving);
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        let (node, incarnation) = (NodeId(input.u64()?), Incarnation(input.u64()?));
        let role = if input.bool()? { Role::Serving } else { Role::Joining };
        Ok(Self { node, incarnation, role })
    }
}

/// The encoded sizes of a member and of a (node, index) pair.
const MEMBER_BYTES: usize = 17;
const LEAVING_BYTES: usize = 16;

pub(crate) fn encode_members(members: &[Member], out: &mut WireWriter) {
    out.u32(members.len() as u32);
    members.iter().for_each(|member| member.encode(out));
}

pub(crate) fn decode_members(input: &mut WireReader<'_>) -> Result<Vec<Member>, Malformed> {
    (0..input.count(MEMBER_BYTES)?).map(|_| Member::decode(input)).collect()
}

pub(crate) fn encode_leaving(leaving: &BTreeMap<NodeId, LogIndex>, out: &mut WireWriter) {
    out.u32(leaving.len() as u32);
    for (node, since) in leaving {
        out.u64(node.0);
        out.u64(since.0);
    }
}

pub(crate) fn decode_leaving(
    input: &mut WireReader<'_>,
) -> Result<BTreeMap<NodeId, LogIndex>, Malformed> {
    (0..input.count(LEAVING_BYTES)?)
        .map(|_| Ok((NodeId(input.u64()?), LogIndex(input.u64()?))))
        .collect()
}

impl WireFormat for View {
    fn encode(&self, out: &mut WireWriter) {
        out.u64(self.epoch.0);
        encode_members(&self.members, out);
        encode_leaving(&self.leaving, out);
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        let epoch = Epoch(input.u64()?);
        Ok(Self { epoch, members: decode_members(input)?, leaving: decode_leaving(input)? })
    }
}
