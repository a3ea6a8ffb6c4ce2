//! Commands that read, grow and edit lists. The pop commands are in `list_pops.rs`.

use std::ops::Range;

use crate::args::{Options, at_least, index_range, integer, integer_in, is, or_unlimited};
use crate::command::Access::{Delete, Insert, Inspect, Read, Update};
use crate::command::flag::{DENY_OOM, FAST};
use crate::command::{Command, read, write};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::notify::Class;
use crate::types::{End, List};
use crate::view::View;
use crate::{Args, Reply};

pub(super) const COMMANDS: &[Command] = &[
    read("llen", 2, llen).key(1, Inspect).flags(FAST),
    read("lindex", 3, lindex).key(1, Read),
    read("lrange", 4, lrange).key(1, Read),
    read("lpos", -3, lpos).key(1, Read),
    write("lpush", -3, lpush).key(1, Insert).flags(DENY_OOM | FAST),
    write("rpush", -3, rpush).key(1, Insert).flags(DENY_OOM | FAST),
    write("lpushx", -3, lpushx).key(1, Insert).flags(DENY_OOM | FAST),
    write("rpushx", -3, rpushx).key(1, Insert).flags(DENY_OOM | FAST),
    write("linsert", 5, linsert).key(1, Insert).flags(DENY_OOM),
    write("lset", 4, lset).key(1, Update).flags(DENY_OOM),
    write("lrem", 4, lrem).key(1, Delete),
    write("ltrim", 4, ltrim).key(1, Delete),
];

const ZERO_RANK: &str = "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... \
    or use negative to start from the end of the list";

fn llen(view: View, args: Args, reply: &mut Reply) -> Result {
    reply.count(view.get(args[1])?.map_or(0, List::len));
    Ok(())
}

/// Returns a range that contains only the item at `index`, or an empty range if the index is out of
/// bounds.
fn single(list: &List, index: &[u8]) -> Result<Range<usize>> {
    integer(index).map(|index| index_range(index, index, list.len()))
}

fn lindex(view: View, args: Args, reply: &mut Reply) -> Result {
    match view.get::<List>(args[1])? {
        Some(list) => reply.bulk_or_null(list.range(single(list, args[2])?).next()),
        None => reply.null(),
    }
    Ok(())
}

fn lrange(view: View, args: Args, reply: &mut Reply) -> Result {
    let start = integer(args[2])?;
    let stop = integer(args[3])?;
    let list = view.get_or_empty::<List>(args[1])?;
    let range = index_range(start, stop, list.len());
    reply.array(range.len());
    list.range(range).for_each(|item| reply.bulk(item));
    Ok(())
}

/// The options of LPOS. Zero means no limit.
struct Search {
    rank: i64,
    count: Option<usize>,
    compared_max: usize,
}

impl Search {
    fn parse(args: Args) -> Result<Self> {
        let mut search = Self { rank: 1, count: None, compared_max: 0 };
        let mut options = Options::new(args);
        while let Some(word) = options.keyword() {
            match (word.as_str(), options.value()?) {
                ("rank", b"0") => return Err(ZERO_RANK.into()),
                ("rank", rank) => search.rank = integer_in(rank, -i64::MAX..=i64::MAX)?,
                ("count", count) => {
                    search.count = Some(at_least(count, 0, "ERR COUNT can't be negative")?)
                }
                ("maxlen", max) => {
                    search.compared_max = at_least(max, 0, "ERR MAXLEN can't be negative")?
                }
                _ => return Err(Error::SYNTAX),
            }
        }
        Ok(search)
    }

    fn run(&self, list: &List, wanted: &[u8], count_max: usize) -> Vec<usize> {
        let (end, rank) = signed(self.rank);
        let compared = list.iter_from(end).take(or_unlimited(self.compared_max)).enumerate();
        let found = compared.filter(|(_, item)| *item == wanted).skip(rank - 1);
        let index = |(steps, _)| if end == End::Left { steps } else { list.len() - 1 - steps };
        found.take(self.count.map_or(1, or_unlimited).min(count_max)).map(index).collect()
    }
}

/// Splits a signed count into a starting end and a magnitude. A negative count starts from the
/// right.
fn signed(number: i64) -> (End, usize) {
    (if number < 0 { End::Right } else { End::Left }, number.unsigned_abs() as usize)
}

fn lpos(view: View, args: Args, reply: &mut Reply) -> Result {
    let search = Search::parse(&args[3..])?;
    // Each position takes at least four bytes of the reply, so the search can stop after one more match than
    // fits.
    let found = search.run(&*view.get_or_empty(args[1])?, args[2], reply.room() / 4 + 1);
    if search.count.is_some() {
        reply.array(found.len());
    } else if found.is_empty() {
        reply.null();
    }
    found.into_iter().for_each(|index| reply.count(index));
    Ok(())
}

/// Pushes the items and returns the list's new length.
pub(super) fn push(context: &mut Context, key: &[u8], end: End, items: Args) -> Result<usize> {
    let list = context.get_or_create::<List>(key)?;
    items.iter().for_each(|item| list.push(end, item));
    let length = list.len();
    context.changed(Class::List, if end == End::Left { "lpush" } else { "rpush" }, key);
    Ok(length)
}

fn push_existing(context: &mut Context, args: Args, end: End) -> Result<usize> {
    if context.view().exists(args[1]) { push(context, args[1], end, &args[2..]) } else { Ok(0) }
}

fn lpush(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    push(context, args[1], End::Left, &args[2..]).map(|length| reply.count(length))
}

fn rpush(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    push(context, args[1], End::Right, &args[2..]).map(|length| reply.count(length))
}

fn lpushx(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    push_existing(context, args, End::Left).map(|length| reply.count(length))
}

fn rpushx(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    push_existing(context, args, End::Right).map(|length| reply.count(length))
}

fn linsert(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let offset =
        ["before", "after"].iter().position(|word| is(args[2], word)).ok_or(Error::SYNTAX)?;
    let Some(list) = context.get_mut::<List>(args[1])? else {
        reply.integer(0);
        return Ok(());
    };
    let Some(pivot) = list.iter().position(|item| item == args[3]) else {
        reply.integer(-1);
        return Ok(());
    };
    list.insert(pivot + offset, args[4]);
    reply.count(list.len());
    context.changed(Class::List, "linsert", args[1]);
    Ok(())
}

fn lset(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let list = context.get_mut::<List>(args[1])?.ok_or(Error::NO_SUCH_KEY)?;
    list.replace(single(list, args[2])?.next().ok_or("ERR index out of range")?, args[3]);
    context.changed(Class::List, "lset", args[1]);
    reply.ok();
    Ok(())
}

fn lrem(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let (end, limit) = signed(integer(args[2])?);
    let list = context.get_mut::<List>(args[1])?;
    let removed = list.map_or(0, |list| list.remove_equal(end, args[3], or_unlimited(limit)));
    if removed > 0 {
        context.changed(Class::List, "lrem", args[1]);
    }
    reply.count(removed);
    Ok(())
}

fn ltrim(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let start = integer(args[2])?;
    let stop = integer(args[3])?;
    if let Some(list) = context.get_mut::<List>(args[1])? {
        let kept = index_range(start, stop, list.len());
        list.trim(End::Right, list.len() - kept.end);
        list.trim(End::Left, kept.start);
        context.changed(Class::List, "ltrim", args[1]);
    }
    reply.ok();
    Ok(())
}
