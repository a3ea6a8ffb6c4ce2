//! The commands that tasks on the control thread give to the Raft groups.

use std::sync::Arc;
use std::time::Duration;

use quorate_contracts::{EntryId, Export, GroupId};
use quorate_raft::Skips;
use quorate_roster::{GroupProgress, InitialMembers, Roster, Table};
use tokio::sync::oneshot;

use super::AdminCommand;
use super::peers::Progress;
use crate::catalog::query::{PendingQuery, Query};
use crate::status::NodeStatus;
use crate::threads::event_loop::{Queue, RequestQueue};

/// An input for the event loop.
pub enum Incoming {
    /// Client requests are waiting in the group's [`RequestQueue`].
    Requests(GroupId),
    /// An operator's command for a group, or a query about its state.
    Command(GroupId, AdminCommand),
    /// The member list has changed.
    Roster(Roster),
    /// The system group has confirmed that this member list is the newest.
    Confirmed(Roster),
    /// The placement table has changed.
    Table(Arc<Table>),
    /// Groups that were added by an upgrade have started.
    AddedGroups(InitialMembers),
    /// Report the member list and the other members' state, at the end of this round.
    Progress(oneshot::Sender<Progress>),
    /// Report how far the groups have applied the member list.
    GroupProgress(oneshot::Sender<GroupProgress>),
    /// The cluster has reached this level.
    Level(u32),
    /// Compare the groups' digests at this interval from now on.
    CompareDigests(Duration),
    /// Replace a group's list of entries to skip. This node has already stored the list.
    Skip(GroupId, Skips),
    /// Report this node's status.
    Status(oneshot::Sender<NodeStatus>),
}

/// The control thread's queue of commands.
pub type Inbox = Queue<Incoming>;

impl Inbox {
    /// Creates the queue of client requests for a group that stays on the control thread.
    pub fn requests<R>(&self, group: GroupId) -> RequestQueue<R> {
        let inbox = self.clone();
        RequestQueue::new(move || inbox.push(Incoming::Requests(group)))
    }

    /// Returns this node's status, or `None` if the node is shutting down.
    pub async fn status(&self) -> Option<NodeStatus> {
        let (answer, status) = oneshot::channel();
        self.push(Incoming::Status(answer));
        status.await.ok()
    }

    /// Queries a group's state. Returns `None` if the item does not exist.
    pub async fn query<Q: Query>(&self, group: GroupId, query: Q) -> Option<Q::Answer> {
        let (pending, answer) = PendingQuery::new(query);
        self.push(Incoming::Command(group, AdminCommand::Query(pending)));
        answer.await.ok()
    }

    /// See [`AdminCommand::Export`]. Fails during an outage.
    pub async fn export(
        &self,
        group: GroupId,
    ) -> Result<Option<Export>, oneshot::error::RecvError> {
        let (answer, export) = oneshot::channel();
        self.push(Incoming::Command(group, AdminCommand::Export(answer)));
        export.await
    }

    /// Takes a snapshot of a group, and returns the last entry that it covers.
    pub async fn take_snapshot(&self, group: GroupId) -> Option<EntryId> {
        let (answer, taken) = oneshot::channel();
        self.push(Incoming::Command(group, AdminCommand::TakeSnapshot(answer)));
        taken.await.ok()
    }
}
