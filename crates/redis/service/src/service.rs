//! Plugs the Redis service into the node: opens its ports and starts its chain.

use std::fs::File;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::LazyLock;
use std::time::Instant;

use quorate_admin::{Page, Web};
use quorate_contracts::{GroupId, NodeId};
use quorate_redis::{Addresses, Config as ServerConfig, Port as PortKind};
use quorate_runtime::address::reachable;
use quorate_runtime::budget::Weights;
use quorate_runtime::catalog::Descriptor;
use quorate_runtime::chains::{Chain, ChainName, Durability};
use quorate_runtime::config::{ConfigError, NodeConfig};
use quorate_runtime::error::ServeError;
use quorate_runtime::members::Lane;
use quorate_runtime::net::{Port, PortOptions};
use quorate_runtime::service::{
    LocalFuture, NodeService, OpenContext, Running, Start, StartContext,
};
use quorate_runtime::status::NodeStatus;
use quorate_runtime::tls::{ClientCertificate, ClientTls};

use super::adapter::RedisAdapter;
use super::sockets::KEEPALIVE;
use super::status::Published;
use crate::{Config, Status};

/// The chain that holds the keyspace.
pub const CHAIN: ChainName = ChainName { name: "redis", group: GroupId(4), lane: Lane(1) };

/// The fixed facts about the service.
pub const DESCRIPTOR: Descriptor = Descriptor {
    weights: Weights { memory: 34, more_memory: 26, descriptors: 24, disk: 20 },
    ..Descriptor::new::<Status>("redis")
};

/// What the service adds to the admin port.
pub const WEB: Web = Web::new(Page {
    name: "redis",
    title: "Redis",
    html: include_str!("dashboard/redis.html"),
    script: include_str!("dashboard/redis.js"),
});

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
        let mut listeners = Vec::new();
        for (address, port, who) in [
            (config.listen, PortKind::Data, "Redis clients"),
            (config.sentinel_listen, PortKind::Sentinel, "Sentinel clients"),
        ] {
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
            let options = PortOptions {
                tls: tls.clone(),
                keepalive: Some(KEEPALIVE),
                ..PortOptions::default()
            };
            listeners.push((port, socket.with(options).warn_unless(is_guarded)));
        }
        let server = server_config(node, &config)?;
        Ok(Some(Box::new(move |node| start(node, &config, listeners, server))))
    }

    fn check(&self, _: &NodeConfig) -> Result<(), ConfigError> {
        let mistake = match self {
            Self { min_replicas: Some(0), .. } => "`min_replicas` of `[redis]` must be at least 1",
            Self { listen: None, sentinel_listen: Some(_), .. } => {
                "`sentinel_listen` of `[redis]` needs `listen`"
            }
            _ => return Ok(()),
        };
        Err(ConfigError::Invalid(mistake.into()))
    }

    fn resolve(&mut self, directory: &Path) {
        self.tls.iter_mut().for_each(|tls| tls.resolve(directory));
        self.password_file.iter_mut().for_each(|file| *file = directory.join(&file));
    }

    fn tls(&self) -> Option<(&'static str, &ClientTls)> {
        Some(("redis_tls", self.tls.as_ref()?))
    }
}

fn server_config(node: &OpenContext<'_>, config: &Config) -> Result<ServerConfig, ConfigError> {
    static STARTED: LazyLock<Instant> = LazyLock::new(Instant::now);
    let advertise = |address: SocketAddr| match &config.advertise_host {
        Some(host) => format!("{host}:{}", address.port()),
        None => reachable(&address.to_string(), &node.own.member),
    };
    let [client, sentinel] =
        [config.listen, config.sentinel_listen].map(|it| it.map(advertise).unwrap_or_default());
    let needs_certificate = |tls: &ClientTls| tls.client_certificate == ClientCertificate::Need;
    Ok(ServerConfig {
        addresses: Addresses { client, sentinel },
        password: config.read_password()?,
        allows_anonymous: config.allow_anonymous
            || config.tls.as_ref().is_some_and(needs_certificate),
        is_durable: config.durability == Durability::Always,
        process_id: std::process::id(),
        stopwatch_us: || STARTED.elapsed().as_micros() as u64,
        ..ServerConfig::new(NodeId(node.config.node))
    })
}

fn start(
    node: &mut StartContext<'_>,
    config: &Config,
    listeners: Vec<(PortKind, Port)>,
    server: ServerConfig,
) -> Result<Box<dyn Running>, ServeError> {
    let members = node.roster.members.len();
    let replicas_min = config.min_replicas.unwrap_or(members.min(2));
    let published = Published::new(&server.addresses.client, config.durability, replicas_min);
    let for_adapter = published.clone();
    let chain = Chain::start(
        node,
        CHAIN,
        (config.durability, replicas_min),
        move |waker| {
            RedisAdapter::start(
                ServerConfig { replicas_min, ..server },
                listeners,
                for_adapter,
                waker,
            )
        },
        move |has_failed, status| status.services.set(published.read(has_failed)),
    )?;
    Ok(Box::new(RunningRedis(chain)))
}

struct RunningRedis(Chain);

impl Running for RunningRedis {
    fn back_up<'a>(&'a self, status: &'a NodeStatus) -> LocalFuture<'a, io::Result<Option<File>>> {
        Box::pin(self.0.back_up(status))
    }
}
