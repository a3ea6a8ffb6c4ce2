//! Counts a script's instructions, enforces its memory limit and schedules garbage collection while
//! it runs.
//!
//! The shared interpreter never collects garbage during a script, because its heap differs between
//! replicas. If a script needs more memory than the shared interpreter allows, every replica reruns
//! it in a new interpreter. The new heaps are identical, so it is safe to use the heap size to
//! trigger collections and to compute their cost.

use std::cell::Cell;
use std::rc::Rc;

use mlua::{HookTriggers, Lua, Result, VmState};

use crate::Bounds;
use crate::lua::run::{Deadline, Run};

/// Instructions are charged to the step budget in batches of this size.
pub(super) const HOOK_INSTRUCTIONS: u32 = 1000;

/// The heap limit of the interpreter that is reused across scripts.
pub(in crate::lua) const SHARED_BYTES_MAX: usize = 16 << 20;

/// The heap limit of a new interpreter, which is also the memory limit of a script.
pub(crate) const SCRIPT_BYTES_MAX: usize = 256 << 20;

/// The heap limit of a new interpreter that only loads code. Every replica loads it, so it must fit
/// into the memory that the entry's bounds allow. It stays well above the shared interpreter's.
pub(crate) fn load_bytes_max(bounds: Bounds) -> usize {
    (bounds.memory_bytes / 4).clamp(2 * SHARED_BYTES_MAX, SCRIPT_BYTES_MAX)
}

/// The heap size that triggers the first collection. It is above the shared interpreter's limit, so
/// only a new interpreter can reach it.
const FIRST_COLLECTION_BYTES: usize = SHARED_BYTES_MAX + (4 << 20);

pub(super) fn enforce(lua: &Lua, run: Rc<Run>, bytes_max: usize) -> Result<()> {
    collect(lua)?;
    lua.set_memory_limit(bytes_max)?;
    let threshold = Cell::new(FIRST_COLLECTION_BYTES);
    let triggers = HookTriggers::new().every_nth_instruction(HOOK_INSTRUCTIONS);
    lua.set_global_hook(triggers, move |lua, _| {
        if lua.used_memory() > threshold.get() {
            run.spend_bytes(lua.used_memory())?;
            collect(lua)?;
            threshold.set(2 * lua.used_memory());
        }
        if run.deadline.get().is_some_and(Deadline::has_passed) {
            run.spend(usize::MAX)?;
        }
        run.spend(HOOK_INSTRUCTIONS as usize).map(|()| VmState::Continue)
    })
}

/// Runs a full garbage collection cycle and leaves the collector stopped. It must not run while
/// Lua parses, because this interpreter lacks the fix of CVE-2025-49844.
pub(super) fn collect(lua: &Lua) -> Result<()> {
    lua.gc_collect()?;
    lua.gc_stop();
    Ok(())
}
