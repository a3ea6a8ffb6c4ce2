//! A worker's proxy for a Raft group. Workers have no replicas of their own.

use bytes::Bytes;
use quorate_contracts::{GroupId, Malformed, NodeId, Time};
use quorate_node::{Event, Hosted};
use quorate_roster::Placement;

use super::{AdminCommand, Administered, Shared};
use crate::catalog::ADMIN;
use crate::catalog::query::PendingQuery;
use crate::config::address::reachable;
use crate::members::Link;
use crate::status::NodeStatus;

/// The part of a service that a worker runs in place of the service's group. It reaches the group
/// through a `members::Link`, and runs its own tasks for input and timers.
pub trait RemoteGroup {
    /// Adds the service's status to the node's.
    fn report(&self, status: &mut NodeStatus);

    /// Answers a query that the admin port has sent to the group. By default, the answer is "not
    /// found".
    fn query(&mut self, _pending: PendingQuery) {}

    /// Whether a graceful shutdown must wait for unanswered requests.
    fn is_busy(&self) -> bool {
        false
    }
}

/// Names a voter and its admin address, for a request that a worker refuses. It prefers a voter that
/// is connected.
pub fn name_voter(placement: &Placement, link: &Link) -> String {
    let connected = link.peers();
    let voters = placement.roster.members.iter().filter(|(_, member)| member.votes);
    let Some((id, member)) = voters.min_by_key(|(id, _)| !connected.contains(id)) else {
        return "a voter".into();
    };
    match member.published.get(ADMIN) {
        Some(admin) => format!("a voter, such as {id} at {}", reachable(admin, &member.address)),
        None => format!("a voter, such as {id}"),
    }
}

pub(super) struct RemoteProxy<R> {
    pub(super) id: GroupId,
    pub(super) remote: R,
}

impl<R: RemoteGroup> Hosted<Shared> for RemoteProxy<R> {
    fn id(&self) -> GroupId {
        self.id
    }

    fn deadline(&self) -> Option<Time> {
        None
    }

    fn step(&mut self, _: Time, _: Event, _: &mut Shared) {}

    fn received(&mut self, _: Time, _: NodeId, _: &Bytes, _: &mut Shared) -> Result<(), Malformed> {
        Ok(())
    }

    fn is_busy(&self) -> bool {
        self.remote.is_busy()
    }
}

impl<R: RemoteGroup> Administered for RemoteProxy<R> {
    fn report(&self, status: &mut NodeStatus) {
        self.remote.report(status);
    }

    fn run_command(&mut self, _: Time, command: AdminCommand, _: &mut Shared) {
        if let AdminCommand::Query(pending) = command {
            self.remote.query(pending);
        }
    }
}
