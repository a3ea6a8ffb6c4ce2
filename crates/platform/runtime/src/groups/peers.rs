//! Applies the member list to the node. This module decides which nodes to connect to and accept
//! connections from. It also saves the list for the next startup and publishes this node's client
//! addresses. `quorate_node` applies the list to the groups.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use quorate_contracts::NodeId;
use quorate_node::{MembershipTracker, RosterComparison};
use quorate_roster::{Change, Convergence, Edit, NotChanged, Role, Roster, RosterVersion, Table};
use tokio::sync::oneshot;

use crate::catalog::Catalog;
use crate::config::MemberAddress;
use crate::disk::DataDir;
use crate::members::{Introduction, KnownMembers, Members};
use crate::status::NodeStatus;
use crate::threads::event_loop::RequestQueue;

/// Removed members can still connect for this many seconds, so that they learn of their removal.
const GRACE_PERIOD_S: u32 = 3;

/// A request from this node to the system group.
pub enum MembershipRequest {
    /// Change the member list.
    Change {
        /// The new list, or an edit of the old one.
        change: Change,
        /// The channel for the outcome, or `None` if no caller waits for it.
        answer: Option<oneshot::Sender<Result<Roster, NotChanged>>>,
    },
    /// Catch up with the changes that were acknowledged so far.
    CatchUp(oneshot::Sender<Result<Roster, NotChanged>>),
    /// Confirm which member list is the newest.
    Confirm,
}

/// The groups' progress in applying a member list, as this node sees it.
#[derive(Clone, Debug)]
pub struct Progress {
    /// The newest member list.
    pub roster: Roster,
    /// How far the groups have applied it.
    pub convergence: Convergence,
    /// The other members that this node has heard from lately.
    pub heard: BTreeSet<NodeId>,
    /// The members in `heard` that this node cannot connect to at their listed addresses.
    pub moved: BTreeSet<NodeId>,
    /// The placement table, which lists the workers too.
    pub table: Arc<Table>,
}

/// Updates the node's connections when the member list changes.
pub struct Peers {
    node: NodeId,
    /// This node's entry in the configured member list.
    own: MemberAddress,
    catalog: Catalog,
    /// The number of seconds since all groups finished applying the member list.
    quiet_s: u32,
    /// The callers that get the progress at the end of this round.
    waiting: Vec<oneshot::Sender<Progress>>,
    registry: RequestQueue<MembershipRequest>,
    data_dir: Rc<DataDir>,
    /// Whether the newest member list has yet to be written to the data directory.
    is_unsaved: bool,
    /// Whether the groups need a voter that the newest list removes in order to apply that list. Meanwhile,
    /// the older list stays in the data directory, so that the node still connects to that voter after a
    /// restart.
    needs_removed_voter: bool,
    known: KnownMembers,
    /// The members whose loss of their data directory has already been logged.
    wiped: Vec<NodeId>,
}

impl Peers {
    /// Creates the tracker of peers. `registry` is the queue for requests to the system group.
    pub fn new(
        own: MemberAddress,
        catalog: Catalog,
        registry: RequestQueue<MembershipRequest>,
        data_dir: Rc<DataDir>,
        known: KnownMembers,
    ) -> Self {
        let node = own.id;
        Self {
            node,
            own,
            catalog,
            quiet_s: 0,
            waiting: Vec::new(),
            registry,
            data_dir,
            is_unsaved: false,
            needs_removed_voter: false,
            known,
            wiped: Vec::new(),
        }
    }

    /// Dials the members of the initial list.
    pub fn begin(&self, roster: &Roster, members: &Members) {
        let addresses = addresses(roster);
        self.known.allow(addresses.keys().copied());
        members.dial(addresses);
    }

    pub(crate) fn take_table(&self, table: Arc<Table>) {
        self.known.place(table);
    }

    /// Adds this node's place in the cluster to its status.
    pub(crate) fn report(&self, status: &mut NodeStatus) {
        let placement = self.known.placement();
        let role = match placement.role(self.node) {
            _ if self.own.worker => Role::Worker,
            Some(Role::Voter) => Role::Voter,
            _ => Role::Learner,
        };
        status.node_role = Some(role);
        status.rack = placement.rack(self.node).to_owned();
        status.wiped = self.known.wiped();
        let heard = self.known.heard().into_iter();
        status.hears = (role != Role::Worker).then(|| heard.collect());
        status.unsteady = self.known.unsteady();
        status.workers = placement.workers().count();
        status.draining = placement.is_draining(self.node);
    }

    fn save(&mut self, roster: &Roster) {
        let saved = self.data_dir.remember_roster(roster);
        if !self.is_unsaved
            && let Err(error) = &saved
        {
            tracing::warn!(%error, "cannot write members.json; until that succeeds, a restart uses an older list of members");
        }
        self.is_unsaved = saved.is_err();
    }

    /// Stores a new member list and dials its members.
    pub(crate) fn take(
        &mut self,
        taken: RosterComparison,
        tracker: &MembershipTracker,
        members: &Members,
    ) {
        let roster = tracker.roster();
        if taken == RosterComparison::Known {
            return;
        }
        let before = self.known.roster();
        let only_removes = roster.members.keys().all(|id| before.members.contains_key(id));
        let staying = before.voters().iter().filter(|id| roster.members.contains_key(id)).count();
        self.needs_removed_voter = tracker.is_member()
            && only_removes
            && (self.needs_removed_voter || staying <= before.voters().len() / 2);
        if !self.needs_removed_voter {
            self.save(roster);
        }
        self.known.list(roster);
        if taken == RosterComparison::Amended {
            return;
        }
        let version = roster.version.0;
        let count = roster.members.len();
        tracing::info!(version, members = count, "the list of members has changed");
        if !tracker.is_member() {
            tracing::warn!(
                "this node has left the members; stop it, unless it restarts as a worker"
            );
        }
        self.quiet_s = 0;
        self.connect(addresses(roster), members);
    }

    /// Dials these members and accepts their connections, besides the present ones.
    fn connect(&self, more: BTreeMap<NodeId, String>, members: &Members) {
        let mut dialled = members.addresses();
        dialled.extend(more);
        self.known.allow(dialled.keys().copied());
        members.dial(dialled);
    }

    /// Whether any caller is waiting for the progress.
    pub(crate) fn is_busy(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(crate) fn wait(&mut self, answer: oneshot::Sender<Progress>) {
        self.waiting.push(answer);
    }

    /// Asks the system group to confirm that this node's member list is up to date.
    pub(crate) fn confirm(&self) {
        self.registry.push(MembershipRequest::Confirm);
    }

    /// Submits a change to the system group, without waiting for the result.
    pub(crate) fn ask_for(&self, change: Change) {
        self.registry.push(MembershipRequest::Change { change, answer: None });
    }

    /// Replies to each waiting caller.
    pub(crate) fn answer(&mut self, tracker: &MembershipTracker, members: &Members) {
        let convergence = tracker.convergence();
        for answer in self.waiting.drain(..) {
            let roster = tracker.roster().clone();
            let heard = self.known.heard();
            let moved = &heard & &members.dialling();
            let table = self.known.placement().table;
            let _ = answer.send(Progress { roster, convergence, heard, moved, table });
        }
    }

    /// Publishes this node's client addresses. They are missing from the member list if the node
    /// was added with only its member address.
    fn publish(&self, roster: &Roster) {
        let Some(known) = roster.members.get(&self.node) else { return };
        let lacks = |service: &str, text: &str| match known.published.get(service) {
            None => true,
            // Do not overwrite a value that clients have set.
            Some(known) => known.as_str() != text && !self.catalog.belongs_to_clients(service),
        };
        // Publish the ports under the host name that other members connect to, which may differ
        // from the one in this node's configuration.
        let own = MemberAddress { member: known.address.clone(), ..self.own.clone() };
        let mut published = self.catalog.member(&own).published;
        published.retain(|service, text| lacks(service, text));
        if published.is_empty() || roster.version == RosterVersion(0) {
            return;
        }
        // If clients can edit any of these values, the list must get a new version.
        let another = published.keys().any(|service| self.catalog.belongs_to_clients(service));
        let edit = Edit::Publish { member: self.node, published, another };
        let change = Change { from: Some(roster.version), edit };
        self.ask_for(change);
    }

    /// Connects to the nodes that have introduced themselves. They are ignored if the system group
    /// has a leader, because the leader sends the roster.
    pub(crate) fn admit_newcomers(&self, has_leader: bool, members: &Members) {
        let newcomers = self.known.take_newcomers();
        if !has_leader && !newcomers.is_empty() {
            self.connect(newcomers, members);
        }
    }

    /// Disconnects removed members after a grace period. A removed node itself keeps dialling, because
    /// only the others know whether their groups still need its vote. This method is called once a second.
    pub(crate) fn second(&mut self, tracker: &MembershipTracker, members: &Members) {
        let roster = tracker.roster();
        let convergence = tracker.convergence();
        members.set_introduction(Introduction::of(self.node, roster));
        let wiped = self.known.wiped();
        for member in wiped.iter().filter(|it| !self.wiped.contains(it)) {
            tracing::warn!(
                member = member.0,
                "a voter has lost its data directory; remove it and add it again"
            );
        }
        self.wiped = wiped;
        let is_due = match self.needs_removed_voter {
            true => convergence > Convergence::Unsettled,
            false => self.is_unsaved,
        };
        if is_due {
            self.needs_removed_voter = false;
            self.save(roster);
        }
        if convergence > Convergence::Unsettled {
            self.publish(roster);
        }
        if convergence != Convergence::Complete || roster.version == RosterVersion(0) {
            self.quiet_s = 0;
            return;
        }
        self.quiet_s += 1;
        if self.quiet_s != GRACE_PERIOD_S || !tracker.is_member() {
            return;
        }
        let addresses = addresses(roster);
        self.known.allow(addresses.keys().copied());
        members.dial(addresses);
    }
}

fn addresses(roster: &Roster) -> BTreeMap<NodeId, String> {
    roster.members.iter().map(|(id, member)| (*id, member.address.clone())).collect()
}
