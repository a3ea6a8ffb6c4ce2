//! Runs the configuration service (`quorate_views`) as a Raft group on every member. Until a service
//! creates the first view, the group hibernates and is omitted from the node's status. A worker
//! sends its replicas' requests to all voters, and the leader answers on its link.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{Feature, GroupId, LogIndex, Malformed, NodeId, Time, WireFormat};
use quorate_node::{ClientAdapter, Event, Hosted};
use quorate_raft::{Outage, Replica, Timing};
use quorate_views::{
    LeaseTerms, Message, SharedLease, View, ViewServer, ViewServerInput, ViewServerRequest,
    ViewUpdate, Views,
};

use super::level::ClusterLevel;
use super::users::UserWatch;
use crate::groups::{Administered, GroupBuilder, Inbox, Inspect, Shared, first_request};
use crate::members::{KnownMembers, Link, LinkEvent, Links};
use crate::os::boot_clock;
use crate::status::{GroupStatus, NodeStatus, ViewStatus};
use crate::threads::event_loop::RequestQueue;

/// The Raft group that keeps the views.
pub const GROUP: GroupId = GroupId(3);

type Listener = Box<dyn Fn(&ViewUpdate)>;

/// The handle through which replicas use the views group.
#[derive(Clone)]
pub struct ViewService {
    node: NodeId,
    queue: RequestQueue<ViewServerInput>,
    lease: Rc<RefCell<SharedLease>>,
    replicas: Rc<RefCell<Vec<Listener>>>,
    latest: Rc<RefCell<LatestViews>>,
    users: UserWatch,
    level: ClusterLevel,
}

/// The newest views that this node has seen.
#[derive(Default)]
struct LatestViews {
    as_of: LogIndex,
    views: BTreeMap<String, View>,
    /// Whether this node's replica of the group had caught up and knew a leader at the last check, up to a
    /// second ago.
    is_current: bool,
}

impl LatestViews {
    fn take(&mut self, as_of: LogIndex, views: &BTreeMap<String, View>) {
        if as_of > self.as_of {
            self.as_of = as_of;
            self.views = views.clone();
        }
    }
}

/// On a member, this is the group's client adapter. On a worker, it is a proxy for the group.
struct Adapter {
    views: ViewService,
    link: Link,
}

impl ViewService {
    /// Creates the service. It has no group until it is hosted or connected.
    pub fn new(node: NodeId, inbox: &Inbox, users: UserWatch, level: ClusterLevel) -> Self {
        let lease = Rc::new(RefCell::new(SharedLease::new(node, LeaseTerms::default())));
        let (replicas, latest) = Default::default();
        Self { node, queue: inbox.requests(GROUP), lease, replicas, latest, users, level }
    }

    /// Runs the group on a member.
    pub fn host(
        self,
        groups: &mut GroupBuilder<'_>,
        links: &Links,
        members: &KnownMembers,
    ) -> io::Result<()> {
        let server = ViewServer::new(self.node, LeaseTerms::default(), first_request()?);
        let queue = self.queue.clone();
        members.listen(move |member, is_connected| {
            queue.push(if is_connected {
                ViewServerInput::Connected(member)
            } else {
                ViewServerInput::Disconnected(member)
            });
        });
        let queue = self.queue.clone();
        let link = links.open(GROUP, move |event| match event {
            LinkEvent::Message(worker, body) => {
                let message = Message::from_bytes(&body).into_iter();
                message.for_each(|message| queue.push(ViewServerInput::Worker(worker, message)));
            }
            LinkEvent::Lost(worker) => queue.push(ViewServerInput::Disconnected(worker)),
            LinkEvent::Connected(worker) => queue.push(ViewServerInput::Connected(worker)),
        });
        let adapter = Adapter { views: self, link };
        groups.host(GROUP, Views::default(), server, adapter, shorten_election_timeout)
    }

    /// Connects a worker to the group.
    pub fn connect(self, groups: &mut GroupBuilder<'_>, links: &Links) {
        let views = self.clone();
        let link = links.open(GROUP, move |event| {
            if let LinkEvent::Message(_, body) = event
                && let Ok(Message::Update(update)) = Message::from_bytes(&body)
            {
                views.receive(&update);
            }
        });
        groups.add(Adapter { views: self, link });
    }

    /// A view as this node knows it. On a member, that is at most a second behind its log.
    pub fn latest(&self, name: &str) -> Option<View> {
        self.latest.borrow().views.get(name).cloned()
    }

    /// All views, as in [`Self::latest`].
    pub fn all(&self) -> BTreeMap<String, View> {
        self.latest.borrow().views.clone()
    }

    /// Whether this node is a member that follows the group's leader.
    pub fn is_current(&self) -> bool {
        self.latest.borrow().is_current
    }

    /// Queues a request for the group. A replica authorizes its clients with this node's users, so its lease
    /// requests are dropped while those users may be stale.
    fn push(&self, request: ViewServerRequest) {
        let is_ask = matches!(request, ViewServerRequest::Ask(_));
        if is_ask && self.users.is_enforced() && !self.users.lease().is_valid() {
            return;
        }
        self.queue.push(ViewServerInput::Local(request));
    }

    fn receive(&self, update: &ViewUpdate) {
        if let Some(views) = &update.views {
            self.latest.borrow_mut().take(update.as_of, views);
        }
        let requests = self.lease.borrow_mut().receive(boot_clock(), update);
        requests.into_iter().for_each(|request| self.push(request));
        self.replicas.borrow().iter().for_each(|listener| listener(update));
    }

    /// Passes every update to a listener.
    pub fn listen(&self, listener: impl Fn(&ViewUpdate) + 'static) {
        self.replicas.borrow_mut().push(Box::new(listener));
    }

    /// Extracts the part of an update that concerns the replica of the view `name`.
    pub fn part_for(&self, name: &str, update: &ViewUpdate) -> Option<ViewUpdate> {
        self.lease.borrow().part_for(name, update)
    }

    /// Asks the leader to remove the view of a deleted chain. If the cluster's level allows it, the view is
    /// also barred from being created again.
    pub fn remove(&self, name: &str, level: u32) {
        self.push(match Feature::SixthRelease.is_on(level) {
            true => ViewServerRequest::Retire(name.into()),
            false => ViewServerRequest::Remove(name.into()),
        });
    }

    /// Forgets the replica of a deleted chain, after its process has exited.
    pub fn forget(&self, name: &str) {
        self.lease.borrow_mut().forget(name);
    }

    /// Forwards a request from the replica of the view `name` to the group.
    pub fn forward(&self, name: &str, request: ViewServerRequest) {
        self.push(self.lease.borrow_mut().forward(boot_clock(), name, request));
    }

    /// Renews the node's lease for a replica that is too busy to ask.
    pub fn busy(&self, name: &str) {
        self.push(self.lease.borrow_mut().busy(boot_clock(), name));
    }

    /// Records that a replica's process has been reaped.
    pub fn ended(&self, name: &str) {
        self.lease.borrow_mut().ended(boot_clock(), name).into_iter().for_each(|it| self.push(it));
    }
}

/// Shortens the group's election timeout, because no node can serve reads while an unresponsive
/// leader renews no leases. An unnecessary election does little harm in this group, because leases
/// stay valid during an election.
pub fn shorten_election_timeout(timing: &mut Timing) {
    timing.election_min =
        (timing.election_min * 3 / 10).max(3 * timing.heartbeat).min(timing.election_min);
    timing.election_max = timing.election_min * 3 / 2;
}

impl ClientAdapter<ViewServer> for Adapter {
    fn requests(&mut self, requests: &mut Vec<ViewServerInput>) {
        requests.extend(self.views.queue.take());
    }

    fn reply(&mut self, (to, update): (NodeId, ViewUpdate)) {
        match to == self.views.node {
            true => self.views.receive(&update),
            false => _ = self.link.send(to, &Message::Update(update)),
        }
    }

    fn set_outage(&mut self, _: Option<Outage>) {
        self.views.latest.borrow_mut().is_current = false;
    }

    /// Drops requests during an outage. That is safe, because replicas retry, and stop serving when their
    /// leases expire.
    fn reject_during_outage(&mut self, _: ViewServerInput, _: Outage) -> Option<ViewServerInput> {
        None
    }

    fn facts(&self, replica: &Replica<ViewServer>, _: Duration) -> Option<ViewServerInput> {
        let mut latest = self.views.latest.borrow_mut();
        let status = replica.status();
        latest.take(replica.machine().as_of(), replica.machine().all());
        latest.is_current = status.serving && status.leader.is_some();
        // Propose nothing to a group without views, so that it can hibernate.
        let views = replica.machine();
        let has_long_leases = !views.all().is_empty() && !views.has_short_leases();
        (has_long_leases && self.views.level.has(Feature::SixthRelease))
            .then_some(ViewServerInput::ShortenLeases)
    }
}

impl Inspect<ViewServer> for Adapter {
    fn report(&self, replica: &Replica<ViewServer>, status: &mut NodeStatus) {
        let views = replica.machine().all();
        status.views = views.iter().map(|(name, view)| ViewStatus::new(name, view)).collect();
        if !views.is_empty() || replica.outage().is_some() {
            status.groups.push(GroupStatus::new("views", &replica.status()));
        }
    }
}

/// A worker's requests pass through its event loop, which keeps them in order with its replicas'
/// notices.
impl Hosted<Shared> for Adapter {
    fn id(&self) -> GroupId {
        GROUP
    }

    fn deadline(&self) -> Option<Time> {
        None
    }

    fn step(&mut self, _: Time, _: Event, _: &mut Shared) {
        for input in self.views.queue.take() {
            if let ViewServerInput::Local(request) = input {
                let message = Message::from(request);
                self.link.peers().into_iter().for_each(|voter| _ = self.link.send(voter, &message));
            }
        }
    }

    fn received(&mut self, _: Time, _: NodeId, _: &Bytes, _: &mut Shared) -> Result<(), Malformed> {
        Ok(())
    }
}

impl Administered for Adapter {
    fn report(&self, _: &mut NodeStatus) {}
}
