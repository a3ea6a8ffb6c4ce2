//! The ZooKeeper section of `/status`.

use quorate_contracts::StateMachine;
use quorate_raft::Replica;
use quorate_runtime::status::{ClientsStatus, ServiceStatus, Stats};
use quorate_zookeeper::server::Server;
use serde::{Deserialize, Serialize};

/// Sessions, znodes and clients. These fields appear at the top level of `/status`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// The clients of this node.
    #[serde(flatten)]
    pub clients: ClientsStatus,
    /// The zxid of the last applied transaction, in hexadecimal.
    pub zxid: String,
    /// The last transaction in the newest snapshot, in hexadecimal.
    pub snapshot_zxid: Option<String>,
    /// The number of sessions in the whole cluster.
    pub sessions: usize,
    /// The number of znodes.
    pub znodes: usize,
    /// The number of ephemeral znodes.
    pub ephemerals: u64,
    /// The total size of all paths and data, in bytes.
    pub data_bytes: u64,
    /// A hash of the state. Nodes with the same applied index have the same hash.
    pub digest: String,
    /// Packets received from clients.
    pub packets_received: u64,
    /// Packets sent to clients.
    pub packets_sent: u64,
    /// Whether the znodes have used up their memory.
    pub data_full: bool,
    /// The subtree into which an import is unfinished.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub importing: Option<String>,
}

impl Status {
    pub(super) fn new(replica: &Replica<Server>) -> Self {
        let tree = replica.machine();
        let service = replica.service();
        let counted = service.statistics();
        let snapshot = replica.raft().snapshot_index();
        Self {
            clients: ClientsStatus {
                serving: replica.status().serving,
                connections: service.connections(),
                watches: service.watches(),
                outstanding: service.outstanding(),
                answers_us: counted.answers.counts().collect(),
                answers_sum_us: counted.answers.sum_us(),
            },
            zxid: format!("0x{:x}", tree.last_zxid().0),
            snapshot_zxid: snapshot.map(|index| format!("0x{:x}", tree.zxid_at(index).0)),
            sessions: tree.sessions().len(),
            znodes: tree.znodes(),
            ephemerals: tree.ephemerals(),
            data_bytes: tree.data_bytes(),
            digest: format!("{:016x}", tree.digest()),
            packets_received: counted.received,
            packets_sent: counted.sent,
            data_full: service.is_full(tree),
            importing: tree.fence().map(str::to_owned),
        }
    }
}

impl ServiceStatus for Status {
    fn to_json(&self) -> serde_json::Value {
        serde_json::json!(self)
    }

    fn clients(&self) -> Option<(&'static str, &ClientsStatus)> {
        Some((crate::DESCRIPTOR.name, &self.clients))
    }

    fn writes_refused(&self) -> Option<&str> {
        self.data_full.then_some(
            "the znodes have used up their memory; delete some, or raise `data_bytes_max` in `[zookeeper]`",
        )
    }

    fn add_stats(&self, stats: &mut Stats) {
        stats.sessions = self.sessions as u64;
    }
}
