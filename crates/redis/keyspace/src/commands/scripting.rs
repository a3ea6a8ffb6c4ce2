//! EVAL and SCRIPT. The handlers of EVAL replay old logs; [`crate::Keyspace::start_script`] runs a
//! client's script.

use crate::args::is;
use crate::command::Access::{self, Read, ReadUpdate};
use crate::command::flag::{NO_SCRIPT, READONLY};
use crate::command::{Command, Keys, WriteHandler, control, inspect};
use crate::context::Context;
use crate::error::Result;
use crate::scripts::{Invocation, NOT_CACHED};
use crate::view::View;
use crate::{Args, Reply};

pub(super) const COMMANDS: &[Command] = &[
    invocation("eval", eval, ReadUpdate),
    invocation("eval_ro", eval, Read).flags(READONLY),
    invocation("evalsha", evalsha, ReadUpdate),
    invocation("evalsha_ro", evalsha, Read).flags(READONLY),
    control("script|load", 3, load).flags(NO_SCRIPT),
    control("script|flush", -2, flush).flags(NO_SCRIPT),
    inspect("script|exists", -3, exists).flags(NO_SCRIPT),
    inspect("script|kill", 2, kill).flags(NO_SCRIPT),
    inspect("script|debug", 3, debug).flags(NO_SCRIPT),
];

/// Defines a command that runs a script. Such a command can access any key, because scripts are not
/// limited to the keys that they declare.
pub(super) const fn invocation(
    name: &'static str,
    handler: WriteHandler,
    access: Access,
) -> Command {
    control(name, -3, handler).keys_at(Keys::Counted(2), access).flags(NO_SCRIPT)
}

fn eval(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let invocation = Invocation::from_eval(args)?;
    let script = context.keyspace.scripts.add(args[1], context.keyspace.bounds)?;
    invocation.run(context, &script, None, script.flags()?, reply)
}

fn evalsha(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let invocation = Invocation::from_eval(args)?;
    let script = context.keyspace.scripts.get(args[1]).cloned();
    let script = script.ok_or(NOT_CACHED)?;
    invocation.run(context, &script, None, script.flags()?, reply)
}

fn load(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let script = context.keyspace.scripts.add(args[2], context.keyspace.bounds)?;
    context.keyspace.scripts.pin(&script, context.keyspace.bounds)?;
    reply.bulk(script.sha.as_bytes());
    Ok(())
}

fn flush(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    if args.len() > 3 || !is_flush_mode(args.get(2).copied()) {
        return Err("ERR SCRIPT FLUSH only support SYNC|ASYNC option".into());
    }
    context.keyspace.scripts.flush();
    reply.ok();
    Ok(())
}

pub(super) fn is_flush_mode(mode: Option<&[u8]>) -> bool {
    mode.is_none_or(|mode| is(mode, "sync") || is(mode, "async"))
}

fn exists(view: View, args: Args, reply: &mut Reply) -> Result {
    reply.array(args.len() - 2);
    args[2..].iter().for_each(|sha| reply.integer(view.keyspace.scripts.get(sha).is_some().into()));
    Ok(())
}

/// The connection layer answers this command while a script runs.
pub(super) fn kill(_: View, _: Args, _: &mut Reply) -> Result {
    Err("NOTBUSY No scripts in execution right now.".into())
}

fn debug(_: View, args: Args, reply: &mut Reply) -> Result {
    if !is(args[2], "no") {
        return Err("ERR the Lua debugger is not supported".into());
    }
    reply.ok();
    Ok(())
}
