//! Decides whether a script may start, and which commands it may call.

use super::Flags;
use crate::acl::Denial;
use crate::args::{Keyword, Options, integer};
use crate::command::flag::NO_SCRIPT;
use crate::error::{OUT_OF_MEMORY, Result};
use crate::number::parse_integer;
use crate::table::resolve_in;
use crate::{Args, Command, Keyspace, Slots};

/// Commands that lack the `write` flag but are still forbidden in read-only scripts.
const HIDDEN_WRITES: [&str; 3] = ["publish", "spublish", "pfcount"];

/// The parsed arguments of EVAL, FCALL or one of their variants.
pub(crate) struct Invocation<'a> {
    pub(crate) keys: Args<'a>,
    pub(crate) arguments: Args<'a>,
    read_only: bool,
}

impl<'a> Invocation<'a> {
    pub(crate) fn from_eval(args: Args<'a>) -> Result<Self> {
        Self::parse(args, integer(args[2])?)
    }

    pub(crate) fn from_fcall(args: Args<'a>) -> Result<Self> {
        Self::parse(args, parse_integer(args[2]).ok_or("ERR Bad number of keys provided")?)
    }

    fn parse(args: Args<'a>, key_count: i64) -> Result<Self> {
        let count =
            usize::try_from(key_count).map_err(|_| "ERR Number of keys can't be negative")?;
        let (keys, arguments) = args[3..]
            .split_at_checked(count)
            .ok_or("ERR Number of keys can't be greater than number of args")?;
        Ok(Self { keys, arguments, read_only: Keyword::new(args[0]).as_str().ends_with("_ro") })
    }
}

pub(crate) struct Permissions {
    pub(super) may_write: bool,
    may_grow: bool,
    pub(super) slots: Option<Slots>,
}

impl Permissions {
    /// A script that declares flags is checked before it starts. A script without flags is checked
    /// at its first write.
    pub(crate) fn admit(
        keyspace: &Keyspace,
        invocation: &Invocation,
        flags: Option<Flags>,
    ) -> Result<Self> {
        let out_of_memory = keyspace.is_out_of_memory();
        match flags.filter(|flags| flags.may_write()) {
            Some(_) if invocation.read_only => {
                Err("ERR Can not execute a script with write flag using *_ro command.".into())
            }
            Some(flags) if out_of_memory && !flags.allows_oom() => Err(OUT_OF_MEMORY.into()),
            _ => Ok(Self {
                may_write: !invocation.read_only && flags.is_none_or(Flags::may_write),
                may_grow: !out_of_memory || flags.is_some(),
                slots: None,
            }),
        }
    }

    /// Returns the command that the script is about to run, or the error reply.
    pub(crate) fn permit(
        &mut self,
        keyspace: &Keyspace,
        user: &str,
        args: Args,
    ) -> Result<&'static Command, String> {
        let command = callable(keyspace, args)?;
        self.slots.map_or(Ok(()), |slots| slots.check_call(command, args))?;
        let writes = || command.is_write() || HIDDEN_WRITES.contains(&command.name);
        match keyspace.users.denial(user, command, args) {
            Some(denial) => Err(format!("ERR The user executing the script {}", reason(denial))),
            None if !self.may_write && writes() => {
                Err("ERR Write commands are not allowed from read-only scripts.".into())
            }
            None if !self.may_grow && command.denies_oom() => Err(OUT_OF_MEMORY.into()),
            None => {
                // Ignore `maxmemory` after the first write, so that the script is not stopped
                // halfway through its changes.
                self.may_grow |= command.is_write();
                Ok(command)
            }
        }
    }
}

/// Whether the user may run a command, or `None` if there is no such command.
pub(crate) fn may_call(keyspace: &Keyspace, user: &str, args: Args) -> Option<bool> {
    Some(keyspace.users.denial(user, resolve_in(keyspace.dialect, args).ok()?, args).is_none())
}

/// Looks up a command that scripts may call.
fn callable(keyspace: &Keyspace, args: Args) -> Result<&'static Command, String> {
    const NOT_ALLOWED: &str = "ERR This Redis command is not allowed from script";
    match resolve_in(keyspace.dialect, args) {
        Err(_) => Err("ERR Unknown Redis command called from script".into()),
        Ok(command) if !command.accepts(args.len()) => {
            Err("ERR Wrong number of args calling Redis command from script".into())
        }
        Ok(command) if command.has(NO_SCRIPT) || !command.has_handler() => Err(NOT_ALLOWED.into()),
        Ok(Command { name: "info", .. }) if !keyspace.speaks_7_4() => Err(NOT_ALLOWED.into()),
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
