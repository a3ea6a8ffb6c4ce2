//! Plugs the Redis service into the node: opens its ports and starts its chain.

use std::fs::File;
use std::io;
use std::net::SocketAddr;
use std::path::Path;

use quorate_admin::{Page, Web};
use quorate_contracts::{GroupId, NodeId};
use quorate_redis::{Granted, Port as PortKind};
use quorate_runtime::address::reachable;
use quorate_runtime::budget::Weights;
use quorate_runtime::catalog::{Backup, Descriptor, FirstState, RestoreOptions};
use quorate_runtime::chains::{Chain, ChainName, ChainSetup, Durability, LENGTH_MAX};
use quorate_runtime::config::units::{self, KIB};
use quorate_runtime::config::{ConfigError, MemberAddress, NodeConfig};
use quorate_runtime::error::ServeError;
use quorate_runtime::members::Lane;
use quorate_runtime::net::Port;
use quorate_runtime::restore::read_snapshot;
use quorate_runtime::service::{
    Holding, LocalFuture, NodeService, OpenContext, Running, Start, StartContext,
};
use quorate_runtime::set_up::SetUp;
use quorate_runtime::status::{ClientPort, NodeStatus};
use quorate_runtime::tls::{ClientCertificate, ClientTls};
use quorate_runtime::users::GrantKind;

use super::gateway::{GatewayHandle, GatewaySetup};
use super::limits::ProcessLimits;
use super::replica::{PORTS, Settings};
use super::status::Observer;
use crate::{Config, Status};

/// The chain that holds the keyspace.
pub const CHAIN: ChainName = ChainName { name: "redis", group: GroupId(4), lane: Lane(1) };

const BACKUP_LANE: Lane = Lane(9);
const YEAR_SECONDS: u64 = 365 * 86_400;

/// The fixed facts about the service.
pub const DESCRIPTOR: Descriptor = Descriptor {
    weights: Weights { memory: 34, more_memory: 26, descriptors: 24, disk: 20 },
    runs_on_workers: true,
    set_up,
    ..Descriptor::new::<Status>("redis", Backup::Chain(CHAIN.group, restore))
};

fn restore(
    snapshot: &mut dyn std::io::Read,
    _: RestoreOptions,
) -> std::io::Result<Box<dyn FirstState>> {
    Ok(Box::new(read_snapshot::<quorate_redis::Store>(snapshot)?))
}

fn set_up(node: &mut SetUp) -> serde_json::Value {
    serde_json::json!({
        "listen": node.port(6379),
        "sentinel_listen": node.port(26379),
        "min_replicas": node.min_replicas,
        "tls": node.tls("want"),
    })
}

/// What the service adds to the admin port.
pub const WEB: Web = Web {
    grants: &[GrantKind { name: CHAIN.name, check_scope: Some(Granted::check_pattern) }],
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
        if config.listen.is_none() {
            return Ok(None);
        }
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
            let gateway = GatewaySetup {
                ports: ports.iter().map(Port::try_clone).collect::<io::Result<_>>()?,
                tls: tls.clone(),
                guards: settings.guards(),
                limits: settings.limits,
            };
            let (setup, observer) = chain_setup(node, &config, settings)?;
            let setup = ChainSetup { ports, tls: config.tls.zip(tls), ..setup };
            let chain = Chain::start(node, setup, observer)?;
            let gateway = GatewayHandle::start(node, &chain, gateway);
            Ok(Box::new(RunningRedis(chain, gateway)))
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
        let sizes = [("maxmemory", self.maxmemory), ("max_reply_bytes", self.max_reply_bytes)];
        units::check(
            sizes.into_iter().flat_map(|(key, it)| Some(units::bytes(key, it?, 64 * KIB))),
        )?;
        let mistake = match self {
            Self { max_busy_seconds: Some(0), .. } => {
                "`max_busy_seconds` of `[redis]` must be at least 1"
            }
            Self { min_replicas: Some(0), .. } => "`min_replicas` of `[redis]` must be at least 1",
            Self { replicas: Some(count), .. } if !(1..=LENGTH_MAX).contains(count) => {
                "`replicas` of `[redis]` must be between 1 and 15"
            }
            Self { replicas: Some(count), min_replicas: Some(min), .. }
                if *min > *count as usize =>
            {
                "`min_replicas` of `[redis]` must not exceed `replicas`"
            }
            Self { replace_after_seconds: Some(0 | YEAR_SECONDS..), .. } => {
                "`replace_after_seconds` of `[redis]` must be at least 1, and less than a year"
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
    let needs_certificate = |tls: &ClientTls| tls.client_certificate == ClientCertificate::Need;
    Ok(Settings {
        node: node.config.node,
        client_address,
        sentinel_address,
        master_name: config.sentinel_master_name.clone(),
        sentinel_password: Config::read_secret(config.sentinel_password_file.as_ref())?,
        is_sentinel_open: config
            .sentinel_allow_anonymous
            .unwrap_or(config.password_file.is_none() && !node.users.is_enforced()),
        shows_replica_role: config.report_replica_role,
        replicas_min: 0,
        password: config.read_password()?,
        has_users: node.users.is_enforced(),
        allows_anonymous: config.allow_anonymous
            || config.tls.as_ref().is_some_and(needs_certificate),
        needs_tls: config.tls.is_some(),
        needs_certificate: config.tls.as_ref().is_some_and(needs_certificate),
        is_durable: config.durability == Durability::Always,
        limits: ProcessLimits::new(config, node.budgets.share(CHAIN.name)),
    })
}

/// Completes the settings with what the node's log says. The caller adds the ports.
fn chain_setup(
    node: &StartContext<'_>,
    config: &Config,
    settings: Settings,
) -> io::Result<(ChainSetup, Observer)> {
    let replicas_min = config.replicas_min(node.roster.members.len());
    let settings = Settings { replicas_min, ..settings };
    let setup = ChainSetup {
        name: CHAIN,
        command: "redis-replica",
        durability: config.durability,
        replicas_min,
        length: config.replicas,
        replace_after: config.replace_after(),
        backup_lane: BACKUP_LANE,
        memory_bytes: settings.limits.memory_bytes,
        descriptors: settings.limits.descriptors(),
        busy_max: config.busy_max(),
        ports: Vec::new(),
        tls: None,
        settings: serde_json::to_vec(&settings)?,
    };
    Ok((setup, Observer::new(&settings, config.durability, node.budgets)))
}

struct RunningRedis(Chain, GatewayHandle);

impl Running for RunningRedis {
    fn close(&self) {
        self.1.close();
    }

    fn flush(&self) -> LocalFuture<'_, ()> {
        Box::pin(self.1.flush())
    }

    fn back_up<'a>(&'a self, status: &'a NodeStatus) -> LocalFuture<'a, io::Result<Option<File>>> {
        Box::pin(self.0.back_up(status))
    }

    fn holdings(&self, node: NodeId) -> LocalFuture<'_, Vec<Holding>> {
        let count = self.0.replicas_on(node);
        Box::pin(async move { vec![Holding { what: "Redis replicas", count }] })
    }
}
