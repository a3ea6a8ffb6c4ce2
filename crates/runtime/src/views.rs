//! Runs the configuration service (`quorate_views`) as a Raft group on every node. Until a service
//! creates the first view, the group hibernates and is omitted from the node's status.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;

use quorate_contracts::{GroupId, NodeId, Time};
use quorate_node::ClientAdapter;
use quorate_raft::{Replica, Timing};
use quorate_views::{LeaseTerms, SharedLease, ViewServer, ViewServerRequest, ViewUpdate, Views};

use crate::event_loop::RequestQueue;
use crate::groups::{GroupBuilder, Inbox, Inspect, first_request};
use crate::os::since_boot;
use crate::status::{GroupStatus, NodeStatus, ViewStatus};

pub(crate) const GROUP: GroupId = GroupId(3);

type Listener = Box<dyn Fn(ViewUpdate)>;

/// The group's client adapter, which also serves as the handle for sending requests to the group.
#[derive(Clone)]
pub(crate) struct ViewService {
    queue: RequestQueue<ViewServerRequest>,
    lease: Rc<RefCell<SharedLease>>,
    replicas: Rc<RefCell<Vec<Listener>>>,
}

impl ViewService {
    pub(crate) fn new(node: NodeId, inbox: &Inbox) -> Self {
        let lease = Rc::new(RefCell::new(SharedLease::new(node, LeaseTerms::default())));
        Self { queue: inbox.requests(GROUP), lease, replicas: Rc::default() }
    }

    pub(crate) fn host(self, node: NodeId, groups: &mut GroupBuilder<'_>) -> io::Result<()> {
        let keeper = ViewServer::new(node, LeaseTerms::default(), first_request()?);
        groups.host_timed((GROUP, None), (Views::default(), keeper), self, shorten_election_timeout)
    }

    /// Passes every update to a replica.
    pub(crate) fn listen(&self, listener: impl Fn(ViewUpdate) + 'static) {
        self.replicas.borrow_mut().push(Box::new(listener));
    }

    /// Takes a request from the replica of the view `name`.
    pub(crate) fn forward(&self, name: &str, request: ViewServerRequest) {
        self.queue.push(self.lease.borrow_mut().forward(now(), name, request));
    }

    /// Renews the node's lease for a replica that is too busy to ask.
    pub(crate) fn busy(&self, name: &str) {
        self.queue.push(self.lease.borrow_mut().busy(now(), name));
    }

    /// Records that a replica's process has been reaped.
    pub(crate) fn ended(&self, name: &str) {
        self.lease.borrow_mut().ended(now(), name).into_iter().for_each(|it| self.queue.push(it));
    }
}

fn now() -> Time {
    Time::ZERO + since_boot()
}

/// Shortens the group's election timeout. An unresponsive leader must be replaced before the leases
/// that it granted expire, or else no node can serve reads. An unnecessary election does little
/// harm in this group, because leases stay valid during an election.
pub fn shorten_election_timeout(timing: &mut Timing) {
    timing.election_min =
        (timing.election_min * 3 / 10).max(3 * timing.heartbeat).min(timing.election_min);
    timing.election_max = timing.election_min * 3 / 2;
}

impl ClientAdapter<ViewServer> for ViewService {
    fn requests(&mut self, requests: &mut Vec<ViewServerRequest>) {
        requests.extend(self.queue.take());
    }

    fn reply(&mut self, update: ViewUpdate) {
        let requests = self.lease.borrow_mut().receive(now(), &update);
        requests.into_iter().for_each(|request| self.queue.push(request));
        self.replicas.borrow().iter().for_each(|listener| listener(update.clone()));
    }
}

impl Inspect<ViewServer> for ViewService {
    fn report(&self, replica: &Replica<ViewServer>, status: &mut NodeStatus) {
        let views = replica.machine().all();
        status.views = views.iter().map(|(name, view)| ViewStatus::new(name, view)).collect();
        if !views.is_empty() {
            status.groups.push(GroupStatus::new("views", &replica.status()));
        }
    }
}
