//! A master's view of the chunkservers and replicas, for `quorate fs health`, `fsck` and the
//! dashboard.

use std::time::Duration;

use quorate_contracts::NodeId;

/// The state of the file system's storage.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Health {
    /// Whether any chunkserver has yet to report its chunks. Repair is postponed while this is
    /// true.
    pub loading: bool,
    /// The result of the latest pass over all chunks.
    pub census: Census,
    /// The bytes copied since the current repair began.
    pub repaired_bytes: u64,
    /// The estimated time until the repair finishes, or `None` if it has made no progress yet.
    pub repair_estimate: Option<Duration>,
    /// Every chunkserver, by id.
    pub servers: Vec<ServerHealth>,
}

/// Counts of the chunks that hold data.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Census {
    /// All chunks.
    pub chunks: u64,
    /// The total size of all chunks, not counting replication.
    pub bytes: u64,
    /// Chunks that have too few intact replicas on live servers. This count includes `missing`.
    pub under_replicated: u64,
    /// Chunks without an intact replica on a live server.
    pub missing: u64,
    /// Chunks with all replicas in one rack, although the cluster has several racks.
    pub misplaced: u64,
    /// Replicas that are damaged or too short.
    pub damaged: u64,
    /// Replicas that are awaiting deletion.
    pub surplus: u64,
    /// The number of bytes that must still be copied to replicate every chunk fully.
    pub repair_bytes: u64,
}

/// The state of one chunkserver.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ServerHealth {
    /// The server's id.
    pub node: NodeId,
    /// The server's rack.
    pub rack: String,
    /// Whether the server is sending heartbeats.
    pub liveness: Liveness,
    /// Whether the server's chunks are being moved away. The server can be removed once
    /// `chunks` is 0.
    pub draining: bool,
    /// The number of replicas on the server.
    pub chunks: u64,
    /// The number of chunks that the server is copying.
    pub copying: u64,
    /// The server's disks, in configuration order.
    pub disks: Vec<DiskHealth>,
}

/// How recently a chunkserver has sent a heartbeat.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Liveness {
    /// The server accepts new chunks.
    Live,
    /// The server may only be restarting, so its chunks are not re-replicated yet.
    Stale,
    /// The server is presumed dead, and its replicas are ignored.
    Dead,
}

/// The state of one disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DiskHealth {
    /// The size of the file system.
    pub capacity: u64,
    /// The available space in bytes.
    pub free: u64,
    /// The number of bytes used by chunks.
    pub used: u64,
    /// Whether the disk lacks space for new chunks.
    pub full: bool,
    /// Whether the disk is out of service: it is absent, a write has failed, or a job does not end.
    pub failed: bool,
    /// Whether the disk is avoided, because its jobs take too long.
    pub hangs: bool,
}

/// The replicas of one chunk.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Replicas {
    /// The target number of replicas. This never exceeds the number of chunkservers.
    pub wanted: usize,
    /// The committed length of the chunk.
    pub length: u32,
    /// The live servers with a complete replica.
    pub intact: Vec<NodeId>,
    /// The live servers with a damaged or short replica.
    pub damaged: Vec<NodeId>,
    /// The unresponsive servers that had a replica when they last reported.
    pub unreachable: Vec<NodeId>,
}

/// A node's totals since it started.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Counters {
    /// Bytes of uploaded data synced to local replicas.
    pub written_bytes: u64,
    /// Bytes served from local replicas.
    pub read_bytes: u64,
    /// Bytes copied to this node for repair and rebalancing.
    pub copied_bytes: u64,
    /// Bytes verified by scrubbing.
    pub scrubbed_bytes: u64,
    /// Bytes moved out of sparse chunks.
    pub compacted_bytes: u64,
    /// Local replicas found to be damaged.
    pub damaged_replicas: u64,
    /// Chunks closed early because a replica failed or was slow.
    pub replaced_chains: u64,
}
