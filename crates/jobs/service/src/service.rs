//! Plugs the job service into the node. The service has no port of its own.

use std::any::Any;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_admin::{Page, Web};
use quorate_contracts::NodeId;
use quorate_jobs::{Answer, Call, Event, Jobs, RemoteWorker, Request, Server};
use quorate_runtime::budget::{Budgets, Weights};
use quorate_runtime::catalog::restore::read_snapshot;
use quorate_runtime::catalog::set_up::SetUp;
use quorate_runtime::catalog::{Backup, Descriptor, FirstState, RestoreOptions};
use quorate_runtime::config::{ConfigError, NodeConfig};
use quorate_runtime::error::ServeError;
use quorate_runtime::groups::{GroupLink, Inbox};
use quorate_runtime::os::random_u64;
use quorate_runtime::service::{
    ChartMetric, Holding, LocalFuture, NodeService, OpenContext, Running, Start, StartContext,
};
use quorate_runtime::status::NodeStatus;
use quorate_runtime::threads::tasks::{keep_running, spawn_essential};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::adapter::{GROUP, JobsAdapter, JobsQuery};
use super::budget::{Allowance, Meters};
use super::config::SLOTS_MAX;
use super::oom_group::is_in_oom_group;
use super::revocation::Revocations;
use super::worker::{Command, LANE, Setup, WorkerThread};
use super::{links, remote, routes};
use crate::{Config, Status};

/// If this many requests wait for the group, it is stalled, and reports of progress are dropped.
const QUEUED_MAX: usize = 4_096;
/// This timeout is short, because the other services' counts are delayed until this one arrives.
const HOLDINGS_TIMEOUT: Duration = Duration::from_millis(600);

/// The fixed facts about the service.
pub const DESCRIPTOR: Descriptor = Descriptor {
    weights: Weights { memory: 5, more_memory: 20, descriptors: 4, disk: 15 },
    runs_on_workers: true,
    set_up,
    ..Descriptor::new::<Status>("jobs", Backup::Group(GROUP, restore))
};

fn restore(
    snapshot: &mut dyn std::io::Read,
    _: RestoreOptions,
) -> std::io::Result<Box<dyn FirstState>> {
    let mut jobs: Jobs = read_snapshot(snapshot)?;
    jobs.reset_for_new_cluster();
    Ok(Box::new(jobs))
}

fn set_up(node: &mut SetUp) -> serde_json::Value {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    serde_json::json!({ "slots": cores.min(SLOTS_MAX as usize), "hidden": node.secrets })
}

/// What the service adds to the admin port.
pub const WEB: Web = Web {
    admin_routes: routes::router,
    routes: &[quorate_jobs::api::ROUTES],
    grants: &[quorate_runtime::cluster::users::GrantKind::whole(quorate_jobs::api::GRANT)],
    ..Web::new(Page {
        name: "jobs",
        title: "Jobs",
        html: include_str!("dashboard/jobs.html"),
        script: include_str!("dashboard/jobs.js"),
    })
};

impl NodeService for Config {
    fn is_enabled(&self) -> bool {
        self.slots.is_some()
    }

    /// The group runs even on nodes where the service is disabled, because every member must host
    /// it. The group hibernates while it is not in use.
    fn open(&self, _: &mut OpenContext<'_>) -> Result<Option<Start>, ServeError> {
        let config = self.clone();
        Ok(Some(Box::new(move |node| start(node, &config))))
    }

    fn check(&self, node: &NodeConfig) -> Result<(), ConfigError> {
        if node.managed && self.allow_unconfined {
            let what =
                "`allow_unconfined` of `[jobs]` would let any user's job read the cluster's keys";
            return Err(ConfigError::Invalid(what.into()));
        }
        Ok(())
    }

    fn resolve(&mut self, directory: &Path) {
        let paths = self.readable.iter_mut().chain(&mut self.hidden).chain(&mut self.writable);
        paths.for_each(|it| *it = directory.join(&it));
    }
}

fn start(node: &mut StartContext<'_>, config: &Config) -> Result<Box<dyn Running>, ServeError> {
    let session = random_u64()?;
    let plan = node.budgets.plan();
    let may_borrow =
        node.config.budget.share(DESCRIPTOR.name).memory_bytes.is_none() && !is_in_oom_group();
    let allowance = Allowance {
        share: plan.share(DESCRIPTOR.name),
        node_memory_bytes: may_borrow.then_some(plan.resources.memory_bytes),
    };
    let limits = allowance.limits(config);
    let slots = limits.slots;
    let meters = Meters::new(node.budgets, DESCRIPTOR.name, &limits);
    if config.slots > Some(slots) {
        tracing::warn!(
            slots,
            "not all `slots` of `[jobs]` fit in the service's share; see `[budget.jobs]`"
        );
    }
    let setup = Setup::new(node, config.clone(), limits, &meters, session)?;
    let worker_timeout = Duration::from_millis(config.worker_timeout_ms);
    let settings = quorate_jobs::Config { node: node.node(), session, slots, worker_timeout };
    let slots = if config.slots.is_some() { Some(slots) } else { None };
    let worker = if node.is_worker() {
        remote::start(node, RemoteWorker::new(settings), setup, slots)
    } else {
        let server = Server::new(settings, meters.state.limit());
        host(node, server, setup, slots, meters)?
    };
    let for_lane = worker.clone();
    node.open_lane(LANE, move |_, channel| for_lane.send(Command::Serve(Box::new(channel))));
    Ok(Box::new(RunningJobs {
        inbox: node.inbox.clone(),
        worker,
        allowance,
        budgets: node.budgets.clone(),
    }))
}

/// Starts a member's replica of the coordinator.
fn host(
    node: &mut StartContext<'_>,
    server: Server,
    setup: Setup,
    slots: Option<u32>,
    meters: Meters,
) -> Result<Arc<WorkerThread>, ServeError> {
    let group_waker = node.groups.group_waker(GROUP);
    let queue = group_waker.queue();
    spawn_essential("jobs topology", links::follow_table(node.placement.clone(), queue.clone()));
    let (link, _) = GroupLink::open(&node.links, GROUP, group_waker, |_| {});
    let for_worker = queue.clone();
    let worker = Arc::new(WorkerThread::new(setup, move |request| match request {
        Request::Event(_, Event::Progress(_)) if for_worker.len() >= QUEUED_MAX => {}
        request => for_worker.push(request),
    }));
    let users = node.users.clone();
    let disk = node.disk.clone();
    let adapter = JobsAdapter::new(queue, link, worker.clone(), slots, meters, users, disk);
    if node.users.is_enforced() {
        let revocations = Revocations {
            inbox: node.inbox.clone(),
            records: node.records.clone(),
            users: node.users.clone(),
            activity: adapter.activity.clone(),
        };
        keep_running("jobs revocations", move || revocations.clone().enforce());
    }
    node.groups.host_service(GROUP, None, |_| {}, move || (Jobs::default(), server, adapter))?;
    Ok(worker)
}

struct RunningJobs {
    inbox: Inbox,
    worker: Arc<WorkerThread>,
    allowance: Allowance,
    budgets: Budgets,
}

impl RunningJobs {
    /// Counts a node's running attempts, and its map outputs that are still needed.
    async fn count(&self, node: NodeId) -> Option<(u64, u64)> {
        let (caller, answer) = oneshot::channel();
        let query = JobsQuery::OwnCall(Call::Holdings(node), caller);
        self.inbox.query(GROUP, query).await;
        match answer.await {
            Ok(Ok(Answer::Holdings { attempts, map_outputs })) => Some((attempts, map_outputs)),
            _ => None,
        }
    }
}

impl Running for RunningJobs {
    fn chart_metrics(&self, node: &NodeStatus) -> Vec<ChartMetric> {
        let status = node.services.get::<Status>();
        vec![
            ChartMetric::Gauge("jobs.running", status.running),
            ChartMetric::Gauge("jobs.tasks", status.busy_slots.into()),
        ]
    }

    fn reconfigure(&self, table: &dyn Any) {
        let Some(config) = table.downcast_ref::<Config>() else { return };
        self.worker.reconfigure(
            self.allowance
                .lowered_to(self.budgets.share(DESCRIPTOR.name).granted_bytes)
                .limits(config),
            Duration::from_millis(config.worker_timeout_ms),
        );
    }

    /// Counting passes a read barrier, also on a node where the service is off.
    fn catch_up(&self) -> LocalFuture<'_, bool> {
        Box::pin(async { self.count(NodeId(0)).await.is_some() })
    }

    fn holdings(&self, node: NodeId) -> LocalFuture<'_, Vec<Holding>> {
        Box::pin(async move {
            let counts = timeout(HOLDINGS_TIMEOUT, self.count(node)).await.ok().flatten();
            let (attempts, map_outputs) = counts.unzip();
            vec![
                Holding { what: "task attempts", count: attempts },
                Holding { what: "map outputs", count: map_outputs },
            ]
        })
    }
}
