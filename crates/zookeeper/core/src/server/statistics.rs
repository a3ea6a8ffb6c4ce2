//! Per-server and per-connection statistics.

use std::fmt;

use quorate_contracts::{Histogram, Term, Time};

use crate::command::Zxid;
use crate::wire::{RequestHeader, opcode};

/// Latencies of requests, in microseconds.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Latencies {
    count: u64,
    sum_us: u64,
    least_us: u64,
    greatest_us: u64,
    last_us: u64,
}

impl Latencies {
    fn add(&mut self, us: u64) {
        self.least_us = if self.count == 0 { us } else { self.least_us.min(us) };
        self.greatest_us = self.greatest_us.max(us);
        self.sum_us += us;
        self.count += 1;
        self.last_us = us;
    }

    pub(super) fn least_ms(&self) -> u64 {
        self.least_us / 1_000
    }

    pub(super) fn mean_ms(&self) -> f64 {
        self.sum_us as f64 / 1_000.0 / self.count.max(1) as f64
    }

    pub(super) fn greatest_ms(&self) -> u64 {
        self.greatest_us / 1_000
    }

    pub(super) fn last_ms(&self) -> u64 {
        self.last_us / 1_000
    }
}

/// The duration of each period in which this server had no leader.
#[derive(Debug, Default)]
pub(super) struct Elections {
    pub(super) durations: Histogram,
    leaderless_since: Option<Time>,
    /// The term of the last known leader.
    term: Term,
}

impl Elections {
    /// Records a leader change. If one leader directly replaces another, as in a leadership transfer, the
    /// duration is zero.
    pub(super) fn observe(&mut self, now: Time, has_leader: bool, term: Term) {
        if !has_leader {
            self.leaderless_since.get_or_insert(now);
        } else if self.leaderless_since.is_some() || term != self.term {
            self.durations.add(now.since(self.leaderless_since.take().unwrap_or(now)));
            self.term = term;
        }
    }
}

/// Statistics about encoded sizes, in bytes. The values are -1 until the first sample is recorded.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sizes {
    pub(super) last: i64,
    pub(super) least: i64,
    pub(super) greatest: i64,
}

impl Default for Sizes {
    fn default() -> Self {
        Self { last: -1, least: -1, greatest: -1 }
    }
}

impl Sizes {
    pub(super) fn add(&mut self, bytes: usize) {
        let bytes = bytes as i64;
        self.least = if self.least < 0 { bytes } else { self.least.min(bytes) };
        self.greatest = self.greatest.max(bytes);
        self.last = bytes;
    }
}

/// Formats the sizes as `last/min/max`.
impl fmt::Display for Sizes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.last, self.least, self.greatest)
    }
}

/// A server's statistics.
#[derive(Clone, Copy, Debug, Default)]
pub struct Statistics {
    /// Packets received from clients.
    pub received: u64,
    /// Packets sent to clients.
    pub sent: u64,
    /// Request latency, from arrival to reply.
    pub answers: Histogram,
    /// Read latency.
    pub(super) reads: Histogram,
    /// Write latency.
    pub(super) writes: Histogram,
    /// The sizes of this server's proposals.
    pub(super) proposals: Sizes,
    /// The sizes of packets sent to clients.
    pub(super) responses: Sizes,
    /// Failed authentication attempts.
    pub(super) auth_failed: u64,
    pub(super) latencies: Latencies,
}

impl Statistics {
    pub(super) fn record_answer(&mut self, now: Time, arrived: Time, opcode: i32) {
        let took = now.since(arrived);
        self.latencies.add(took.as_micros() as u64);
        self.answers.add(took);
        if is_write(opcode) { self.writes.add(took) } else { self.reads.add(took) }
    }
}

/// A connection's statistics.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ConnectionStatistics {
    pub(super) received: u64,
    pub(super) sent: u64,
    /// When the session was attached, in Unix milliseconds.
    pub(super) established_unix_ms: i64,
    pub(super) last: Option<LastRequest>,
    pub(super) latencies: Latencies,
}

/// The last request that was answered.
#[derive(Clone, Copy, Debug)]
pub(super) struct LastRequest {
    pub(super) header: RequestHeader,
    pub(super) zxid: Zxid,
    pub(super) unix_ms: i64,
}

impl ConnectionStatistics {
    pub(super) fn record_answer(&mut self, now: Time, arrived: Time, last: LastRequest) {
        self.latencies.add(now.since(arrived).as_micros() as u64);
        self.last = Some(last);
    }

    /// Resets the counters for the `crst` command.
    pub(super) fn reset(&mut self) {
        *self = Self { established_unix_ms: self.established_unix_ms, ..Self::default() };
    }
}

/// Whether a request goes through the log. This determines whether it counts towards ZooKeeper's
/// `updatelatency` or `readlatency` metric.
fn is_write(opcode: i32) -> bool {
    matches!(
        opcode,
        opcode::CREATE
            | opcode::CREATE2
            | opcode::CREATE_CONTAINER
            | opcode::CREATE_TTL
            | opcode::DELETE
            | opcode::SET_DATA
            | opcode::SET_ACL
            | opcode::SYNC
            | opcode::CHECK
            | opcode::MULTI
            | opcode::RECONFIG
            | opcode::CLOSE_SESSION
    )
}

/// The abbreviation that ZooKeeper's `cons` uses for an operation.
pub(super) fn operation_name(opcode: i32) -> &'static str {
    match opcode {
        opcode::CREATE | opcode::CREATE2 | opcode::CREATE_CONTAINER | opcode::CREATE_TTL => "CREA",
        opcode::DELETE => "DELE",
        opcode::EXISTS => "EXIS",
        opcode::GET_DATA => "GETD",
        opcode::SET_DATA => "SETD",
        opcode::GET_ACL => "GETA",
        opcode::SET_ACL => "SETA",
        opcode::GET_CHILDREN | opcode::GET_CHILDREN2 => "GETC",
        opcode::SYNC => "SYNC",
        opcode::PING => "PING",
        opcode::MULTI => "MULT",
        opcode::SET_WATCHES => "SETW",
        opcode::SET_WATCHES2 => "STW2",
        opcode::ADD_WATCH => "ADDW",
        opcode::CHECK_WATCHES => "CHKW",
        opcode::REMOVE_WATCHES => "REMW",
        opcode::MULTI_READ => "MLTR",
        opcode::GET_EPHEMERALS => "GETE",
        opcode::GET_ALL_CHILDREN_NUMBER => "GETACN",
        opcode::WHO_AM_I => "HOMI",
        _ => "NA",
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn an_election_lasts_from_the_loss_of_a_leader_until_the_next() {
        let mut elections = Elections::default();
        for (ms, has_leader, term, expected) in [
            (0, false, 1, (0, 0)),
            (2, false, 2, (0, 0)),
            (5, true, 2, (1, 5_000)),
            (6, true, 2, (1, 5_000)),
            (7, true, 3, (2, 5_000)),
        ] {
            elections.observe(Time::ZERO + Duration::from_millis(ms), has_leader, Term(term));
            assert_eq!((elections.durations.count(), elections.durations.sum_us()), expected);
        }
    }
}
