//! A node's current cluster time, and the uses that its reliability permits.

use std::ops::RangeInclusive;

use quorate_contracts::wire_format;

use crate::clock::{JUMP_MAX, Timeline};

/// Where a node's time comes from, from the weakest source to the strongest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Source {
    /// The time is provisional, and most voters have not answered.
    Alone,
    /// The time is provisional, because the voters disagree.
    Disputed,
    /// The time was agreed earlier, and has advanced with a monotonic clock.
    Carried,
    /// A majority of the voters agree on the time.
    Agreed,
}

wire_format!(enum Source { 1 => Alone, 2 => Disputed, 3 => Carried, 4 => Agreed });

/// A node's cluster time. It is valid in every process on the node's machine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Reading {
    /// Where the time comes from.
    pub source: Source,
    /// The cluster time.
    pub time: Timeline,
    /// The time without any jump that is not confirmed. While the time is provisional, this is the
    /// last stored time, if there is one.
    pub trusted: Option<Timeline>,
}

wire_format!(struct Reading { source, time, trusted });

impl Reading {
    /// Whether the time is a guess (rule 3).
    pub fn is_provisional(&self) -> bool {
        self.source < Source::Carried
    }

    /// The time before a jump that is not confirmed yet, if there was such a jump (rule 4).
    pub fn before_jump(&self) -> Option<Timeline> {
        if self.is_provisional() {
            return None;
        }
        let trusted = self.trusted?;
        (!trusted.is_within(JUMP_MAX, self.time)).then_some(trusted)
    }

    /// Whether a majority agrees on the time, and it has not jumped.
    pub fn is_certain(&self) -> bool {
        self.source == Source::Agreed && self.before_jump().is_none()
    }

    /// The time by which files expire, unless their expiry is paused.
    pub fn file_expiry(&self) -> Option<Timeline> {
        (!self.is_provisional() && self.before_jump().is_none()).then_some(self.time)
    }

    /// The timestamp for a file that is being written. After an unconfirmed jump it is the later of the two
    /// times, because a file that is dated too early would expire too early.
    pub fn file_date(&self) -> Timeline {
        self.before_jump().map_or(self.time, |before| before.max(self.time))
    }

    /// The range of times that may turn out to be correct. Without agreement, the node's own wall clock is
    /// one of them.
    pub fn plausible(&self, wall: Timeline) -> RangeInclusive<Timeline> {
        let trusted = self.trusted.unwrap_or(self.time);
        let wall = if self.source == Source::Agreed { self.time } else { wall };
        self.time.min(trusted).min(wall)..=self.time.max(trusted).max(wall)
    }
}
