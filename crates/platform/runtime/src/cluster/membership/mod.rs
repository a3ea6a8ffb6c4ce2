//! Submits this node's requests to the system group. All membership changes go through [`MembershipHandle`],
//! whichever protocol a client uses to ask for them. The manager checks that each change is safe, and waits
//! for the groups to apply it.

mod own_address;

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use quorate_contracts::{EntryId, GroupId};
use quorate_node::ClientAdapter;
use quorate_raft::{Outage, Replica};
use quorate_roster::{
    Change, Edit, Goal, GroupProgress, NotChanged, Registrar, RegistrarReply, RegistrarRequest,
    Roster, RosterVersion, TableEdit, Ticket,
};
use tokio::sync::{oneshot, watch};

use crate::catalog::Catalog;
use crate::config::MemberAddress;
use crate::groups::{Inbox, Incoming, Inspect, MembershipRequest, Progress};
use crate::members::KnownMembers;
use crate::status::{GroupStatus, NodeStatus};
use crate::threads::event_loop::RequestQueue;
use crate::threads::tasks::LocalFuture;
use own_address::{OwnAddress, Unknown, assigns_wildcard_address};

pub use own_address::AskAddress;

const OUT_OF_SERVICE: &str = "the system group has failed on this node; see `quorate status`";

/// Runs `quorate_manager::Node::change_members`.
pub type Manager = Box<dyn Fn(Change, Goal) -> LocalFuture<'static, Result<Roster, NotChanged>>>;

/// The handle used to request membership changes.
#[derive(Clone)]
pub struct MembershipHandle {
    /// The requests that wait for the system group.
    pub queue: RequestQueue<MembershipRequest>,
    inbox: Inbox,
    own: OwnAddress,
    manager: Rc<OnceCell<Manager>>,
    stuck_at: watch::Sender<Option<EntryId>>,
}

impl MembershipHandle {
    /// Creates a handle to the system group behind `inbox`. The handle uses `ask` to learn this node's
    /// address from the other members.
    pub fn new(inbox: Inbox, catalog: Catalog, own: &MemberAddress, ask: AskAddress) -> Self {
        let queue = inbox.requests(GroupId::SYSTEM);
        let own = OwnAddress { configured: own.clone(), catalog, ask };
        Self { queue, inbox, own, manager: Rc::default(), stuck_at: watch::Sender::default() }
    }

    /// Reports the entry that this node's replica of the system group cannot apply.
    pub fn watch_stuck_at(&self) -> watch::Receiver<Option<EntryId>> {
        self.stuck_at.subscribe()
    }

    /// Sets the manager that carries out every change by a client.
    pub fn set_manager(&self, manager: Manager) {
        assert!(self.manager.set(manager).is_ok(), "a node has one manager");
    }

    /// The groups' current progress in applying the member list.
    pub async fn now(&self) -> Result<Progress, NotChanged> {
        let (answer, progress) = oneshot::channel();
        self.inbox.push(Incoming::Progress(answer));
        progress.await.map_err(|_| NotChanged::Unknown)
    }

    /// Changes the member list on behalf of a client, if the manager's safety check allows it. Waits for the
    /// groups to apply the change.
    pub async fn change(&self, change: Change, goal: Goal) -> Result<Roster, NotChanged> {
        self.validate(&change).await?;
        let manager = self.manager.get().expect("the manager is set before any client is served");
        manager(change, goal).await
    }

    /// Commits a membership change to the system group's log. Only the manager calls this, after its safety
    /// check.
    pub async fn carry_out(&self, change: Change) -> Result<Roster, NotChanged> {
        let before = self.validate(&change).await?;
        let before = self.correct_own_address(before).await?;
        self.ask(before.version, change.edit).await
    }

    /// Checks that a change may begin and results in a valid member list. Returns the current roster.
    async fn validate(&self, change: &Change) -> Result<Roster, NotChanged> {
        let Progress { roster, convergence, mut heard, .. } = self.now().await?;
        heard.insert(self.own.configured.id);
        change.may_begin(&roster, convergence, &heard)?;
        if assigns_wildcard_address(&change.edit, &roster.members) {
            return Err(NotChanged::NoAddress);
        }
        change.edit.applied_to(&roster.members).ok_or(NotChanged::InvalidMembership)?;
        Ok(roster)
    }

    /// Changes the placement table. Call this only on a member.
    pub async fn edit_table(&self, edit: TableEdit) -> Result<(), NotChanged> {
        self.commit(Change { from: None, edit: Edit::Table(edit) }).await.map(drop)
    }

    /// Waits until this member has every change that was acknowledged before the call.
    pub async fn catch_up(&self) -> Result<(), NotChanged> {
        let (answer, caught_up) = oneshot::channel();
        self.queue.push(MembershipRequest::CatchUp(answer));
        caught_up.await.unwrap_or(Err(NotChanged::Unknown))?;
        self.wait_for_table().await;
        Ok(())
    }

    /// Commits a change that does not affect the member list.
    pub async fn commit(&self, change: Change) -> Result<Roster, NotChanged> {
        let roster = self.propose(change).await?;
        self.wait_for_table().await;
        Ok(roster)
    }

    /// Waits until the event loop has installed the new placement table. The table is still in the inbox,
    /// which is processed in order, so the reply to any later request serves as a barrier.
    async fn wait_for_table(&self) {
        self.group_progress().await;
    }

    /// How far this node's groups have applied its roster.
    pub async fn group_progress(&self) -> Option<GroupProgress> {
        let (answer, progress) = oneshot::channel();
        self.inbox.push(Incoming::GroupProgress(answer));
        progress.await.ok()
    }

    /// Returns the member list. If the list has a wildcard address for this node, that address is
    /// replaced first.
    async fn correct_own_address(&self, before: Roster) -> Result<Roster, NotChanged> {
        match self.own.correct(&before).await {
            None => Ok(before),
            Some(Ok(members)) => self.ask(before.version, Edit::Replace(members)).await,
            Some(Err(Unknown)) => {
                tracing::warn!(
                    "members cannot be changed: this node's own address is 0.0.0.0 in its configuration, and no other member knows a better one"
                );
                Err(NotChanged::NoAddress)
            }
        }
    }

    async fn ask(&self, from: RosterVersion, edit: Edit) -> Result<Roster, NotChanged> {
        self.propose(Change { from: Some(from), edit }).await
    }

    async fn propose(&self, change: Change) -> Result<Roster, NotChanged> {
        let (answer, changed) = oneshot::channel();
        self.queue.push(MembershipRequest::Change { change, answer: Some(answer) });
        changed.await.unwrap_or(Err(NotChanged::Unknown))
    }
}

/// The adapter that connects the system group to the rest of the node.
pub struct MembershipAdapter {
    queue: RequestQueue<MembershipRequest>,
    inbox: Inbox,
    known: KnownMembers,
    asked: BTreeMap<Ticket, oneshot::Sender<Result<Roster, NotChanged>>>,
    next: u64,
    stuck_at: watch::Sender<Option<EntryId>>,
}

impl MembershipAdapter {
    /// Serves the handle's requests, and passes the group's state to `known`.
    pub fn new(membership: &MembershipHandle, known: KnownMembers) -> Self {
        let queue = membership.queue.clone();
        let inbox = membership.inbox.clone();
        let stuck_at = membership.stuck_at.clone();
        Self { queue, inbox, known, asked: BTreeMap::new(), next: 0, stuck_at }
    }

    fn arrived(&mut self, arrival: MembershipRequest) -> RegistrarRequest {
        let ticket = Ticket(self.next);
        self.next += 1;
        match arrival {
            MembershipRequest::Confirm => RegistrarRequest::Confirm,
            MembershipRequest::CatchUp(answer) => {
                self.asked.insert(ticket, answer);
                RegistrarRequest::CatchUp { ticket }
            }
            MembershipRequest::Change { change, answer } => {
                self.asked.extend(answer.map(|answer| (ticket, answer)));
                RegistrarRequest::Change { ticket, change }
            }
        }
    }
}

impl ClientAdapter<Registrar> for MembershipAdapter {
    fn requests(&mut self, requests: &mut Vec<RegistrarRequest>) {
        requests.extend(self.queue.take().into_iter().map(|arrival| self.arrived(arrival)));
    }

    fn reply(&mut self, reply: RegistrarReply) {
        match reply {
            RegistrarReply::RosterChanged(roster) => self.inbox.push(Incoming::Roster(roster)),
            RegistrarReply::Table(table) => self.inbox.push(Incoming::Table(table)),
            RegistrarReply::Records(records) => {
                self.known.offer_records(records);
                self.known.use_records();
            }
            RegistrarReply::AddedGroups(added) => self.inbox.push(Incoming::AddedGroups(added)),
            RegistrarReply::Confirmed(Some(roster)) => {
                self.inbox.push(Incoming::Confirmed(roster));
            }
            RegistrarReply::Confirmed(None) => {}
            RegistrarReply::Changed { ticket, outcome } => {
                if let Some(answer) = self.asked.remove(&ticket) {
                    let _ = answer.send(outcome);
                }
            }
        }
    }

    /// During an outage of the system group, the node keeps using its last roster, placement table and
    /// records.
    fn set_outage(&mut self, outage: Option<Outage>) {
        self.stuck_at.send_replace(outage.and_then(Outage::entry));
        // Dropping the reply channels tells the callers that the outcome is unknown.
        self.asked.clear();
    }

    fn reject_during_outage(
        &mut self,
        request: RegistrarRequest,
        _: Outage,
    ) -> Option<RegistrarRequest> {
        if let RegistrarRequest::Change { ticket, .. } | RegistrarRequest::CatchUp { ticket } =
            request
            && let Some(answer) = self.asked.remove(&ticket)
        {
            _ = answer.send(Err(NotChanged::Refused(OUT_OF_SERVICE)));
        }
        None
    }
}

impl Inspect<Registrar> for MembershipAdapter {
    fn report(&self, replica: &Replica<Registrar>, status: &mut NodeStatus) {
        status.groups.push(GroupStatus::new("system", &replica.status()));
    }
}
