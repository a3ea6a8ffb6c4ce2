//! Submits this node's requests to the system group. All membership changes go through
//! [`MembershipHandle`], whichever protocol a client uses to ask for them.
//!
//! A change is checked before it is logged, and is never rolled back: a removal revokes certificates
//! and gives up replicas at once. If a node fails after the check, the change stays pending.

mod own_address;

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use quorate_contracts::{EntryId, GroupId};
use quorate_node::ClientAdapter;
use quorate_raft::{Outage, Replica};
use quorate_roster::{
    Change, Convergence, Edit, List, NotChanged, Registrar, RegistrarReply, RegistrarRequest,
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
use own_address::{OwnAddress, Unknown, names_everywhere};

pub use own_address::AskAddress;

/// How long a majority of the new voters may take to catch up.
const TIMEOUT: Duration = Duration::from_secs(8);
/// How long a promoted learner may take to become a voter.
const PROMOTION_TIMEOUT: Duration = Duration::from_secs(3);

const OUT_OF_SERVICE: &str = "the system group has failed on this node; see `quorate status`";

/// The condition that a membership change must meet to succeed. If the condition is not met in
/// time, the outcome is unknown.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Goal {
    /// A majority of the new voters must be active. The remaining voters are given some time to
    /// catch up.
    InForce,
    /// No member may hold a role that the new list does not allow. New members do not have to be
    /// running yet.
    Listed,
    /// Every new voter must have caught up beforehand.
    Complete,
}

impl Goal {
    /// Returns the stage to wait for, the timeout, and the earliest stage that still counts as
    /// success.
    fn terms(self) -> (Convergence, Duration, Convergence) {
        match self {
            Self::InForce => (Convergence::Complete, TIMEOUT, Convergence::Settled),
            Self::Listed => (Convergence::Waiting, TIMEOUT, Convergence::Waiting),
            Self::Complete => (Convergence::Complete, PROMOTION_TIMEOUT, Convergence::Settled),
        }
    }

    /// The stage that must be within reach before the change is logged.
    fn stage(self) -> Convergence {
        match self {
            Self::InForce => Convergence::Settled,
            Self::Listed => Convergence::Waiting,
            Self::Complete => Convergence::Complete,
        }
    }
}

/// Checks that it is safe to change to these members, and that the groups can reach the stage.
pub type Guard = Box<dyn Fn(List, Convergence) -> LocalFuture<'static, Result<(), NotChanged>>>;

/// The handle used to request membership changes.
#[derive(Clone)]
pub struct MembershipHandle {
    /// The requests that wait for the system group.
    pub queue: RequestQueue<MembershipRequest>,
    inbox: Inbox,
    own: OwnAddress,
    guard: Rc<OnceCell<Guard>>,
    stuck_at: watch::Sender<Option<EntryId>>,
}

impl MembershipHandle {
    /// Creates a handle to the system group behind `inbox`. With `ask`, it asks the other members for
    /// this node's address.
    pub fn new(inbox: Inbox, catalog: Catalog, own: &MemberAddress, ask: AskAddress) -> Self {
        let queue = inbox.requests(GroupId::SYSTEM);
        let own = OwnAddress { configured: own.clone(), catalog, ask };
        Self { queue, inbox, own, guard: Rc::default(), stuck_at: watch::Sender::default() }
    }

    /// Reports the entry that this node's replica of the system group cannot apply.
    pub fn watch_stuck_at(&self) -> watch::Receiver<Option<EntryId>> {
        self.stuck_at.subscribe()
    }

    /// Sets the guard that every change by a client must pass.
    pub fn set_guard(&self, guard: Guard) {
        assert!(self.guard.set(guard).is_ok(), "a node has one guard");
    }

    /// The groups' current progress in applying the member list.
    pub async fn now(&self) -> Result<Progress, NotChanged> {
        self.progress(None, Convergence::Complete, Duration::ZERO).await
    }

    /// Changes the member list for a client, if the guard agrees, and waits for the groups.
    pub async fn change(&self, change: Change, goal: Goal) -> Result<Roster, NotChanged> {
        let (before, after) = self.validate(&change).await?;
        let guard = self.guard.get().expect("the guard is set before any client is served");
        guard(after, goal.stage()).await?;
        self.apply(before, change.edit, goal).await
    }

    /// Like [`Self::change`], for a decision of the controller, which has asked the guard itself.
    pub async fn carry_out(&self, change: Change) -> Result<Roster, NotChanged> {
        let (before, _) = self.validate(&change).await?;
        self.apply(before, change.edit, Goal::Listed).await
    }

    /// Returns the present roster, and the members after the change.
    async fn validate(&self, change: &Change) -> Result<(Roster, List), NotChanged> {
        let Progress { roster, convergence, mut heard, .. } = self.now().await?;
        heard.insert(self.own.configured.id);
        change.may_begin(&roster, convergence, &heard)?;
        if names_everywhere(&change.edit, &roster.members) {
            return Err(NotChanged::NoAddress);
        }
        let after = change.edit.applied_to(&roster.members).ok_or(NotChanged::InvalidMembership)?;
        Ok((roster, after))
    }

    async fn apply(&self, before: Roster, edit: Edit, goal: Goal) -> Result<Roster, NotChanged> {
        let before = self.correct_own_address(before).await?;
        // The caller of a change of roles follows its progress.
        let changes_role = matches!(edit, Edit::Role(_));
        let roster = self.ask(before.version, edit).await?;
        let (stage, timeout, enough) = goal.terms();
        let reached = self.progress(Some(roster.version), stage, timeout).await?;
        let is_done = reached.roster.version != roster.version || reached.convergence >= enough;
        if is_done || changes_role { Ok(roster) } else { Err(NotChanged::Unknown) }
    }

    /// Changes the placement table. Call this only on a member.
    pub async fn edit_table(&self, edit: TableEdit) -> Result<(), NotChanged> {
        self.commit(Change { from: None, edit: Edit::Table(edit) }).await
    }

    /// Waits until this member has every change that was acknowledged before the call.
    pub async fn catch_up(&self) -> Result<(), NotChanged> {
        let (answer, caught_up) = oneshot::channel();
        self.queue.push(MembershipRequest::CatchUp(answer));
        caught_up.await.unwrap_or(Err(NotChanged::Unknown))?;
        self.wait_for_table().await;
        Ok(())
    }

    /// Makes a change that leaves the member list as it is.
    pub async fn commit(&self, change: Change) -> Result<(), NotChanged> {
        self.propose(change).await?;
        self.wait_for_table().await;
        Ok(())
    }

    /// A new table is still in the inbox. The caller sees it once a later question is answered.
    async fn wait_for_table(&self) {
        self.has_converged().await;
    }

    /// Returns the roster's version, and whether this node has seen every group commit it.
    pub async fn has_converged(&self) -> Option<(RosterVersion, bool)> {
        let (answer, has_converged) = oneshot::channel();
        self.inbox.push(Incoming::IsThrough(answer));
        has_converged.await.ok()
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

    /// Waits until the groups reach the given stage or the timeout expires, and returns their
    /// progress.
    async fn progress(
        &self,
        version: Option<RosterVersion>,
        stage: Convergence,
        timeout: Duration,
    ) -> Result<Progress, NotChanged> {
        let (answer, progress) = oneshot::channel();
        self.inbox.push(Incoming::Progress { version, stage, timeout, answer });
        progress.await.map_err(|_| NotChanged::Unknown)
    }
}

/// The adapter that connects the system group to the rest of the node.
pub struct Registry {
    queue: RequestQueue<MembershipRequest>,
    inbox: Inbox,
    known: KnownMembers,
    asked: BTreeMap<Ticket, oneshot::Sender<Result<Roster, NotChanged>>>,
    next: u64,
    stuck_at: watch::Sender<Option<EntryId>>,
}

impl Registry {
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

impl ClientAdapter<Registrar> for Registry {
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

    /// The node continues with the roster, the table and the records that it has.
    fn set_outage(&mut self, outage: Option<Outage>) {
        self.stuck_at.send_replace(outage.and_then(Outage::entry));
        // A dropped sender makes the outcome unknown.
        self.asked.clear();
    }

    fn turn_away(&mut self, request: RegistrarRequest, _: Outage) -> Option<RegistrarRequest> {
        if let RegistrarRequest::Change { ticket, .. } | RegistrarRequest::CatchUp { ticket } =
            request
            && let Some(answer) = self.asked.remove(&ticket)
        {
            _ = answer.send(Err(NotChanged::Refused(OUT_OF_SERVICE)));
        }
        None
    }
}

impl Inspect<Registrar> for Registry {
    fn report(&self, replica: &Replica<Registrar>, status: &mut NodeStatus) {
        status.groups.push(GroupStatus::new("system", &replica.status()));
    }
}
