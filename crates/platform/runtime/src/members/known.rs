//! This node's knowledge of the other nodes: where they are, and which of them may connect.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_contracts::{Incarnation, NodeId};
use quorate_roster::{Placement, Records, Role, Roster, Table};
use tokio::sync::watch;

use super::Introduction;

/// The roster and the placement table, as far as this node knows them. Any thread can read them and
/// wait for a change. The table is empty for a moment after the node has started.
pub type PlacementWatch = watch::Receiver<Placement>;

/// A connection counts as flapping ("unsteady") if it has broken this many times within the window below.
const BREAKS: usize = 3;
const BREAKS_WITHIN: Duration = Duration::from_secs(15);

/// A refused node is forgotten after this long without a new attempt. While it runs, it redials within a
/// second.
const APPLICANT_SILENCE: Duration = Duration::from_secs(2);

/// This node's current view of the members and workers.
#[derive(Clone, Debug, Default)]
pub struct KnownMembers {
    allowed: Rc<RefCell<BTreeSet<NodeId>>>,
    placement: watch::Sender<Placement>,
    records: watch::Sender<Arc<Records>>,
    /// Whether the records may be used to authorize clients. At startup, they are only the copy from disk,
    /// which may be stale.
    records_are_usable: watch::Sender<bool>,
    /// For each member that joined a running cluster, the incarnation of the data directory that it last
    /// connected with.
    directories: Rc<RefCell<BTreeMap<NodeId, Incarnation>>>,
    /// The number of open control connections from each member.
    inbound: Rc<RefCell<BTreeMap<NodeId, usize>>>,
    listeners: Rc<RefCell<Listeners>>,
    /// When each member's last control connections ended, oldest first.
    breaks: Rc<RefCell<BTreeMap<NodeId, Vec<Instant>>>>,
    /// When each node that has this cluster's id, but is not a member, last tried to connect.
    applicants: Rc<RefCell<BTreeMap<NodeId, Instant>>>,
    /// The members that joined in a roster newer than this node's, and their addresses.
    newcomers: Rc<RefCell<BTreeMap<NodeId, String>>>,
}

/// A callback that runs when a member connects, and when its last control connection ends.
type Listener = Box<dyn Fn(NodeId, bool)>;

#[derive(Default)]
struct Listeners(Vec<Listener>);

impl fmt::Debug for Listeners {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} listeners", self.0.len())
    }
}

impl KnownMembers {
    /// Sets the members that may connect. These are the current members and any that were removed
    /// recently.
    pub fn allow(&self, members: impl IntoIterator<Item = NodeId>) {
        *self.allowed.borrow_mut() = members.into_iter().collect();
    }

    pub(crate) fn contains(&self, node: NodeId) -> bool {
        self.allowed.borrow().contains(&node)
    }

    /// Counts a member as connected while `listen` reads its control connection.
    pub(super) async fn while_connected<T>(
        &self,
        member: NodeId,
        listen: impl Future<Output = T>,
    ) -> T {
        *self.inbound.borrow_mut().entry(member).or_default() += 1;
        self.notify(member);
        let ended = listen.await;
        self.inbound.borrow_mut().entry(member).and_modify(|count| *count -= 1);
        self.inbound.borrow_mut().retain(|_, count| *count > 0);
        self.notify(member);
        let mut breaks = self.breaks.borrow_mut();
        let times = breaks.entry(member).or_default();
        times.push(Instant::now());
        times.drain(..times.len().saturating_sub(BREAKS));
        ended
    }

    /// Tells a listener whether a member is [heard](Self::hears), whenever that may have changed.
    pub(crate) fn listen(&self, listener: impl Fn(NodeId, bool) + 'static) {
        self.listeners.borrow_mut().0.push(Box::new(listener));
    }

    fn notify(&self, member: NodeId) {
        self.listeners.borrow().0.iter().for_each(|listener| listener(member, self.hears(member)));
    }

    pub(crate) fn unsteady(&self) -> Vec<NodeId> {
        let is_unsteady = |it: &[Instant]| it.len() == BREAKS && it[0].elapsed() < BREAKS_WITHIN;
        let breaks = self.breaks.borrow();
        breaks.iter().filter(|(_, times)| is_unsteady(times)).map(|(id, _)| *id).collect()
    }

    /// The members that this node has heard from recently. This is the only definition of "reachable". It is
    /// based on incoming connections, which are closed after an election timeout of silence. An outgoing
    /// connection proves nothing, because it stays open to a host that hangs.
    pub fn heard(&self) -> BTreeSet<NodeId> {
        self.inbound.borrow().keys().copied().collect()
    }

    /// Whether a member is among [`Self::heard`].
    pub fn hears(&self, member: NodeId) -> bool {
        self.inbound.borrow().contains_key(&member)
    }

    pub(super) fn record_applicant(&self, node: NodeId) {
        let mut applicants = self.applicants.borrow_mut();
        applicants.retain(|_, at| at.elapsed() < APPLICANT_SILENCE);
        applicants.insert(node, Instant::now());
    }

    /// The nodes that this one has heard from lately, and that are not members.
    pub fn applicants(&self) -> BTreeSet<NodeId> {
        let applicants = self.applicants.borrow();
        let recent = applicants.iter().filter(|(_, at)| at.elapsed() < APPLICANT_SILENCE);
        let members = self.roster().members;
        recent
            .map(|(id, _)| *id)
            .chain(self.heard())
            .filter(|id| !members.contains_key(id))
            .collect()
    }

    pub(super) fn introduce(&self, node: NodeId, introduction: Introduction) {
        let address = introduction.address_after(&self.placement.borrow().roster);
        if let Some(address) = address
            && !self.contains(node)
        {
            self.newcomers.borrow_mut().insert(node, address);
        }
    }

    /// The nodes that have introduced themselves since the last call, and their addresses.
    pub(crate) fn take_newcomers(&self) -> BTreeMap<NodeId, String> {
        self.newcomers.take()
    }

    pub(super) fn record_directory(&self, member: NodeId, directory: Incarnation) {
        self.directories.borrow_mut().insert(member, directory);
    }

    /// The voters whose data directory differs from the one in the placement table, which means that it was
    /// wiped. Their connections are not refused, because this node's table may be out of date. No group
    /// counts their votes.
    pub(crate) fn wiped(&self) -> Vec<NodeId> {
        let placement = self.placement.borrow();
        let directories = self.directories.borrow();
        let is_wiped = |id: &NodeId| {
            let both = placement.table.nodes.get(id).zip(directories.get(id));
            placement.role(*id) == Some(Role::Voter)
                && both.is_some_and(|(row, found)| row.registration.incarnation != *found)
        };
        self.heard().into_iter().filter(is_wiped).collect()
    }

    /// Whether the table lists this data directory as a worker's.
    pub(crate) fn is_worker(&self, node: NodeId, incarnation: Incarnation) -> bool {
        let placement = self.placement.borrow();
        let row = placement.table.nodes.get(&node);
        placement.role(node) == Some(Role::Worker)
            && row.is_some_and(|row| row.registration.incarnation == incarnation)
    }

    /// Replaces the member list.
    pub fn list(&self, roster: &Roster) {
        self.newcomers.take();
        self.placement.send_modify(|placement| placement.roster.clone_from(roster));
    }

    /// Replaces the placement table.
    pub fn place(&self, table: Arc<Table>) {
        self.placement.send_modify(|placement| placement.table = table);
    }

    /// Adopts these records, unless they are older than the known ones. An equal version is adopted too, so
    /// that a promoted worker gains the sections that only members have.
    pub fn offer_records(&self, records: Arc<Records>) {
        if records.version() >= self.records().version() {
            self.records.send_replace(records);
        }
    }

    /// Marks the records as usable, which unblocks waiting clients. Call this once the cluster has sent its
    /// records, or after a timeout.
    pub fn use_records(&self) {
        self.records_are_usable.send_replace(true);
    }

    /// Returns a channel whose value becomes true at the first call of [`Self::use_records`].
    pub fn watch_records_are_usable(&self) -> watch::Receiver<bool> {
        self.records_are_usable.subscribe()
    }

    /// The newest known records.
    pub fn records(&self) -> Arc<Records> {
        self.records.borrow().clone()
    }

    /// Subscribes to changes of the records.
    pub fn watch_records(&self) -> watch::Receiver<Arc<Records>> {
        self.records.subscribe()
    }

    /// The member list.
    pub fn roster(&self) -> Roster {
        self.placement.borrow().roster.clone()
    }

    /// The member list and the placement table.
    pub fn placement(&self) -> Placement {
        self.placement.borrow().clone()
    }

    /// Subscribes to changes of the roster and of the placement table.
    pub fn watch(&self) -> PlacementWatch {
        self.placement.subscribe()
    }
}
