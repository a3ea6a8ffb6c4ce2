//! Epochs, members and views.

use std::collections::BTreeMap;
use std::fmt;

use quorate_contracts::{Incarnation, LogIndex, NodeId, Term, wire_format};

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

wire_format!(struct Epoch { 0 });
wire_format!(enum Role { 0 => Joining, 1 => Serving });
wire_format!(struct Member { node, incarnation, role });
wire_format!(struct View { epoch, members, leaving });
