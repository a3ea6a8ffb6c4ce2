//! Commands that pop from lists or move items between them, and their blocking forms.

use super::lists::push;
use crate::args::{Keyword, at_least, multi_pop, timeout};
use crate::command::Access::{Insert, Take};
use crate::command::flag::{BLOCKING, DENY_OOM, FAST, NO_SCRIPT};
use crate::command::{Command, Keys, write};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::notify::Class;
use crate::types::{End, List};
use crate::{Args, Reply};

pub(super) const COMMANDS: &[Command] = &[
    write("lpop", -2, lpop).key(1, Take).flags(FAST),
    write("rpop", -2, rpop).key(1, Take).flags(FAST),
    write("blpop", -3, blpop).keys(1, -2, Take).flags(BLOCKING | NO_SCRIPT),
    write("brpop", -3, brpop).keys(1, -2, Take).flags(BLOCKING | NO_SCRIPT),
    write("lmpop", -4, lmpop).keys_at(Keys::Counted(1), Take),
    write("blmpop", -5, blmpop).keys_at(Keys::Counted(2), Take).flags(BLOCKING),
    write("lmove", 5, lmove).key(1, Take).key(2, Insert).flags(DENY_OOM),
    write("blmove", 6, blmove).key(1, Take).key(2, Insert).flags(DENY_OOM | BLOCKING | NO_SCRIPT),
    write("rpoplpush", 3, rpoplpush).key(1, Take).key(2, Insert).flags(DENY_OOM),
    write("brpoplpush", 4, brpoplpush)
        .key(1, Take)
        .key(2, Insert)
        .flags(DENY_OOM | BLOCKING | NO_SCRIPT),
];

fn parse_end(arg: &[u8]) -> Result<End> {
    match Keyword::new(arg).as_str() {
        "left" => Ok(End::Left),
        "right" => Ok(End::Right),
        _ => Err(Error::SYNTAX),
    }
}

/// Pops items and writes them to the reply: a single item, or an array if a count was given.
fn pop(
    context: &mut Context,
    key: &[u8],
    end: End,
    count: Option<usize>,
    reply: &mut Reply,
) -> Result {
    let Some(list) = context.get_mut::<List>(key)? else {
        if count.is_some() {
            reply.null_array()
        } else {
            reply.null()
        }
        return Ok(());
    };
    let popped = count.unwrap_or(1).min(list.len());
    if count.is_some() {
        reply.array(popped);
    }
    list.iter_from(end).take(popped).for_each(|item| reply.bulk(item));
    list.trim(end, popped);
    if popped > 0 {
        context.changed(Class::List, if end == End::Left { "lpop" } else { "rpop" }, key);
    }
    Ok(())
}

/// Pops from the first key that exists, and includes that key in the reply. Returns false if none
/// of the keys exists.
fn pop_first(
    context: &mut Context,
    keys: Args,
    end: End,
    count: Option<usize>,
    reply: &mut Reply,
) -> Result<bool> {
    let Some(key) = keys.iter().find(|key| context.view().exists(key)) else { return Ok(false) };
    reply.array(2);
    reply.bulk(key);
    pop(context, key, end, count, reply).map(|()| true)
}

fn optional_count(args: Args) -> Result<Option<usize>> {
    match args {
        [_, _] => Ok(None),
        [_, _, count] => at_least(count, 0, Error::NOT_POSITIVE).map(Some),
        _ => Err(Error::arity(Keyword::new(args[0]).as_str())),
    }
}

fn lpop(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    pop(context, args[1], End::Left, optional_count(args)?, reply)
}

fn rpop(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    pop(context, args[1], End::Right, optional_count(args)?, reply)
}

fn blpop(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    blocking_pop(context, args, End::Left, reply)
}

fn brpop(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    blocking_pop(context, args, End::Right, reply)
}

fn blocking_pop(context: &mut Context, args: Args, end: End, reply: &mut Reply) -> Result {
    let last = args.len() - 1;
    let keys = &args[1..last];
    let timeout_ms = timeout(args[last], context.caller.now_ms)?;
    if !pop_first(context, keys, end, None, reply)? {
        context.block(keys, timeout_ms, reply)?;
    }
    Ok(())
}

fn lmpop(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let (keys, end, count) = multi_pop(&args[1..], parse_end)?;
    if !pop_first(context, keys, end, Some(count), reply)? {
        reply.null_array();
    }
    Ok(())
}

fn blmpop(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let (keys, end, count) = multi_pop(&args[2..], parse_end)?;
    let timeout_ms = timeout(args[1], context.caller.now_ms)?;
    if !pop_first(context, keys, end, Some(count), reply)? {
        context.block(keys, timeout_ms, reply)?;
    }
    Ok(())
}

/// Moves an item by pushing it before popping it. This order ensures that the item is not lost if
/// the destination has the wrong type. It also keeps a list from becoming empty during a rotation.
fn lmove(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let from = parse_end(args[3])?;
    let to = parse_end(args[4])?;
    let source = context.view().get::<List>(args[1])?;
    if let Some(item) = source.and_then(|list| list.iter_from(from).next()) {
        context.keyspace.room().check(2 * item.len())?;
        let item = item.to_vec();
        push(context, args[2], to, &[&item])?;
    }
    pop(context, args[1], from, None, reply)
}

fn blmove(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    parse_end(args[3])?;
    parse_end(args[4])?;
    let timeout_ms = timeout(args[5], context.caller.now_ms)?;
    if context.caller.may_block && !context.view().exists(args[1]) {
        return context.block(&args[1..2], timeout_ms, reply);
    }
    lmove(context, args, reply)
}

fn rpoplpush(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    lmove(context, &[args[0], args[1], args[2], b"right", b"left"], reply)
}

fn brpoplpush(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    blmove(context, &[args[0], args[1], args[2], b"right", b"left", args[3]], reply)
}
