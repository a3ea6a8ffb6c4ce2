//! The state that all native functions share during one run of a script. It includes the step
//! budget and the settings that the script can change.
//!
//! The budget is counted in steps. A step is one Lua instruction, or other work that takes about as long.

use std::cell::Cell;

use mlua::{Error, Result};

use super::{Failure, json};
use crate::Protocol;

/// The cost of moving one value between Lua and Rust.
pub(super) const STEPS_PER_VALUE: usize = 16;

const BYTES_PER_STEP: usize = 4;

#[derive(Default)]
pub(super) struct Run {
    /// Whether the interpreter may have run other scripts.
    pub is_shared: bool,
    steps_left: Cell<i64>,
    pub out_of_memory: Cell<bool>,
    /// The error that the script did not catch.
    pub uncaught: Cell<Option<Failure>>,
    pub random: Cell<u64>,
    pub json: Cell<json::Settings>,
    /// The protocol version used for replies to `redis.call`.
    pub protocol: Cell<Protocol>,
}

impl Run {
    pub(super) fn new(is_shared: bool) -> Self {
        Self { is_shared, ..Self::default() }
    }

    pub(super) fn reset(&self, seed: u64, steps_max: i64) {
        self.steps_left.set(steps_max);
        self.random.set(seed);
        self.out_of_memory.take();
        self.uncaught.take();
        self.json.take();
        self.protocol.take();
    }

    /// Deducts `steps` from the budget. Once the script has exceeded a limit, every call fails.
    pub(super) fn spend(&self, steps: usize) -> Result<()> {
        self.steps_left.update(|left| left.saturating_sub_unsigned(steps as u64));
        match self.exceeded() {
            Some(_) => Err(Error::runtime("the script exceeded a limit")),
            None => Ok(()),
        }
    }

    /// Deducts the cost of copying or scanning `bytes` bytes from the budget.
    pub(super) fn spend_bytes(&self, bytes: usize) -> Result<()> {
        self.spend(bytes / BYTES_PER_STEP)
    }

    /// Appends `bytes` to `out` and deducts the cost from the budget. This way, the budget also
    /// limits the size of buffers outside Lua's heap.
    pub(super) fn append(&self, out: &mut Vec<u8>, bytes: &[u8]) -> Result<()> {
        self.spend_bytes(bytes.len())?;
        out.extend_from_slice(bytes);
        Ok(())
    }

    /// The limit that the script has exceeded.
    pub(super) fn exceeded(&self) -> Option<Failure> {
        if self.out_of_memory.get() {
            return Some(Failure::OutOfMemory);
        }
        (self.steps_left.get() < 0).then_some(Failure::OutOfSteps)
    }
}
