//! The limits that come from the node's configuration. They are checked before memory is allocated.
//!
//! | What | Limit |
//! | --- | --- |
//! | a reply | [`Bounds::reply_bytes`] and [`Reply::limit`](crate::Reply::limit) |
//! | the data, before a command that adds to it | `maxmemory`, at most the ceiling |
//! | the data and a command's scratch memory, at any time | 5/4 of the ceiling |
//! | the data that one command reads, counting repeats | 16 times the ceiling |
//! | watches and subscriptions | 1/8 of the ceiling |
//! | ACL users, cached scripts, function libraries | 1/16 of the ceiling each |
//! | Lua's heap in SCRIPT LOAD and FUNCTION LOAD | 1/4 of the ceiling, between 32 and 256 MiB |
//!
//! The checks are estimates. The last command that is admitted can exceed the hard stop (5/4 of the ceiling)
//! by the size of a HyperLogLog, or by what it costs to convert a compact collection.
//!
//! Whether a command changes the state depends only on the replicated state and the bounds. It
//! never depends on `Reply::limit` or on the journal of an undo, which can differ between replicas.

use crate::command::category::{GEO, HASH, HYPERLOGLOG, LIST, SET, SORTED_SET, STREAM};
use crate::error::{Error, Result};
use crate::glob::steps_per_byte;
use crate::store::Entry;
use crate::view::View;
use crate::{Args, Command, Keyspace};

/// The most that a new key with an empty collection is charged, apart from its name.
pub(crate) const KEY_BYTES: usize = 544;
/// A command may always use this much scratch memory, so that a full keyspace can still be read.
const SCRATCH_BYTES_MIN: usize = 1 << 20;
/// One command may read this many times as much data as the ceiling allows.
const PASSES_MAX: usize = 16;

/// The start of the error for a command that would exceed the hard stop.
pub(crate) const HARD_STOP: &str = "OOM command not allowed when it would take used memory past";
/// Matching is not limited if the patterns, or the text, have at most this many bytes.
pub(crate) const SHORT_MATCH_BYTES: usize = 256;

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

    /// The limit on each of the ACL users, the script cache and the function libraries.
    pub(crate) fn definition_bytes(self) -> usize {
        self.ceiling().map_or(usize::MAX, |ceiling| ceiling / 16)
    }

    /// Fails if the definitions that `what` names would take `bytes` and exceed their limit.
    pub(crate) fn check_definitions(self, what: &str, bytes: usize) -> Result {
        match self.definition_bytes() {
            limit if bytes > limit => {
                Err(format!("OOM {what} would exceed {limit} bytes (1/16 of maxmemory in [redis])")
                    .into())
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn hard_stop(self) -> usize {
        self.memory_bytes.saturating_add(self.memory_bytes / 4)
    }
}

/// The memory that a command may still take.
#[derive(Clone, Copy)]
pub(crate) struct MemoryAllowance {
    pub(crate) bytes: usize,
    hard_stop: usize,
}

impl MemoryAllowance {
    pub(crate) const UNLIMITED: Self = Self { bytes: usize::MAX, hard_stop: usize::MAX };

    /// Fails if `bytes` do not fit.
    pub(crate) fn check(self, bytes: usize) -> Result {
        if bytes <= self.bytes { Ok(()) } else { Err(self.refusal()) }
    }

    /// The room that remains after `bytes` have been taken.
    pub(crate) fn after(self, bytes: usize) -> Result<Self> {
        self.check(bytes).map(|()| Self { bytes: self.bytes - bytes, ..self })
    }

    /// Collects items that take `item_bytes` each, unless they do not fit.
    pub(crate) fn collect<T>(
        self,
        items: impl Iterator<Item = T>,
        item_bytes: usize,
    ) -> Result<Vec<T>> {
        let items = Vec::from_iter(items.take((self.bytes / item_bytes).saturating_add(1)));
        self.check(items.len() * item_bytes).map(|()| items)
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
    pub(crate) fn room(&self) -> MemoryAllowance {
        if self.bounds.ceiling().is_none() {
            return MemoryAllowance::UNLIMITED;
        }
        let hard_stop = self.bounds.hard_stop();
        MemoryAllowance { bytes: hard_stop.saturating_sub(self.used_memory() as usize), hard_stop }
    }

    /// The room for memory that is freed before the command ends.
    pub(crate) fn scratch_room(&self) -> MemoryAllowance {
        let room = self.room();
        MemoryAllowance { bytes: room.bytes.max(SCRATCH_BYTES_MIN), ..room }
    }

    /// Fails if a command would read so many bytes that it must be reading the same data repeatedly.
    pub(crate) fn check_work(&self, bytes: usize) -> Result {
        let limit = self.bounds.memory_bytes.saturating_mul(PASSES_MAX);
        if bytes <= limit {
            return Ok(());
        }
        Err(format!(
            "ERR the command would read more than {limit} bytes, counting repeats \
             ({PASSES_MAX} times maxmemory in [redis])"
        )
        .into())
    }

    /// Fails if a long pattern could take too many steps to match against these texts.
    pub(crate) fn check_matching(
        &self,
        pattern: &[u8],
        texts: impl Iterator<Item: AsRef<[u8]>>,
    ) -> Result {
        match steps_per_byte(pattern) {
            ..=SHORT_MATCH_BYTES => Ok(()),
            steps => self.check_work(steps.saturating_mul(texts.map(|it| it.as_ref().len()).sum())),
        }
    }

    /// Fails if storing a command's arguments could exceed the hard stop. A command that can take more memory
    /// than that checks the [`room`](Self::room) itself.
    pub(crate) fn check_room_for_arguments(&self, command: &Command, args: Args) -> Result {
        if self.bounds.ceiling().is_none() {
            return Ok(());
        }
        self.room().check(argument_bytes(args, argument_overhead(command)))
    }
}

impl View<'_> {
    /// Fails if the command walks through the whole value of each of its keys, and repeats large
    /// keys too often.
    #[inline]
    pub(crate) fn check_repeats(self, command: &Command, args: Args) -> Result {
        if args.len() <= PASSES_MAX || self.keyspace.bounds.ceiling().is_none() {
            return Ok(());
        }
        let walkers =
            ["sunion", "sinter", "sdiff", "zunion", "zinter", "zdiff", "bitop", "debug|digest"];
        let mut bytes = 0;
        if walkers.iter().any(|name| command.name.starts_with(name)) {
            command.for_each_key(args, |key| {
                bytes += self.database().get(key).map_or(0, Entry::memory)
            });
        }
        self.keyspace.check_work(bytes)
    }
}

/// Estimates the memory of watches or subscriptions. A watch stores its key twice, and can be the
/// only item in a node of two trees.
pub(crate) fn listener_bytes(count: usize, name_bytes: usize) -> usize {
    512 * count + 2 * name_bytes
}

/// The most that a new key takes if it stores these arguments, with `overhead` for each.
pub(crate) fn argument_bytes(args: Args, overhead: usize) -> usize {
    KEY_BYTES + args.iter().map(|arg| arg.len() + overhead).sum::<usize>()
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
