//! A replica's settings.

use std::time::Duration;

use quorate_contracts::{Incarnation, NodeId};

/// Settings of one replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Config {
    /// This node.
    pub node: NodeId,
    /// Identifies the data directory. A node with a new directory must join again.
    pub incarnation: Incarnation,
    /// Whether this replica tries to join the chain. Setting this to false does not make an
    /// existing member leave.
    pub joins: bool,
    /// The retry interval for unanswered messages.
    pub retry_interval: Duration,
    /// How long this replica waits for an unresponsive successor before proposing to remove it. The
    /// timeout has an effect only if it is shorter than the lease duration.
    pub successor_timeout: Duration,
    /// A replica leaves the chain if a disk write takes this long and enough other replicas are
    /// serving.
    pub slow_disk: Duration,
    /// The speed of the slowest link or disk that counts as healthy. The timeouts for both grow by
    /// the time that the entries in flight need at this speed. A slower link is judged by its
    /// progress.
    pub bytes_per_second_min: u64,
    /// The head refuses writes while fewer replicas than this are serving.
    pub writes_min: usize,
    /// How many other replicas must confirm that they are serving before a slow replica leaves.
    pub replicas_min: usize,
    /// The delay before a removed replica joins again.
    pub rejoin: Duration,
    /// How long the replicas postpone compacting their logs after a member has left, so that it
    /// can return without a copy.
    pub absence_max: Duration,
    /// How long a restarted replica waits for the other members before it restores the chain
    /// without them, if an intact member has answered. The wait begins with the replica's first view.
    pub restore_wait: Duration,
    /// Whether entries can be read back from the disk.
    pub stores_log: bool,
    /// If the log is not stored, the tail abandons a join once the entries that it keeps for the
    /// newcomer exceed this size.
    pub join_memory_bytes: usize,
    /// How often the replicas compare their digests while the state changes. With `None`, this replica starts
    /// no comparisons.
    pub digest_interval: Option<Duration>,
    /// How long a read may wait before it is refused.
    pub read_timeout: Duration,
    /// The maximum size of the entries in one message.
    pub append_bytes: usize,
    /// The head refuses writes while the total size of the uncommitted entries exceeds this limit.
    pub in_flight_bytes_max: usize,
    /// The minimum log size that triggers a snapshot. The log must also be at least as large as the
    /// state.
    pub snapshot_log_bytes: usize,
    /// Applied entries are evicted from memory once the in-memory log exceeds this size.
    pub kept_bytes: usize,
    /// The approximate size of a snapshot piece.
    pub piece_bytes: usize,
}

impl Config {
    /// Sets `writes_min`. It also adjusts `replicas_min`, so a slow replica leaves only if that many
    /// others serve, and at least two.
    pub fn set_writes_min(&mut self, count: usize) {
        self.writes_min = count;
        self.replicas_min = count.max(2);
    }

    /// How long a healthy link or disk may need for this many bytes.
    pub(crate) fn transfer_time(&self, bytes: usize) -> Duration {
        Duration::from_millis(bytes as u64 * 1_000 / self.bytes_per_second_min)
    }

    /// Returns default settings that suit replicas within a single data center.
    pub fn new(node: NodeId, incarnation: Incarnation) -> Self {
        Self {
            node,
            incarnation,
            joins: true,
            retry_interval: Duration::from_millis(50),
            successor_timeout: Duration::from_millis(600),
            slow_disk: Duration::from_millis(500),
            bytes_per_second_min: 8 << 20,
            writes_min: 1,
            replicas_min: 2,
            rejoin: Duration::from_secs(2),
            absence_max: Duration::from_secs(60),
            restore_wait: Duration::from_secs(10),
            stores_log: true,
            join_memory_bytes: 256 << 20,
            digest_interval: None,
            read_timeout: Duration::from_secs(5),
            append_bytes: 64 << 10,
            in_flight_bytes_max: 16 << 20,
            snapshot_log_bytes: 16 << 20,
            kept_bytes: 256 << 10,
            piece_bytes: 256 << 10,
        }
    }
}
