//! Runs the configuration service (`quorate_views`) as a Raft group on every node. Until a service
//! creates the first view, the group hibernates and is omitted from the node's status.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;

use quorate_contracts::{GroupId, NodeId, Time};
use quorate_node::ClientAdapter;
use quorate_raft::{Replica, Timing};
use quorate_views::{LeaseTerms, SharedLease, ViewServer, ViewServerRequest, ViewUpdate, Views};
use tokio::sync::mpsc;

use crate::event_loop::RequestQueue;
use crate::groups::{GroupBuilder, Inbox, Inspect, first_request};
use crate::os::since_boot;
use crate::status::{GroupStatus, NodeStatus, ViewStatus};

pub(crate) const GROUP: GroupId = GroupId(3);

/// The maximum number of requests queued for the control thread. Senders retry any requests that
/// are dropped.
const REQUESTS_MAX: usize = 64;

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

    /// Connects the replica of the view `name` to the node's lease. The replica may run on another
    /// thread. It counts as ended once the sender is dropped, so it must serve no reads after that.
    pub(crate) fn connect(
        &self,
        name: &'static str,
        listener: impl Fn(ViewUpdate) + 'static,
    ) -> mpsc::Sender<ViewServerRequest> {
        self.replicas.borrow_mut().push(Box::new(listener));
        let (sender, mut requests) = mpsc::channel(REQUESTS_MAX);
        let Self { queue, lease, .. } = self.clone();
        tokio::task::spawn_local(async move {
            while let Some(request) = requests.recv().await {
                queue.push(lease.borrow_mut().forward(now(), name, request));
            }
            lease.borrow_mut().ended(now(), name).into_iter().for_each(|it| queue.push(it));
        });
        sender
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
        let removals = self.lease.borrow_mut().receive(now(), &update);
        removals.into_iter().for_each(|removal| self.queue.push(removal));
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
