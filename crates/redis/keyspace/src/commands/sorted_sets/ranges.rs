//! All variants of ZRANGE, and the commands that count the members in a range. A LIMIT offset adds
//! no cost, because it only narrows the range of ranks.

use std::ops::Range;

use super::interval::{Interval, RangeKind};
use super::{Layout, build, store};
use crate::args::Options;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::types::SortedSet;
use crate::view::View;
use crate::{Args, Reply};

pub(super) fn count(by: RangeKind, view: View, args: Args, reply: &mut Reply) -> Result {
    let interval = Interval::parse(by, args[2], args[3])?;
    reply.count(view.get(args[1])?.map_or(0, |set| interval.ranks(set).len()));
    Ok(())
}

pub(super) fn zrange(view: View, args: Args, reply: &mut Reply) -> Result {
    Query::parse(&args[1..], None, false)?.reply(view, reply)
}

/// The older range commands, whose names determine the kind of interval and the direction.
pub(super) fn range<const REVERSE: bool>(
    by: RangeKind,
    view: View,
    args: Args,
    reply: &mut Reply,
) -> Result {
    Query::parse(&args[1..], Some(by), REVERSE)?.reply(view, reply)
}

pub(super) fn zrangestore(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let query = Query::parse(&args[2..], None, false)?;
    if query.with_scores {
        return Err(Error::SYNTAX);
    }
    let source = context.view().get::<SortedSet>(query.key)?;
    let result =
        source.map(|set| build(context.view(), set.range(query.ranks(set)))).transpose()?;
    store(context, args[1], result.unwrap_or_default(), "zrangestore", reply);
    Ok(())
}

struct Query<'a> {
    key: &'a [u8],
    interval: Interval<'a>,
    is_reverse: bool,
    with_scores: bool,
    offset: usize,
    count: usize,
}

impl<'a> Query<'a> {
    /// Parses `key start stop [options]`. If the command's name implies `by`, the options cannot
    /// override `by` or the direction.
    fn parse(args: Args<'a>, mut by: Option<RangeKind>, mut is_reverse: bool) -> Result<Self> {
        let mut options = Options::new(&args[3..]);
        let allows_rev = by.is_none();
        let mut with_scores = false;
        let mut offset = 0;
        let mut count = -1;
        while let Some(word) = options.keyword() {
            match word.as_str() {
                "withscores" => with_scores = true,
                "limit" => (offset, count) = (options.integer()?, options.integer()?),
                "rev" if allows_rev && !is_reverse => is_reverse = true,
                "byscore" if by.is_none() => by = Some(RangeKind::Score),
                "bylex" if by.is_none() => by = Some(RangeKind::Lex),
                _ => return Err(Error::SYNTAX),
            }
        }
        let by = by.unwrap_or(RangeKind::Rank);
        match by {
            RangeKind::Rank if count != -1 => return Err(LIMIT_BY_RANK),
            RangeKind::Rank => offset = 0,
            RangeKind::Lex if with_scores => return Err(SCORES_BY_LEX),
            RangeKind::Lex | RangeKind::Score => {}
        }
        let parse = if is_reverse { Interval::parse_reverse } else { Interval::parse };
        // A negative offset gives an empty result, and a negative count means no limit.
        let [offset, count] =
            [offset, count].map(|value| usize::try_from(value).unwrap_or(usize::MAX));
        Ok(Self {
            key: args[0],
            interval: parse(by, args[1], args[2])?,
            is_reverse,
            with_scores,
            offset,
            count,
        })
    }

    fn ranks(&self, set: &SortedSet) -> Range<usize> {
        let all = self.interval.ranks(set);
        let offset = self.offset.min(all.len());
        let count = self.count.min(all.len() - offset);
        let start = if self.is_reverse { all.end - offset - count } else { all.start + offset };
        start..start + count
    }

    fn reply(&self, view: View, reply: &mut Reply) -> Result {
        let layout = Layout::new(self.with_scores, reply);
        match view.get::<SortedSet>(self.key)?.map(|set| set.range(self.ranks(set))) {
            Some(members) if self.is_reverse => layout.reply(members.rev(), reply),
            Some(members) => layout.reply(members, reply),
            None => reply.array(0),
        }
        Ok(())
    }
}

const LIMIT_BY_RANK: Error = Error::new(
    "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
);
const SCORES_BY_LEX: Error =
    Error::new("ERR syntax error, WITHSCORES not supported in combination with BYLEX");
