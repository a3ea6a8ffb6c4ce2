//! A master's view of the chunkservers and replicas, for `quorate fs health`, `fsck` and the
//! dashboard.

use std::time::Duration;

use quorate_contracts::NodeId;
use quorate_namespace::{ChunkId, Layout};

use crate::layouts::Coding;
use crate::places::StripeMap;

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
    /// Coding, rebalancing and erasure, from level 15 on.
    pub space: Option<SpaceHealth>,
}

/// The status of erasure coding, rebalancing and the erasure of deleted data.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SpaceHealth {
    /// The erasure coding setting in effect.
    pub coding: Coding,
    /// The layout for the replication factor 3, or `None` for copies.
    pub layout: Option<Layout>,
    /// The layout that would be used if all hosts were in one rack.
    pub layout_without_racks: Option<Layout>,
    /// The result of the latest pass over all chunks.
    pub census: CodingCensus,
    /// The reason why the coding backlog is not being processed.
    pub obstacle: Option<Obstacle>,
    /// The estimated time until the coding backlog is empty.
    pub coding_left_ms: Option<u64>,
    /// The bytes that must move to even out the disks.
    pub rebalance_bytes: u64,
    /// The estimated time until rebalancing finishes.
    pub rebalance_left_ms: Option<u64>,
    /// The age of the oldest deleted bytes that share a chunk with live ones.
    pub unerased_ms: Option<u64>,
    /// The first few chunks that still hold deleted bytes after the erasure deadline.
    pub overdue: Vec<ChunkId>,
    /// The servers that have been unreachable for so long that they may hold deleted bytes past the deadline.
    pub absent: Vec<NodeId>,
}

/// Why chunks are not being converted to their target layout.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Obstacle {
    /// The target layout has changed recently. Conversions start after this many milliseconds.
    NewLayout(u64),
    /// A voter is down or lagging, so the old replicas could not be deleted after a conversion.
    Voter,
    /// Too few servers are up and have room, or too many of them share a rack.
    Servers,
    /// The conversions need more space, and the disks are too full for that.
    Full,
}

/// Counts of the sealed chunks that hold data.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CodingCensus {
    /// The chunks that are stripes.
    pub stripes: u64,
    /// The number of chunks that are not in their target layout.
    pub backlog: u64,
    /// The total size of the chunks in the backlog.
    pub backlog_bytes: u64,
    /// The number of chunks in the backlog that will take more space after their conversion.
    pub growing: u64,
    /// The space that converting the rest of the backlog will free. While coding is off, this is the space
    /// that turning it on would free.
    pub savings_bytes: u64,
    /// The total size of the chunks that are too short to be coded.
    pub tiny_bytes: u64,
    /// The number of chunks that rebalancing can move.
    pub movable: u64,
}

/// Counts of the chunks that hold data.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Census {
    /// All chunks.
    pub chunks: u64,
    /// The total size of all chunks, not counting replication.
    pub bytes: u64,
    /// Chunks that tolerate fewer server failures than their replication factor requires. This count includes
    /// `missing`.
    pub under_replicated: u64,
    /// Chunks without an intact replica, or enough intact fragments, on live servers.
    pub missing: u64,
    /// Chunks that would not survive the loss of one rack, although the cluster has several.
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

impl ServerHealth {
    /// The bytes of chunks on the working disks.
    pub fn used(&self) -> u64 {
        self.disks.iter().filter(|disk| !disk.failed).map(|disk| disk.used).sum()
    }

    /// The space that is available for chunks on the working disks.
    pub fn free(&self) -> u64 {
        self.disks.iter().filter(|disk| !disk.failed).map(|disk| disk.free).sum()
    }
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
    /// The space that chunks may still take, in bytes.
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

/// The replicas of one chunk, or the fragments of its stripe.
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
    /// The stripe, if the chunk is best read from one. Each server in `intact` then holds a different
    /// fragment.
    pub stripe: Option<StripeMap>,
}

impl Replicas {
    /// Whether too few servers are intact to read the chunk.
    pub fn is_missing(&self) -> bool {
        self.intact.len() < self.stripe.as_ref().map_or(1, |it| it.stripe.layout.data.into())
    }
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
    /// Bytes of chunks that this node has turned into stripes.
    pub encoded_bytes: u64,
    /// Bytes that this node has computed from other fragments, for readers and repairs.
    pub decoded_bytes: u64,
    /// Bytes verified by scrubbing.
    pub scrubbed_bytes: u64,
    /// Bytes moved out of sparse chunks.
    pub compacted_bytes: u64,
    /// Local replicas found to be damaged.
    pub damaged_replicas: u64,
    /// Chunks closed early because a replica failed or was slow.
    pub replaced_chains: u64,
}
