//! Unions, intersections and differences of sets. A missing key counts as an empty set.

use std::borrow::Cow;

use super::sets::list_members;
use crate::args::{Keyword, Options, at_least, or_unlimited};
use crate::command::Access::{Overwrite, Read};
use crate::command::flag::DENY_OOM;
use crate::command::{Command, Keys, read, write};
use crate::context::Context;
use crate::error::Result;
use crate::notify::Class;
use crate::types::Set;
use crate::view::View;
use crate::{Args, Reply};

pub(super) const COMMANDS: &[Command] = &[
    read("sunion", -2, sunion).keys(1, -1, Read),
    read("sinter", -2, sinter).keys(1, -1, Read),
    read("sdiff", -2, sdiff).keys(1, -1, Read),
    read("sintercard", -3, sintercard).keys_at(Keys::Counted(1), Read),
    write("sunionstore", -3, sunionstore).key(1, Overwrite).keys(2, -1, Read).flags(DENY_OOM),
    write("sinterstore", -3, sinterstore).key(1, Overwrite).keys(2, -1, Read).flags(DENY_OOM),
    write("sdiffstore", -3, sdiffstore).key(1, Overwrite).keys(2, -1, Read).flags(DENY_OOM),
];

fn operands<'a>(view: View<'a>, keys: Args) -> Result<Vec<Cow<'a, Set>>> {
    keys.iter().map(|key| view.get_or_empty(key)).collect()
}

fn collect<'a>(view: View, members: impl Iterator<Item = Cow<'a, [u8]>>) -> Set {
    let mut set = Set::default();
    set.extend(members, view.keyspace.settings.limits);
    set
}

/// Computes the intersection by looking up each member of the smallest set in the other sets.
fn common_members<'a>(sets: &'a mut [Cow<Set>]) -> impl Iterator<Item = Cow<'a, [u8]>> {
    sets.sort_by_key(|set| set.len());
    sets[0].iter().filter(|member| sets[1..].iter().all(|set| set.contains(member)))
}

fn union(view: View, keys: Args) -> Result<Set> {
    Ok(collect(view, operands(view, keys)?.iter().flat_map(|set| set.iter())))
}

fn intersection(view: View, keys: Args) -> Result<Set> {
    Ok(collect(view, common_members(&mut operands(view, keys)?)))
}

fn difference(view: View, keys: Args) -> Result<Set> {
    let sets = operands(view, keys)?;
    Ok(collect(
        view,
        sets[0].iter().filter(|member| !sets[1..].iter().any(|set| set.contains(member))),
    ))
}

fn sunion(view: View, args: Args, reply: &mut Reply) -> Result {
    union(view, &args[1..]).map(|set| list_members(&set, reply))
}

fn sinter(view: View, args: Args, reply: &mut Reply) -> Result {
    intersection(view, &args[1..]).map(|set| list_members(&set, reply))
}

fn sdiff(view: View, args: Args, reply: &mut Reply) -> Result {
    difference(view, &args[1..]).map(|set| list_members(&set, reply))
}

fn sintercard(view: View, args: Args, reply: &mut Reply) -> Result {
    let count = at_least(args[1], 1, "ERR numkeys should be greater than 0")?;
    let (mut options, mut limit) = (Options::new(&args[2..]), 0);
    let keys =
        options.values(count).or(Err("ERR Number of keys can't be greater than number of args"))?;
    while options.accept("limit") {
        limit = at_least(options.value()?, 0, "ERR LIMIT can't be negative")?;
    }
    options.finish()?;
    reply.count(common_members(&mut operands(view, keys)?).take(or_unlimited(limit)).count());
    Ok(())
}

fn sunionstore(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    union(context.view(), &args[2..]).map(|set| store(context, args, set, reply))
}

fn sinterstore(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    intersection(context.view(), &args[2..]).map(|set| store(context, args, set, reply))
}

fn sdiffstore(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    difference(context.view(), &args[2..]).map(|set| store(context, args, set, reply))
}

fn store(context: &mut Context, args: Args, set: Set, reply: &mut Reply) {
    reply.count(set.len());
    context.store(args[1], set, Class::Set, Keyword::new(args[0]).as_str());
}
