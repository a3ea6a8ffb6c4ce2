//! The limits that come from the node's configuration. They are checked before memory is taken.
//!
//! | What | Limit |
//! | --- | --- |
//! | a reply | [`Bounds::reply_bytes`] and [`Reply::limit`](crate::Reply::limit) |
//! | the data, before a command that adds to it | `maxmemory`, at most the ceiling |
//! | the data and a command's scratch memory, at any time | 5/4 of the ceiling |
//! | watches and subscriptions | 1/8 of the ceiling |
//!
//! Whether a command changes the state depends only on the replicated state and the bounds. It
//! never depends on `Reply::limit` or on the journal of an undo, which can differ between replicas.

use crate::command::category::{GEO, HASH, HYPERLOGLOG, LIST, SET, SORTED_SET, STREAM};
use crate::error::{Error, Result};
use crate::{Args, Command, Keyspace};

/// The most that a new key with an empty collection is charged, apart from its name.
pub(crate) const KEY_BYTES: usize = 544;

/// How the error begins for a command that would pass the hard stop.
pub(crate) const HARD_STOP: &str = "OOM command not allowed when it would take used memory past";

/// Limits on the commands of one log entry. Every replica must apply an entry with the same
/// bounds. `usize::MAX` means no limit, and is the default.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Bounds {
    /// The maximum size of one command's reply.
    pub reply_bytes: usize,
    /// The ceiling on `maxmemory`.
    pub memory_bytes: usize,
}

impl Default for Bounds {
    fn default() -> Self {
        Self { reply_bytes: usize::MAX, memory_bytes: usize::MAX }
    }
}

impl Bounds {
    pub(crate) fn ceiling(self) -> Option<usize> {
        (self.memory_bytes != usize::MAX).then_some(self.memory_bytes)
    }

    fn hard_stop(self) -> usize {
        self.memory_bytes.saturating_add(self.memory_bytes / 4)
    }
}

/// The memory that a command may still take.
#[derive(Clone, Copy)]
pub(crate) struct Room {
    pub(crate) bytes: usize,
    hard_stop: usize,
}

impl Room {
    pub(crate) const UNLIMITED: Self = Self { bytes: usize::MAX, hard_stop: usize::MAX };

    /// Fails if `bytes` do not fit.
    pub(crate) fn check(self, bytes: usize) -> Result {
        if bytes <= self.bytes { Ok(()) } else { Err(self.refusal()) }
    }

    #[cold]
    pub(crate) fn refusal(self) -> Error {
        let limit = self.hard_stop;
        format!("{HARD_STOP} {limit} bytes (1.25 times maxmemory in [redis])").into()
    }
}

impl Keyspace {
    /// Sets the limits for the commands that follow. They are not part of snapshots.
    pub fn set_bounds(&mut self, bounds: Bounds) {
        self.bounds = bounds;
    }

    /// The limits that were set last.
    pub fn bounds(&self) -> Bounds {
        self.bounds
    }

    /// Whether `count` more watches or subscriptions fit, whose names have `name_bytes` in all. If
    /// they do not, returns the error reply. [`watch`](Self::watch) and
    /// [`subscribe`](Self::subscribe) never refuse, so call this first.
    pub fn check_room_for_listeners(&self, count: usize, name_bytes: usize) -> Result<(), String> {
        let Some(limit) = self.bounds.ceiling().map(|ceiling| ceiling / 8) else { return Ok(()) };
        if self.listener_bytes() + listener_bytes(count, name_bytes) <= limit {
            return Ok(());
        }
        Err(format!(
            "OOM watches and subscriptions would exceed {limit} bytes \
             (1/8 of maxmemory in [redis])"
        ))
    }

    /// Estimates the memory of all watches and subscriptions.
    pub fn listener_bytes(&self) -> usize {
        self.watches.bytes() + self.subscriptions.bytes()
    }

    /// The effective value of `maxmemory`, if there is a limit.
    pub(crate) fn memory_limit(&self) -> Option<usize> {
        match self.settings.policy.bytes_max {
            0 => self.bounds.ceiling(),
            setting => Some(setting.min(self.bounds.memory_bytes)),
        }
    }

    /// The memory that is left before the hard stop.
    pub(crate) fn room(&self) -> Room {
        if self.bounds.ceiling().is_none() {
            return Room::UNLIMITED;
        }
        let hard_stop = self.bounds.hard_stop();
        Room { bytes: hard_stop.saturating_sub(self.used_memory() as usize), hard_stop }
    }

    /// Fails if storing a command's arguments could pass the hard stop. A command that can take
    /// more memory than that checks the [`room`](Self::room) itself.
    pub(crate) fn check_room_for_arguments(&self, command: &Command, args: Args) -> Result {
        if self.bounds.ceiling().is_none() {
            return Ok(());
        }
        let bytes: usize = args.iter().map(|arg| arg.len()).sum();
        self.room().check(KEY_BYTES + bytes + args.len() * argument_overhead(command))
    }
}

/// Estimates the memory of watches or subscriptions. A watch stores its key twice, and can be the
/// only item in a node of two trees.
pub(crate) fn listener_bytes(count: usize, name_bytes: usize) -> usize {
    512 * count + 2 * name_bytes
}

/// The most that the command's type charges for each stored argument, apart from its bytes.
fn argument_overhead(command: &Command) -> usize {
    match command.categories {
        categories if categories & (LIST | STREAM | HYPERLOGLOG) != 0 => 10,
        categories if categories & (HASH | GEO) != 0 => 24,
        categories if categories & SORTED_SET != 0 => 36,
        categories if categories & SET != 0 => 48,
        _ => 64,
    }
}
