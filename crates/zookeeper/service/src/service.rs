//! Integrates the ZooKeeper service into the node. This module opens the ports and handles startup
//! and shutdown.

use std::any::Any;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate_admin::Web;
use quorate_contracts::GroupId;
use quorate_runtime::budget::{Budgets, Unit, Weights};
use quorate_runtime::catalog::edits::{Author, PendingEdit};
use quorate_runtime::catalog::restore::read_snapshot;
use quorate_runtime::catalog::set_up::SetUp;
use quorate_runtime::catalog::{Backup, Descriptor, FirstState, MemberKey, RestoreOptions};
use quorate_runtime::cluster::users::{GrantKind, Lobby, Scope, User};
use quorate_runtime::config::{ConfigError, MemberAddress, NodeConfig};
use quorate_runtime::error::ServeError;
use quorate_runtime::groups::GroupQueue;
use quorate_runtime::net::{Limit, Port, PortOptions};
use quorate_runtime::service::{
    ChartMetric, LocalFuture, NodeService, OpenContext, Running, Start, StartContext,
};
use quorate_runtime::status::{ClientPort, Metrics, NodeStatus};
use quorate_runtime::threads::{Remote, ask_all, connection_threads};
use quorate_runtime::tls::ClientTls;
use quorate_zookeeper::server::{ClientRequest, Server};
use quorate_zookeeper::tree::Tree;
use serde_json::Value;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::adapter::{NodeMessage, Parts, ZooKeeperAdapter, election_port};
use super::budget::{Budget, Meters};
use super::clients::ClientLimits;
use super::dashboard::{self, DashboardClient};
use super::listening::{Listening, Ports};
use super::relay::ThreadProxy;
use super::users::{GRANT, READ_GRANT};
use super::{admin, metrics};
use crate::{Config, Status};

/// The fixed facts about the service.
pub const DESCRIPTOR: Descriptor = Descriptor {
    weights: Weights { memory: 14, more_memory: 17, descriptors: 30, disk: 5 },
    sizing: Some(crate::budget::SIZING),
    secret_keys: &["sasl_passwords", "super_digest"],
    member_keys: &[
        MemberKey { name: PORT, is_port: true },
        MemberKey { name: TLS_PORT, is_port: true },
        MemberKey { name: ADVERTISE, is_port: false },
    ],
    groups: &[GroupId::COORDINATION],
    recovery_entry: |group, node, jump| {
        (group == GroupId::COORDINATION)
            .then(|| quorate_zookeeper::command::recovery_entry(node, jump.unix_ms))
    },
    published,
    dashboard_fields: &["znodes", "sessions"],
    moved,
    // Clients can change the membership with `reconfig`.
    clients_edit_members: true,
    set_up,
    ..Descriptor::new::<Status>("zookeeper", Backup::Group(GroupId::COORDINATION, restore))
};

fn restore(
    snapshot: &mut dyn std::io::Read,
    options: RestoreOptions,
) -> std::io::Result<Box<dyn FirstState>> {
    let mut tree: Tree = read_snapshot(snapshot)?;
    let start =
        quorate_zookeeper::tree::StartPosition::after_loss(tree.last_zxid(), options.jump.unix_ms);
    tree.reset_for_new_cluster(start);
    Ok(Box::new(tree))
}

fn set_up(node: &mut SetUp) -> serde_json::Value {
    node.member.insert(TLS_PORT.into(), node.port(2281).to_string().into());
    serde_json::json!({ "tls": node.tls("need") })
}

/// What the service adds to the admin port.
pub const WEB: Web = Web {
    dashboard_routes: dashboard::routes,
    admin_routes: admin::routes,
    backup_routes: admin::backup_routes,
    routes: &[admin::RESETS, admin::STATUS_COMMANDS, admin::ROUTES, dashboard::ROUTES],
    grants: &[
        GrantKind { name: GRANT, check_scope: Some(Scope::check_path) },
        GrantKind { name: READ_GRANT, check_scope: Some(Scope::check_path) },
    ],
    ..Web::new(dashboard::PAGE)
};

/// In an entry of `members`, ZooKeeper's plaintext address. A node needs this or `zookeeper_tls`.
pub const PORT: &str = "zookeeper";
/// In an entry of `members`, ZooKeeper's TLS address. It requires `[zookeeper.tls]`.
pub const TLS_PORT: &str = "zookeeper_tls";
/// In an entry of `members`, the `host:port` in `/zookeeper/config`, if it differs from `zookeeper`.
pub const ADVERTISE: &str = "zookeeper_advertise";

fn published(member: &MemberAddress) -> Option<String> {
    let role = if member.observer { "observer" } else { "participant" };
    let address = member.port(PORT)?.to_string();
    let address = member.clients.get(ADVERTISE).unwrap_or(&address);
    let member = &member.member;
    Some(format!("{member}:{}:{role};{address}", election_port(member)))
}

fn moved(line: &mut String, from: &str, to: &str) {
    if let Some(rest) = line.strip_prefix(&format!("{from}:")) {
        *line = format!("{to}:{rest}");
    }
}

/// How long to wait for the remaining replies to be sent during shutdown.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(500);
/// The timeout for this service's metrics, so that a stalled group does not block a scrape of the node's
/// other metrics.
const METRICS_TIMEOUT: Duration = Duration::from_secs(1);

impl NodeService for Config {
    fn open(&self, node: &mut OpenContext<'_>) -> Result<Option<Start>, ServeError> {
        // The ports share the connection limit.
        let share = node.budgets.share(DESCRIPTOR.name);
        let budget = Budget::new(self, share);
        let send_buffer_bytes = share.send_buffer_bytes();
        let unit = Unit::Descriptors;
        let most = budget.connections;
        let meter = node.budgets.meter(DESCRIPTOR.name, "connections", unit, most);
        let limit = Some(match self.connections_max {
            0 => Limit::metered(meter, ""),
            _ => Limit::metered_waiting(meter),
        });
        let options = PortOptions { limit, send_buffer_bytes, ..PortOptions::default() };
        let mut ports = Vec::new();
        let is_dual_stack = node.config.is_dual_stack;
        let bind = |address, who| Port::bind_families(address, is_dual_stack, who);
        if let Some(address) = node.own.port(PORT) {
            let port = bind(address, "ZooKeeper clients")?.with(options.clone());
            ports.push((port.warn_unless(false), false));
        }
        if let (Some(address), Some(tls)) = (node.own.port(TLS_PORT), &self.tls) {
            let tls = tls.admitting_tokens(node.users.is_enforced());
            let tls =
                node.loader.acceptor("client_tls", &tls, |_| ()).map_err(ConfigError::from)?;
            let port = bind(address, "ZooKeeper clients with TLS")?;
            ports.push((port.with(PortOptions { tls: Some(tls), ..options }), true));
        }
        let config = self.clone();
        Ok(Some(Box::new(move |node| start(node, &config, &budget, ports))))
    }

    fn ports(&self, own: &MemberAddress) -> Vec<(&'static str, Option<ClientPort>)> {
        let port = |key, tls| (key, ClientPort::at(own.port(key), own, tls));
        vec![port(PORT, false), port(TLS_PORT, true)]
    }

    fn check(&self, node: &NodeConfig) -> Result<(), ConfigError> {
        let own = node.own_address();
        let listens = own.is_some_and(|own| own.port(TLS_PORT).is_some());
        let serves = own.is_some_and(|own| own.port(PORT).or(own.port(TLS_PORT)).is_some());
        let wrong = if self.tls.is_some() != listens {
            "set both `[zookeeper.tls]` and this member's `zookeeper_tls`, or neither"
        } else if !serves && !node.managed {
            "this member's entry in `members` needs `zookeeper`, `zookeeper_tls` or both"
        } else if self.session_timeout_min_ms > self.session_timeout_max_ms {
            "`session_timeout_min_ms` is above `session_timeout_max_ms`"
        } else {
            return self.open_words().map(drop);
        };
        Err(ConfigError::Invalid(wrong.to_owned()))
    }

    fn resolve(&mut self, directory: &Path) {
        self.tls.iter_mut().for_each(|tls| tls.resolve(directory));
    }

    fn tls(&self) -> Option<(&'static str, &ClientTls)> {
        Some(("client_tls", self.tls.as_ref()?))
    }
}

fn start(
    node: &mut StartContext<'_>,
    config: &Config,
    budget: &Budget,
    ports: Vec<(Port, bool)>,
) -> Result<Box<dyn Running>, ServeError> {
    let group_waker = node.groups.group_waker(GroupId::COORDINATION);
    let (last, term) = node.groups.end(GroupId::COORDINATION);
    tracing::info!(%last, %term, "opened the log");
    let queue = group_waker.queue();
    let (listening, jobs) = Remote::channel();
    let limits = ClientLimits::new(config, budget, node.budgets);
    let packet_bytes_max = limits.packet_bytes_max.clone();
    let ports = Ports {
        ports,
        limits,
        users: node.users.clone(),
        // Limit anonymous connections to a quarter of the sessions, because each of them holds one.
        lobby: Lobby::new(budget.connections.min(budget.limits.sessions / 4)),
        connection_threads: connection_threads(node.config.connection_threads),
        jobs,
    };
    let parts = Parts {
        group_waker,
        from_node: queue.clone(),
        membership: Remote::new(Rc::new(node.membership.clone())),
        disk: node.disk.clone(),
        meters: Meters::new(node.budgets, &budget.limits),
        demand: node.budgets.demand(DESCRIPTOR.name),
        accepts_early: config.read_only_mode,
    };
    let server = Server::new(config.server(node.config, node.catalog, budget)?);
    let create = move || (Tree::new(), server, ZooKeeperAdapter::start(parts, ports));
    node.groups.host_service(GroupId::COORDINATION, Some("coordination"), |_| {}, create)?;
    Ok(Box::new(RunningZooKeeper {
        dashboard_client: DashboardClient::new(queue.clone()),
        queue,
        listening,
        node: node.config.clone(),
        budgets: node.budgets.clone(),
        packet_bytes_max,
    }))
}

/// The running service.
struct RunningZooKeeper {
    queue: GroupQueue<NodeMessage>,
    listening: Remote<Listening>,
    /// Applies edits from the dashboard.
    dashboard_client: DashboardClient,
    node: NodeConfig,
    budgets: Budgets,
    packet_bytes_max: Arc<AtomicUsize>,
}

impl RunningZooKeeper {
    /// Runs a task on each connection thread, after the group's thread has taken its earlier jobs.
    async fn ask_relays<F: Future<Output = ()> + 'static>(&self, task: fn(Rc<ThreadProxy>) -> F) {
        let asked = self
            .listening
            .ask(move |it| async move { ask_all::<_, _, ()>(&it.relays, task).await });
        _ = timeout(FLUSH_TIMEOUT, asked).await;
    }
}

impl Running for RunningZooKeeper {
    fn chart_metrics(&self, node: &NodeStatus) -> Vec<ChartMetric> {
        let answers = node.services.get::<Status>().clients.answers_us.iter();
        vec![ChartMetric::Counter("zookeeper.requests", answers.map(|(_, count)| count).sum())]
    }

    fn reconfigure(&self, table: &dyn Any) {
        let Some(config) = table.downcast_ref::<Config>() else { return };
        self.packet_bytes_max.store(config.packet_bytes_max, Relaxed);
        let configured = Some(config.data_bytes_max).filter(|bytes| *bytes > 0);
        self.budgets.demand(DESCRIPTOR.name).set_configured(configured);
        let tuning =
            config.tuning(&self.node, &Budget::new(config, self.budgets.share(DESCRIPTOR.name)));
        self.queue.push(NodeMessage::Request(ClientRequest::Tune(Box::new(tuning))));
    }

    fn close(&self) {
        self.listening.run(|it| it.acceptor.abort());
    }

    fn quiesce(&self) -> LocalFuture<'_, ()> {
        Box::pin(self.ask_relays(|relay| async move {
            relay.sockets.borrow_mut().drain();
            tokio::task::yield_now().await;
        }))
    }

    fn flush(&self) -> LocalFuture<'_, ()> {
        Box::pin(self.ask_relays(ThreadProxy::flush))
    }

    fn catch_up(&self) -> LocalFuture<'_, bool> {
        Box::pin(async {
            let (answer, passed) = oneshot::channel();
            self.queue.push(NodeMessage::Barrier { answer });
            passed.await.is_ok()
        })
    }

    fn prepare_for<'a>(&'a self, user: &'a User) -> LocalFuture<'a, std::io::Result<()>> {
        Box::pin(async move {
            let granted = user.grants.iter().filter(|grant| grant.name == GRANT);
            for path in granted.filter_map(|grant| grant.scope.as_deref()) {
                self.dashboard_client.create_path(path).await.map_err(std::io::Error::other)?;
            }
            Ok(())
        })
    }

    fn add_metrics<'a>(
        &'a self,
        _: &'a NodeStatus,
        metrics: &'a mut Metrics,
    ) -> LocalFuture<'a, ()> {
        Box::pin(async move {
            let (answer, mntr) = oneshot::channel();
            self.queue.push(NodeMessage::Word { word: *b"mntr", answer });
            let mntr = timeout(METRICS_TIMEOUT, mntr).await.ok().and_then(Result::ok);
            metrics::add(metrics, &mntr.unwrap_or_default());
        })
    }

    fn edit(&self, act: &str, edit: &Value, author: &Author) -> Option<PendingEdit> {
        dashboard::ACTS.contains(&act).then(|| self.dashboard_client.edit(edit, author))
    }
}

#[cfg(test)]
mod tests {
    use quorate_roster::Member;

    use super::*;

    /// ZK-18: ZooKeeper clients see a member's new address even if the address was changed through
    /// another API.
    #[test]
    fn changing_a_members_address_updates_its_server_line() {
        let line = "h1:1:2:participant;c1:3".to_string();
        let published = [(DESCRIPTOR.name.to_string(), line)].into();
        let member = Member { address: "h1:1".into(), votes: true, published };
        let moved = quorate_runtime::catalog::Catalog(&[&DESCRIPTOR]).moved(&member, "new:7");
        assert_eq!(moved.published["zookeeper"], "new:7:2:participant;c1:3");
        assert_eq!(moved.address, "new:7");
    }
}
