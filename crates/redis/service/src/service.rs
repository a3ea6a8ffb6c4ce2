//! Plugs the Redis service into the node: opens its ports and starts its chain.

use std::any::Any;
use std::fs::File;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use crate::chains::{Chain, ChainSetup, InstanceChains};
use quorate_admin::{Page, Web};
use quorate_contracts::{GroupId, NodeId};
use quorate_redis::{Granted, Port as PortKind, SentinelConfig};
use quorate_roster::{Replicas, Role};
use quorate_runtime::budget::{Budgets, DemandGauge, Weights};
use quorate_runtime::catalog::restore::read_snapshot;
use quorate_runtime::catalog::set_up::SetUp;
use quorate_runtime::catalog::{Backup, Descriptor, FirstState, RestoreOptions};
use quorate_runtime::chain_directory::ChainName;
use quorate_runtime::cluster::users::GrantKind;
use quorate_runtime::config::address::reachable;
use quorate_runtime::config::{ConfigError, MemberAddress, NodeConfig};
use quorate_runtime::error::ServeError;
use quorate_runtime::members::{Lane, PlacementWatch};
use quorate_runtime::net::Port;
use quorate_runtime::service::{
    ChartMetric, Departure, Holding, Intent, LocalFuture, NodeService, OpenContext, Running, Start,
    StartContext,
};
use quorate_runtime::status::{ClientPort, NodeStatus};
use quorate_runtime::threads::Remote;
use quorate_runtime::threads::tasks::spawn_essential;
use quorate_runtime::tls::ClientTls;
use tokio::sync::watch;

use super::acceptor::AcceptorSetup;
use super::gateway::NodeFacts;
use super::instances::{self, FirstChain, Manager, Processes};
use super::limits::{ProcessLimits, SIZING};
use super::replica::{PORTS, Settings};
use super::status::{Observer, meters};
use crate::{Config, Status};

/// The chain of the default instance.
pub const CHAIN: ChainName = ChainName { name: "redis", group: GroupId(4), lane: Lane(1) };

/// The connections from gateways to the default instance's replicas.
const GATEWAY_LANE: Lane = Lane(5);
const BACKUP_LANE: Lane = Lane(9);
/// All connections of named instances.
const INSTANCE_LANE: Lane = Lane(10);

/// How long a node that stops waits for the replies to its clients.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The service's static description.
pub const DESCRIPTOR: Descriptor = Descriptor {
    weights: Weights { memory: 34, more_memory: 26, descriptors: 24, disk: 20 },
    sizing: Some(SIZING),
    runs_on_workers: true,
    set_up,
    ..Descriptor::new::<Status>("redis", Backup::Chain(CHAIN.group, restore))
};

fn restore(
    snapshot: &mut dyn std::io::Read,
    _: RestoreOptions,
) -> std::io::Result<Box<dyn FirstState>> {
    let mut store = read_snapshot::<quorate_redis::Store>(snapshot)?;
    store.reset_for_new_cluster();
    Ok(Box::new(store))
}

fn set_up(node: &mut SetUp) -> serde_json::Value {
    node.with_min_replicas(serde_json::json!({
        "listen": node.port(crate::direct::USUAL_PORT),
        "sentinel_listen": node.port(26379),
        "tls": node.tls("want"),
    }))
}

/// The service's additions to the admin port.
pub const WEB: Web = Web {
    modules: &[("redis-instances.js", include_str!("dashboard/redis-instances.js"))],
    admin_routes: instances::routes,
    backup_routes: instances::backup_routes,
    routes: &[instances::api::ROUTES],
    grants: &[
        GrantKind { name: CHAIN.name, check_scope: Some(Granted::check_pattern) },
        GrantKind { name: "redis@INSTANCE", check_scope: Some(Granted::check_pattern) },
        GrantKind { name: "read:redis", check_scope: Some(Granted::check_pattern) },
        GrantKind { name: "read:redis@INSTANCE", check_scope: Some(Granted::check_pattern) },
    ],
    ..Web::new(Page {
        name: "redis",
        title: "Redis",
        html: include_str!("dashboard/redis.html"),
        script: include_str!("dashboard/redis.js"),
    })
};

impl NodeService for Config {
    fn is_enabled(&self) -> bool {
        self.listen.is_some()
    }

    fn open(&self, node: &mut OpenContext<'_>) -> Result<Option<Start>, ServeError> {
        let config = self.clone();
        let Some(listen) = config.listen else { return Ok(None) };
        let tls = config.tls.as_ref().map(|tls| node.loader.acceptor("redis_tls", tls, |_| {}));
        let tls = tls.transpose().map_err(ConfigError::from)?;
        let mut ports = Vec::new();
        let addresses = [config.listen, config.sentinel_listen];
        for (address, (port, who)) in addresses.into_iter().zip(PORTS) {
            let Some(address) = address else { continue };
            let is_guarded = tls.is_some() || !config.allow_anonymous;
            let socket = match Port::bind(address, who) {
                // Tolerate a conflict on the Sentinel port. A port offset can move this port into
                // the kernel's ephemeral range, where an outgoing connection may already be using
                // it.
                Err(ServeError::Listen { error, .. })
                    if port == PortKind::Sentinel && error.kind() == io::ErrorKind::AddrInUse =>
                {
                    tracing::error!(%address, "the Sentinel port is in use; this node starts without it");
                    continue;
                }
                opened => opened?,
            };
            ports.push(socket.warn_unless(is_guarded));
        }
        let settings = settings(node, &config)?;
        Ok(Some(Box::new(move |node| {
            let gateway_ports = ports.iter().map(Port::try_clone).collect::<io::Result<_>>()?;
            let observer =
                Observer::new(&settings, config.durability, node.budgets, node.users.clone());
            let setup = ChainSetup {
                name: CHAIN,
                command: "redis-replica",
                durability: config.durability,
                limits: config.chain_limits(&settings),
                backup_lane: BACKUP_LANE,
                descriptors: settings.limits.descriptors(),
                ports,
                tls: config.tls.clone().zip(tls.clone()),
            };
            let chain = Chain::start(node, setup, observer)?;
            if !node.is_worker() {
                let placement = node.placement.clone();
                let demand = node.budgets.demand(CHAIN.name);
                spawn_essential(
                    "Redis' floor",
                    report_while_unused(node.node(), placement, demand),
                );
            }
            let default = FirstChain::new(chain.clone(), config, settings.clone());
            let (instances, manager) = host_instances(node, &default, &settings, listen);
            let limits = watch::Sender::new(settings.limits);
            let is_stopping = watch::Sender::new(false);
            let facts = NodeFacts {
                guards: settings.guards(),
                limits: limits.subscribe(),
                route: chain.route(),
                instances: instances.watch(),
                manager,
                placement: node.placement.clone(),
                dialler: chain.open_gateway_lane(node, GATEWAY_LANE, &instances),
                budgets: node.budgets.clone(),
                level: node.level.clone(),
                is_stopping: is_stopping.subscribe(),
            };
            if !node.is_worker() {
                let resharding = instances::resharding::run(facts.clone(), instances.clone());
                spawn_essential("Redis resharding", resharding);
            }
            let users = node.users.clone();
            let acceptor = AcceptorSetup { ports: gateway_ports, listen, tls, users, node: facts };
            spawn_essential("redis acceptor supervisor", acceptor.start_on_demand());
            let records = default.clone().follow_records(instances.clone(), node.placement.clone());
            spawn_essential("Redis' first chain", records);
            let budgets = node.budgets.clone();
            Ok(Box::new(RunningRedis { default, instances, is_stopping, budgets, limits }))
        })))
    }

    fn ports(&self, own: &MemberAddress) -> Vec<(&'static str, Option<ClientPort>)> {
        let port = |listen: Option<SocketAddr>| {
            let address = advertised(self, listen?, own);
            Some(ClientPort { address, tls: self.tls.is_some() })
        };
        vec![("redis", port(self.listen)), ("sentinel", port(self.sentinel_listen))]
    }

    fn check(&self, _: &NodeConfig) -> Result<(), ConfigError> {
        let mistake = match self {
            Self { replicas: Some(count), min_replicas: Some(min), .. }
                if *min > *count as usize =>
            {
                "`min_replicas` of `[redis]` must not exceed `replicas`"
            }
            Self { listen: None, sentinel_listen: Some(_), .. } => {
                "`sentinel_listen` of `[redis]` needs `listen`"
            }
            Self {
                sentinel_password_file: Some(_), sentinel_allow_anonymous: Some(true), ..
            } => "`sentinel_password_file` of `[redis]` contradicts `sentinel_allow_anonymous`",
            Self { sentinel_master_name: Some(name), .. }
                if name.is_empty()
                    || !name.bytes().all(|it| it.is_ascii_graphic() && it != b',') =>
            {
                "`sentinel_master_name` of `[redis]` must be one word in ASCII, without commas"
            }
            _ => return Ok(()),
        };
        Err(ConfigError::Invalid(mistake.into()))
    }

    fn resolve(&mut self, directory: &Path) {
        self.tls.iter_mut().for_each(|tls| tls.resolve(directory));
        self.password_file.iter_mut().for_each(|file| *file = directory.join(&file));
        self.sentinel_password_file.iter_mut().for_each(|file| *file = directory.join(&file));
    }

    fn tls(&self) -> Option<(&'static str, &ClientTls)> {
        Some(("redis_tls", self.tls.as_ref()?))
    }
}

/// Runs the chains of named instances, and lets the admin port manage them.
fn host_instances(
    node: &mut StartContext<'_>,
    first_chain: &Rc<FirstChain>,
    default: &Settings,
    listen: SocketAddr,
) -> (InstanceChains, Remote<Manager>) {
    let address = default.client_address.clone();
    node.published.send_modify(|all| _ = all.insert(instances::ADDRESS.into(), address));
    let processes = Processes { default: default.clone(), users: node.users.clone() };
    let chains = first_chain.chain.host_instances(node, INSTANCE_LANE, processes);
    let manager = Remote::new(Rc::new(Manager {
        chains: chains.clone(),
        first_chain: first_chain.clone(),
        level: node.level.clone(),
        listen,
        has_users: default.has_users,
        is_secured: default.password.is_some() || default.needs_tls,
        master_name: default.master_name.clone().unwrap_or(SentinelConfig::default().master_name),
    }));
    node.exports.insert(manager.clone());
    (chains, manager)
}

/// Reports the chain's memory demand while the chain has no head to do so: until its first client connects,
/// and after `default` has left it. Any voter may make the first claim. Only one voter updates it, since
/// voters with different settings would overwrite each other forever.
async fn report_while_unused(own: NodeId, mut placement: PlacementWatch, demand: DemandGauge) {
    let mut was_used = false;
    loop {
        let cluster = placement.borrow().clone();
        let table = &cluster.table;
        if let Some(Replicas::Chain { nodes, .. }) =
            table.groups.get(&CHAIN.group).map(|it| &it.replicas)
            && !nodes.is_empty()
        {
            if !std::mem::replace(&mut was_used, true) {
                demand.set_stands_in(false);
                demand.set(demand.get().data_bytes, false);
            }
            if placement.changed().await.is_err() {
                return;
            }
            continue;
        }
        let rows = table.nodes.iter().filter(|(node, row)| {
            cluster.role(**node) == Some(Role::Voter)
                && row.registration.services.contains(CHAIN.name)
        });
        let voters: Vec<NodeId> = rows.map(|(node, _)| *node).collect();
        demand.set(None, voters.first() == Some(&own));
        demand.set_stands_in(voters.contains(&own));
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// The address at which clients reach one of this node's ports.
fn advertised(config: &Config, listen: SocketAddr, own: &MemberAddress) -> String {
    match &config.advertise_host {
        Some(host) => format!("{host}:{}", listen.port()),
        None => reachable(&listen.to_string(), &own.member),
    }
}

fn settings(node: &OpenContext<'_>, config: &Config) -> Result<Settings, ConfigError> {
    let advertise = |address| advertised(config, address, node.own);
    let [client_address, sentinel_address] =
        [config.listen, config.sentinel_listen].map(|it| it.map(advertise).unwrap_or_default());
    let needs_certificate = |tls: &ClientTls| tls.client_certificate.is_needed();
    Ok(Settings {
        node: node.config.node,
        instance: Default::default(),
        client_address,
        sentinel_address,
        master_name: config.sentinel_master_name.clone(),
        sentinel_password: Config::read_secret(config.sentinel_password_file.as_ref())?,
        is_sentinel_open: config
            .sentinel_allow_anonymous
            .unwrap_or(config.password_file.is_none() && !node.users.is_enforced()),
        shows_replica_role: config.report_replica_role,
        password: config.read_password()?,
        has_users: node.users.is_enforced(),
        is_owner_only: node.config.owner_only,
        allows_anonymous: config.allow_anonymous
            || config.tls.as_ref().is_some_and(needs_certificate),
        needs_tls: config.tls.is_some(),
        needs_certificate: config.tls.as_ref().is_some_and(needs_certificate),
        durability: config.durability,
        limits: ProcessLimits::new(config, node.budgets.share(CHAIN.name)),
    })
}

struct RunningRedis {
    default: Rc<FirstChain>,
    instances: InstanceChains,
    /// Tells the acceptor and the gateways to stop. It closes once the clients have their replies.
    is_stopping: watch::Sender<bool>,
    budgets: Budgets,
    /// Tells the default instance's gateway the limits.
    limits: watch::Sender<ProcessLimits>,
}

impl Running for RunningRedis {
    fn chart_metrics(&self, node: &NodeStatus) -> Vec<ChartMetric> {
        let status = node.services.get::<Status>();
        let named = |figure: fn(&instances::InstanceStatus) -> u64| {
            status.instances.iter().map(figure).sum::<u64>()
        };
        vec![
            ChartMetric::Counter("redis.requests", status.commands + named(|it| it.commands)),
            ChartMetric::Gauge(
                "redis.clients",
                status.connections as u64 + named(|it| it.connections as u64),
            ),
            ChartMetric::Gauge("redis.memory", status.memory_bytes + named(|it| it.memory_bytes)),
        ]
    }

    fn reconfigure(&self, table: &dyn Any) {
        let Some(new) = table.downcast_ref::<Config>() else { return };
        let limits = ProcessLimits::new(new, self.budgets.share(CHAIN.name));
        meters(&self.budgets, &limits);
        self.budgets.demand(CHAIN.name).set_configured(new.maxmemory);
        self.default.change(|config, settings| {
            config.clone_from(new);
            settings.limits = limits;
        });
        self.limits.send_replace(limits);
    }

    fn close(&self) {
        self.is_stopping.send_replace(true);
    }

    fn flush(&self) -> LocalFuture<'_, ()> {
        Box::pin(async { _ = tokio::time::timeout(FLUSH_TIMEOUT, self.is_stopping.closed()).await })
    }

    fn back_up<'a>(&'a self, status: &'a NodeStatus) -> LocalFuture<'a, io::Result<Option<File>>> {
        Box::pin(async {
            if self.instances.current().has_default_moved() {
                let cause = "`default` has changed its shards, and is saved like the other instances; \
                             use a build from 0.3.0 on";
                return Err(io::Error::other(cause));
            }
            self.default.chain.back_up(status).await
        })
    }

    fn objection<'a>(&'a self, intent: Intent<'a>) -> LocalFuture<'a, Option<String>> {
        Box::pin(async move {
            let Intent::Set(key, value) = intent else { return None };
            FirstChain::objection(&self.instances.current(), key, value)
        })
    }

    fn check_removal<'a>(&'a self, departure: &'a Departure) -> LocalFuture<'a, Option<String>> {
        Box::pin(async { self.default.chain.check_removal(departure) })
    }

    fn holdings(&self, node: NodeId) -> LocalFuture<'_, Vec<Holding>> {
        let count = self.default.chain.replicas_on(node);
        Box::pin(async move { vec![Holding { what: "Redis replicas", count }] })
    }
}
