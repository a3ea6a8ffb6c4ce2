//! Unions, intersections and differences of sets. A missing key counts as an empty set.

use std::borrow::Cow;

use super::sets::list_members;
use crate::args::{Keyword, Options, at_least};
use crate::command::Access::{Overwrite, Read};
use crate::command::flag::DENY_OOM;
use crate::command::{Command, Keys, WriteHandler, read, write};
use crate::context::Context;
use crate::error::Result;
use crate::notify::Class;
use crate::types::Set;
use crate::value::Collection;
use crate::view::View;
use crate::{Args, Reply};

pub(super) const COMMANDS: &[Command] = &[
    read("sunion", -2, |v, a, r| list(union, v, a, r)).keys(1, -1, Read),
    read("sinter", -2, |v, a, r| list(intersection, v, a, r)).keys(1, -1, Read),
    read("sdiff", -2, |v, a, r| list(difference, v, a, r)).keys(1, -1, Read),
    read("sintercard", -3, sintercard).keys_at(Keys::Counted(1), Read),
    storing("sunionstore", |c, a, r| store(union, c, a, r)),
    storing("sinterstore", |c, a, r| store(intersection, c, a, r)),
    storing("sdiffstore", |c, a, r| store(difference, c, a, r)),
];

type Operation = fn(View, Args) -> Result<Set>;

const fn storing(name: &'static str, handler: WriteHandler) -> Command {
    write(name, -3, handler).key(1, Overwrite).keys(2, -1, Read).flags(DENY_OOM)
}

fn operands<'a>(view: View<'a>, keys: Args) -> Result<Vec<Cow<'a, Set>>> {
    keys.iter().map(|key| view.get_or_empty(key)).collect()
}

fn collect<'a>(view: View, members: impl Iterator<Item = Cow<'a, [u8]>>) -> Result<Set> {
    let mut set = Set::default();
    let room = view.keyspace.scratch_room();
    for member in members {
        room.check(set.memory() + member.len())?;
        set.insert(&member, view.keyspace.settings.limits);
    }
    Ok(set)
}

/// Computes the intersection by looking up each member of the smallest set in the other sets.
fn common_members<'a>(sets: &'a mut [Cow<Set>]) -> impl Iterator<Item = Cow<'a, [u8]>> {
    sets.sort_by_key(|set| set.len());
    sets[0].iter().filter(|member| sets[1..].iter().all(|set| set.contains(member)))
}

fn union(view: View, keys: Args) -> Result<Set> {
    collect(view, operands(view, keys)?.iter().flat_map(|set| set.iter()))
}

fn intersection(view: View, keys: Args) -> Result<Set> {
    collect(view, common_members(&mut operands(view, keys)?))
}

fn difference(view: View, keys: Args) -> Result<Set> {
    let sets = operands(view, keys)?;
    collect(view, sets[0].iter().filter(|member| !sets[1..].iter().any(|set| set.contains(member))))
}

fn sintercard(view: View, args: Args, reply: &mut Reply) -> Result {
    let count = at_least(args[1], 1, "ERR numkeys should be greater than 0")?;
    let mut options = Options::new(&args[2..]);
    let keys =
        options.values(count).or(Err("ERR Number of keys can't be greater than number of args"))?;
    let limit = options.finish_with_limit()?;
    reply.count(common_members(&mut operands(view, keys)?).take(limit).count());
    Ok(())
}

fn list(operation: Operation, view: View, args: Args, reply: &mut Reply) -> Result {
    operation(view, &args[1..]).map(|set| list_members(&set, reply))
}

/// Stores the result in the destination key. The event is named after the command.
fn store(operation: Operation, context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let set = operation(context.view(), &args[2..])?;
    context.keyspace.room().check(set.memory())?;
    reply.count(set.len());
    context.store(args[1], set, Class::Set, Keyword::new(args[0]).as_str());
    Ok(())
}
