//! What a replica is told once.

use std::time::Duration;

use quorate_contracts::{Incarnation, NodeId};

/// Settings of one replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Config {
    /// This node.
    pub node: NodeId,
    /// Its data directory: with another one it is no member any more.
    pub life: Incarnation,
    /// Whether it wants to belong to the chain. If not, it stays until it is removed, and does not come back.
    pub joins: bool,
    /// What was not answered is asked again after this long.
    pub again: Duration,
    /// A neighbour that answers nothing for so long is proposed to be removed. Shorter than a lease, or it makes no difference.
    pub patience: Duration,
    /// A replica whose disk owes a write for so long leaves, if enough others serve: one slow disk slows the whole chain.
    pub slow_disk: Duration,
    /// Replicas that must serve, or the head takes no writes: with fewer, an acknowledged write would be on fewer disks.
    pub writes_min: usize,
    /// Replicas that must have said that they serve before one leaves because it is slow.
    pub replicas_min: usize,
    /// A replica that was removed waits so long before it joins again.
    pub rejoin: Duration,
    /// A read that could not be answered for so long is refused.
    pub read_patience: Duration,
    /// Most bytes of entries in one message.
    pub append_bytes: usize,
    /// Bytes of entries that are not committed, above which the head takes no more.
    pub in_flight_bytes_max: usize,
    /// A snapshot is due after so many bytes of log, or as many as the state takes if that is more.
    pub snapshot_log_bytes: usize,
    /// Applied entries leave memory once the log there is larger than this.
    pub kept_bytes: usize,
    /// Most bytes of a snapshot in one message or one write.
    pub piece_bytes: usize,
}

impl Config {
    /// For replicas in one data center.
    pub fn new(node: NodeId, life: Incarnation) -> Self {
        Self {
            node,
            life,
            joins: true,
            again: Duration::from_millis(50),
            patience: Duration::from_millis(600),
            slow_disk: Duration::from_millis(500),
            writes_min: 1,
            replicas_min: 2,
            rejoin: Duration::from_secs(2),
            read_patience: Duration::from_secs(5),
            append_bytes: 64 << 10,
            in_flight_bytes_max: 16 << 20,
            snapshot_log_bytes: 16 << 20,
            kept_bytes: 256 << 10,
            piece_bytes: 256 << 10,
        }
    }
}
