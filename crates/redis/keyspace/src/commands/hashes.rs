//! Commands on hashes.

use std::borrow::Cow;

use super::sampling::Sample;
use super::scan::{self, Scan};
use crate::args::{double, integer};
use crate::command::Access::{Delete, Insert, Inspect, Read, ReadUpdate, Update};
use crate::command::flag::{DENY_OOM, FAST};
use crate::command::{Command, read, write};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::notify::Class;
use crate::number::{add_decimals, parse_double, parse_integer};
use crate::types::Hash;
use crate::value::Collection;
use crate::view::View;
use crate::{Args, Reply};

pub(super) const COMMANDS: &[Command] = &[
    read("hget", 3, hget).key(1, Read).flags(FAST),
    read("hmget", -3, hmget).key(1, Read).flags(FAST),
    read("hexists", 3, hexists).key(1, Inspect).flags(FAST),
    read("hstrlen", 3, hstrlen).key(1, Inspect).flags(FAST),
    read("hlen", 2, hlen).key(1, Inspect).flags(FAST),
    read("hgetall", 2, hgetall).key(1, Read),
    read("hkeys", 2, hkeys).key(1, Read),
    read("hvals", 2, hvals).key(1, Read),
    read("hrandfield", -2, hrandfield).key(1, Read),
    read("hscan", -3, hscan).key(1, Read),
    write("hset", -4, hset).key(1, Update).flags(DENY_OOM | FAST),
    write("hmset", -4, hmset).key(1, Update).flags(DENY_OOM | FAST),
    write("hsetnx", 4, hsetnx).key(1, Insert).flags(DENY_OOM | FAST),
    write("hincrby", 4, hincrby).key(1, ReadUpdate).flags(DENY_OOM | FAST),
    write("hincrbyfloat", 4, hincrbyfloat).key(1, ReadUpdate).flags(DENY_OOM | FAST),
    write("hdel", -3, hdel).key(1, Delete).flags(FAST),
];

/// Looks up the value for the arguments `key field`.
fn field_value<'a>(view: View<'a>, args: Args) -> Result<Option<&'a [u8]>> {
    Ok(view.get::<Hash>(args[1])?.and_then(|hash| hash.get_live(args[2], view.caller.now_ms)))
}

fn hget(view: View, args: Args, reply: &mut Reply) -> Result {
    reply.bulk_or_null(field_value(view, args)?);
    Ok(())
}

fn hmget(view: View, args: Args, reply: &mut Reply) -> Result {
    let hash = view.get_or_empty::<Hash>(args[1])?;
    reply.array(args.len() - 2);
    args[2..].iter().for_each(|field| reply.bulk_or_null(hash.get_live(field, view.caller.now_ms)));
    Ok(())
}

fn hexists(view: View, args: Args, reply: &mut Reply) -> Result {
    reply.integer(field_value(view, args)?.is_some().into());
    Ok(())
}

fn hstrlen(view: View, args: Args, reply: &mut Reply) -> Result {
    reply.count(field_value(view, args)?.unwrap_or_default().len());
    Ok(())
}

fn hlen(view: View, args: Args, reply: &mut Reply) -> Result {
    reply.count(view.get::<Hash>(args[1])?.map_or(0, |hash| hash.live_len(view.caller.now_ms)));
    Ok(())
}

fn hgetall(view: View, args: Args, reply: &mut Reply) -> Result {
    let hash = view.get_or_empty::<Hash>(args[1])?;
    reply.map(hash.live_len(view.caller.now_ms));
    hash.iter_live(view.caller.now_ms)
        .flat_map(|(field, value)| [field, value])
        .for_each(|item| reply.bulk(item));
    Ok(())
}

fn hkeys(view: View, args: Args, reply: &mut Reply) -> Result {
    let hash = view.get_or_empty::<Hash>(args[1])?;
    reply.array(hash.live_len(view.caller.now_ms));
    hash.iter_live(view.caller.now_ms).for_each(|(field, _)| reply.bulk(field));
    Ok(())
}

fn hvals(view: View, args: Args, reply: &mut Reply) -> Result {
    let hash = view.get_or_empty::<Hash>(args[1])?;
    reply.array(hash.live_len(view.caller.now_ms));
    hash.iter_live(view.caller.now_ms).for_each(|(_, value)| reply.bulk(value));
    Ok(())
}

/// Returns the hash without its expired fields. Only a local read can encounter such fields, and it then gets
/// a copy.
fn live_hash<'a>(view: View<'a>, key: &[u8]) -> Result<Cow<'a, Hash>> {
    let mut hash = view.get_or_empty::<Hash>(key)?;
    if hash.has_expired_fields(view.caller.now_ms) {
        view.keyspace.scratch_room().check(hash.memory())?;
        hash.to_mut().remove_expired(view.caller.now_ms, usize::MAX);
    }
    Ok(hash)
}

fn hrandfield(view: View, args: Args, reply: &mut Reply) -> Result {
    if args.len() == 2 {
        let hash = Some(live_hash(view, args[1])?).filter(|hash| hash.len() > 0);
        reply.bulk_or_null(hash.as_ref().map(|hash| hash.at(view.random_below(hash.len())).0));
        return Ok(());
    }
    let sample = Sample::parse(&args[2..], "withvalues")?;
    let hash = live_hash(view, args[1])?;
    // Unpack a compact hash first, because it does not support random access.
    let unpacked: Vec<_> = hash.iter().take_while(|_| hash.is_compact()).collect();
    sample.answer(view, hash.len(), reply, |position, reply| {
        let (field, value) = unpacked.get(position).copied().unwrap_or_else(|| hash.at(position));
        reply.bulk(field);
        if sample.with_values {
            reply.bulk(value);
        }
    })
}

fn hscan(view: View, args: Args, reply: &mut Reply) -> Result {
    let cursor = scan::cursor(args[2])?;
    let Some(hash) = view.get::<Hash>(args[1])? else { return scan::empty(reply) };
    let scan = Scan::parse_for_hash(cursor, &args[3..], view.keyspace.speaks_7_4())?;
    let positions = scan.positions(hash.len(), hash.is_compact());
    view.keyspace.check_matching(scan.pattern, hash.range(positions.clone()).map(|pair| pair.0))?;
    scan::header(positions.start, reply);
    let pairs = hash.range(positions).filter(|(field, _)| scan.matches(field));
    let pairs = pairs.filter(|(field, _)| hash.is_live(field, view.caller.now_ms));
    let width = if scan.omits_values { 1 } else { 2 };
    let items = pairs.flat_map(|(field, value)| [field, value].into_iter().take(width));
    reply.bulks(items.collect::<Vec<_>>());
    Ok(())
}

/// Sets the given fields, and returns how many of them are new. An increment keeps the deadline.
fn insert(context: &mut Context, key: &[u8], pairs: &[[&[u8]; 2]], event: &str) -> Result<usize> {
    let limits = context.limits();
    let hash = context.get_or_create::<Hash>(key)?;
    let added = pairs.iter().filter(|[field, value]| hash.insert(field, value, limits)).count();
    if event == "hset" && hash.deadlines().is_some() {
        pairs.iter().for_each(|[field, _]| hash.set_deadline(field, None));
    }
    context.changed(Class::Hash, event, key);
    Ok(added)
}

fn hset(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let (pairs, []) = args[2..].as_chunks() else { return Err(Error::arity("hset")) };
    reply.count(insert(context, args[1], pairs, "hset")?);
    Ok(())
}

fn hmset(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let (pairs, []) = args[2..].as_chunks() else { return Err(Error::arity("hmset")) };
    insert(context, args[1], pairs, "hset")?;
    reply.ok();
    Ok(())
}

fn hsetnx(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    if field_value(context.view(), args)?.is_none() {
        return hset(context, args, reply);
    }
    reply.integer(0);
    Ok(())
}

fn hincrby(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let amount = integer(args[3])?;
    let old = field_value(context.view(), args)?.map_or(Some(0), parse_integer);
    let sum = old
        .ok_or("ERR hash value is not an integer")?
        .checked_add(amount)
        .ok_or(Error::OVERFLOW)?;
    insert(context, args[1], &[[args[2], itoa::Buffer::new().format(sum).as_bytes()]], "hincrby")?;
    reply.integer(sum);
    Ok(())
}

fn hincrbyfloat(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    if double(args[3])?.is_infinite() {
        return Err("ERR value is NaN or Infinity".into());
    }
    let old = field_value(context.view(), args)?.unwrap_or(b"0");
    parse_double(old).ok_or("ERR hash value is not a float")?;
    let sum = add_decimals(old, args[3])?;
    insert(context, args[1], &[[args[2], sum.as_bytes()]], "hincrbyfloat")?;
    reply.bulk(sum.as_bytes());
    Ok(())
}

fn hdel(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let hash = context.get_mut::<Hash>(args[1])?;
    let removed =
        hash.map_or(0, |hash| args[2..].iter().filter(|field| hash.remove(field)).count());
    if removed > 0 {
        context.changed(Class::Hash, "hdel", args[1]);
    }
    reply.count(removed);
    Ok(())
}
