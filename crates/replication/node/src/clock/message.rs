//! The heartbeats that carry the time.

use quorate_contracts::wire_format;

/// A message between timekeepers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Message {
    /// Asks a voter for its clocks. The answer repeats both fields.
    Ask {
        /// Identifies the process that asks.
        run: u64,
        /// The monotonic clock of that process.
        asked_ns: u64,
    },
    /// A voter's clocks.
    Answer(Answer),
}

/// A voter's clock readings, in Unix microseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Answer {
    pub(crate) run: u64,
    pub(crate) asked_ns: u64,
    pub(crate) wall_us: i64,
    /// The voter's cluster time, unless it is provisional.
    pub(crate) time_us: Option<i64>,
    /// The voter's cluster time without any jump that is not confirmed.
    pub(crate) trusted_us: Option<i64>,
}

wire_format!(enum Message { 1 => Ask { run, asked_ns }, 2 => Answer(answer) });
wire_format!(struct Answer { run, asked_ns, wall_us, time_us, trusted_us });
