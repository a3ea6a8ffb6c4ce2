//! A server's configuration: identity, timeouts and limits.

use std::time::Duration;

use quorate_contracts::{GroupId, Incarnation, NodeId};

/// Timeouts and intervals. All servers of a group should use the same values.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// The heartbeat interval.
    pub heartbeat: Duration,
    /// The election timeout is drawn from `[election_min, election_max)`. After hearing from a
    /// leader, a voter rejects vote requests until `election_min` has passed. A leader steps down
    /// if it cannot reach a majority for `election_max`.
    pub election_min: Duration,
    /// See `election_min`.
    pub election_max: Duration,
    /// How long a candidate initially waits for votes before retrying. The wait doubles after each failure, up to the
    /// election timeout.
    pub campaign: Duration,
    /// When the connection to the leader closes, the voters campaign one after another, separated
    /// by this delay. Staggering the campaigns avoids split votes.
    pub stagger: Duration,
    /// The timeout after which an unacknowledged snapshot chunk is resent.
    pub snapshot_retry: Duration,
    /// How long a group must be idle before it hibernates, which stops its heartbeats and election
    /// timers. If this is set, the driver must meet the requirements listed in the `hibernate`
    /// module. `None` disables hibernation.
    pub hibernate_after: Option<Duration>,
}

impl Default for Timing {
    /// The paper suggests an election timeout of 150-300 ms, which suits a quiet LAN. The default
    /// here is ten heartbeat intervals, to avoid spurious elections on a busy machine. This rarely
    /// delays failover, because when a process dies, its peers see the connection close within
    /// milliseconds.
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

/// Limits on memory use and message sizes (RAFT-13).
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The maximum size of the entries in one message, in bytes. A single entry may exceed this
    /// limit.
    pub append_bytes: usize,
    /// The maximum number of bytes sent to a lagging server in one step. The limit keeps catch-up
    /// traffic from blocking other work.
    pub feed_bytes: usize,
    /// The maximum number of unacknowledged appends or snapshot chunks per follower.
    pub window_messages: usize,
    /// The maximum number of unacknowledged bytes per follower.
    pub window_bytes: usize,
    /// The maximum total size of the entries kept in memory, in bytes.
    pub memory_bytes: usize,
    /// The maximum total size, in bytes, of the entries that the leader has yet to commit or to
    /// write to its own disk. The leader refuses proposals while this limit is exceeded.
    pub uncommitted_bytes: usize,
    /// The size of a snapshot chunk.
    pub snapshot_piece_bytes: usize,
    /// A snapshot is due once the log has grown by this many bytes or by the last snapshot's size, whichever is larger.
    pub snapshot_log_bytes: u64,
    /// A snapshot is also due once this many entries have been applied since the last one.
    pub snapshot_entries: u64,
    /// The number of entries to keep in the log even though a snapshot covers them. A follower that
    /// is only slightly behind can catch up from these entries and does not need the snapshot.
    pub trailing_entries: u64,
    /// The maximum number of bytes that one step applies from the log or loads from a snapshot. The
    /// limit keeps a step from blocking other work.
    pub apply_bytes: usize,
    /// The time between two slices of a long entry. The simulator raises it, because its steps take
    /// no time.
    pub slice_pause: Duration,
    /// The maximum number of entries that a learner can be behind and still be promoted.
    pub promotion_lag: u64,
    /// The maximum number of local reads that can be waiting for the leader. Further reads are
    /// refused.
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
            slice_pause: Duration::from_nanos(1),
            promotion_lag: 4_096,
            reads: 1 << 16,
        }
    }
}

/// Settings for lease reads (thesis, 6.4.1). While the leader holds a lease, no other leader can be
/// elected, so it can serve reads without a heartbeat round. Leases depend on clocks, so they are
/// off by default. All servers of a group must use the same setting.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Lease {
    /// The maximum clock drift between any two servers, in parts per million. Greater drift can cause stale reads.
    pub drift_ppm: u32,
    /// Makes the lease shorter than the election timeout. A failover waits for the lease, and the
    /// leader needs a heartbeat round whenever it has run out.
    pub length_max: Duration,
}

impl Lease {
    /// A lease that lasts as long as the election timeout allows.
    pub const fn new(drift_ppm: u32) -> Self {
        Self { drift_ppm, length_max: Duration::MAX }
    }

    /// For how long a voter that has heard from a leader refuses to vote for any other server.
    pub fn promise(self, election_min: Duration) -> Duration {
        election_min.min(self.length_max)
    }

    /// The lease duration on the leader's clock, counted from the start of a round that a majority acknowledged. It is
    /// shorter than the voters' promise because a voter's clock may run faster.
    pub fn length(self, election_min: Duration) -> Duration {
        let promise = self.promise(election_min);
        let nanos = promise.as_nanos() * 1_000_000 / (1_000_000 + u128::from(self.drift_ppm));
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }
}

/// A server's identity and settings.
#[derive(Clone, Debug)]
pub struct Config {
    /// The server's id.
    pub node: NodeId,
    /// The server's incarnation, which distinguishes it from other servers that have used the same
    /// id. A server added with an empty disk gets a unique incarnation, which must stay the same
    /// across restarts.
    pub incarnation: Incarnation,
    /// The initial voters. They are ignored if the log or a snapshot contains a membership.
    pub voters: Vec<NodeId>,
    /// The initial learners.
    pub learners: Vec<NodeId>,
    /// Timeouts and intervals.
    pub timing: Timing,
    /// Limits on memory use and message sizes.
    pub limits: Limits,
    /// Enables lease reads, which depend on clocks.
    pub lease: Option<Lease>,
    /// Whether a replica survives a panic of its state machine or service. Tests leave this off, so
    /// that they see every panic.
    pub contains_panics: bool,
}

impl Config {
    /// Creates the default configuration for `node` in a group with the given voters.
    pub fn new(node: NodeId, voters: impl IntoIterator<Item = NodeId>) -> Self {
        Self {
            node,
            incarnation: Incarnation::FOUNDER,
            voters: voters.into_iter().collect(),
            learners: Vec::new(),
            timing: Timing::default(),
            limits: Limits::default(),
            lease: None,
            contains_panics: false,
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

    /// RAFT-21: the lease gets shorter as the allowed clock drift increases.
    #[test]
    fn a_lease_is_shortened_by_the_clock_drift_bound() {
        let length = |ppm| Lease::new(ppm).length(Duration::from_secs(1));
        assert_eq!(length(0), Duration::from_secs(1));
        assert_eq!(length(250_000), Duration::from_millis(800));
        assert!(length(500) < Duration::from_nanos(999_500_250));
        let short = Lease { drift_ppm: 250_000, length_max: Duration::from_millis(20) };
        assert_eq!(short.length(Duration::from_secs(1)), Duration::from_millis(16));
    }
}
