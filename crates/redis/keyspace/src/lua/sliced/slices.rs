//! Pauses a running script, keeps it within its limits, and remembers why it was stopped.

use std::cell::{Cell, OnceCell};

use mlua::{Function, Lua, Result};

use crate::ScriptLimits;
use crate::lua::Failure;
use crate::lua::failure::limit_error;

/// Pausing is a call, which fails if the script is at Lua's limit of nested calls. A script that
/// stays there is stopped.
const FAILED_PAUSES_MAX: u8 = 3;

#[derive(Default)]
pub(in crate::lua) struct Slices {
    /// Switches to the caller's stack. Only a scoped Lua function can borrow the handle that does so.
    pub(super) switch: OnceCell<Function>,
    limits: Cell<ScriptLimits>,
    stopped: OnceCell<Failure>,
    failed_pauses: Cell<u8>,
    /// The heap size at which the next full collection is due.
    collection_bytes: Cell<usize>,
    /// The memory of the errors that were caught since the last full collection.
    error_bytes: Cell<usize>,
}

impl Slices {
    pub(super) fn begin(&self, lua: &Lua, limits: ScriptLimits) -> Result<()> {
        self.limits.set(limits);
        self.plan_collection(lua);
        lua.set_memory_limit(limits.heap_bytes.max(1)).map(drop)
    }

    pub(in crate::lua) fn limits(&self) -> ScriptLimits {
        self.limits.get()
    }

    /// Stops the script. If it is stopped more than once, the first reason is kept.
    pub(in crate::lua) fn stop(&self, reason: Failure) -> mlua::Error {
        self.stopped.get_or_init(|| reason);
        limit_error()
    }

    pub(in crate::lua) fn stopped(&self) -> Option<&Failure> {
        self.stopped.get()
    }

    /// Lets the caller pause the script. Fails if the script has been stopped.
    pub(in crate::lua) fn pause(&self) -> Result<()> {
        if let (None, Some(switch)) = (self.stopped(), self.switch.get()) {
            let failed = switch.call::<()>(()).is_err();
            self.failed_pauses.update(|count| if failed { count + 1 } else { 0 });
        }
        if self.stopped().is_some() || self.failed_pauses.get() >= FAILED_PAUSES_MAX {
            return Err(self.stop(Failure::TooDeep));
        }
        Ok(())
    }

    /// Counts the memory of an error, which lies outside the heap and so is unknown to the collector.
    pub(in crate::lua) fn count_error(&self, lua: &Lua, bytes: usize) {
        self.error_bytes.update(|total| total + bytes);
        self.collect_if_due(lua);
    }

    /// Lua lets the heap double between collections, and does not collect when an allocation fails.
    /// This keeps garbage from taking a script to its limit.
    pub(super) fn collect_if_due(&self, lua: &Lua) {
        let is_due = lua.used_memory() > self.collection_bytes.get()
            || self.error_bytes.get() > self.limits().heap_bytes / 8;
        if is_due && lua.gc_collect().is_ok() {
            self.error_bytes.set(0);
            self.plan_collection(lua);
        }
    }

    fn plan_collection(&self, lua: &Lua) {
        let used = lua.used_memory();
        let limit = self.limits().heap_bytes;
        self.collection_bytes.set(used + (limit.saturating_sub(used) / 2).max(limit / 32));
    }
}
