//! Runs the configuration service (`quorate_views`) as a Raft group on every node. Until a service
//! creates the first view, the group hibernates and is omitted from the node's status.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;

use quorate_contracts::{GroupId, NodeId};
use quorate_raft::{Replica, Timing};
use quorate_views::{LeaseTerms, Role, View, ViewServer, ViewServerRequest, ViewUpdate, Views};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use crate::admin::{GroupStatus, NodeStatus};
use crate::group::{ClientAdapter, Inspect};
use crate::inbox::{Inbox, RequestQueue};
use crate::restored::{GroupBuilder, first_request};

pub(crate) const GROUP: GroupId = GroupId(3);

/// The maximum number of requests queued for the control thread. Senders retry any requests that
/// are dropped.
const REQUESTS_MAX: usize = 64;

/// The latest version of a view that one node has applied.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ViewStatus {
    /// The view's name.
    pub name: String,
    /// The epoch, which increases with each membership change.
    pub epoch: u64,
    /// The nodes that are serving, in order. For a chain, the order is from head to tail.
    pub serving: Vec<u64>,
    /// The nodes that are joining and are still copying the state.
    pub joining: Vec<u64>,
    /// Removed nodes that may still hold a lease. No write can commit until this list is empty.
    pub leaving: Vec<u64>,
}

impl ViewStatus {
    pub(crate) fn new(name: &str, view: &View) -> Self {
        let with_role =
            |role| view.members.iter().filter(|it| it.role == role).map(|it| it.node.0).collect();
        Self {
            name: name.into(),
            epoch: view.epoch.0,
            serving: with_role(Role::Serving),
            joining: with_role(Role::Joining),
            leaving: view.leaving.keys().map(|node| node.0).collect(),
        }
    }
}

type Listener = Box<dyn Fn(ViewUpdate)>;

/// The group's client adapter, which also serves as the handle for sending requests to the group.
#[derive(Clone)]
pub(crate) struct ViewService {
    queue: RequestQueue<ViewServerRequest>,
    holder: Rc<RefCell<Option<Listener>>>,
}

impl ViewService {
    pub(crate) fn new(inbox: &Inbox) -> Self {
        Self { queue: RequestQueue::new(GROUP, inbox.clone()), holder: Rc::default() }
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
pub(crate) fn shorten_election_timeout(timing: &mut Timing) {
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
