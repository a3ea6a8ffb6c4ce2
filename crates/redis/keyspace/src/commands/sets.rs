//! Commands on the members of sets. Unions, intersections and differences are in `set_algebra.rs`.

use super::sampling::Sample;
use super::scan::{self, Scan};
use crate::args::at_least;
use crate::bounds::KEY_BYTES;
use crate::command::Access::{Delete, Insert, Inspect, Read, Take};
use crate::command::flag::{DENY_OOM, FAST};
use crate::command::{Command, read, write};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::notify::Class;
use crate::types::Set;
use crate::view::View;
use crate::{Args, Reply};

pub(super) const COMMANDS: &[Command] = &[
    read("scard", 2, scard).key(1, Inspect).flags(FAST),
    read("sismember", 3, sismember).key(1, Inspect).flags(FAST),
    read("smismember", -3, smismember).key(1, Read).flags(FAST),
    read("smembers", 2, smembers).key(1, Read),
    read("srandmember", -2, srandmember).key(1, Read),
    read("sscan", -3, sscan).key(1, Read),
    write("sadd", -3, sadd).key(1, Insert).flags(DENY_OOM | FAST),
    write("srem", -3, srem).key(1, Delete).flags(FAST),
    write("smove", 4, smove).key(1, Take).key(2, Insert).flags(FAST),
    write("spop", -2, spop).key(1, Take).flags(FAST),
];

fn scard(view: View, args: Args, reply: &mut Reply) -> Result {
    reply.count(view.get(args[1])?.map_or(0, Set::len));
    Ok(())
}

fn sismember(view: View, args: Args, reply: &mut Reply) -> Result {
    let set = view.get_or_empty::<Set>(args[1])?;
    args[2..].iter().for_each(|member| reply.integer(set.contains(member).into()));
    Ok(())
}

fn smismember(view: View, args: Args, reply: &mut Reply) -> Result {
    reply.array(args.len() - 2);
    sismember(view, args, reply)
}

fn smembers(view: View, args: Args, reply: &mut Reply) -> Result {
    view.get_or_empty(args[1]).map(|set| list_members(&set, reply))
}

pub(super) fn list_members(set: &Set, reply: &mut Reply) {
    reply.set(set.len());
    set.iter().for_each(|member| reply.bulk(&member));
}

fn srandmember(view: View, args: Args, reply: &mut Reply) -> Result {
    if optional_count(args)?.is_none() {
        let set = view.get::<Set>(args[1])?;
        reply.bulk_or_null(set.map(|set| set.at(view.random_below(set.len()))).as_deref());
        return Ok(());
    }
    let sample = Sample::parse(&args[2..], "")?;
    let set = view.get_or_empty::<Set>(args[1])?;
    sample.answer(view, set.len(), reply, |position, reply| reply.bulk(&set.at(position)))
}

fn optional_count<'a>(args: Args<'a>) -> Result<Option<&'a [u8]>> {
    if args.len() > 3 { Err(Error::SYNTAX) } else { Ok(args.get(2).copied()) }
}

fn sscan(view: View, args: Args, reply: &mut Reply) -> Result {
    let cursor = scan::cursor(args[2])?;
    let Some(set) = view.get::<Set>(args[1])? else { return scan::empty(reply) };
    let scan = Scan::parse(cursor, &args[3..])?;
    let positions = scan.positions(set.len(), set.is_compact());
    view.keyspace.check_matching(scan.pattern, set.range(positions.clone()))?;
    scan::header(positions.start, reply);
    reply.bulks(set.range(positions).filter(|member| scan.matches(member)).collect::<Vec<_>>());
    Ok(())
}

fn add(context: &mut Context, key: &[u8], members: Args) -> Result<usize> {
    let limits = context.limits();
    let added = context.get_or_create::<Set>(key)?.extend(members, limits);
    if added > 0 {
        context.changed(Class::Set, "sadd", key);
    }
    Ok(added)
}

fn remove(context: &mut Context, key: &[u8], members: Args) -> Result<usize> {
    let Some(set) = context.get_mut::<Set>(key)? else { return Ok(0) };
    let removed = members.iter().filter(|member| set.remove(member)).count();
    if removed > 0 {
        context.changed(Class::Set, "srem", key);
    }
    Ok(removed)
}

fn sadd(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    add(context, args[1], &args[2..]).map(|added| reply.count(added))
}

fn srem(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    remove(context, args[1], &args[2..]).map(|removed| reply.count(removed))
}

fn smove(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let from = args[1];
    let to = args[2];
    let is_member = match context.view().get::<Set>(from)? {
        Some(source) => context.view().get::<Set>(to).map(|_| source.contains(args[3]))?,
        None => false,
    };
    if is_member && from != to {
        if !context.view().exists(to) {
            context.keyspace.room().check(KEY_BYTES + to.len())?;
        }
        remove(context, from, &args[3..])?;
        add(context, to, &args[3..])?;
    }
    reply.integer(is_member.into());
    Ok(())
}

fn spop(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let count =
        optional_count(args)?.map(|count| at_least(count, 0, Error::NOT_POSITIVE)).transpose()?;
    let length = context.view().get(args[1])?.map_or(0, Set::len);
    let lengths = (1..=length).rev().take(count.unwrap_or(1));
    let picks: Vec<_> = lengths.map(|left| context.view().random_below(left)).collect();
    if count.is_some() {
        reply.set(picks.len());
    } else if picks.is_empty() {
        reply.null();
    }
    if let Some(set) = context.get_mut::<Set>(args[1])?
        && !picks.is_empty()
    {
        for position in picks {
            reply.bulk(&set.at(position));
            set.remove_at(position);
        }
        context.changed(Class::Set, "spop", args[1]);
    }
    Ok(())
}
