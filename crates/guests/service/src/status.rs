//! The `guests` section of `/status`, and the guest metrics.

use std::net::SocketAddr;

use quorate_contracts::NodeId;
use quorate_guests::ReplicaRole;
use quorate_runtime::status::{Column, Metrics, ServiceStatus};
use serde::{Deserialize, Serialize};

/// The status of all guests, as seen by one node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// The address that edges outside the cluster connect to, or `None` if the service is disabled.
    pub listen: Option<SocketAddr>,
    /// All guests, sorted by name. A worker lists only those that it hosts.
    pub all: Vec<GuestStatus>,
}

/// The status of a guest, which combines its registry record with the state of its processes on one
/// node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct GuestStatus {
    /// The guest's name.
    pub name: String,
    /// The epoch, which increases whenever the replicas change.
    pub epoch: u64,
    /// The node that runs the primary.
    pub primary: Option<NodeId>,
    /// The node that runs the backup.
    pub backup: Option<NodeId>,
    /// How many times a backup has taken over.
    pub failovers: u64,
    /// How many times all replicas were lost.
    pub restarts: u64,
    /// How many times the guest has continued from a disk.
    pub recoveries: u64,
    /// The durability in effect: `always`, `everysec` or `memory`.
    pub durability: String,
    /// Why the durability is weaker than was asked for.
    pub warning: Option<String>,
    /// What the program is doing: `starting`, `listening`, `restarting`, `upgrading` or `ended`.
    pub phase: Option<String>,
    /// The turn in which the primary observed the phase. It orders reports within an epoch.
    pub observed_turn: u64,
    /// How many times the restart policy has applied.
    pub crashes: u64,
    /// Why the program last ended.
    pub last_exit: Option<String>,
    /// The id of the last finished upgrade.
    pub upgraded: Option<u64>,
    /// Why that upgrade failed.
    pub upgrade_error: Option<String>,
    /// Why there is no backup. Only the primary reports this.
    pub unprotected: Option<String>,
    /// The reason why the guest ended, or `None` if it has not ended.
    pub ended: Option<String>,
    /// The address on which this node accepts the guest's clients.
    pub address: Option<String>,
    /// A recent problem with the guest on this node.
    pub problem: Option<String>,
    /// The process id of this node's replica.
    pub pid: Option<u32>,
    /// The role of this node's replica. It is unknown if no process is running.
    pub role: ReplicaRole,
    /// The number of turns that the replica has run.
    pub turns: u64,
    /// The number of connections that the guest has open.
    pub connections: u64,
    /// How far the backup's execution lags behind the primary's. Only the primary reports this.
    pub lag_us: u64,
    /// The number of output bytes that are waiting for the backup's acknowledgement. Only the
    /// primary reports this.
    pub gate_bytes: u64,
    /// The total size of the log entries sent to backups. Only the primary reports this.
    pub log_bytes: u64,
    /// How long the guest was paused for the last state capture. Only the primary reports this.
    pub pause_us: u64,
}

const METRICS: [Column<GuestStatus, f64>; 11] = [
    ("quorate_guest_replicas", "Replicas in the view: 2 if protected, 0 if ended.", |it| {
        it.primary.iter().chain(&it.backup).count() as f64
    }),
    ("quorate_guest_failovers_total", "Takeovers by a backup.", |it| it.failovers as f64),
    ("quorate_guest_restarts_total", "Losses of all replicas.", |it| it.restarts as f64),
    ("quorate_guest_recoveries_total", "Recoveries from disk.", |it| it.recoveries as f64),
    ("quorate_guest_crashes_total", "Restarts of the program.", |it| it.crashes as f64),
    ("quorate_guest_turns_total", "Turns of this node's replica.", |it| it.turns as f64),
    ("quorate_guest_connections", "Open connections.", |it| it.connections as f64),
    ("quorate_guest_lag_seconds", "Execution lag of the backup.", |it| it.lag_us as f64 / 1e6),
    ("quorate_guest_gate_bytes", "Output that waits for the backup.", |it| it.gate_bytes as f64),
    ("quorate_guest_log_bytes_total", "Entries sent to backups.", |it| it.log_bytes as f64),
    ("quorate_guest_pause_seconds", "Pause of the last capture.", |it| it.pause_us as f64 / 1e6),
];

impl ServiceStatus for Status {
    fn to_json(&self) -> serde_json::Value {
        serde_json::json!({ "guests": self })
    }

    fn shortfall(&self) -> Option<String> {
        let is_exposed = |it: &&GuestStatus| it.ended.is_none() && it.backup.is_none();
        self.all.iter().find(is_exposed).map(|it| format!("the guest {} has no backup", it.name))
    }

    fn add_metrics(&self, metrics: &mut Metrics) {
        if !self.all.is_empty() {
            metrics.table(&METRICS, self.all.iter().map(|it| ([("guest", &it.name)], it)));
        }
    }
}
