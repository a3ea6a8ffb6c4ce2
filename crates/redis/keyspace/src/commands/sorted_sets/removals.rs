//! Commands that remove members from a sorted set: by name, by interval, or by popping them from one end.

use super::Layout;
use super::interval::{Interval, RangeKind};
use crate::args::{Keyword, at_least, multi_pop, timeout};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::notify::Class;
use crate::types::SortedSet;
use crate::types::sorted_set::Scored;
use crate::{Args, Reply};

pub(super) fn zrem(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    reply.count(shrink(context, args[1], "zrem", |set| {
        args[2..].iter().for_each(|member| set.remove(member))
    })?);
    Ok(())
}

pub(super) fn zremrange(
    by: RangeKind,
    context: &mut Context,
    args: Args,
    reply: &mut Reply,
) -> Result {
    let interval = Interval::parse(by, args[2], args[3])?;
    let event = Keyword::new(args[0]);
    reply.count(shrink(context, args[1], event.as_str(), |set| {
        set.remove_range(interval.ranks(set))
    })?);
    Ok(())
}

pub(super) fn zpop<const MAX: bool>(
    context: &mut Context,
    args: Args,
    reply: &mut Reply,
) -> Result {
    let (count, layout) = match args[2..] {
        [] => (1, Layout::Flat),
        [count] => (at_least(count, 0, Error::NOT_POSITIVE)?, Layout::new(true, reply)),
        _ => return Err(Error::SYNTAX),
    };
    if !pop(context, (&args[1..2], MAX, count), |_, members| layout.reply(members, reply))? {
        reply.array(0);
    }
    Ok(())
}

pub(super) fn bzpop<const MAX: bool>(
    context: &mut Context,
    args: Args,
    reply: &mut Reply,
) -> Result {
    let keys = &args[1..args.len() - 1];
    let timeout_ms = timeout(args[args.len() - 1], context.caller.now_ms)?;
    let found = pop(context, (keys, MAX, 1), |key, members| {
        reply.array(3);
        reply.bulk(key);
        members.for_each(|member| Layout::Flat.reply_member(member, reply));
    })?;
    if found { Ok(()) } else { context.block(keys, timeout_ms, reply) }
}

pub(super) fn zmpop(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    if !pop_pairs(context, multi_pop(&args[1..], is_max)?, reply)? {
        reply.null_array();
    }
    Ok(())
}

pub(super) fn bzmpop(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let request @ (keys, ..) = multi_pop(&args[2..], is_max)?;
    let timeout_ms = timeout(args[1], context.caller.now_ms)?;
    if pop_pairs(context, request, reply)? {
        Ok(())
    } else {
        context.block(keys, timeout_ms, reply)
    }
}

/// The keys to try, whether to pop the highest scores, and how many members to pop.
type Request<'a> = (Args<'a>, bool, usize);

fn is_max(arg: &[u8]) -> Result<bool> {
    match Keyword::new(arg).as_str() {
        "min" => Ok(false),
        "max" => Ok(true),
        _ => Err(Error::SYNTAX),
    }
}

fn pop_pairs(context: &mut Context, request: Request, reply: &mut Reply) -> Result<bool> {
    pop(context, request, |key, members| {
        reply.array(2);
        reply.bulk(key);
        Layout::Pairs.reply(members, reply);
    })
}

/// Pops from the first key that exists, and passes the key and the members to `report`. Returns
/// whether any of the keys existed.
fn pop(
    context: &mut Context,
    (keys, is_max, count): Request,
    report: impl FnOnce(&[u8], &mut dyn ExactSizeIterator<Item = Scored>),
) -> Result<bool> {
    let Some(key) = keys.iter().find(|key| context.view().exists(key)) else { return Ok(false) };
    shrink(context, key, if is_max { "zpopmax" } else { "zpopmin" }, |set| {
        let count = count.min(set.len());
        let ranks = if is_max { set.len() - count..set.len() } else { 0..count };
        let mut members = set.range(ranks.clone());
        if is_max {
            report(key, &mut members.rev())
        } else {
            report(key, &mut members)
        }
        set.remove_range(ranks);
    })?;
    Ok(true)
}

/// Applies `removal` if the key exists, reports the change, and returns how many members were removed.
fn shrink(
    context: &mut Context,
    key: &[u8],
    event: &str,
    removal: impl FnOnce(&mut SortedSet),
) -> Result<usize> {
    let Some(set) = context.get_mut::<SortedSet>(key)? else { return Ok(0) };
    let len_before = set.len();
    removal(set);
    let removed = len_before - set.len();
    if removed > 0 {
        context.changed(Class::SortedSet, event, key);
    }
    Ok(removed)
}
