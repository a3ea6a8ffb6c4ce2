//! A server's configuration: identity, timeouts and limits.

use std::time::Duration;

use quorate_contracts::{GroupId, Incarnation, NodeId};

/// Timeouts and intervals. All servers of a group should use the same values.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// The heartbeat interval.
    pub heartbeat: Duration,
    /// The election timeout is drawn from `[election_min, election_max)`. A voter refuses candidates for `election_min`
    /// after hearing from a leader. A leader steps down if it cannot reach a majority for `election_max`.
    pub election_min: Duration,
    /// See `election_min`.
    pub election_max: Duration,
    /// How long a candidate initially waits for votes before retrying. The wait doubles after each failure, up to the
    /// election timeout.
    pub campaign: Duration,
    /// The delay between one voter's campaign and the next after the connection to the leader
    /// closes. Staggering the campaigns avoids split votes.
    pub stagger: Duration,
    /// The timeout after which an unacknowledged snapshot chunk is resent.
    pub snapshot_retry: Duration,
    /// The idle time after which a group hibernates, stopping its heartbeats and election timers. The driver must then
    /// meet the requirements listed in `hibernate`. `None` disables hibernation.
    pub hibernate_after: Option<Duration>,
}

impl Default for Timing {
    /// The paper's 150-300 ms suits a quiet LAN. A timeout of ten heartbeats avoids spurious
    /// elections on a busy machine. The longer timeout rarely delays failover, because a closed
    /// connection reveals a dead process within milliseconds.
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(100),
            election_min: Duration::from_millis(1_000),
            election_max: Duration::from_millis(2_000),
            campaign: Duration::from_millis(150),
            stagger: Duration::from_millis(40),
            snapshot_retry: Duration::from_millis(1_000),
            hibernate_after: None,
        }
    }
}

/// Bounds on memory and messages (RAFT-13).
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The maximum size of the entries in one message, in bytes. A single entry may exceed this
    /// limit.
    pub append_bytes: usize,
    /// Maximum bytes sent to a lagging server per step, so that catch-up does not block other work.
    pub feed_bytes: usize,
    /// The maximum number of unacknowledged appends per follower.
    pub window_messages: usize,
    /// The maximum number of unacknowledged bytes per follower.
    pub window_bytes: usize,
    /// The maximum total size of the entries kept in memory, in bytes.
    pub memory_bytes: usize,
    /// The limit, in bytes, on entries that the leader has not yet committed or not yet written to
    /// its own disk. Beyond this limit, it refuses proposals.
    pub uncommitted_bytes: usize,
    /// The size of a snapshot chunk.
    pub snapshot_piece_bytes: usize,
    /// A snapshot is due once the log has grown by this many bytes or by the last snapshot's size, whichever is larger.
    pub snapshot_log_bytes: u64,
    /// A snapshot is also due once this many entries have been applied since the last one.
    pub snapshot_entries: u64,
    /// The number of entries that stay in the log although a snapshot covers them. They let a
    /// slightly lagging follower catch up without the snapshot.
    pub trailing_entries: u64,
    /// The maximum number of bytes that one step applies from the log or loads from a snapshot. The
    /// limit keeps a step from blocking other work.
    pub apply_bytes: usize,
    /// The maximum lag, in entries, at which a learner can be promoted.
    pub promotion_lag: u64,
    /// Maximum number of local reads waiting for the leader. Further reads are refused.
    pub reads: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            append_bytes: 1 << 20,
            feed_bytes: 128 << 10,
            window_messages: 128,
            window_bytes: 8 << 20,
            memory_bytes: 32 << 20,
            uncommitted_bytes: 64 << 20,
            snapshot_piece_bytes: 256 << 10,
            snapshot_log_bytes: 64 << 20,
            snapshot_entries: u64::MAX,
            trailing_entries: 10_000,
            apply_bytes: 64 << 10,
            promotion_lag: 4_096,
            reads: 1 << 16,
        }
    }
}

/// Lease reads (thesis, 6.4.1): the leader serves reads without a heartbeat round while no other leader can have been
/// elected. Leases depend on clocks, so they are off by default. All servers of a group must use the same setting.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Lease {
    /// The maximum clock drift between any two servers, in parts per million. Greater drift can cause stale reads.
    pub drift_ppm: u32,
}

impl Lease {
    /// The lease duration on the leader's clock, counted from the start of a round that a majority acknowledged. It is
    /// shorter than `election_min` because a voter's clock may run faster.
    pub fn length(self, election_min: Duration) -> Duration {
        let nanos = election_min.as_nanos() * 1_000_000 / (1_000_000 + u128::from(self.drift_ppm));
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }
}

/// A server's identity and settings.
#[derive(Clone, Debug)]
pub struct Config {
    /// The server's id.
    pub node: NodeId,
    /// Distinguishes servers that have used the same id. A server added with an empty disk gets a unique incarnation,
    /// which must stay the same across restarts.
    pub life: Incarnation,
    /// The initial voters. A membership in the log or a snapshot takes precedence.
    pub voters: Vec<NodeId>,
    /// The initial learners.
    pub learners: Vec<NodeId>,
    /// Timeouts and intervals.
    pub timing: Timing,
    /// Limits on memory use and message sizes.
    pub limits: Limits,
    /// Enables lease reads, which depend on clocks.
    pub lease: Option<Lease>,
}

impl Config {
    /// Creates the default configuration for `node` in a group with the given voters.
    pub fn new(node: NodeId, voters: impl IntoIterator<Item = NodeId>) -> Self {
        Self {
            node,
            life: Incarnation::FOUNDER,
            voters: voters.into_iter().collect(),
            learners: Vec::new(),
            timing: Timing::default(),
            limits: Limits::default(),
            lease: None,
        }
    }

    /// Adapts the configuration to one of a node's groups. A group that can be added to an existing cluster starts
    /// without members.
    #[must_use]
    pub fn of_group(mut self, group: GroupId) -> Self {
        if !group.begins_with_cluster() {
            self.voters.clear();
            self.learners.clear();
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// RAFT-21: the faster a voter's clock may run, the shorter the lease.
    #[test]
    fn a_lease_is_shorter_than_what_voters_wait() {
        let length = |ppm| Lease { drift_ppm: ppm }.length(Duration::from_secs(1));
        assert_eq!(length(0), Duration::from_secs(1));
        assert_eq!(length(250_000), Duration::from_millis(800));
        assert!(length(500) < Duration::from_nanos(999_500_250));
    }
}
