//! The entry point of the replica's process, and the settings that the node passes to it.

use std::io;
use std::sync::{Arc, LazyLock};
use std::time::Instant;

use crate::chains::{self, Marker, Operation, ReplicaContext};
use quorate_chain::Durability;
use quorate_contracts::NodeId;
use quorate_redis::{
    Addresses, Config as ServerConfig, DEFAULT_INSTANCE, Guards, InstanceConfig, Master,
    Port as PortKind, Position, SentinelAccess, SentinelConfig, Slots,
};
use quorate_runtime::budget::{Meter, Unit};
use quorate_runtime::net::{Admission, Limit, Port, PortOptions};
use quorate_runtime::threads::supervision::install_panic_hook;
use serde::{Deserialize, Serialize};

use super::CHAIN;
use super::adapter::RedisAdapter;
use super::connections::Connections;
use super::limits::ProcessLimits;
use super::process;
use super::sockets::{KEEPALIVE, TOO_MANY_CLIENTS};

/// The ports and their peers, in the order in which the node passes them.
pub(super) const PORTS: [(PortKind, &str); 2] =
    [(PortKind::Data, "Redis clients"), (PortKind::Sentinel, "Sentinel clients")];

/// The settings that the node has read from its configuration.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Settings {
    pub(super) node: NodeId,
    pub(super) instance: InstanceSettings,
    pub(super) client_address: String,
    pub(super) sentinel_address: String,
    pub(super) master_name: Option<String>,
    pub(super) sentinel_password: Option<Vec<u8>>,
    pub(super) is_sentinel_open: bool,
    pub(super) shows_replica_role: bool,
    pub(super) password: Option<Vec<u8>>,
    pub(super) has_users: bool,
    pub(super) is_owner_only: bool,
    pub(super) allows_anonymous: bool,
    pub(super) needs_tls: bool,
    pub(super) needs_certificate: bool,
    pub(super) durability: Durability,
    pub(super) limits: ProcessLimits,
}

/// An [`InstanceConfig`], in the form in which it is sent to the process.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct InstanceSettings {
    pub(super) name: String,
    pub(super) slots: Option<[u16; 2]>,
    pub(super) policy: Option<(u32, String)>,
    pub(super) other_masters: Vec<KnownMaster>,
    pub(super) has_neighbours: bool,
    pub(super) cancelled_attempts: u32,
    pub(super) is_retired: bool,
}

/// A [`Master`], in the form in which it is sent to the process.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct KnownMaster {
    pub(super) name: String,
    pub(super) primary: (NodeId, String),
    pub(super) replicas: Vec<(NodeId, String)>,
}

impl Default for InstanceSettings {
    fn default() -> Self {
        Self {
            name: DEFAULT_INSTANCE.into(),
            slots: None,
            policy: None,
            other_masters: Vec::new(),
            has_neighbours: false,
            cancelled_attempts: 0,
            is_retired: false,
        }
    }
}

impl From<InstanceSettings> for InstanceConfig {
    fn from(settings: InstanceSettings) -> Self {
        let InstanceSettings {
            name,
            slots,
            policy,
            other_masters,
            has_neighbours,
            cancelled_attempts,
            is_retired,
        } = settings;
        let master = |KnownMaster { name, primary, replicas }| Master { name, primary, replicas };
        let slots = slots.map(|[first, last]| Slots { first, last });
        let other_masters = other_masters.into_iter().map(master).collect();
        let needs_router = slots.is_some();
        Self {
            name,
            slots,
            policy,
            other_masters,
            has_neighbours,
            cancelled_attempts,
            is_retired,
            needs_router,
        }
    }
}

impl Settings {
    pub(super) fn guards(&self) -> Guards {
        let Self { needs_tls, allows_anonymous, .. } = *self;
        Guards { needs_tls, needs_password: self.password.is_some(), allows_anonymous }
    }
}

/// Runs the Redis replica of the node that has started this process.
pub fn run_replica() -> io::Result<()> {
    // mlua panics when a script exhausts its memory, and the keyspace turns that into an error.
    install_panic_hook(|file| file.contains("/mlua"));
    chains::run_replica(CHAIN, start)
}

fn start(context: ReplicaContext) -> io::Result<RedisAdapter> {
    let settings: Settings = serde_json::from_slice(&context.settings)?;
    quorate_runtime::net::owner::set_owner_only(settings.is_owner_only);
    let sockets_max = settings.limits.sockets(context.descriptors);
    let sockets = Meter::unlisted("connections", Unit::Descriptors, sockets_max);
    let options = PortOptions {
        tls: context.tls,
        keepalive: Some(KEEPALIVE),
        limit: Some(Limit::metered_waiting(sockets.clone())),
        ..PortOptions::default()
    };
    let mut ports = Vec::new();
    for ((kind, who), listener) in PORTS.into_iter().zip(context.listeners) {
        ports.push((kind, Port::new(listener, who)?.with(options.clone())));
    }
    // A client that the node has accepted can no longer wait in a port's backlog.
    let limit = Some(Limit::metered(sockets, TOO_MANY_CLIENTS));
    let direct = Admission::new(PORTS[0].1, PortOptions { limit, ..options });
    let output_bytes = settings.limits.output_bytes as usize;
    let replicas_min = context.replicas_min;
    let config = ServerConfig { replicas_min, ..server_config(settings, context.marker) };
    Ok(RedisAdapter::new(config, Connections::new(ports, output_bytes, context.waker), direct))
}

fn server_config(settings: Settings, marker: Marker) -> ServerConfig {
    static STARTED: LazyLock<Instant> = LazyLock::new(Instant::now);
    let access = match settings.sentinel_password {
        Some(password) => SentinelAccess::Password(password),
        None if settings.is_sentinel_open => SentinelAccess::Anonymous,
        None => SentinelAccess::AsData,
    };
    let master_name = settings.master_name.unwrap_or(SentinelConfig::default().master_name);
    ServerConfig {
        sentinel: SentinelConfig {
            master_name,
            access,
            shows_replica_role: settings.shows_replica_role,
        },
        instance: settings.instance.into(),
        process_usage: process::usage,
        secret_bytes: process::secret_bytes,
        addresses: Addresses {
            client: settings.client_address,
            sentinel: settings.sentinel_address,
        },
        password: settings.password,
        accounts: settings.has_users.then(Default::default),
        allows_anonymous: settings.allows_anonymous,
        needs_tls: settings.needs_tls,
        needs_certificate: settings.needs_certificate,
        is_durable: settings.durability == Durability::Always,
        is_memory_only: settings.durability == Durability::Memory,
        process_id: std::process::id(),
        stopwatch_us: || STARTED.elapsed().as_micros() as u64,
        limits: settings.limits.of_server(),
        executing: Arc::new(move |position| marker.set(position.map(to_operation))),
        ..ServerConfig::new(settings.node)
    }
}

fn to_operation(Position { node, session, batch, operation }: Position) -> Operation {
    Operation([node, session, batch, operation])
}

pub(super) fn to_position(Operation([node, session, batch, operation]): Operation) -> Position {
    Position { node, session, batch, operation }
}
