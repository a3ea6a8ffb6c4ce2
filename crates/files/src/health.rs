//! What a master knows about chunkservers and replicas, for `quorate fs health`, `fsck` and the dashboard.

use std::time::Duration;

use quorate_contracts::NodeId;

/// The state of the file system's storage.
#[derive(Clone, Debug, Default)]
pub struct Health {
    /// Whether some chunkserver has yet to report its chunks. Repair waits for it.
    pub loading: bool,
    /// The result of the latest pass over all chunks.
    pub census: Census,
    /// The bytes copied since the current repair began.
    pub repaired_bytes: u64,
    /// The estimated time until the repair ends, once it has made progress.
    pub repair_estimate: Option<Duration>,
    /// Every chunkserver, by id.
    pub servers: Vec<ServerHealth>,
}

/// Counts of the chunks that hold data.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Census {
    /// All chunks.
    pub chunks: u64,
    /// Their size, counted once.
    pub bytes: u64,
    /// Chunks with fewer intact replicas on live servers than they should have, including the missing ones.
    pub under_replicated: u64,
    /// Chunks without an intact replica on a live server.
    pub missing: u64,
    /// Chunks with all replicas in one rack, although there are several.
    pub misplaced: u64,
    /// Replicas that are damaged or too short.
    pub damaged: u64,
    /// Replicas that wait for deletion.
    pub surplus: u64,
    /// The bytes to copy until every chunk is fully replicated.
    pub repair_bytes: u64,
}

/// The state of one chunkserver.
#[derive(Clone, Debug)]
pub struct ServerHealth {
    /// Its id.
    pub node: NodeId,
    /// Its rack.
    pub rack: String,
    /// Whether it sends heartbeats.
    pub liveness: Liveness,
    /// Whether its chunks are being moved away. It can leave once `chunks` is 0.
    pub draining: bool,
    /// The number of its replicas.
    pub chunks: u64,
    /// The number of chunks that it is copying.
    pub copying: usize,
    /// Its disks, in the order of its configuration.
    pub disks: Vec<DiskHealth>,
}

/// How recently a chunkserver has sent a heartbeat.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Liveness {
    /// It takes new chunks.
    Live,
    /// It may be restarting, so its chunks are not copied yet.
    Stale,
    /// Its replicas do not count.
    Dead,
}

/// The state of one disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DiskHealth {
    /// The size of the file system.
    pub capacity: u64,
    /// Its available bytes.
    pub free: u64,
    /// The bytes in chunks.
    pub used: u64,
    /// Whether it lacks space for new chunks.
    pub full: bool,
    /// Whether it is out of service after an I/O error.
    pub failed: bool,
}

/// The replicas of one chunk.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Replicas {
    /// How many there should be. This never exceeds the number of chunkservers.
    pub wanted: usize,
    /// The live servers with a complete replica.
    pub intact: Vec<NodeId>,
    /// The live servers with a damaged or short replica.
    pub damaged: Vec<NodeId>,
    /// The silent servers that last reported a replica.
    pub unreachable: Vec<NodeId>,
}

/// A node's totals since it started.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Counters {
    /// Bytes synced to local replicas for writers.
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
