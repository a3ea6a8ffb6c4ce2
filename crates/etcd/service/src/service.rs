//! Integrates the etcd service into the node. This module opens the port and handles startup and
//! shutdown.

use std::any::Any;
use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate_admin::Web;
use quorate_contracts::GroupId;
use quorate_etcd::Buffers;
use quorate_etcd::server::{ClientRequest, Context, Request, Server, ServerConfig};
use quorate_etcd::store::Store;
use quorate_runtime::budget::{Budgets, Unit, Weights};
use quorate_runtime::catalog::edits::{Author, PendingEdit};
use quorate_runtime::catalog::restore::read_snapshot;
use quorate_runtime::catalog::set_up::SetUp;
use quorate_runtime::catalog::{Backup, Descriptor, FirstState, MemberKey, RestoreOptions};
use quorate_runtime::cluster::users::{Lobby, UserWatch};
use quorate_runtime::config::address::reachable;
use quorate_runtime::config::{ConfigError, MemberAddress};
use quorate_runtime::error::ServeError;
use quorate_runtime::groups::{GroupQueue, first_request};
use quorate_runtime::net::Port;
use quorate_runtime::os::random_u64;
use quorate_runtime::service::{
    ChartMetric, LocalFuture, NodeService, OpenContext, Running, Start, StartContext,
};
use quorate_runtime::status::{ClientPort, NodeStatus};
use quorate_runtime::threads::event_loop::RequestQueue;
use quorate_runtime::threads::tasks::spawn_essential;
use quorate_runtime::threads::{Remote, ask_all, connection_threads};
use quorate_runtime::tls::ClientTls;
use serde_json::Value;
use tokio::sync::oneshot;

use super::adapter::{EtcdAdapter, Parts};
use super::admission::GRANT;
use super::api::{Api, ApiLimits, Control, NodeInfo, Shared};
use super::archive::FileArchive;
use super::budget::{Budget, Memory, Meters};
use super::group_handle::GroupHandle;
use super::jwt::Signed;
use super::listening::Handlers;
use super::message::{GroupMessage, NodeMessage};
use super::{dashboard, listen};
use crate::{Config, Status};

/// The fixed facts about the service.
pub const DESCRIPTOR: Descriptor = Descriptor {
    weights: Weights { memory: 16, more_memory: 17, descriptors: 22, disk: 10 },
    sizing: Some(crate::budget::SIZING),
    member_keys: &[
        MemberKey { name: PORT, is_port: true },
        MemberKey { name: ADVERTISE, is_port: false },
    ],
    groups: &[GroupId::KEY_VALUE],
    recovery_entry: |group, node, jump| {
        (group == GroupId::KEY_VALUE && jump.revisions_min > 0)
            .then(|| quorate_etcd::command::recovery_entry(node, jump.unix_ms, jump.revisions_min))
    },
    published,
    dashboard_fields: &["keys", "leases"],
    set_up,
    ..Descriptor::new::<Status>("etcd", Backup::Group(GroupId::KEY_VALUE, restore))
};

fn restore(
    snapshot: &mut dyn std::io::Read,
    options: RestoreOptions,
) -> std::io::Result<Box<dyn FirstState>> {
    let mut store: Store = read_snapshot(snapshot)?;
    store.reset_for_new_cluster();
    store.jump_revision(options.jump.unix_ms, options.jump.revisions_min);
    Ok(Box::new(store))
}

fn set_up(node: &mut SetUp) -> serde_json::Value {
    node.member.insert(PORT.into(), node.port(2379).to_string().into());
    serde_json::json!({ "tls": node.tls("need") })
}

/// What the service adds to the admin port.
pub const WEB: Web = Web {
    dashboard_routes: dashboard::routes,
    routes: &[dashboard::ROUTES],
    grants: &[GRANT, crate::admission::READ_GRANT],
    ..Web::new(dashboard::PAGE)
};

/// In an entry of `members`, the address for etcd's clients.
pub const PORT: &str = "etcd";
/// In an entry of `members`, the `host:port` that MemberList reports, if it differs from `etcd`.
pub const ADVERTISE: &str = "etcd_advertise";

/// The member's advertised client address, or empty if it has no etcd port.
fn published(member: &MemberAddress) -> Option<String> {
    let Some(listens) = member.port(PORT) else { return Some(String::new()) };
    let found_at = || reachable(&listens.to_string(), &member.member);
    Some(member.clients.get(ADVERTISE).cloned().unwrap_or_else(found_at))
}

/// A stalled group must not keep the node from stopping.
const SHUTDOWN_STEP_MAX: Duration = Duration::from_secs(1);

impl NodeService for Config {
    fn open(&self, node: &mut OpenContext<'_>) -> Result<Option<Start>, ServeError> {
        let config = self.clone();
        let name = DESCRIPTOR.name;
        let budget = Budget::new(self, node.budgets.share(name));
        let meter =
            node.budgets.meter(name, "connections", Unit::Descriptors, budget.connections_max);
        let options = listen::options(self, node.loader, meter, node.users.is_enforced())
            .map_err(ConfigError::from)?;
        let signed = config.jwt.as_ref().map(|jwt| Signed::new(jwt, node.loader)).transpose();
        let signed = signed.map_err(|error| ConfigError::Invalid(error.to_string()))?;
        let open = |address| {
            Port::bind(address, "etcd clients")
                .map(|port| port.with(options).warn_unless(config.needs_tls()))
        };
        // A member without an etcd port still replicates the data.
        let port = node.own.port(PORT).map(open).transpose()?;
        Ok(Some(Box::new(move |node| start(node, &config, &budget, port, signed))))
    }

    fn ports(&self, own: &MemberAddress) -> Vec<(&'static str, Option<ClientPort>)> {
        let port = if own.port(PORT).is_some() { published(own) } else { None };
        vec![(PORT, port.map(|address| ClientPort { address, tls: self.tls.is_some() }))]
    }

    fn resolve(&mut self, directory: &Path) {
        self.tls.iter_mut().for_each(|tls| tls.resolve(directory));
        self.jwt.iter_mut().for_each(|jwt| jwt.resolve(directory));
    }

    fn tls(&self) -> Option<(&'static str, &ClientTls)> {
        Some(("etcd_tls", self.tls.as_ref()?))
    }
}

fn start(
    node: &mut StartContext<'_>,
    config: &Config,
    budget: &Budget,
    port: Option<Port>,
    signed: Option<Signed>,
) -> Result<Box<dyn Running>, ServeError> {
    let group_waker = node.groups.group_waker(GroupId::KEY_VALUE);
    let queue = group_waker.queue();
    let server = Server::new(server_config(node, config, budget)?, random_u64()?);
    let memory = Memory {
        requests: Buffers::new(budget.request_memory_bytes),
        replies: server.replies().clone(),
        events: server.events().clone(),
    };
    let meters = Meters::new(node.budgets, DESCRIPTOR.name, budget, &memory);
    let requests_memory = memory.requests.clone();
    let shared = Shared::new(memory, budget.conversions_max);
    let threads = connection_threads(node.config.connection_threads);
    let (apis, jobs): (Vec<_>, Vec<_>) = (0..threads.max(1)).map(|_| Remote::channel()).unzip();
    let inbox = node.inbox.clone();
    let membership = node.membership.clone();
    let control = Remote::new(Rc::new(Control { inbox, membership, apis: apis.clone() }));
    let parts = Parts {
        group_waker,
        from_node: queue.clone(),
        signed,
        control: control.clone(),
        connections: shared.connections.clone(),
        meters,
        refusals: node.users.refusals().clone(),
    };
    let (open, closed) = oneshot::channel();
    let handlers = Handlers {
        port,
        info: NodeInfo::new(node, config, budget, control),
        shared,
        apis: apis.iter().cloned().zip(jobs).collect(),
        has_connection_threads: threads > 0,
        names_users: config.tls.as_ref().is_some_and(|tls| tls.client_certificate.is_needed()),
        users: node.users.clone(),
        // Allow logins with a token only if TLS is mandatory, so that no token is sent in plaintext.
        lobby: config.needs_tls().then(|| Lobby::new(budget.connections_max)),
        closed,
    };
    spawn_essential("etcd's prefixes", follow_grants(node.users.clone(), queue.clone()));
    let archive = Arc::new(FileArchive::start(node.data_dir.log())?);
    let create =
        move || (Store::with_archive(archive), server, EtcdAdapter::start(parts, handlers));
    node.groups.host_service(GroupId::KEY_VALUE, Some("kv"), |_| {}, create)?;

    let for_calls = queue.clone();
    let group_handle = GroupHandle::new(RequestQueue::with_handler(move |calls| {
        calls.into_iter().filter_map(GroupMessage::of_node).for_each(|call| for_calls.push(call));
    }));
    let budgets = node.budgets.clone();
    let open = Cell::new(Some(open));
    Ok(Box::new(RunningEtcd { apis, group_handle, open, queue, budgets, requests_memory }))
}

/// Tells the group which prefixes are granted.
async fn follow_grants(users: UserWatch, requests: GroupQueue<NodeMessage>) {
    loop {
        let known = users.current();
        let scopes = known.iter().filter_map(|user| user.scope(GRANT.name)?.into_parts());
        requests.push(GroupMessage::Asked(ClientRequest::Prefixes(scopes.flatten().collect())));
        users.wait_for(|current| !Arc::ptr_eq(current, &known)).await;
    }
}

fn server_config(
    node: &StartContext<'_>,
    config: &Config,
    budget: &Budget,
) -> Result<ServerConfig, ServeError> {
    let mut server = ServerConfig {
        cluster_id: node.data_dir.identity().cluster,
        limits: budget.limits,
        watch_memory_bytes: budget.watch_memory_bytes,
        event_memory_bytes: budget.event_memory_bytes,
        ..ServerConfig::new(node.node(), first_request()?)
    };
    server.tune(config.tuning(budget));
    Ok(server)
}

/// The running service.
struct RunningEtcd {
    apis: Vec<Remote<Api>>,
    group_handle: GroupHandle,
    /// Dropping this closes the port.
    open: Cell<Option<oneshot::Sender<()>>>,
    queue: GroupQueue<NodeMessage>,
    budgets: Budgets,
    requests_memory: Buffers,
}

impl RunningEtcd {
    /// Runs a step of the shutdown on each thread that serves connections.
    async fn ask_apis<F: Future<Output = ()> + 'static>(&self, task: fn(Rc<Api>) -> F) {
        _ = tokio::time::timeout(SHUTDOWN_STEP_MAX, ask_all::<_, _, ()>(&self.apis, task)).await;
    }
}

impl Running for RunningEtcd {
    fn chart_metrics(&self, node: &NodeStatus) -> Vec<ChartMetric> {
        let answers = node.services.get::<Status>().clients.answers_us.iter();
        vec![ChartMetric::Counter("etcd.requests", answers.map(|(_, count)| count).sum())]
    }

    fn reconfigure(&self, table: &dyn Any) {
        let Some(config) = table.downcast_ref::<Config>() else { return };
        let budget = Budget::new(config, self.budgets.share(DESCRIPTOR.name));
        self.budgets.demand(DESCRIPTOR.name).set_configured(config.data_memory_bytes);
        self.requests_memory.set_limit(budget.request_memory_bytes);
        self.queue.push(GroupMessage::Asked(ClientRequest::Tune(Box::new(config.tuning(&budget)))));
        let limits = ApiLimits::new(config, &budget);
        for api in &self.apis {
            api.run(move |api| api.info.limits.set(limits));
        }
    }

    fn close(&self) {
        self.open.take();
    }

    fn quiesce(&self) -> LocalFuture<'_, ()> {
        Box::pin(self.ask_apis(|api| async move {
            api.http2_connections.send_goaway();
            tokio::task::yield_now().await;
        }))
    }

    fn flush(&self) -> LocalFuture<'_, ()> {
        Box::pin(self.ask_apis(|api| async move {
            // Yield so that the last replies reach their connections before the flush.
            tokio::task::yield_now().await;
            api.stopping.stop();
            api.http2_connections.flush(&api.stopping).await;
        }))
    }

    fn catch_up(&self) -> LocalFuture<'_, bool> {
        // Use `AuthStatus`, because it is the cheapest linearizable read that needs no credentials.
        let read = Request::AuthStatus(Default::default());
        Box::pin(async { self.group_handle.call(&Context::default(), read).await.is_ok() })
    }

    fn edit(&self, act: &str, edit: &Value, author: &Author) -> Option<PendingEdit> {
        dashboard::ACTS.contains(&act).then(|| dashboard::edit(&self.group_handle, edit, author))
    }
}
