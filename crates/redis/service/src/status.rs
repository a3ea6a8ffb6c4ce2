//! The `redis` section of `/status`, and the Redis metrics. The metrics have the same names as in
//! the standard Redis exporter.

use std::sync::{Arc, Mutex};

use quorate_chain::Replica;
use quorate_contracts::Time;
use quorate_redis::{Counters, Server};
use quorate_runtime::chains::Durability;
use quorate_runtime::status::{DigestStatus, Metrics, ServiceStatus};
use quorate_runtime::sync::lock;
use serde::{Deserialize, Serialize};

/// The state of a node's chain replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// The service is disabled because `listen` is not configured.
    #[default]
    Off,
    /// No client has connected to any node yet.
    Unused,
    /// The replica is waiting to be added to the chain, or is copying the state.
    Joining,
    /// The replica is in the chain, but cannot renew its lease.
    NoLease,
    /// The replica serves reads and accepts writes.
    Serving,
    /// The replica's thread has exited. The reason is in the node's log.
    Failed,
}

/// The status of this node's replica. It is at most 250 ms out of date.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// The replica's current state.
    pub state: State,
    /// The address that clients connect to.
    pub address: String,
    /// The configured durability.
    pub durability: Durability,
    /// The minimum number of replicas required for a write.
    pub min_replicas: usize,
    /// The epoch of the replica's current view.
    pub epoch: u64,
    /// The index of the last entry that the replica has applied.
    pub applied: u64,
    /// The number of entries on this replica that are not yet known to be committed.
    pub in_flight: u64,
    /// How many times the replica has asked the tail which entries are committed.
    pub version_queries: u64,
    /// What the comparisons with the other replicas have found.
    pub digests: DigestStatus,
    /// The total number of keys in all databases.
    pub keys: usize,
    /// The memory that counts against `maxmemory`.
    pub memory_bytes: u64,
    /// The number of clients connected to this node.
    pub connections: usize,
    /// The number of commands from this node's clients.
    pub commands: u64,
    #[serde(skip)]
    details: Details,
}

/// Statistics that appear only in the metrics.
#[derive(Clone, Debug, Default)]
struct Details {
    counters: Counters,
    uptime_s: u64,
    memory_max_bytes: u64,
    hits: u64,
    misses: u64,
    expired: u64,
    evicted: u64,
    /// For each database: its index, the number of keys, and the number of keys that have an expiry
    /// time.
    databases: Vec<(usize, usize, usize)>,
    /// For each command: its name, the number of calls, and the total time in microseconds.
    calls: Vec<(&'static str, u64, u64)>,
}

/// The status, shared by the replica's thread and the control thread.
#[derive(Clone)]
pub(super) struct Published(Arc<Mutex<Status>>);

impl Published {
    pub(super) fn new(address: &str, durability: Durability, min_replicas: usize) -> Self {
        let status = Status {
            state: State::Unused,
            address: address.into(),
            durability,
            min_replicas,
            ..Status::default()
        };
        Self(Arc::new(Mutex::new(status)))
    }

    pub(super) fn read(&self, has_failed: bool) -> Status {
        let status = lock(&self.0).clone();
        if has_failed { Status { state: State::Failed, ..status } } else { status }
    }

    pub(super) fn update(&self, now: Time, replica: &Replica<Server>) {
        let (chain, keyspace) = (replica.status(), replica.machine().keyspace());
        let (stats, counters) = (keyspace.stats(), replica.service().counters());
        let status = Status {
            state: match chain.serving {
                true if now < chain.lease_until => State::Serving,
                true => State::NoLease,
                false => State::Joining,
            },
            epoch: chain.epoch.0,
            applied: chain.applied.index.0,
            in_flight: chain.last.index.distance_from(chain.applied.index),
            version_queries: chain.version_queries,
            digests: replica.findings().into(),
            keys: stats.databases.iter().map(|(_, keys, _)| keys).sum(),
            memory_bytes: stats.used_memory,
            connections: counters.connected_clients,
            commands: counters.commands,
            details: Details {
                counters,
                uptime_s: now.since(Time::ZERO).as_secs(),
                memory_max_bytes: keyspace
                    .setting("maxmemory")
                    .and_then(|it| it.parse().ok())
                    .unwrap_or(0),
                hits: stats.hits,
                misses: stats.misses,
                expired: stats.expired_keys,
                evicted: stats.evicted_keys,
                databases: stats.databases,
                calls: replica.service().calls().collect(),
            },
            ..self.read(false)
        };
        *lock(&self.0) = status;
    }
}

impl Details {
    fn add_labelled_metrics(&self, metrics: &mut Metrics) {
        let mut family = |name, help, (kind, label), rows: Vec<(String, f64)>| {
            if !rows.is_empty() {
                metrics.head(name, help, kind);
            }
            rows.iter().for_each(|(of, value)| metrics.labelled(name, (label, of), value));
        };
        let databases = || self.databases.iter();
        let keys = databases().map(|(db, keys, _)| (format!("db{db}"), *keys as f64));
        family("redis_db_keys", "Keys by database.", ("gauge", "db"), keys.collect());
        let keys = databases().map(|(db, _, expiring)| (format!("db{db}"), *expiring as f64));
        family("redis_db_keys_expiring", "Keys with a deadline.", ("gauge", "db"), keys.collect());
        let calls = self.calls.iter().map(|(name, calls, _)| (name.to_string(), *calls as f64));
        family("redis_commands_total", "Calls by command.", ("counter", "cmd"), calls.collect());
        let seconds = self.calls.iter().map(|(name, _, us)| (name.to_string(), *us as f64 / 1e6));
        let name = "redis_commands_duration_seconds_total";
        family(name, "Time by command.", ("counter", "cmd"), seconds.collect());
    }
}

impl ServiceStatus for Status {
    fn to_json(&self) -> serde_json::Value {
        serde_json::json!({ "redis": self })
    }

    fn digests(&self) -> Option<(&str, &DigestStatus)> {
        (self.state != State::Off).then_some(("redis", &self.digests))
    }

    fn add_metrics(&self, metrics: &mut Metrics) {
        if self.state == State::Off {
            return;
        }
        let (details, counters) = (&self.details, self.details.counters);
        let is_up = matches!(self.state, State::Serving | State::Unused);
        for (name, help, value) in [
            ("redis_up", "Whether this node serves Redis clients.", is_up.into()),
            ("redis_uptime_in_seconds", "Age of the replica.", details.uptime_s),
            ("redis_connected_clients", "Open connections.", self.connections as u64),
            ("redis_blocked_clients", "Clients in BLPOP etc.", counters.blocked_clients as u64),
            ("redis_memory_used_bytes", "Memory of keys and values.", self.memory_bytes),
            ("redis_memory_max_bytes", "The setting maxmemory.", details.memory_max_bytes),
            ("redis_slowlog_length", "Entries in the slow log.", counters.slow_log_len as u64),
            ("quorate_chain_epoch", "The epoch of the chain's view.", self.epoch),
            ("quorate_chain_entries_in_flight", "Uncommitted entries.", self.in_flight),
        ] {
            metrics.gauge(name, help, value);
        }
        for (name, help, value) in [
            ("redis_commands_processed_total", "Commands of this node's clients.", self.commands),
            ("redis_connections_received_total", "Connections.", counters.connections_received),
            ("redis_rejected_connections_total", "Over maxclients.", counters.connections_rejected),
            ("redis_net_input_bytes_total", "Bytes from clients.", counters.input_bytes),
            ("redis_net_output_bytes_total", "Bytes to clients.", counters.output_bytes),
            ("redis_keyspace_hits_total", "Reads that found their key.", details.hits),
            ("redis_keyspace_misses_total", "Reads that found no key.", details.misses),
            ("redis_expired_keys_total", "Keys deleted at their deadline.", details.expired),
            ("redis_evicted_keys_total", "Keys evicted for maxmemory.", details.evicted),
            ("quorate_chain_version_queries_total", "Queries to the tail.", self.version_queries),
        ] {
            metrics.counter(name, help, value);
        }
        details.add_labelled_metrics(metrics);
    }
}
