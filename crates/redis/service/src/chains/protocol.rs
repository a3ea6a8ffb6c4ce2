//! The messages between a node and the process of its replica, and between nodes about those
//! processes. A node and its child are the same build, so only [`MemberNotice`] must stay compatible.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use quorate_chain::{Assignment, Durability, Recovery};
use quorate_contracts::{NodeId, wire_format};
use quorate_node::clock::Reading;
use quorate_views::{Change, LeaseRequest, ViewServerRequest, ViewUpdate};

use super::ChainLimits;
use super::certificates::Peers;
use super::marker::Operation;
use quorate_runtime::members::Credentials;

/// A message from the node to its child.
pub(super) enum NodeMessage {
    /// Starts the replica. Only certificates and the time come earlier. The descriptors are the data directory's
    /// lock, the marker's memory and the listeners.
    Start(Box<Start>),
    /// The settings, after [`Start::set_limits`] has changed them.
    Limits(Box<Start>),
    /// Sets or renews certificates. The descriptors are copies of their files.
    Certificates(Peers),
    Update(ViewUpdate),
    /// The node's cluster time. It also comes before `Start`.
    Time(Reading),
    Members(BTreeMap<NodeId, String>),
    /// The descriptors are a connection from this member (see `members::passing` in the runtime).
    Connection(NodeId),
    /// The descriptor is a connection from a gateway.
    Gateway,
    /// The descriptor is a client's socket, from which nothing has been read. It connects from this address.
    Client(String),
    /// Whether the process accepts clients on the ports.
    Accept(bool),
    /// The cluster has reached this level.
    Level(u32),
    MemberIsBusy(NodeId),
    /// A replica's process has died while it executed this operation.
    Fatal(Operation),
    /// Asks for a snapshot with every acknowledged write. The answer has the same number.
    BackUp(u64),
    /// The chain's assignment from the placement table.
    Assign(Option<Assignment>),
    /// An operator orders the replica to restart its chain.
    Recover(Recovery),
    /// The descriptor is a file with the cluster's users, which may exceed a packet.
    Users,
    /// Answer pending requests, leave the chain if enough replicas remain, and exit.
    Stop,
}

wire_format!(enum NodeMessage {
    20 => Gateway, 21 => Accept(accepts), 22 => Users, 23 => Time(reading),
    24 => Limits(start), 25 => Recover(recovery), 26 => Client(address),
    1 => Start(start), 2 => Certificates(peers), 3 => Update(update), 4 => Members(addresses),
    5 => Connection(member), 6 => Level(level), 7 => MemberIsBusy(member), 8 => Fatal(operation),
    9 => BackUp(number), 10 => Stop, 11 => Assign(assignment),
});

/// The settings of a replica's process.
#[derive(Clone)]
pub(super) struct Start {
    pub(super) node_pid: u32,
    pub(super) credentials: Credentials,
    /// The name of the chain and the number of its lane, if it belongs to a named instance.
    pub(super) instance: Option<(String, u8)>,
    pub(super) data_dir: Vec<u8>,
    pub(super) disk_delay_file: Option<Vec<u8>>,
    pub(super) disk_gates: Option<String>,
    pub(super) durability: Durability,
    pub(super) replicas_min: u64,
    pub(super) memory_bytes: u64,
    pub(super) descriptors: u64,
    pub(super) digest_interval_ms: Option<u64>,
    pub(super) snapshot_log_bytes: u64,
    pub(super) segment_bytes: u64,
    pub(super) reserve_bytes: u64,
    pub(super) free_bytes_min: u64,
    pub(super) free_bytes_of_others: u64,
    /// The service's own settings.
    pub(super) service: Vec<u8>,
}

wire_format!(struct Start {
    node_pid, credentials, instance, data_dir, disk_delay_file, disk_gates, durability, replicas_min,
    memory_bytes, descriptors, digest_interval_ms, snapshot_log_bytes, segment_bytes, reserve_bytes,
    free_bytes_min, free_bytes_of_others, service,
});

impl Start {
    /// Returns whether anything has changed.
    pub(super) fn set_limits(&mut self, replicas_min: usize, limits: &ChainLimits) -> bool {
        let new = (replicas_min as u64, limits.memory_bytes, &limits.settings);
        let has_changed = (self.replicas_min, self.memory_bytes, &self.service) != new;
        self.replicas_min = replicas_min as u64;
        self.memory_bytes = limits.memory_bytes;
        self.service.clone_from(&limits.settings);
        has_changed
    }

    pub(super) fn data_dir(&self) -> &Path {
        Path::new(OsStr::from_bytes(&self.data_dir))
    }

    pub(super) fn disk_delay_file(&self) -> Option<&Path> {
        self.disk_delay_file.as_deref().map(|path| Path::new(OsStr::from_bytes(path)))
    }
}

/// A message from the child to its node.
pub(super) enum Report {
    Ask(LeaseRequest),
    Change(Change),
    /// The service's status. The process has no memory limit until its replica has all data.
    Status {
        memory_limit: Option<u64>,
        status: Vec<u8>,
    },
    /// The event loop has been in one round for this long.
    LongRound {
        millis: u64,
        is_working: bool,
    },
    /// The replica has caught up for this [`NodeMessage::BackUp`], and begins its snapshot.
    BackupBegun(u64),
    /// Answers [`NodeMessage::BackUp`], with an error or with the snapshot's descriptor.
    Backup {
        number: u64,
        error: Option<String>,
    },
    /// The process exits for this reason.
    Failed(String),
    /// The process exits because its replica has left for good. The node deletes its files.
    Retired,
    /// The process exits because its replica was placed on this node again after it had begun to leave.
    PlacedAgain,
}

wire_format!(enum Report {
    1 => Ask(ask), 2 => Change(change), 3 => Status { memory_limit, status },
    4 => LongRound { millis, is_working }, 5 => Backup { number, error }, 6 => Failed(reason),
    7 => Retired, 8 => BackupBegun(number), 9 => PlacedAgain,
});

impl Report {
    /// A replica never removes a view.
    pub(super) fn of_request(request: ViewServerRequest) -> Option<Self> {
        match request {
            ViewServerRequest::Ask(ask) => Some(Self::Ask(ask)),
            ViewServerRequest::Change(change) => Some(Self::Change(change)),
            ViewServerRequest::Remove(_) | ViewServerRequest::Retire(_) => None,
        }
    }
}

/// A notice from a node to the others about its replica, sent on the control connection or on a link.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum MemberNotice {
    /// The replica is working on something slow.
    Busy,
    /// The replica's process has died while it executed this operation.
    Fatal(Operation),
    /// A client has arrived, and the chain has no row.
    Used,
    /// A voter passes on this node's `Busy`.
    BusyAt(NodeId),
}

wire_format!(enum MemberNotice { 1 => Busy, 2 => Fatal(operation), 3 => Used, 4 => BusyAt(node) });

#[cfg(test)]
mod tests {
    use quorate_contracts::{WireFormat, hex};

    use super::*;

    #[test]
    fn notices_keep_their_encoding() {
        let fatal = MemberNotice::Fatal(Operation([1, 2, 3, 4]));
        assert_eq!(hex(&MemberNotice::Busy.to_bytes()), "01");
        assert_eq!(hex(&MemberNotice::Used.to_bytes()), "03");
        assert_eq!(hex(&MemberNotice::BusyAt(NodeId(7)).to_bytes()), "040000000000000007");
        assert_eq!(hex(&fatal.to_bytes()), format!("02{:016x}{:016x}{:016x}{:016x}", 1, 2, 3, 4));
        assert_eq!(MemberNotice::from_bytes(&fatal.to_bytes()), Ok(fatal));
    }
}
