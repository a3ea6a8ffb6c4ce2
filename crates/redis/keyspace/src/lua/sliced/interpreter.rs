//! One Lua state with the sandbox installed, and the chunks and libraries that it has loaded.
//! Everything here runs on the worker's stack.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::{Arc, Weak};

use mlua::chunk::ChunkMode;
use mlua::{
    Function, HookTriggers, IntoLuaMulti, Lua, LuaOptions, Result, StdLib, Table, Value, VmState,
};

use super::{Answer, Channel, Request, Slices, Task};
use crate::lua::api::{self, Commands};
use crate::lua::native::{Call, Library};
use crate::lua::run::{Run, STEPS_PER_PAUSE, STEPS_PER_VALUE};
use crate::lua::{Failure, Words, convert, failure, install_libraries, strings};
use crate::scripts::Script;
use crate::{Protocol, Reply};

/// How often a script asks whether to pause.
const HOOK_INSTRUCTIONS: u32 = 1000;

/// If a script leaves the heap this much larger, its garbage is collected at once.
const GARBAGE_BYTES_MAX: usize = 4 << 20;

/// The memory of a compiled chunk that does not depend on its text.
const CHUNK_BYTES: usize = 512;

type Outcome<T> = std::result::Result<T, Failure>;

/// Runs tasks until one of them leaves the interpreter unfit for another, and returns its result.
pub(super) fn serve(
    channel: &Channel,
    first: Answer,
    stopwatch_us: fn() -> u64,
    heap_bytes: &Cell<usize>,
) -> Outcome<Vec<u8>> {
    // `build/sandbox.c` takes the place of the library `os`.
    let libraries = StdLib::TABLE | StdLib::STRING | StdLib::MATH | StdLib::OS;
    let lua = &Lua::new_with(libraries, LuaOptions::new())?;
    let run = &Rc::new(Run::sliced());
    let slices = run.slices.as_ref().expect("the run is sliced");
    install_libraries(lua, run, install_support)?;
    let clock = lua.create_function(move |_, ()| Ok(stopwatch_us() as f64 / 1e6))?;
    lua.globals().raw_get::<Table>("native")?.raw_set("clock", clock)?;
    let caller = &RefCell::new(Caller { channel, slices, reply: Vec::new() });
    lua.scope(|scope| {
        let redis: Table = lua.globals().raw_get("redis")?;
        for (name, body) in api::CALLS {
            let function = scope.create_function(move |lua, values| {
                body(&Call::new(lua, run, name, values)?, &mut *caller.borrow_mut())
            });
            redis.raw_set(name, function?)?;
        }
        let switch =
            scope.create_function(|_, ()| ask(channel, slices, Request::Pause).map(drop))?;
        slices.switch.get_or_init(|| switch);
        Ok(Interpreter::new(lua, run, slices, channel)?.serve(first, heap_bytes))
    })?
}

fn install_support(library: &Library) -> Result<()> {
    library.table.raw_set("HOOK_INSTRUCTIONS", HOOK_INSTRUCTIONS)?;
    library.table.raw_set("STEPS_PER_PAUSE", STEPS_PER_PAUSE)?;
    library.define("spend", |call| call.run.spend(call.number(0)? as usize))?;
    library.define("search", strings::search)?;
    failure::install_handlers(library)
}

/// Switches to the caller's stack, unless the script has been stopped.
fn ask(channel: &Channel, slices: &Slices, request: Request) -> Result<Answer> {
    match slices.stopped().map_or_else(|| channel.suspend(request), |_| Answer::Stop) {
        Answer::Stop => Err(slices.stop(Failure::Interrupted)),
        answer => Ok(answer),
    }
}

/// Passes a script's commands to the caller.
struct Caller<'a> {
    channel: &'a Channel,
    slices: &'a Slices,
    reply: Vec<u8>,
}

impl Commands for Caller<'_> {
    fn call(&mut self, words: Words, protocol: Protocol) -> Result<&[u8]> {
        self.release();
        if let Answer::Reply(reply) =
            ask(self.channel, self.slices, Request::Call(words, protocol))?
        {
            self.reply = reply;
        }
        Ok(&self.reply)
    }

    fn release(&mut self) {
        self.reply = Vec::new();
    }

    fn may_call(&mut self, words: Words) -> Result<Option<bool>> {
        match ask(self.channel, self.slices, Request::MayCall(words))? {
            Answer::Allowed(allowed) => Ok(allowed),
            _ => Ok(None),
        }
    }
}

struct Interpreter<'a> {
    lua: &'a Lua,
    run: &'a Run,
    slices: &'a Slices,
    channel: &'a Channel,
    /// This field and the next three hold the values returned by `sandbox.lua`.
    globals: Table,
    load_library: Function,
    run_function: Function,
    run_script: Function,
    /// Compiled scripts by their SHA-1, and an estimate of their memory.
    scripts: Table,
    scripts_bytes: usize,
    /// The callbacks of each library in `loaded`, by its SHA-1.
    libraries: Table,
    /// A library that is deleted and loaded again is a new value, and starts with new variables.
    loaded: BTreeMap<String, Weak<Script>>,
}

impl<'a> Interpreter<'a> {
    fn new(
        lua: &'a Lua,
        run: &'a Rc<Run>,
        slices: &'a Slices,
        channel: &'a Channel,
    ) -> Result<Self> {
        let (globals, load_library, run_function, run_script) =
            lua.load(include_str!("sandbox.lua")).set_name("=sandbox").call(())?;
        let hooked = Rc::clone(run);
        let triggers = HookTriggers::new().every_nth_instruction(HOOK_INSTRUCTIONS);
        lua.set_global_hook(triggers, move |lua, _| {
            hooked.slices.iter().for_each(|slices| slices.collect_if_due(lua));
            hooked.pause().map(|()| VmState::Continue)
        })?;
        Ok(Self {
            lua,
            run,
            slices,
            channel,
            globals,
            load_library,
            run_function,
            run_script,
            scripts: lua.create_table()?,
            scripts_bytes: 0,
            libraries: lua.create_table()?,
            loaded: BTreeMap::new(),
        })
    }

    fn serve(&mut self, mut next: Answer, heap_bytes: &Cell<usize>) -> Outcome<Vec<u8>> {
        while let Answer::Start(task) = next {
            let before = self.lua.used_memory();
            let limit = task.limits.heap_bytes;
            let result = self.perform(task);
            if result.as_ref().is_err_and(Failure::is_stop) || !self.clean_up(before, limit) {
                return result;
            }
            heap_bytes.set(self.lua.used_memory());
            next = self.channel.suspend(Request::Ended(result));
        }
        Err(Failure::Interrupted)
    }

    /// Collects the garbage of a large script. Returns whether the variables of libraries leave enough room
    /// for the next script.
    fn clean_up(&self, before: usize, limit: usize) -> bool {
        let is_large = self.lua.used_memory() > (before + GARBAGE_BYTES_MAX).min(limit / 4 * 3);
        !is_large || self.lua.gc_collect().is_ok() && self.lua.used_memory() <= limit / 2
    }

    fn perform(&mut self, task: Task) -> Outcome<Vec<u8>> {
        self.run.reset(task.seed, STEPS_PER_PAUSE);
        self.slices.begin(self.lua, task.limits)?;
        let mut reply = Reply::new(task.protocol);
        let result = match &task.function {
            Some(name) => self.call_function(&task, name),
            None => self.call_script(&task),
        };
        let result = self.run.judge(result)?;
        let call = Call::new(self.lua, self.run, "return", Default::default());
        self.run.judge(call.and_then(|call| convert::to_reply(&call, &result, &mut reply, 0)))?;
        Ok(reply.bytes)
    }

    fn call_script(&mut self, task: &Task) -> Result<Value> {
        let chunk = match self.scripts.raw_get(task.script.sha.as_str())? {
            Some(chunk) => chunk,
            None => self.add_script(&task.script)?,
        };
        ask(self.channel, self.slices, Request::Compiled)?;
        self.enter(&self.run_script, (chunk, self.array(&task.keys)?, self.array(&task.arguments)?))
    }

    fn add_script(&mut self, script: &Script) -> Result<Function> {
        if self.scripts_bytes > self.slices.limits().heap_bytes / 8 {
            self.scripts = self.lua.create_table()?;
            self.scripts_bytes = 0;
        }
        let chunk = self.compile(script, "@user_script")?;
        self.scripts.raw_set(script.sha.as_str(), &chunk)?;
        self.scripts_bytes += CHUNK_BYTES + 2 * script.text.len();
        Ok(chunk)
    }

    fn call_function(&mut self, task: &Task, name: &str) -> Result<Value> {
        ask(self.channel, self.slices, Request::Compiled)?;
        let Value::Table(callbacks) = self.library(&task.script)? else { return Ok(Value::Nil) };
        let callback: Value = callbacks.raw_get(name)?;
        let keys = self.array(&task.keys)?;
        let arguments = self.array(&task.arguments)?;
        self.enter(&self.run_function, (callback, keys, arguments))
    }

    /// Returns the callbacks of a library, or nil if its body has failed.
    fn library(&mut self, script: &Arc<Script>) -> Result<Value> {
        let sha = script.sha.as_str();
        if self.loaded.get(sha).is_some_and(|loaded| loaded.as_ptr() == Arc::as_ptr(script)) {
            return self.libraries.raw_get(sha);
        }
        for (deleted, _) in self.loaded.extract_if(.., |_, loaded| loaded.strong_count() == 0) {
            self.libraries.raw_set(deleted, Value::Nil)?;
        }
        let callbacks = self.enter(&self.load_library, self.compile(script, "@user_function")?)?;
        if callbacks.is_table() {
            self.libraries.raw_set(sha, &callbacks)?;
            self.loaded.insert(sha.to_owned(), Arc::downgrade(script));
        }
        Ok(callbacks)
    }

    fn compile(&self, script: &Script, name: &str) -> Result<Function> {
        let chunk = self.lua.load(script.source().code).set_name(name).set_mode(ChunkMode::Text);
        chunk.set_environment(self.globals.clone()).into_function()
    }

    fn array(&self, words: &Words) -> Result<Table> {
        let array = self.lua.create_table_with_capacity(words.iter().len(), 0)?;
        for word in words.iter() {
            self.run.spend(STEPS_PER_VALUE)?;
            array.raw_push(self.lua.create_string(word)?)?;
        }
        Ok(array)
    }

    /// Calls an entry point. If the script fails, the run records why, and the result is nil.
    fn enter(&self, entry: &Function, arguments: impl IntoLuaMulti) -> Result<Value> {
        let (ok, result) = entry.call(arguments)?;
        failure::conclude(self.lua, self.run, ok, result)
    }
}
