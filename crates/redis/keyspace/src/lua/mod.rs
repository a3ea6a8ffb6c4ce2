//! Lua 5.1 for scripts and functions.
//!
//! There are two executors. `sliced/` runs a script once, on one replica, and can pause and stop
//! it. `deterministic/` gives the same result on every replica. It loads what SCRIPT LOAD and
//! FUNCTION LOAD are given, and replays the scripts in old logs. The other modules are the native
//! libraries, which both use. **A change to what a library returns, allocates or spends changes how
//! old logs replay**, unless it depends on `Run::slices`.
//!
//! The interpreter is written in C, and `build/patches.rs` lists our changes to it. Deny
//! `@scripting` to users that you do not trust.

mod api;
mod bit;
mod convert;
pub(crate) mod deterministic;
mod failure;
mod json;
mod math;
mod msgpack;
mod native;
mod pattern;
mod run;
pub(crate) mod sliced;
mod strings;
mod structs;
mod tables;

use std::rc::Rc;

use mlua::{Lua, Table};

pub(crate) use api::{Words, sha1_hex};
pub(crate) use failure::Failure;
use native::Library;
pub(crate) use run::Deadline;
use run::Run;

/// The text of a script or of a function library.
#[derive(Clone, Copy)]
pub(crate) struct Source<'a> {
    /// The key under which the compiled form of `code` is cached.
    pub sha: &'a str,
    pub code: &'a [u8],
}

type Install = fn(&Library) -> mlua::Result<()>;

/// Adds the native libraries to Lua's globals. `support` fills the table `native` with the
/// functions that the executor's own Lua code needs, which scripts cannot reach.
fn install_libraries(lua: &Lua, run: &Rc<Run>, support: Install) -> mlua::Result<()> {
    let libraries: [(&str, Install); 8] = [
        ("bit", bit::install),
        ("cjson", json::install),
        ("cmsgpack", msgpack::install),
        ("math", math::install),
        ("native", support),
        ("redis", api::install),
        ("string", strings::install),
        ("struct", structs::install),
    ];
    for (name, install) in libraries {
        let table =
            lua.globals().raw_get::<Option<Table>>(name)?.map_or_else(|| lua.create_table(), Ok)?;
        lua.globals().raw_set(name, &table)?;
        install(&Library { lua, run, table })?;
    }
    Ok(())
}
