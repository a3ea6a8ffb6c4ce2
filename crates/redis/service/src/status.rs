//! The `redis` section of `/status`, and the Redis metrics. The metrics have the same names as in
//! the standard Redis exporter.

use std::cell::{Cell, RefCell};

use crate::chains::{ChainObserver, Durability, ProcessStatus, RowStatus};
use quorate_chain::Replica;
use quorate_contracts::{NodeId, Time};
use quorate_redis::Server;
use quorate_runtime::budget::{Budgets, DemandGauge, Meter, Unit};
use quorate_runtime::cluster::users::UserWatch;
use quorate_runtime::status::{DigestStatus, Metrics, NodeStatus, ServiceStatus};
use serde::{Deserialize, Serialize};

use super::CHAIN;
use super::access::{Activity, Recorder};
use super::instances::{self, InstanceStatus};
use super::limits::ProcessLimits;
use super::refusals::Denied;
use super::replica::Settings;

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
    /// The replica's process has ended, and the node is about to restart it.
    Failed,
    /// The node has no replica, and serves its clients through those of other nodes.
    Gateway,
    /// The replica is placed on another node. It keeps its files until the chain has its length.
    Leaving,
}

/// The id of the last entry in a replica's log.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub struct LastEntry {
    /// The epoch in which the head has written it.
    pub epoch: u64,
    /// Its index.
    pub index: u64,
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
    /// The last entry in its log. Of two replicas, the one with the greater entry has more writes.
    pub last_entry: LastEntry,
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
    /// The eviction policy in force.
    pub policy: String,
    /// Whether it has keys in other databases than 0.
    pub has_other_databases: bool,
    /// The commands of this node's clients that have used several slots in the last hour.
    pub crossing_commands: Vec<String>,
    /// The number of clients connected to this node.
    pub connections: usize,
    /// The number of commands from this node's clients.
    pub commands: u64,
    /// Why writes at this node fail, if they do.
    pub writes_refused: Option<String>,
    /// The replica's process.
    #[serde(flatten)]
    pub process: ProcessStatus,
    /// The chain's length, and the nodes that must run a replica.
    #[serde(flatten)]
    pub row: RowStatus,
    /// This node's replicas of named instances. The other fields are about the default instance.
    pub instances: Vec<InstanceStatus>,
    /// The chains of all named instances in the cluster, so that one that is wholly down is noticed.
    pub instance_chains: Vec<String>,
    #[serde(skip)]
    pub(super) details: Details,
}

impl Status {
    /// Completes the last report of a node's replica, or says why there is none.
    pub(super) fn of_replica(
        last: Option<Self>,
        process: &ProcessStatus,
        row: &RowStatus,
        node: NodeId,
    ) -> Self {
        let is_elsewhere = !row.placed.is_empty() && !row.placed.contains(&node);
        let mut status = last.unwrap_or_else(|| {
            let (state, writes_refused) = match (process.pid, &process.last_end) {
                (Some(_), _) => (State::Joining, Some("the Redis process is starting".into())),
                (None, Some(end)) => {
                    (State::Failed, Some(format!("the Redis process is down: {end}")))
                }
                (None, None) if is_elsewhere => (State::Gateway, None),
                (None, None) if row.placed.is_empty() => (State::Unused, None),
                (None, None) => (State::Joining, Some("the Redis process is starting".into())),
            };
            Self { state, writes_refused, ..Self::default() }
        });
        if is_elsewhere && status.state == State::Joining {
            status.state = State::Leaving;
            status.writes_refused = None;
        }
        Self { row: row.clone(), process: process.clone(), ..status }
    }
}

/// Statistics that appear only in the metrics.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Details {
    /// Whether the replica is a head that serves.
    leads: bool,
    /// The `maxmemory` of `CONFIG SET`.
    lowered_bytes: Option<u64>,
    pub(super) evicts: bool,
    blocked_clients: u64,
    slow_log_len: u64,
    connections_received: u64,
    connections_rejected: u64,
    input_bytes: u64,
    output_bytes: u64,
    buffered_bytes: u64,
    unsent_bytes: u64,
    /// The clients that were disconnected because of unsent output.
    disconnected: u64,
    uptime_s: u64,
    pub(super) memory_max_bytes: u64,
    hits: u64,
    misses: u64,
    expired: u64,
    pub(super) evicted: u64,
    /// For each database: its index, the number of keys, and the number of keys that have an expiry
    /// time.
    databases: Vec<(usize, usize, usize)>,
    /// For each command: its name, the number of calls, and the total time in microseconds.
    calls: Vec<(String, u64, u64)>,
}

/// The report from the replica's process to its node.
#[derive(Serialize, Deserialize)]
pub(super) struct Report(
    Status,
    Details,
    #[serde(default)] Vec<Denied>,
    #[serde(default)] Activity,
);

impl Report {
    pub(super) fn new(
        now: Time,
        replica: &Replica<Server>,
        unsent_bytes: u64,
        disconnected: u64,
    ) -> Self {
        let chain = replica.status();
        let keyspace = replica.machine().keyspace();
        let stats = keyspace.stats();
        let counters = replica.service().counters();
        let status = Status {
            state: match chain.serving {
                true if now < chain.present_until => State::Serving,
                true => State::NoLease,
                false => State::Joining,
            },
            epoch: chain.epoch.0,
            applied: chain.applied.index.0,
            last_entry: LastEntry { epoch: chain.last.term.0, index: chain.last.index.0 },
            in_flight: chain.last.index.distance_from(chain.applied.index),
            version_queries: chain.version_queries,
            digests: replica.findings().into(),
            keys: stats.databases.iter().map(|(_, keys, _)| keys).sum(),
            memory_bytes: stats.used_memory,
            policy: keyspace.setting("maxmemory-policy").unwrap_or_default(),
            has_other_databases: stats.databases.iter().any(|(db, ..)| *db > 0),
            crossing_commands: replica
                .service()
                .crossing_commands(now)
                .map(str::to_uppercase)
                .collect(),
            connections: counters.connected_clients,
            commands: counters.commands,
            writes_refused: replica.service().writes_refused(replica.machine()).map(Into::into),
            ..Status::default()
        };
        let calls = replica.service().calls().map(|(name, count, us)| (name.into(), count, us));
        let details = Details {
            lowered_bytes: keyspace.lowered_memory_limit(),
            evicts: keyspace.may_evict(),
            leads: chain.head && status.state == State::Serving,
            blocked_clients: counters.blocked_clients as u64,
            slow_log_len: counters.slow_log_len as u64,
            connections_received: counters.connections_received,
            connections_rejected: counters.connections_rejected,
            input_bytes: counters.input_bytes,
            output_bytes: counters.output_bytes,
            buffered_bytes: counters.buffered_bytes as u64,
            unsent_bytes,
            disconnected,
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
            calls: calls.collect(),
        };
        Self(status, details, Vec::new(), Activity::default())
    }

    /// Reads a report, and records its denials, logins and load.
    pub(super) fn read(report: &[u8], recorder: &Recorder) -> Option<Status> {
        let Self(status, details, denials, activity) = serde_json::from_slice(report).ok()?;
        denials.iter().for_each(|denied| denied.record(&recorder.grant, recorder.users.refusals()));
        recorder.record(activity);
        Some(Status { details, ..status })
    }

    pub(super) fn with(self, denials: Vec<Denied>, activity: Activity) -> Self {
        Self(self.0, self.1, denials, activity)
    }
}

/// Returns the meters of data, clients, input and output, and sets their limits.
pub(super) fn meters(budgets: &Budgets, limits: &ProcessLimits) -> [Meter; 4] {
    let meter = |name, unit, limit| budgets.meter(CHAIN.name, name, unit, limit);
    [
        meter("data", Unit::Bytes, limits.data_bytes),
        // The process has its own descriptors, so its clients take none of the node's.
        meter("clients", Unit::Count, limits.clients),
        meter("input", Unit::Bytes, limits.input_bytes),
        meter("output", Unit::Bytes, limits.output_bytes),
    ]
}

/// Keeps the process's last report in the node, and feeds the meters.
pub(super) struct Observer {
    address: String,
    durability: Durability,
    min_replicas: Cell<usize>,
    last: RefCell<Option<Status>>,
    data: Meter,
    demand: DemandGauge,
    clients: Meter,
    input: Meter,
    output: Meter,
    /// The refusals of `clients` and `output` in processes that have ended.
    earlier_refusals: Cell<[u64; 2]>,
    recorder: Recorder,
}

impl Observer {
    pub(super) fn new(
        settings: &Settings,
        durability: Durability,
        budgets: &Budgets,
        users: UserWatch,
    ) -> Self {
        let [data, clients, input, output] = meters(budgets, &settings.limits);
        Self {
            address: settings.client_address.clone(),
            durability,
            min_replicas: Cell::default(),
            last: RefCell::default(),
            data,
            demand: budgets.demand(CHAIN.name),
            clients,
            input,
            output,
            earlier_refusals: Cell::default(),
            recorder: Recorder::new(users, CHAIN.name.into()),
        }
    }

    fn feed_meters(&self, status: &Status) {
        let [clients, output] = self.earlier_refusals.get();
        let details = &status.details;
        self.data.set(status.memory_bytes);
        self.demand.set_lowered(details.lowered_bytes);
        self.demand.set(Some(status.memory_bytes).filter(|bytes| *bytes > 0), details.leads);
        self.clients.set(status.connections as u64);
        self.clients.set_refusals(clients + details.connections_rejected);
        self.input.set(details.buffered_bytes);
        self.output.set(details.unsent_bytes);
        self.output.set_refusals(output + details.disconnected);
    }
}

impl ChainObserver for Observer {
    fn receive(&self, report: &[u8]) {
        let Some(status) = Report::read(report, &self.recorder) else { return };
        self.feed_meters(&status);
        self.last.replace(Some(status));
    }

    fn set_replicas_min(&self, count: usize) {
        self.min_replicas.set(count);
    }

    fn reset(&self) {
        self.earlier_refusals.set([&self.clients, &self.output].map(|it| it.status().refusals));
        self.feed_meters(&Status::default());
        self.last.take();
        self.recorder.reset();
    }

    fn report(&self, process: &ProcessStatus, row: &RowStatus, node: &mut NodeStatus) {
        let status = Status::of_replica(self.last.borrow().clone(), process, row, node.id);
        node.services.set(Status {
            address: self.address.clone(),
            durability: self.durability,
            min_replicas: self.min_replicas.get(),
            ..status
        });
    }
}

impl Details {
    fn add_labelled_metrics(&self, metrics: &mut Metrics) {
        let mut family = |name, help, (kind, label), rows: Vec<(String, f64)>| {
            if !rows.is_empty() {
                metrics.head(name, help, kind);
            }
            rows.iter().for_each(|(of, value)| metrics.labelled(name, label, of, value));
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
        (!matches!(self.state, State::Off | State::Gateway)).then_some(("redis", &self.digests))
    }

    fn shortfall(&self) -> Option<String> {
        // Before the chain's first use, no replica serves.
        let lacks_replica = |state, row: &RowStatus| {
            let is_serving = match state {
                State::Serving => Some(true),
                State::Joining | State::NoLease | State::Failed => Some(false),
                _ => None,
            };
            quorate_chain::lacks_replica(is_serving, &row.missing)
        };
        let named = self.instances.iter().find(|it| lacks_replica(it.state, &it.row));
        let named = named
            .map(|it| format!("a replica of the Redis instance {} does not serve", it.instance));
        lacks_replica(self.state, &self.row)
            .then(|| "a Redis replica does not serve".into())
            .or(named)
    }

    /// Why writes fail. Every replica is `Joining` after it starts, so that state is not reported as an
    /// error.
    fn writes_refused(&self) -> Option<&str> {
        if self.state == State::Joining { None } else { self.writes_refused.as_deref() }
    }

    fn add_metrics(&self, metrics: &mut Metrics) {
        if self.state == State::Off {
            return;
        }
        let details = &self.details;
        let missing = self.row.missing.len() as u64;
        let is_up =
            matches!(self.state, State::Serving | State::Unused | State::Gateway | State::Leaving);
        for (name, help, value) in [
            ("redis_up", "Whether this node serves Redis clients.", is_up.into()),
            ("redis_uptime_in_seconds", "Age of the replica.", details.uptime_s),
            ("redis_connected_clients", "Open connections.", self.connections as u64),
            ("redis_blocked_clients", "Clients in BLPOP etc.", details.blocked_clients),
            ("redis_memory_used_bytes", "Memory of keys and values.", self.memory_bytes),
            ("redis_memory_max_bytes", "The setting maxmemory.", details.memory_max_bytes),
            ("redis_slowlog_length", "Entries in the slow log.", details.slow_log_len),
            ("quorate_chain_epoch", "The epoch of the chain's view.", self.epoch),
            ("quorate_chain_replicas_missing", "Placed replicas that do not serve.", missing),
            ("quorate_chain_entries_in_flight", "Uncommitted entries.", self.in_flight),
        ] {
            metrics.gauge(name, help, value);
        }
        for (name, help, value) in [
            ("redis_commands_processed_total", "Commands of this node's clients.", self.commands),
            ("redis_connections_received_total", "Connections.", details.connections_received),
            ("redis_rejected_connections_total", "Over maxclients.", details.connections_rejected),
            ("redis_net_input_bytes_total", "Bytes from clients.", details.input_bytes),
            ("redis_net_output_bytes_total", "Bytes to clients.", details.output_bytes),
            ("redis_keyspace_hits_total", "Reads that found their key.", details.hits),
            ("redis_keyspace_misses_total", "Reads that found no key.", details.misses),
            ("redis_expired_keys_total", "Keys deleted at their deadline.", details.expired),
            ("redis_evicted_keys_total", "Keys evicted for maxmemory.", details.evicted),
            ("quorate_chain_version_queries_total", "Queries to the tail.", self.version_queries),
            ("quorate_redis_restarts_total", "Ends of the Redis process.", self.process.restarts),
        ] {
            metrics.counter(name, help, value);
        }
        details.add_labelled_metrics(metrics);
        instances::add_metrics(&self.instances, metrics);
    }
}
