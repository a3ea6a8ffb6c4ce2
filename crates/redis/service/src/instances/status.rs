//! The status and the metrics of a node's replicas of named instances.

use std::cell::{Cell, RefCell};

use crate::chains::{ChainObserver, ProcessStatus, RowStatus};
use quorate_chain::{ChainsRole, Instance};
use quorate_runtime::cluster::users::UserWatch;
use quorate_runtime::status::{DigestStatus, Metrics, NodeStatus};
use serde::{Deserialize, Serialize};

use super::grant_name;
use crate::status::Report;
use crate::{LastEntry, State, Status};

/// The status of this node's replica of one shard.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct InstanceStatus {
    /// The instance's name.
    pub instance: String,
    /// The shard's number.
    pub shard: usize,
    /// The name of its chain.
    pub chain: String,
    /// Whether the shard is one of a change, which serves no clients yet or no longer.
    pub standby: bool,
    /// The replica's state.
    pub state: State,
    /// The replicas that a write needs.
    pub min_replicas: usize,
    /// The epoch of the replica's view.
    pub epoch: u64,
    /// The index of the last entry that it has applied.
    pub applied: u64,
    /// The last entry in its log.
    pub last_entry: LastEntry,
    /// The number of its keys.
    pub keys: usize,
    /// The memory that counts against `maxmemory`.
    pub memory_bytes: u64,
    /// The shard's part of `maxmemory`.
    pub maxmemory: u64,
    /// Whether its policy evicts keys at that limit.
    pub evicts: bool,
    /// Whether it has keys in other databases than 0.
    pub has_other_databases: bool,
    /// Without shards: the commands of its clients that have used several slots in the last hour.
    pub crossing_commands: Vec<String>,
    /// The keys that it has evicted.
    pub evicted: u64,
    /// The number of clients that it serves, from all nodes.
    pub connections: usize,
    /// The number of their commands.
    pub commands: u64,
    /// Why writes fail, if they do.
    pub writes_refused: Option<String>,
    /// What the comparisons with the other replicas have found.
    pub digests: DigestStatus,
    /// The replica's process.
    #[serde(flatten)]
    pub process: ProcessStatus,
    /// The chain's length, and the nodes that must run a replica.
    #[serde(flatten)]
    pub row: RowStatus,
}

/// Keeps the last report of a shard's process in the node.
pub(super) struct Observer {
    instance: String,
    shard: usize,
    chain: String,
    is_standby: Cell<bool>,
    min_replicas: Cell<usize>,
    last: RefCell<Option<Status>>,
    recorder: crate::access::Recorder,
}

impl Observer {
    pub(super) fn new(name: &str, instance: &Instance, shard: usize, users: UserWatch) -> Self {
        Self {
            instance: name.into(),
            shard,
            chain: instance.chain(name, shard),
            is_standby: Cell::default(),
            min_replicas: Cell::default(),
            last: RefCell::default(),
            recorder: crate::access::Recorder::new(users, grant_name(name)),
        }
    }
}

impl ChainObserver for Observer {
    fn receive(&self, report: &[u8]) {
        if let Some(status) = Report::read(report, &self.recorder) {
            self.last.replace(Some(status));
        }
    }

    fn set_replicas_min(&self, count: usize) {
        self.min_replicas.set(count);
    }

    fn set_role(&self, role: ChainsRole) {
        self.is_standby.set(role != ChainsRole::Current);
    }

    fn reset(&self) {
        self.last.take();
        self.recorder.reset();
    }

    fn report(&self, process: &ProcessStatus, row: &RowStatus, node: &mut NodeStatus) {
        let mut status = node.services.get::<Status>().clone();
        status.instance_chains.extend((!self.is_standby.get()).then(|| self.chain.clone()));
        if process.pid.is_none() && !row.placed.contains(&node.id) {
            return node.services.set(status);
        }
        let replica = Status::of_replica(self.last.borrow().clone(), process, row, node.id);
        status.instances.push(InstanceStatus {
            instance: self.instance.clone(),
            shard: self.shard,
            chain: self.chain.clone(),
            standby: self.is_standby.get(),
            evicts: replica.details.evicts,
            has_other_databases: replica.has_other_databases,
            crossing_commands: replica.crossing_commands,
            state: replica.state,
            min_replicas: self.min_replicas.get(),
            epoch: replica.epoch,
            applied: replica.applied,
            last_entry: replica.last_entry,
            keys: replica.keys,
            memory_bytes: replica.memory_bytes,
            maxmemory: replica.details.memory_max_bytes,
            evicted: replica.details.evicted,
            connections: replica.connections,
            commands: replica.commands,
            writes_refused: replica.writes_refused,
            digests: replica.digests,
            process: replica.process,
            row: replica.row,
        });
        node.services.set(status);
    }
}

/// A metric's name after `quorate_redis_instance_`, its help, and its value.
type Family = (&'static str, &'static str, fn(&InstanceStatus) -> u64);

const FAMILIES: [Family; 11] = [
    ("up", "Whether the replica serves or moves out.", |it| {
        matches!(it.state, State::Serving | State::Leaving).into()
    }),
    ("writes_refused", "1 while writes fail.", |it| it.writes_refused.is_some().into()),
    ("replicas_missing", "Placed replicas that do not serve.", |it| it.row.missing.len() as u64),
    ("keys", "Keys in all databases.", |it| it.keys as u64),
    ("memory_used_bytes", "Memory of keys and values.", |it| it.memory_bytes),
    ("memory_max_bytes", "The shard's part of maxmemory.", |it| it.maxmemory),
    ("resident_bytes", "Private memory of the process.", |it| it.process.resident_bytes),
    ("connected_clients", "Open connections.", |it| it.connections as u64),
    ("commands_total", "Commands of the replica's clients.", |it| it.commands),
    ("evicted_keys_total", "Keys evicted for maxmemory.", |it| it.evicted),
    ("restarts_total", "Ends of the process.", |it| it.process.restarts),
];

pub(crate) fn add_metrics(replicas: &[InstanceStatus], metrics: &mut Metrics) {
    if replicas.is_empty() {
        return;
    }
    for (name, help, value) in FAMILIES {
        let name = format!("quorate_redis_instance_{name}");
        metrics.head(&name, help, if name.ends_with("_total") { "counter" } else { "gauge" });
        for replica @ InstanceStatus { instance, shard, .. } in
            replicas.iter().filter(|it| !it.standby)
        {
            let labels = [("name", instance.to_string()), ("shard", shard.to_string())];
            metrics.sample(&name, &labels, value(replica));
        }
    }
}
