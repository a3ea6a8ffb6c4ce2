//! Nodes change their roles: workers are promoted, members are demoted, and dead voters are replaced.
//!
//! ```text
//!  worker ──Begin──▶ learner ──Finish──▶ voter ──Demote, or another node's Finish──▶ worker
//!                       └──Abandon──▶ worker
//! ```
//!
//! Each arrow is one entry of the system group, which names the roster's version that it expects.
//! The groups then follow the roster by joint consensus, as they do after any other change. The
//! table records the promotion that is under way, so any leader can continue it.
//!
//! A node that becomes a worker discards its log and takes a new Raft incarnation. It does that only
//! once no group counts its vote ([`Placement::releases`]).

use quorate_contracts::{Incarnation, LogIndex, NodeId, wire_format};

use crate::list::{List, Member, Roster};
use crate::placement::{Placement, Role, Table};

/// A worker on its way to becoming a voter. It is a learner in the meantime.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Promotion {
    /// The worker.
    pub candidate: NodeId,
    /// The dead voter whose place it takes.
    pub replaces: Option<NodeId>,
}

/// A change of roles. Propose one only after every member runs a build that can read it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RoleChange {
    /// Makes a worker a learner.
    Begin(Promotion),
    /// Makes the candidate a voter, and the voter that it replaces a worker.
    Finish(NodeId),
    /// Makes the candidate a worker again.
    Abandon(NodeId),
    /// Makes a voter or learner a worker.
    Demote(NodeId),
}

impl RoleChange {
    /// Applies the change of entry `at`. A refused change leaves both arguments as they were.
    pub(crate) fn apply(
        self,
        at: LogIndex,
        members: &mut List,
        table: &mut Table,
    ) -> Result<(), &'static str> {
        let promotion = table.promotion;
        match self {
            Self::Begin(new) => {
                members.insert(new.candidate, new.learner(members, table)?);
                table.set_promotion(at, Some(new));
            }
            Self::Finish(node) | Self::Abandon(node)
                if promotion.is_none_or(|it| it.candidate != node) =>
            {
                return Err("the node is not being promoted");
            }
            Self::Finish(node) => {
                members.entry(node).and_modify(|member| member.votes = true);
                if let Some(old) = promotion.and_then(|it| it.replaces) {
                    demote(at, members, table, old);
                }
            }
            Self::Abandon(node) => demote(at, members, table, node),
            Self::Demote(node) if !members.contains_key(&node) => {
                return Err("the node is neither a voter nor a learner");
            }
            Self::Demote(node) if !table.nodes.contains_key(&node) => {
                return Err("the node has never started; use `quorate node remove`");
            }
            Self::Demote(node) if members.iter().all(|(id, it)| *id == node || !it.votes) => {
                return Err("the node is the only voter");
            }
            Self::Demote(node) => demote(at, members, table, node),
        }
        Ok(())
    }
}

fn demote(at: LogIndex, members: &mut List, table: &mut Table, node: NodeId) {
    members.remove(&node);
    if let Ok(row) = table.row(at, node) {
        row.may_work = true;
    }
}

impl Promotion {
    /// The candidate's entry in the roster.
    fn learner(self, members: &List, table: &Table) -> Result<Member, &'static str> {
        let row = match table.nodes.get(&self.candidate) {
            Some(row) if !members.contains_key(&self.candidate) => row,
            _ => return Err("the cluster has no such worker"),
        };
        Err(if table.promotion.is_some() {
            "another worker is being promoted"
        } else if row.is_draining {
            "the worker is being drained"
        } else if !row.registration.is_eligible {
            "the worker has `may_become_voter = false`"
        } else if self.replaces == Some(self.candidate) {
            "a node cannot replace itself"
        } else {
            let address = &row.registration.address;
            let published = &row.registration.published;
            return Ok(Member {
                votes: false,
                address: address.clone(),
                published: published.clone(),
            });
        })
    }
}

impl Placement {
    /// Checks whether the system group would accept a change of roles, without making it.
    pub fn check(&self, change: RoleChange) -> Result<(), &'static str> {
        change.apply(LogIndex(0), &mut self.roster.members.clone(), &mut Table::clone(&self.table))
    }

    /// Whether a former member may discard its log and become a worker. `has_converged` says whether
    /// this node has seen every group commit its roster. Until then, a group may need the former
    /// member's vote.
    pub fn releases(&self, node: NodeId, directory: Incarnation, has_converged: bool) -> bool {
        let row = self.table.nodes.get(&node);
        has_converged
            && self.role(node) == Some(Role::Worker)
            && row.is_some_and(|row| row.registration.incarnation == directory)
    }
}

impl Roster {
    /// Whether a member that knows this roster accepts its release by a node that knows `theirs`. A release
    /// based on an older roster is ignored, because the member may have been promoted since.
    pub fn accepts_release(&self, theirs: &Self) -> bool {
        theirs.version >= self.version
    }
}

wire_format!(struct Promotion { candidate, replaces });
wire_format!(enum RoleChange {
    1 => Begin(promotion),
    2 => Finish(node),
    3 => Abandon(node),
    4 => Demote(node),
});
