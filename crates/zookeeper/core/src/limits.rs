//! The limits that keep one client from exhausting a server.

use crate::command::ErrorCode;

/// A limit. The numbers are stored in the log, as the reason for a refusal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Limit {
    /// The memory of znodes and ACLs, in bytes.
    Data = 0,
    /// The number of sessions in the cluster.
    Sessions = 1,
    /// The number of one session's ephemeral znodes. A long or deep path counts as several.
    Ephemerals = 2,
    /// The estimated time that one request may take, in milliseconds.
    Work = 3,
    /// The memory of a server's watches, in bytes.
    Watches = 4,
    /// The replies that a server's clients have not read yet, in bytes.
    Replies = 5,
}

impl Limit {
    /// All limits, in the order of their numbers.
    pub const ALL: [Self; 6] =
        [Self::Data, Self::Sessions, Self::Ephemerals, Self::Work, Self::Watches, Self::Replies];

    /// The limit's name in reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::Data => "data",
            Self::Sessions => "sessions",
            Self::Ephemerals => "ephemerals_per_session",
            Self::Work => "request_work_ms",
            Self::Watches => "watches",
            Self::Replies => "replies",
        }
    }

    /// The error that a refused client gets.
    pub(crate) fn error(self) -> ErrorCode {
        match self {
            Self::Work | Self::Replies => ErrorCode::Throttled,
            _ => ErrorCode::QuotaExceeded,
        }
    }
}

/// The value of each [`Limit`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// See [`Limit::Data`].
    pub data_bytes: u64,
    /// See [`Limit::Sessions`].
    pub sessions: u64,
    /// See [`Limit::Ephemerals`].
    pub ephemerals_per_session: u64,
    /// See [`Limit::Work`].
    pub work_ms: u64,
    /// See [`Limit::Watches`].
    pub watch_bytes: u64,
    /// See [`Limit::Replies`].
    pub reply_bytes: u64,
}

impl Default for Limits {
    /// The limits for a large host. `work_ms`, and the time to delete `ephemerals_per_session` znodes, are
    /// a fifth of the election timeout.
    fn default() -> Self {
        Self {
            data_bytes: 16 << 30,
            sessions: 1_000_000,
            ephemerals_per_session: 100_000,
            work_ms: 200,
            watch_bytes: 4 << 30,
            reply_bytes: 4 << 30,
        }
    }
}

impl Limits {
    /// The value of one limit.
    pub fn of(&self, limit: Limit) -> u64 {
        match limit {
            Limit::Data => self.data_bytes,
            Limit::Sessions => self.sessions,
            Limit::Ephemerals => self.ephemerals_per_session,
            Limit::Work => self.work_ms,
            Limit::Watches => self.watch_bytes,
            Limit::Replies => self.reply_bytes,
        }
    }

    pub(crate) fn work_ns(&self) -> u64 {
        self.work_ms.saturating_mul(1_000_000)
    }
}

/// How much of a limit is used on one server.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LimitUse {
    /// The limit.
    pub limit: Limit,
    /// The current use. It is 0 for a limit that applies to each session or request separately.
    pub used: u64,
    /// The limit's value.
    pub max: u64,
    /// How many requests this server has refused, and connections it has closed, at this limit.
    pub refusals: u64,
}
