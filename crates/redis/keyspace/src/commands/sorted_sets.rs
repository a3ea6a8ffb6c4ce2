//! Commands on sorted sets. This file contains the commands that read single members.

pub(super) mod add;
mod algebra;
mod interval;
mod ranges;
mod removals;

use self::algebra::Operation::{Difference, Intersection, Union};
use self::interval::RangeKind;
use super::sampling::Sample;
use super::scan::{self, Scan};
use crate::args::is;
use crate::command::Access::{Delete, Inspect, Overwrite, Read, ReadUpdate, Take, Update};
use crate::command::flag::{BLOCKING, DENY_OOM, FAST, NO_SCRIPT};
use crate::command::{Command, Keys, WriteHandler, read, write};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::notify::Class;
use crate::types::SortedSet;
use crate::types::sorted_set::Scored;
use crate::value::Collection;
use crate::view::View;
use crate::{Args, Reply};

pub(super) const COMMANDS: &[Command] = &[
    read("zcard", 2, zcard).key(1, Inspect).flags(FAST),
    read("zscore", 3, zscore).key(1, Read).flags(FAST),
    read("zmscore", -3, zmscore).key(1, Read).flags(FAST),
    read("zrank", -3, zrank::<false>).key(1, Read).flags(FAST),
    read("zrevrank", -3, zrank::<true>).key(1, Read).flags(FAST),
    read("zrandmember", -2, zrandmember).key(1, Read),
    read("zscan", -3, zscan).key(1, Read),
    write("zadd", -4, add::zadd).key(1, Update).flags(DENY_OOM | FAST),
    write("zincrby", 4, add::zincrby).key(1, ReadUpdate).flags(DENY_OOM | FAST),
    read("zcount", 4, |v, a, r| ranges::count(RangeKind::Score, v, a, r)).key(1, Read).flags(FAST),
    read("zlexcount", 4, |v, a, r| ranges::count(RangeKind::Lex, v, a, r)).key(1, Read).flags(FAST),
    read("zrange", -4, ranges::zrange).key(1, Read),
    read("zrevrange", -4, |v, a, r| ranges::range::<true>(RangeKind::Rank, v, a, r)).key(1, Read),
    read("zrangebyscore", -4, |v, a, r| ranges::range::<false>(RangeKind::Score, v, a, r))
        .key(1, Read),
    read("zrevrangebyscore", -4, |v, a, r| ranges::range::<true>(RangeKind::Score, v, a, r))
        .key(1, Read),
    read("zrangebylex", -4, |v, a, r| ranges::range::<false>(RangeKind::Lex, v, a, r)).key(1, Read),
    read("zrevrangebylex", -4, |v, a, r| ranges::range::<true>(RangeKind::Lex, v, a, r))
        .key(1, Read),
    write("zrangestore", -5, ranges::zrangestore).key(1, Overwrite).key(2, Read).flags(DENY_OOM),
    write("zrem", -3, removals::zrem).key(1, Delete).flags(FAST),
    write("zremrangebyrank", 4, |c, a, r| removals::zremrange(RangeKind::Rank, c, a, r))
        .key(1, Delete),
    write("zremrangebyscore", 4, |c, a, r| removals::zremrange(RangeKind::Score, c, a, r))
        .key(1, Delete),
    write("zremrangebylex", 4, |c, a, r| removals::zremrange(RangeKind::Lex, c, a, r))
        .key(1, Delete),
    write("zpopmin", -2, removals::zpop::<false>).key(1, Take).flags(FAST),
    write("zpopmax", -2, removals::zpop::<true>).key(1, Take).flags(FAST),
    write("bzpopmin", -3, removals::bzpop::<false>)
        .keys(1, -2, Take)
        .flags(BLOCKING | FAST | NO_SCRIPT),
    write("bzpopmax", -3, removals::bzpop::<true>)
        .keys(1, -2, Take)
        .flags(BLOCKING | FAST | NO_SCRIPT),
    write("zmpop", -4, removals::zmpop).keys_at(Keys::Counted(1), Take),
    write("bzmpop", -5, removals::bzmpop).keys_at(Keys::Counted(2), Take).flags(BLOCKING),
    read("zunion", -3, |v, a, r| Union.reply(v, a, r)).keys_at(Keys::Counted(1), Read),
    read("zinter", -3, |v, a, r| Intersection.reply(v, a, r)).keys_at(Keys::Counted(1), Read),
    read("zdiff", -3, |v, a, r| Difference.reply(v, a, r)).keys_at(Keys::Counted(1), Read),
    read("zintercard", -3, algebra::zintercard).keys_at(Keys::Counted(1), Read),
    storing("zunionstore", |c, a, r| Union.store(c, a, r)),
    storing("zinterstore", |c, a, r| Intersection.store(c, a, r)),
    storing("zdiffstore", |c, a, r| Difference.store(c, a, r)),
];

const fn storing(name: &'static str, handler: WriteHandler) -> Command {
    write(name, -4, handler).key(1, Overwrite).keys_at(Keys::Counted(2), Read).flags(DENY_OOM)
}

fn zcard(view: View, args: Args, reply: &mut Reply) -> Result {
    reply.count(view.get(args[1])?.map_or(0, SortedSet::len));
    Ok(())
}

fn zscore(view: View, args: Args, reply: &mut Reply) -> Result {
    let set = view.get::<SortedSet>(args[1])?;
    for member in &args[2..] {
        reply_score(set.and_then(|set| set.score(member)), reply);
    }
    Ok(())
}

fn zmscore(view: View, args: Args, reply: &mut Reply) -> Result {
    reply.array(args.len() - 2);
    zscore(view, args, reply)
}

fn zrank<const REVERSE: bool>(view: View, args: Args, reply: &mut Reply) -> Result {
    let with_score = match args[3..] {
        [] => false,
        [word] if is(word, "withscore") => true,
        [_] => return Err(Error::SYNTAX),
        _ => return Err(Error::arity(if REVERSE { "zrevrank" } else { "zrank" })),
    };
    let found = view.get::<SortedSet>(args[1])?.and_then(|set| {
        let score = set.score(args[2])?;
        let rank = set.rank(args[2], score);
        Some((if REVERSE { set.len() - 1 - rank } else { rank }, score))
    });
    match found {
        Some((rank, score)) if with_score => {
            reply.array(2);
            reply.count(rank);
            reply.double(score);
        }
        Some((rank, _)) => reply.count(rank),
        None if with_score => reply.null_array(),
        None => reply.null(),
    }
    Ok(())
}

fn zrandmember(view: View, args: Args, reply: &mut Reply) -> Result {
    if args.len() == 2 {
        reply.bulk_or_null(
            view.get::<SortedSet>(args[1])?.map(|set| set.at(view.random_below(set.len())).0),
        );
        return Ok(());
    }
    let sample = Sample::parse(&args[2..], "withscores")?;
    let set = view.get_or_empty::<SortedSet>(args[1])?;
    let layout = if sample.with_values { Layout::Flat } else { Layout::Members };
    sample.answer(view, set.len(), reply, |rank, reply| layout.reply_member(set.at(rank), reply))
}

fn zscan(view: View, args: Args, reply: &mut Reply) -> Result {
    let cursor = scan::cursor(args[2])?;
    let Some(set) = view.get::<SortedSet>(args[1])? else { return scan::empty(reply) };
    let scan = Scan::parse(cursor, &args[3..])?;
    let positions = scan.positions(set.len(), set.is_compact());
    view.keyspace.check_matching(scan.pattern, set.scan(positions.clone()).map(|it| it.0))?;
    scan::header(positions.start, reply);
    let found: Vec<_> = set.scan(positions).filter(|(member, _)| scan.matches(member)).collect();
    reply.array(2 * found.len());
    for (member, score) in found {
        reply.bulk(member);
        reply.bulk(reply.format_double(score).as_bytes());
    }
    Ok(())
}

/// Builds a sorted set that is going to be stored, unless it does not fit.
pub(super) fn build(
    view: View,
    members: impl IntoIterator<Item = (impl AsRef<[u8]>, f64)>,
) -> Result<SortedSet> {
    let mut set = SortedSet::default();
    let room = view.keyspace.room();
    for (member, score) in members {
        room.check(set.memory() + member.as_ref().len())?;
        set.insert(member.as_ref(), score, view.keyspace.settings.limits);
    }
    Ok(set)
}

/// Stores a command's result under `key`, and replies with its size.
pub(super) fn store(
    context: &mut Context,
    key: &[u8],
    set: SortedSet,
    event: &str,
    reply: &mut Reply,
) {
    reply.count(set.len());
    context.store(key, set, Class::SortedSet, event);
}

fn reply_score(score: Option<f64>, reply: &mut Reply) {
    match score {
        Some(score) => reply.double(score),
        None => reply.null(),
    }
}

/// How a reply lists members.
#[derive(Clone, Copy, PartialEq)]
enum Layout {
    Members,
    /// `[member, score, member, score, ...]`
    Flat,
    /// `[[member, score], ...]`
    Pairs,
}

impl Layout {
    fn new(with_scores: bool, reply: &Reply) -> Self {
        match (with_scores, reply.is_resp3()) {
            (false, _) => Self::Members,
            (true, false) => Self::Flat,
            (true, true) => Self::Pairs,
        }
    }

    fn reply<'a>(self, members: impl ExactSizeIterator<Item = Scored<'a>>, reply: &mut Reply) {
        reply.array(if self == Self::Flat { 2 * members.len() } else { members.len() });
        members.for_each(|member| self.reply_member(member, reply));
    }

    fn reply_member(self, (member, score): Scored, reply: &mut Reply) {
        if self == Self::Pairs {
            reply.array(2);
        }
        reply.bulk(member);
        if self != Self::Members {
            reply.double(score);
        }
    }
}
