//! The state shared by all request handlers. The handlers themselves are defined in `unary`,
//! `maintenance` and `cluster`.

use quorate_runtime::catalog::Catalog;
use std::cell::Cell;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use quorate_contracts::{ClusterId, NodeId};
use quorate_etcd::Refusal;
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_runtime::cluster::membership::MembershipHandle;
use quorate_runtime::groups::Inbox;
use quorate_runtime::service::StartContext;
use quorate_runtime::threads::Remote;
use tokio::sync::Semaphore;

use super::budget::{Budget, Memory};
use super::connections::Connections;
use super::counters::Counters;
use super::goaway::Http2Connections;
use super::group_handle::GroupHandle;
use super::reply_limit::ReplyPermits;
use super::stopping::Stopping;

/// The upper bound on the memory of the requests that the group is processing. When it is used up, new
/// requests wait.
const ROOM_KIB_MAX: u64 = 128 << 10;

/// State shared by the request handlers of one thread.
pub(crate) struct Api {
    pub(super) group_handle: GroupHandle,
    pub(super) info: NodeInfo,
    pub(super) shared: Shared,
    /// Call and byte counters.
    pub(super) counts: Counters,
    /// The open connections.
    pub(super) connected: Rc<Connections>,
    pub(super) http2_connections: Http2Connections,
    pub(super) stopping: Stopping,
}

/// The limits and the connection count that are shared by all threads.
#[derive(Clone)]
pub(super) struct Shared {
    /// The request memory budget, one permit per KiB.
    pub(super) room: Arc<Semaphore>,
    /// All permits of `room`. A larger request takes them all.
    pub(super) room_kib: u32,
    /// Permits for large replies.
    pub(super) large: ReplyPermits,
    /// Permits for snapshots. Each one needs two files as large as the store.
    pub(super) snapshots: Arc<Semaphore>,
    /// Permits for converting large replies to JSON.
    pub(super) conversions: Arc<Semaphore>,
    pub(super) memory: Memory,
    pub(super) connections: Arc<AtomicUsize>,
}

impl Shared {
    pub(super) fn new(memory: Memory, conversions_max: usize) -> Self {
        let room_kib = (memory.requests.limit() >> 10).min(ROOM_KIB_MAX) as u32;
        let permits = [room_kib as usize, conversions_max, conversions_max];
        let [room, snapshots, conversions] = permits.map(Semaphore::new).map(Arc::new);
        let (large, connections) = Default::default();
        Self { room, room_kib, large, snapshots, conversions, memory, connections }
    }
}

/// Handles that are used only on the control thread.
pub(super) struct Control {
    pub(super) inbox: Inbox,
    pub(super) membership: MembershipHandle,
    /// The state of each thread that serves connections.
    pub(super) apis: Vec<Remote<Api>>,
}

impl Api {
    /// Creates the state of one thread.
    pub(super) fn new(group_handle: GroupHandle, info: NodeInfo, shared: Shared) -> Rc<Self> {
        let (counts, http2_connections, stopping) = Default::default();
        let connected = Rc::new(Connections::new(shared.connections.clone()));
        Rc::new(Self { group_handle, info, shared, counts, connected, http2_connections, stopping })
    }

    /// Runs a task on the control thread.
    pub(super) async fn ask_control<F>(
        &self,
        task: impl FnOnce(Rc<Control>) -> F + Send + 'static,
    ) -> Result<F::Output, Refusal>
    where
        F: Future<Output: Send> + 'static,
    {
        self.info.control.ask(task).await.map_err(|_| Refusal::Stopped)
    }
}

/// Returns the number of KiB to charge against the memory budget for a request of this size.
pub(super) fn kib(bytes: usize) -> u32 {
    u32::try_from(bytes / 1024).unwrap_or(u32::MAX).saturating_add(1)
}

/// The limits that the handlers enforce or report. They can change while the node runs.
#[derive(Clone, Copy)]
pub(super) struct ApiLimits {
    pub(super) request_bytes_max: usize,
    pub(super) quota_bytes: u64,
    pub(super) learners_max: usize,
}

impl ApiLimits {
    pub(super) fn new(etcd: &crate::Config, budget: &Budget) -> Self {
        let crate::Config { request_bytes_max, learners_max, .. } = *etcd;
        Self { request_bytes_max, quota_bytes: budget.limits.quota_bytes, learners_max }
    }
}

/// The node's settings, and handles for querying the event loop.
#[derive(Clone)]
pub(crate) struct NodeInfo {
    pub(super) control: Remote<Control>,
    pub(super) cluster_id: ClusterId,
    pub(super) node: NodeId,
    pub(super) schemes: Schemes,
    pub(super) limits: Cell<ApiLimits>,
    pub(super) catalog: Catalog,
    /// Host names accepted in requests from browsers.
    pub(super) names: Vec<String>,
    /// The directory that holds the snapshots.
    pub(super) log: PathBuf,
    /// The cluster's users, if they are enforced.
    pub(super) users: Option<quorate_runtime::cluster::users::UserWatch>,
}

impl NodeInfo {
    pub(super) fn new(
        node: &StartContext<'_>,
        etcd: &crate::Config,
        budget: &Budget,
        control: Remote<Control>,
    ) -> Self {
        let config = node.config;
        let scheme = |tls| if tls { "https" } else { "http" };
        let schemes =
            Schemes { peer: scheme(config.member_tls.is_some()), client: scheme(etcd.needs_tls()) };
        Self {
            control,
            cluster_id: node.data_dir.identity().cluster,
            node: node.node(),
            schemes,
            limits: Cell::new(ApiLimits::new(etcd, budget)),
            catalog: node.catalog,
            names: config.admin_names.clone(),
            log: node.data_dir.log(),
            users: node.users.is_enforced().then(|| node.users.clone()),
        }
    }

    pub(super) fn header(&self, term: u64, revision: i64) -> Option<pb::ResponseHeader> {
        let cluster_id = self.cluster_id.0;
        let member_id = self.node.0;
        Some(pb::ResponseHeader { cluster_id, member_id, revision, raft_term: term })
    }
}

/// The URL schemes in the member list.
#[derive(Clone)]
pub(super) struct Schemes {
    /// The scheme of peer URLs.
    pub(super) peer: &'static str,
    /// The scheme of client URLs.
    pub(super) client: &'static str,
}
