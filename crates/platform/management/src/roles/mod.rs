//! The shell of the controller: it gathers what `quorate_controller` needs to know, and carries out
//! what that decides. A node's own restart in another role is in `workers::switch`.
//!
//! | file | what it does |
//! | --- | --- |
//! | here | the calls between nodes, and proposals |
//! | `reporting` | this node's report, and surveys of the others |
//! | `leading` | each member's round, in which the system group's leader takes the next steps |
//! | `operations` | what operators ask for; a worker forwards it to a voter |
//! | `guarding` | checks that a change of the members keeps the majority, and that a removal keeps all data |
//! | `draining` | what a draining node holds; hands its leaderships over |
//! | `restarting` | this node's own restart |
//! | `skipping` | skips an entry of a parked group; passes the skips to this node's groups |

mod draining;
mod guarding;
mod leading;
mod operations;
mod reporting;
mod restarting;
mod skipping;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_contracts::{ClusterId, NodeId, Time, WireFormat, wire_format};
use quorate_controller::{RunId, Silences};
use quorate_node::rpc::Outcome;
use quorate_roster::{Change, Edit, NotChanged, Placement};
use quorate_runtime::cluster::level::ClusterLevel;
use quorate_runtime::cluster::membership::MembershipHandle;
use quorate_runtime::config::NodeConfig;
use quorate_runtime::members::{Links, Moves};
use quorate_runtime::service::Services;
use quorate_runtime::threads::tasks::keep_running;
use serde::Serialize;

use crate::calls::{Handler, MemberClient, MemberRequest};
use crate::level::HOLD_FILE;
use crate::malformed::check_edits;
use crate::settings::Settings;

pub use operations::{
    Completed, Operation, OperationError, RestartBegun, RestartProgress, RoleList,
};
pub use quorate_controller::draining::DrainProgress;
pub use quorate_controller::levels::Level;
pub use quorate_controller::restarts::{End, Restart, RestartRequest};
pub use quorate_roster::{REMOVED, Role};
pub use restarting::RestartCheck;
pub(crate) use restarting::Restarter;
pub(crate) use skipping::OwnSkips;
pub use skipping::{SkipRequest, Skipped};

/// A request about roles from another node.
enum Request {
    /// Returns the member's `RosterReport`.
    RosterReport,
    /// Returns the free bytes on the disk of the data directory.
    FreeDisk,
    /// Returns what a voter knows about a node's holdings, as JSON.
    Holdings(NodeId),
    /// Performs an operation for a worker, and returns the result as JSON.
    Operate(Operation),
    /// Returns the node's `Report` without its replicas. Version 0.2.0 asks workers for it.
    Report,
    /// Ends this run, if it is the node's turn. Returns the cause of a refusal, or nothing.
    Restart(RunId),
    /// Returns the node's `Report` with its replicas.
    FullReport,
}

wire_format!(enum Request {
    1 => RosterReport,
    2 => FreeDisk,
    3 => Holdings(node),
    4 => Operate(operation),
    5 => Report,
    6 => Restart(run),
    7 => FullReport,
});

/// The parts of a node that the controller works with.
pub(crate) struct Parts {
    pub(crate) client: MemberClient,
    pub(crate) membership: MembershipHandle,
    pub(crate) services: Services,
    pub(crate) links: Links,
    pub(crate) moves: Moves,
    pub(crate) level: ClusterLevel,
    pub(crate) cluster: ClusterId,
    pub(crate) run: RunId,
    pub(crate) restarter: Rc<Restarter>,
    pub(crate) skips: OwnSkips,
}

/// A node's part in managing the cluster.
pub struct Roles {
    pub(crate) node: Parts,
    is_worker: bool,
    /// The time after which the node's file has a dead voter replaced.
    delay: Option<Duration>,
    data_dir: PathBuf,
    disk_reserve_bytes: u64,
    start: Instant,
    silences: RefCell<Silences>,
    /// Whether the data directory has a hold that the cluster may not know yet.
    holds_level: Cell<bool>,
}

impl Roles {
    pub(crate) fn start(config: &NodeConfig, settings: &Settings, node: Parts) -> Rc<Self> {
        let roles = Rc::new(Self {
            node,
            is_worker: config.is_worker(),
            delay: leading::delay_in_file(settings),
            data_dir: config.data_dir.clone(),
            disk_reserve_bytes: config.disk_reserve_bytes(),
            start: Instant::now(),
            silences: RefCell::default(),
            holds_level: Cell::new(config.data_dir.join(HOLD_FILE).exists()),
        });
        roles.node.membership.set_guard(roles.guard());
        let following = roles.clone();
        keep_running("stored skips", move || following.clone().follow_skips());
        if !roles.is_worker {
            let leading = roles.clone();
            keep_running("controller", move || leading.clone().run());
        }
        roles
    }

    fn now(&self) -> Time {
        Time::ZERO + self.start.elapsed()
    }

    fn placement(&self) -> Placement {
        self.node.client.members.placement()
    }

    /// Proposes a change, and waits until this node has applied it.
    pub(crate) async fn propose(&self, change: Change) -> Result<(), NotChanged> {
        if let Edit::Records(edits) = &change.edit {
            let cause = "this build cannot read the record to change; see `quorate status`";
            check_edits(&self.node.client.members.records(), edits)
                .map_err(|_| NotChanged::Refused(cause))?;
        }
        match change.edit {
            Edit::Records(_) | Edit::Table(_) => self.node.membership.commit(change).await,
            _ => self.node.membership.carry_out(change).await.map(drop),
        }
    }

    /// Returns the function that answers other nodes.
    pub(crate) fn handler(self: Rc<Self>) -> Handler {
        Rc::new(move |body| {
            let roles = self.clone();
            Box::pin(async move {
                let Ok(request) = Request::from_bytes(&body) else {
                    return Outcome::Failed("this build does not know the request".into());
                };
                let stopping = || Outcome::Failed("the node cannot answer at the moment".into());
                roles.answer(request).await.map_or_else(stopping, Outcome::Done)
            })
        })
    }

    async fn answer(&self, request: Request) -> Option<Bytes> {
        match request {
            Request::RosterReport => Some(self.roster_report().await?.to_bytes()),
            Request::FreeDisk => Some(<u64 as WireFormat>::to_bytes(&self.free_disk_bytes()?)),
            Request::Holdings(node) => json(&self.holdings(node).await),
            Request::Operate(_) if self.is_worker => None,
            Request::Operate(operation) => json(&self.perform(operation).await),
            Request::Report => Some(self.report().await?.to_bytes()),
            Request::FullReport => Some(self.report().await?.to_full_bytes()),
            Request::Restart(run) => {
                Some(self.restart_in_turn(run).await.unwrap_or_default().into())
            }
        }
    }

    /// Sends a request to other nodes in parallel, and returns the answers that arrive in time.
    async fn ask(
        &self,
        nodes: impl IntoIterator<Item = NodeId>,
        request: &Request,
        timeout: Duration,
    ) -> BTreeMap<NodeId, Bytes> {
        let request = MemberRequest::Roles(request.to_bytes());
        let client = &self.node.client;
        let others = nodes.into_iter().filter(|it| *it != client.own);
        let asked: Vec<_> =
            others.map(|to| (to, client.ask(to, request.clone(), timeout))).collect();
        let mut answers = BTreeMap::new();
        for (node, answer) in asked {
            answers.extend(answer.await.ok().and_then(Result::ok).map(|body| (node, body)));
        }
        answers
    }
}

fn json(answer: &impl Serialize) -> Option<Bytes> {
    serde_json::to_vec(answer).ok().map(Bytes::from)
}
