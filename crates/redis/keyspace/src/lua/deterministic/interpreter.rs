//! One Lua state with the sandbox installed, and the chunks that it has compiled.

use std::cell::RefCell;
use std::rc::Rc;

use mlua::chunk::ChunkMode;
use mlua::{Function, IntoLuaMulti, Lua, LuaOptions, LuaString, StdLib, Table, Value};

use super::limits::{self, HOOK_INSTRUCTIONS, collect};
use super::{Job, Journal, Registration, order};
use crate::lua::api::{self, Commands};
use crate::lua::native::{Call, Library, RESULTS_MAX};
use crate::lua::run::Run;
use crate::lua::{Failure, Source, convert, failure, install_libraries, strings};
use crate::{Args, Dialect, Reply};

/// The step budget for loading a library. It is not configurable, because a library that has been
/// stored must always remain loadable.
const LOAD_STEPS_MAX: i64 = 5_000_000;

const SANDBOX: &str =
    concat!(include_str!("sandbox.lua"), include_str!("stdlib.lua"), include_str!("entry.lua"));

/// The sandbox's last line, and what precedes it from [`Dialect::Valkey`] on.
const ENTRY_POINTS: &str = "return environment, run, register";
const VALKEY_NAME: &str = "loading_globals.server = loading_globals.redis ";

pub(super) struct Interpreter {
    pub(super) dialect: Dialect,
    run: Rc<Run>,
    scripts: Chunks,
    libraries: Chunks,
    /// This field and the next two hold the values returned by `entry.lua`.
    environment: Table,
    run_entry: Function,
    register_entry: Function,
    /// The size of the heap after the last collection.
    live_bytes: usize,
    lua: Lua,
}

/// Compiled chunks of one kind.
struct Chunks {
    /// The name of these chunks in error messages.
    name: &'static str,
    by_sha: Table,
}

impl Interpreter {
    pub(super) fn new(dialect: Dialect, is_shared: bool, bytes_max: usize) -> mlua::Result<Self> {
        let lua = Lua::new_with(StdLib::TABLE | StdLib::STRING | StdLib::MATH, LuaOptions::new())?;
        let run = Rc::new(Run::new(is_shared));
        install_libraries(&lua, &run, install_support)?;
        let sandbox = match dialect >= Dialect::Valkey {
            true => &SANDBOX.replace(ENTRY_POINTS, &[VALKEY_NAME, ENTRY_POINTS].concat()),
            false => SANDBOX,
        };
        let (environment, run_entry, register_entry) =
            lua.load(sandbox).set_name("=sandbox").call(())?;
        let scripts = Chunks { name: "@user_script", by_sha: lua.create_table()? };
        let libraries = Chunks { name: "@user_function", by_sha: lua.create_table()? };
        limits::enforce(&lua, Rc::clone(&run), bytes_max)?;
        let live_bytes = lua.used_memory();
        Ok(Self {
            dialect,
            run,
            scripts,
            libraries,
            environment,
            run_entry,
            register_entry,
            live_bytes,
            lua,
        })
    }

    pub(super) fn set_deadline(&self, deadline: Option<crate::lua::Deadline>) {
        self.run.deadline.set(deadline);
    }

    pub(super) fn check(&self, source: Source) -> Result<(), Failure> {
        self.compile(&self.scripts, source)?;
        Ok(())
    }

    /// The registrations are copied out of the heap, and may take `bytes_left` there.
    pub(super) fn register(
        &self,
        source: Source,
        mut bytes_left: usize,
    ) -> Result<Vec<Registration>, Failure> {
        self.run.reset(0, LOAD_STEPS_MAX);
        let chunk = self.compile(&self.libraries, source)?;
        let functions = self.run.judge(self.enter(&self.register_entry, chunk))?;
        let functions: Table = self.lua.unpack(functions)?;
        let registrations = functions.sequence_values().map(|function| {
            registration(&function?, &mut bytes_left)?.ok_or(Failure::OutputTooLarge)
        });
        registrations.collect()
    }

    pub(super) fn run(
        &self,
        job: &Job,
        journal: &mut Journal,
        reply: &mut Reply,
    ) -> Result<(), Failure> {
        self.run.reset(job.seed, job.steps_max);
        let chunks = if job.function.is_some() { &self.libraries } else { &self.scripts };
        let chunk = self.compile(chunks, job.source)?;
        let keys = self.array(job.keys)?;
        let arguments = self.array(job.arguments)?;
        let journal = &RefCell::new(journal);
        let result = self.run.judge(self.lua.scope(|scope| {
            let bind = |name, body: fn(&Call, &mut dyn Commands) -> mlua::Result<Value>| {
                scope.create_function(move |lua, values| {
                    body(&Call::new(lua, &self.run, name, values)?, &mut **journal.borrow_mut())
                })
            };
            let call = bind("call", api::call)?;
            let pcall = bind("pcall", api::pcall)?;
            let check = bind("acl_check_cmd", api::acl_check_cmd)?;
            self.enter(&self.run_entry, (chunk, job.function, keys, arguments, call, pcall, check))
        }))?;
        let call = Call::new(&self.lua, &self.run, "return", Default::default());
        self.run.judge(call.and_then(|call| convert::to_reply(&call, &result, reply, 0)))
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.lua.used_memory()
    }

    /// Collects garbage if the heap has doubled in size since the last collection.
    pub(super) fn collect_garbage(&mut self) -> mlua::Result<()> {
        if self.heap_bytes() > 2 * self.live_bytes {
            collect(&self.lua)?;
            self.live_bytes = self.heap_bytes();
        }
        Ok(())
    }

    fn compile(&self, chunks: &Chunks, source: Source) -> mlua::Result<Function> {
        if let Some(compiled) = chunks.by_sha.raw_get(source.sha)? {
            return Ok(compiled);
        }
        let chunk = self.lua.load(source.code).set_name(chunks.name).set_mode(ChunkMode::Text);
        let compiled = chunk.set_environment(self.environment.clone()).into_function()?;
        chunks.by_sha.raw_set(source.sha, &compiled)?;
        if !self.run.is_shared {
            // Collect the compiler's garbage so that it does not count towards the memory limit. A
            // shared interpreter that had the chunk cached would not have produced this garbage.
            collect(&self.lua)?;
        }
        Ok(compiled)
    }

    fn array(&self, strings: Args) -> mlua::Result<Table> {
        let array = self.lua.create_table_with_capacity(strings.len(), 0)?;
        strings.iter().try_for_each(|text| array.raw_push(self.lua.create_string(text)?))?;
        Ok(array)
    }

    /// Calls an entry point in a new coroutine, so that the stack size and instruction count do not
    /// depend on earlier runs.
    fn enter(&self, entry: &Function, arguments: impl IntoLuaMulti) -> mlua::Result<Value> {
        let (ok, result): (bool, Value) =
            self.lua.create_thread(entry.clone())?.resume(arguments)?;
        failure::conclude(&self.lua, &self.run, ok, result)
    }
}

/// Installs the Rust functions that the sandbox's Lua code needs. Scripts cannot reach this table.
fn install_support(library: &Library) -> mlua::Result<()> {
    let table = &library.table;
    table.raw_set("HOOK_INSTRUCTIONS", HOOK_INSTRUCTIONS)?;
    table.raw_set("RESULTS_MAX", RESULTS_MAX)?;
    library.define("spend", |call| call.run.spend(call.number(0)? as usize))?;
    library.define("spend_bytes", |call| call.run.spend_bytes(call.number(0)? as usize))?;
    library.define("metatable", |call| Ok(call.table(0)?.metatable()))?;
    library.define("search", strings::search)?;
    library.define("pairs", |call| order::keys(call, call.table(0)?))?;
    library.define("next", |call| match call.given(1) {
        Some(Value::Table(known)) => order::refresh(call, call.table(0)?, known),
        _ => order::keys(call, call.table(0)?),
    })?;
    failure::install_handlers(library)
}

/// Returns `None` if the registration's strings take more than `bytes_left`.
fn registration(function: &Table, bytes_left: &mut usize) -> mlua::Result<Option<Registration>> {
    let description: Option<LuaString> = function.raw_get("description")?;
    let name: LuaString = function.raw_get("name")?;
    let flags: Table = function.raw_get("flags")?;
    let mut bytes =
        name.as_bytes().len() + description.as_ref().map_or(0, |it| it.as_bytes().len());
    for flag in flags.sequence_values::<LuaString>() {
        bytes += flag?.as_bytes().len();
    }
    let Some(left) = bytes_left.checked_sub(bytes) else { return Ok(None) };
    *bytes_left = left;
    Ok(Some(Registration {
        name: name.to_string_lossy(),
        description: description.map(|text| text.as_bytes().to_vec()),
        flags: function.raw_get("flags")?,
    }))
}
