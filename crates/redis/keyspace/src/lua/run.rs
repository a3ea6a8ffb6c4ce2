//! The state that all native functions share during one run of a script. It includes the step
//! budget and the settings that the script can change.
//!
//! The budget is counted in steps. A step is one Lua instruction, or other work that takes about as long.
//! When the budget is spent, a script of the deterministic executor ends. A sliced script asks
//! whether to pause, and gets a new budget.

use std::cell::Cell;

use mlua::Result;

use super::failure::limit_error;
use super::sliced::Slices;
use super::{Failure, json};
use crate::Protocol;

/// The cost of moving one value between Lua and Rust.
pub(super) const STEPS_PER_VALUE: usize = 16;

const BYTES_PER_STEP: usize = 4;

/// How many steps a sliced script's native functions take before they ask whether to pause.
pub(super) const STEPS_PER_PAUSE: i64 = 4000;

/// How deeply a sliced script may nest values in JSON, MessagePack and its reply.
const DEPTH_MAX: usize = 1000;

#[derive(Default)]
pub(super) struct Run {
    /// `None` in the deterministic executor.
    pub slices: Option<Slices>,
    /// Whether this is an interpreter of the deterministic executor that may have run other scripts.
    pub is_shared: bool,
    steps_left: Cell<i64>,
    /// In a trial run of the deterministic executor, the time at which the budget counts as spent.
    pub deadline: Cell<Option<Deadline>>,
    pub out_of_memory: Cell<bool>,
    /// The error that the script did not catch.
    pub uncaught: Cell<Option<Failure>>,
    pub random: Cell<u64>,
    pub json: Cell<json::Settings>,
    /// The protocol version used for replies to `redis.call`.
    pub protocol: Cell<Protocol>,
}

/// A time on a stopwatch.
#[derive(Clone, Copy)]
pub(crate) struct Deadline {
    pub(crate) stopwatch_us: fn() -> u64,
    pub(crate) at_us: u64,
}

impl Deadline {
    pub(crate) fn has_passed(self) -> bool {
        (self.stopwatch_us)() > self.at_us
    }
}

impl Run {
    pub(super) fn new(is_shared: bool) -> Self {
        Self { is_shared, ..Self::default() }
    }

    pub(super) fn sliced() -> Self {
        Self { slices: Some(Slices::default()), ..Self::default() }
    }

    pub(super) fn reset(&self, seed: u64, steps_max: i64) {
        self.steps_left.set(steps_max);
        self.random.set(seed);
        self.out_of_memory.take();
        self.uncaught.take();
        self.json.set(json::Settings::new(self));
        self.protocol.take();
    }

    /// Deducts `steps` from the budget. Once the script has exceeded a limit, every call fails.
    pub(super) fn spend(&self, steps: usize) -> Result<()> {
        self.steps_left.update(|left| left.saturating_sub_unsigned(steps as u64));
        if self.steps_left.get() < 0 || self.out_of_memory.get() { self.pause() } else { Ok(()) }
    }

    /// Lets the caller pause a sliced script, and renews its budget. Fails if the script must end.
    #[cold]
    pub(super) fn pause(&self) -> Result<()> {
        if self.out_of_memory.get() {
            return Err(limit_error());
        }
        self.slices.as_ref().ok_or_else(limit_error)?.pause()?;
        self.steps_left.set(STEPS_PER_PAUSE);
        Ok(())
    }

    /// Deducts the cost of copying or scanning `bytes` bytes from the budget.
    pub(super) fn spend_bytes(&self, bytes: usize) -> Result<()> {
        self.spend(bytes / BYTES_PER_STEP)
    }

    /// Appends `bytes` to `out` and deducts the cost from the budget.
    pub(super) fn append(&self, out: &mut Vec<u8>, bytes: &[u8]) -> Result<()> {
        self.spend_bytes(bytes.len())?;
        self.check_buffer(out.len() + bytes.len())?;
        out.extend_from_slice(bytes);
        Ok(())
    }

    /// Stops a sliced script if a buffer outside Lua's heap would be too large. In the deterministic
    /// executor, the budget limits such buffers.
    pub(super) fn check_buffer(&self, bytes: usize) -> Result<()> {
        let exceeded = self.slices.as_ref().filter(|it| bytes > it.limits().heap_bytes / 2);
        exceeded.map_or(Ok(()), |slices| Err(slices.stop(Failure::OutOfMemory)))
    }

    /// Stops a sliced script if its reply would be too large.
    pub(super) fn check_reply(&self, bytes: usize) -> Result<()> {
        let exceeded = self.slices.as_ref().filter(|it| bytes > it.limits().effects_bytes);
        exceeded.map_or(Ok(()), |slices| Err(slices.stop(Failure::OutputTooLarge)))
    }

    /// The greatest depth of nested values, which is `fixed` in the deterministic executor.
    pub(super) fn depth_max(&self, fixed: usize) -> usize {
        if self.slices.is_some() { DEPTH_MAX } else { fixed }
    }

    /// The reason why the script must end.
    pub(super) fn exceeded(&self) -> Option<Failure> {
        match &self.slices {
            _ if self.out_of_memory.get() => Some(Failure::OutOfMemory),
            Some(slices) => slices.stopped().cloned(),
            None => (self.steps_left.get() < 0).then_some(Failure::OutOfSteps),
        }
    }

    /// Determines the final result of a run. If the script exceeded a limit, that failure is
    /// reported instead of any errors that it caused.
    pub(super) fn judge<T>(&self, result: Result<T>) -> std::result::Result<T, Failure> {
        match result.map_err(Failure::from) {
            Err(Failure::OutOfMemory) => Err(Failure::OutOfMemory),
            result => self.exceeded().or(self.uncaught.take()).map_or(result, Err),
        }
    }
}
