//! Runs a script against the keyspace, and decides which commands it may call.

use super::{Flags, Script, failed};
use crate::acl::Denial;
use crate::args::{Keyword, Options};
use crate::command::flag::NO_SCRIPT;
use crate::context::Context;
use crate::error::{OUT_OF_MEMORY, Result};
use crate::lua::{Host, Job};
use crate::table::resolve;
use crate::{Args, Caller, Command, Event, Keyspace, Reply};

/// Commands that lack the `write` flag but are still forbidden in read-only scripts.
const HIDDEN_WRITES: [&str; 3] = ["publish", "spublish", "pfcount"];

/// The parsed arguments of EVAL, FCALL or one of their variants.
pub(crate) struct Invocation<'a> {
    keys: Args<'a>,
    arguments: Args<'a>,
    read_only: bool,
}

impl<'a> Invocation<'a> {
    /// `key_count` is the value of `args[2]`.
    pub(crate) fn parse(args: Args<'a>, key_count: i64) -> Result<Self> {
        let count =
            usize::try_from(key_count).map_err(|_| "ERR Number of keys can't be negative")?;
        let (keys, arguments) = args[3..]
            .split_at_checked(count)
            .ok_or("ERR Number of keys can't be greater than number of args")?;
        Ok(Self { keys, arguments, read_only: Keyword::new(args[0]).as_str().ends_with("_ro") })
    }

    /// Runs a script, or one function of a library.
    pub(crate) fn run(
        &self,
        context: &mut Context,
        script: &Script,
        function: Option<&str>,
        flags: Option<Flags>,
        reply: &mut Reply,
    ) -> Result {
        let mut host = self.admit(context, flags)?;
        let seed = host.keyspace.random.get_mut().next_u64();
        let steps_max = host.keyspace.settings.script_steps_max;
        let job = Job {
            source: script.source(),
            function,
            keys: self.keys,
            arguments: self.arguments,
            seed,
            steps_max,
        };
        let mut engine = std::mem::take(&mut host.keyspace.scripts.engine);
        let result = engine.run(&job, &mut host, reply);
        host.keyspace.scripts.engine = engine;
        result.map_err(|failure| failed(failure, function.unwrap_or(&script.sha)))
    }

    /// A script that declares flags is checked before it starts. A script without flags is checked
    /// at its first write.
    fn admit<'c>(&self, context: &'c mut Context, flags: Option<Flags>) -> Result<Session<'c>> {
        let out_of_memory = context.keyspace.is_out_of_memory();
        match flags.filter(|flags| flags.may_write()) {
            Some(_) if self.read_only => {
                Err("ERR Can not execute a script with write flag using *_ro command.".into())
            }
            Some(flags) if out_of_memory && !flags.allows_oom() => Err(OUT_OF_MEMORY.into()),
            _ => Ok(Session {
                keyspace: context.keyspace,
                caller: Caller { may_block: false, ..context.caller },
                events: context.events,
                may_write: !self.read_only && flags.is_none_or(Flags::may_write),
                may_grow: !out_of_memory || flags.is_some(),
            }),
        }
    }
}

struct Session<'a> {
    keyspace: &'a mut Keyspace,
    /// A copy of the caller, so that SELECT inside a script does not change the client's database.
    caller: Caller<'a>,
    events: &'a mut Vec<Event>,
    may_write: bool,
    may_grow: bool,
}

impl Host for Session<'_> {
    fn call(&mut self, args: Args, reply: &mut Reply) {
        match self.permit(args) {
            Ok(command) => {
                // Ignore `maxmemory` after the first write, so that the script is not stopped
                // halfway through its changes.
                self.may_grow |= command.is_write();
                self.keyspace.run(&mut self.caller, command, args, reply, self.events);
            }
            Err(refusal) => reply.error(&refusal),
        }
    }

    fn may_call(&self, args: Args) -> Option<bool> {
        Some(self.keyspace.users.denial(self.caller.user, resolve(args).ok()?, args).is_none())
    }
}

impl Session<'_> {
    fn permit(&self, args: Args) -> Result<&'static Command, String> {
        let command = callable(args)?;
        let writes = || command.is_write() || HIDDEN_WRITES.contains(&command.name);
        match self.keyspace.users.denial(self.caller.user, command, args) {
            Some(denial) => Err(format!("ERR The user executing the script {}", reason(denial))),
            None if !self.may_write && writes() => {
                Err("ERR Write commands are not allowed from read-only scripts.".into())
            }
            None if !self.may_grow && command.denies_oom() => Err(OUT_OF_MEMORY.into()),
            None => Ok(command),
        }
    }
}

/// Looks up a command that scripts may call.
fn callable(args: Args) -> Result<&'static Command, String> {
    match resolve(args) {
        Err(_) => Err("ERR Unknown Redis command called from script".into()),
        Ok(command) if !command.accepts(args.len()) => {
            Err("ERR Wrong number of args calling Redis command from script".into())
        }
        Ok(command) if command.has(NO_SCRIPT) || !command.has_handler() => {
            Err("ERR This Redis command is not allowed from script".into())
        }
        Ok(Command { name: name @ ("xread" | "xreadgroup"), .. }) if has_block_option(args) => {
            Err(format!("ERR {name} command is not allowed with BLOCK option from scripts"))
        }
        found => found,
    }
}

fn has_block_option(args: Args) -> bool {
    let mut options = Options::new(args);
    while let Some(word) = options.keyword() {
        match word.as_str() {
            "block" => return true,
            "streams" => break,
            "group" => options.rest = options.rest.get(2..).unwrap_or_default(),
            _ => {}
        }
    }
    false
}

fn reason(denial: Denial) -> &'static str {
    match denial {
        Denial::Command(_) => "can't run this command or subcommand",
        Denial::Key(_) => {
            "can't access at least one of the keys mentioned in the command arguments"
        }
        Denial::Channel(_) => "can't publish to the channel mentioned in the command",
    }
}
