//! Finds, checks and compiles the script that a command names.

use std::sync::Arc;

use super::permissions::{Invocation, Permissions};
use super::running::{RunningScript, Session};
use super::{Flags, NO_FUNCTION, NOT_CACHED, Script, header};
use crate::error::{Error, Result};
use crate::lua::sliced::{Task, Worker};
use crate::lua::{Failure, sha1_hex};
use crate::{Args, Caller, Command, Keyspace, Protocol, Slots};

/// A Lua interpreter with its compiled scripts and the variables of function libraries. It is local
/// to a replica, and is created when the first script starts.
#[derive(Default)]
pub struct ScriptEngine {
    /// A running script takes the worker, and gives it back when it ends.
    idle: Option<Worker>,
    stopwatch_us: Option<fn() -> u64>,
    /// The slots that scripts are confined to, if the keyspace is a shard.
    pub slots: Option<Slots>,
}

/// The limits of one script. A script that exceeds a limit is stopped and undone.
#[derive(Clone, Copy, Debug)]
pub struct ScriptLimits {
    /// The size of Lua's heap. A native function may use half as much again for a buffer.
    pub heap_bytes: usize,
    /// The size of the effects and the reply together. Undoing the effects may take twice as much
    /// memory, or `heap_bytes` if that is more.
    pub effects_bytes: usize,
    /// The size of the reply to one `redis.call`, and of the script's own on the head.
    pub reply_bytes: usize,
}

impl Default for ScriptLimits {
    fn default() -> Self {
        Self { heap_bytes: 256 << 20, effects_bytes: 256 << 20, reply_bytes: 256 << 20 }
    }
}

impl ScriptEngine {
    /// An engine whose `os.clock` reads `stopwatch_us`. In the default engine it returns 0.
    pub fn new(stopwatch_us: fn() -> u64) -> Self {
        Self { idle: None, stopwatch_us: Some(stopwatch_us), slots: None }
    }

    /// The size of Lua's heap between scripts, including uncollected garbage.
    pub fn heap_bytes(&self) -> usize {
        self.idle.as_ref().map_or(0, Worker::heap_bytes)
    }

    pub(super) fn take_worker(&mut self) -> Result<Worker, Failure> {
        self.idle.take().map_or_else(|| Worker::new(self.stopwatch_us.unwrap_or(|| 0)), Ok)
    }

    pub(super) fn close(&mut self) {
        self.idle = None;
    }

    pub(super) fn give_back(&mut self, worker: Worker) {
        if !worker.is_closed() {
            self.idle = Some(worker);
        }
    }
}

impl Command {
    /// Whether this is EVAL, EVALSHA, FCALL or one of their `_RO` forms.
    pub fn runs_script(&self) -> bool {
        matches!(self.name, "eval" | "evalsha" | "fcall" | "eval_ro" | "evalsha_ro" | "fcall_ro")
    }
}

/// The code that a command runs.
struct Program {
    script: Arc<Script>,
    function: Option<String>,
    flags: Option<Flags>,
    is_stored: bool,
}

impl Keyspace {
    /// Whether the command is an `_RO` form, or runs a script or function with the flag `no-writes`.
    pub fn is_read_only_script(&self, command: &Command, args: Args) -> bool {
        let flags = match command.name {
            "eval" => header::script_flags(args[1]).ok().flatten(),
            "evalsha" => self.scripts.get(args[1]).and_then(|script| script.flags().ok()?),
            "fcall" => self.scripts.libraries.function(args[1]).map(|(_, function)| function.flags),
            _ => return command.runs_script(),
        };
        flags.is_some_and(|flags| !flags.may_write())
    }

    /// Checks the arguments, the flags and `maxmemory`, and compiles the script. This changes
    /// nothing. `command` must be the result of [`lookup`](crate::lookup) for `args`, and must
    /// [run a script](Command::runs_script). The error is the text of the error reply.
    #[expect(clippy::too_many_arguments, reason = "each has a different owner")]
    pub fn start_script(
        &self,
        engine: &mut ScriptEngine,
        caller: &Caller,
        command: &'static Command,
        args: Args,
        protocol: Protocol,
        seed: u64,
        limits: ScriptLimits,
    ) -> Result<RunningScript, String> {
        let (program, invocation) = self.find_program(command, args).map_err(text)?;
        let Program { script, function, flags, is_stored } = program;
        let mut permissions = Permissions::admit(self, &invocation, flags).map_err(text)?;
        permissions.slots = engine.slots;
        let keys = invocation.keys.into();
        let arguments = invocation.arguments.into();
        let task = Task { script, function, keys, arguments, protocol, seed, limits };
        let session = Session::new(caller, permissions, &task);
        RunningScript::compile(engine, task, session, is_stored)
    }

    /// Adds the text of a script that has run to the cache, without compiling it. It may be evicted.
    pub fn cache_script(&mut self, text: &[u8]) {
        self.scripts.insert(Arc::new(Script::new(text)), self.bounds);
    }

    fn find_program<'a>(
        &self,
        command: &Command,
        args: Args<'a>,
    ) -> Result<(Program, Invocation<'a>)> {
        if command.name.starts_with("fcall") {
            let program = self.find_function(args[1])?;
            return Ok((program, Invocation::from_fcall(args)?));
        }
        let invocation = Invocation::from_eval(args)?;
        let stored = match command.name {
            "eval" | "eval_ro" => self.scripts.cache.get(&sha1_hex(args[1])),
            _ => Some(self.scripts.get(args[1]).ok_or(NOT_CACHED)?),
        };
        let script = stored.map_or_else(|| Arc::new(Script::new(args[1])), Arc::clone);
        let flags = script.flags()?;
        let is_stored = stored.is_some();
        Ok((Program { script, function: None, flags, is_stored }, invocation))
    }

    fn find_function(&self, name: &[u8]) -> Result<Program> {
        let (library, function) = self.scripts.libraries.function(name).ok_or(NO_FUNCTION)?;
        Ok(Program {
            script: Arc::clone(&library.script),
            function: Some(function.name.clone()),
            flags: Some(function.flags),
            is_stored: true,
        })
    }
}

pub(super) fn text(error: Error) -> String {
    match error {
        Error::Message(text) => text.into_owned(),
        Error::Blocked(_) => unreachable!("nothing blocks in a script"),
    }
}
