//! Runs the configuration service (`quorate_views`) as a Raft group on every node. Until a service
//! creates the first view, the group hibernates and is omitted from the node's status.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;

use quorate_contracts::{GroupId, NodeId};
use quorate_node::ClientAdapter;
use quorate_raft::{Replica, Timing};
use quorate_views::{LeaseTerms, ViewServer, ViewServerRequest, ViewUpdate, Views};
use tokio::sync::mpsc;

use crate::event_loop::RequestQueue;
use crate::groups::{GroupBuilder, Inbox, Inspect, first_request};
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
    holder: Rc<RefCell<Option<Listener>>>,
}

impl ViewService {
    pub(crate) fn new(inbox: &Inbox) -> Self {
        Self { queue: inbox.requests(GROUP), holder: Rc::default() }
    }

    pub(crate) fn host(self, node: NodeId, groups: &mut GroupBuilder<'_>) -> io::Result<()> {
        let keeper = ViewServer::new(node, LeaseTerms::default(), first_request()?);
        groups.host_timed((GROUP, None), (Views::default(), keeper), self, shorten_election_timeout)
    }

    /// Registers the component that holds this node's lease. The component may run on another
    /// thread. Only one can be registered, because a lease renewal acknowledges views on behalf of
    /// the whole node.
    pub(crate) fn connect(
        &self,
        hear: impl Fn(ViewUpdate) + 'static,
    ) -> mpsc::Sender<ViewServerRequest> {
        let earlier = self.holder.replace(Some(Box::new(hear)));
        assert!(earlier.is_none(), "a node has one lease holder");
        let (sender, mut requests) = mpsc::channel(REQUESTS_MAX);
        let queue = self.queue.clone();
        tokio::task::spawn_local(async move {
            while let Some(request) = requests.recv().await {
                queue.push(request);
            }
        });
        sender
    }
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

    fn reply(&mut self, news: ViewUpdate) {
        if let Some(hear) = &*self.holder.borrow() {
            hear(news);
        }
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
