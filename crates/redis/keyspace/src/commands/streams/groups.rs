//! XGROUP and XACK, and the helpers through which all commands access a consumer group.
//!
//! As in Redis, a change to a group does not abort transactions that watch the stream.

use super::{parse_bound, parse_id, parse_ids};
use crate::args::{Options, bad_subcommand, shown};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::notify::Class;
use crate::types::stream::{Entries, Group, Stream, StreamId};
use crate::view::View;
use crate::{Args, Reply};

const NO_STREAM: Error = Error::new(
    "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM \
     option to create an empty stream automatically.",
);

pub(super) fn create(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let key = args[2];
    let name = args[3];
    let (may_create, entries_read) = parse_options(args, true)?;
    let last_id = context.view().get::<Stream>(key)?.map(|stream| stream.entries.last_id);
    if last_id.is_none() && !may_create {
        return Err(NO_STREAM);
    }
    let id = if args[4] == b"$" { last_id.unwrap_or(StreamId::MIN) } else { parse_id(args[4])? };
    if !context.get_or_create::<Stream>(key)?.add_group(name, Group::new(id, entries_read)) {
        return Err("BUSYGROUP Consumer Group name already exists".into());
    }
    let report = if last_id.is_none() { Context::changed } else { Context::notify };
    report(context, Class::Stream, "xgroup-create", key);
    reply.ok();
    Ok(())
}

pub(super) fn setid(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let (_, entries_read) = parse_options(args, false)?;
    administer(context, args, |entries, group| -> Result {
        group.last_delivered_id =
            if args[4] == b"$" { entries.last_id } else { parse_bound(args[4], 0)? };
        group.entries_read = entries_read;
        Ok(())
    })??;
    context.notify(Class::Stream, "xgroup-setid", args[2]);
    context.wake(args[2]);
    reply.ok();
    Ok(())
}

pub(super) fn destroy(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let existed = context.get_mut::<Stream>(args[2])?.ok_or(NO_STREAM)?.remove_group(args[3]);
    if existed {
        context.notify(Class::Stream, "xgroup-destroy", args[2]);
        context.wake(args[2]);
    }
    reply.integer(existed.into());
    Ok(())
}

pub(super) fn createconsumer(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let now_ms = context.clock_ms();
    administer(context, args, |_, group| {
        let is_new = !group.consumers().contains_key(args[4]);
        if is_new {
            group.record_consumer(args[4], now_ms, None);
        }
        reply.integer(is_new.into());
    })
}

pub(super) fn delconsumer(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let pending = administer(context, args, |_, group| group.remove_consumer(args[4]))?;
    if pending.is_some() {
        context.notify(Class::Stream, "xgroup-delconsumer", args[2]);
    }
    reply.count(pending.unwrap_or(0));
    Ok(())
}

pub(super) fn xack(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let acknowledged = update_group(context, args[1], args[2], |_, group| -> Result<usize> {
        Ok(parse_ids(&args[3..])?.into_iter().filter(|&id| group.acknowledge(id)).count())
    })?;
    reply.count(acknowledged.unwrap_or(Ok(0))?);
    Ok(())
}

pub(super) fn find_group<'a>(view: View<'a>, key: &[u8], name: &[u8]) -> Result<Option<&'a Group>> {
    Ok(view.get::<Stream>(key)?.and_then(|stream| stream.groups().get(name)))
}

/// Applies `change` if the stream and the group exist. Sends a keyspace notification if the change
/// creates a consumer.
pub(super) fn update_group<T>(
    context: &mut Context,
    key: &[u8],
    name: &[u8],
    change: impl FnOnce(&Entries, &mut Group) -> T,
) -> Result<Option<T>> {
    let Some(stream) = context.get_mut::<Stream>(key)? else { return Ok(None) };
    let outcome = stream.update_group(name, |entries, group| {
        let consumers = group.consumers().len();
        (change(entries, group), group.consumers().len() > consumers)
    });
    let Some((result, has_new_consumer)) = outcome else { return Ok(None) };
    if has_new_consumer {
        context.notify(Class::Stream, "xgroup-createconsumer", key);
    }
    Ok(Some(result))
}

pub(super) fn no_group(key: &[u8], name: &[u8]) -> String {
    format!("NOGROUP No such consumer group '{}' for key name '{}'", shown(name), shown(key))
}

pub(super) fn no_key_or_group(key: &[u8], name: &[u8]) -> String {
    format!("NOGROUP No such key '{}' or consumer group '{}'", shown(key), shown(name))
}

/// Applies `change` to the consumer group given in the XGROUP arguments. Fails if the stream or group is missing.
fn administer<T>(
    context: &mut Context,
    args: Args,
    change: impl FnOnce(&Entries, &mut Group) -> T,
) -> Result<T> {
    let key = args[2];
    let name = args[3];
    context.view().get::<Stream>(key)?.ok_or(NO_STREAM)?;
    Ok(update_group(context, key, name, change)?.ok_or_else(|| no_group(key, name))?)
}

/// `[MKSTREAM] [ENTRIESREAD count]`
fn parse_options(args: Args, allows_mkstream: bool) -> Result<(bool, Option<i64>)> {
    let mut options = Options::new(&args[5..]);
    let mut may_create = false;
    let mut entries_read = -1;
    while let Some(word) = options.keyword() {
        match word.as_str() {
            "mkstream" if allows_mkstream => may_create = true,
            "entriesread" if !options.rest.is_empty() => entries_read = options.integer()?,
            _ => return Err(bad_subcommand("XGROUP", args[1])),
        }
    }
    match entries_read {
        ..-1 => Err("ERR value for ENTRIESREAD must be positive or -1".into()),
        -1 => Ok((may_create, None)),
        count => Ok((may_create, Some(count))),
    }
}
