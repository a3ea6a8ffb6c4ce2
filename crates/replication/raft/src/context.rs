//! Gives the [`Leader`] access to the state that all roles share, so that leader code never has to
//! check the role.

use quorate_contracts::{DiskSpace, LogIndex, NodeId, Output, SnapshotMeta, Term, When};

use crate::durability::Durability;
use crate::leader::Leader;
use crate::log::Log;
use crate::membership::Memberships;
use crate::node::{Outputs, Role};
use crate::read_index::Reads;
use crate::{Body, Config, Membership, Message, Raft, Reply};

/// The fields of [`Raft`] that a leader uses. They do not allow the leader to change the term, the
/// vote or the role.
pub(crate) struct Context<'a> {
    pub(crate) config: &'a Config,
    pub(crate) term: Term,
    pub(crate) room: DiskSpace,
    pub(crate) durability: &'a Durability,
    pub(crate) snapshot: Option<&'a SnapshotMeta>,
    pub(crate) log: &'a mut Log,
    pub(crate) memberships: &'a mut Memberships,
    pub(crate) commit: &'a mut LogIndex,
    pub(crate) reads: &'a mut Reads,
    pub(crate) answers: &'a mut Vec<Reply>,
}

impl Raft {
    /// Runs `action` if this server is the leader.
    #[inline]
    pub(crate) fn lead<T>(
        &mut self,
        action: impl FnOnce(&mut Leader, &mut Context<'_>) -> T,
    ) -> Option<T> {
        let Role::Leader(leader) = &mut self.role else { return None };
        let mut cx = Context {
            config: &self.config,
            term: self.hard_state.term,
            room: self.room,
            durability: &self.durability,
            snapshot: self.snapshot.as_ref(),
            log: &mut self.log,
            memberships: &mut self.memberships,
            commit: &mut self.commit,
            reads: &mut self.reads,
            answers: &mut self.answers,
        };
        Some(action(leader, &mut cx))
    }

    /// The leader state, if this server is the leader.
    pub(crate) fn as_leader(&self) -> Option<&Leader> {
        match &self.role {
            Role::Leader(leader) => Some(leader),
            Role::Follower | Role::Candidate(_) => None,
        }
    }
}

impl Context<'_> {
    pub(crate) fn membership(&self) -> &Membership {
        self.memberships.current()
    }

    /// Sends a message without waiting for the disk. This is safe because a leader's term is
    /// already durable.
    pub(crate) fn send(&self, out: &mut Outputs, to: NodeId, body: Body) {
        let message = Message { term: self.term, incarnation: self.config.incarnation, body };
        out.push(Output::Send { when: When::Now, to, message });
    }
}
