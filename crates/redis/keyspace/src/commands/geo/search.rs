//! Runs a geospatial query by scanning the score ranges that cover the search area and filtering
//! out members outside the area.

use super::query::{Center, Output, Query};
use super::sphere::Area;
use super::{geohash, locate, reply_distance, reply_point};
use crate::args::is;
use crate::bounds::MemoryAllowance;
use crate::commands::sorted_sets::{build, store};
use crate::context::Context;
use crate::error::Result;
use crate::types::SortedSet;
use crate::view::View;
use crate::{Args, Reply};

struct Match<'a> {
    member: &'a [u8],
    score: f64,
    /// The distance, in the query's unit.
    distance: f64,
}

pub(super) fn search(view: View, args: Args, reply: &mut Reply) -> Result {
    let query = Query::parse(args)?;
    let matches = find(view, &query)?;
    reply.array(matches.len());
    matches.iter().for_each(|found| reply_match(found, &query.output, reply));
    Ok(())
}

pub(super) fn search_and_store(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let query = Query::parse(args)?;
    let Some(destination) = query.output.destination else {
        return search(context.view(), args, reply);
    };
    let members =
        find(context.view(), &query)?.into_iter().map(|Match { member, score, distance }| {
            (member, if query.output.stores_distance { distance } else { score })
        });
    let result = build(context.view(), members)?;
    let event = if is(args[0], "geosearchstore") { "geosearchstore" } else { "georadiusstore" };
    store(context, destination, result, event, reply);
    Ok(())
}

fn find<'a>(view: View<'a>, query: &Query) -> Result<Vec<Match<'a>>> {
    let Some(set) = view.get::<SortedSet>(query.key)? else { return Ok(Vec::new()) };
    let center = match query.center {
        Center::Point(point) => point,
        Center::Member(member) => {
            locate(Some(set), member).ok_or("ERR could not decode requested zset member")?
        }
    };
    let area = Area { center, shape: query.shape };
    let rank = |hash: u64| set.partition_by_score(|score| score < hash as f64);
    let candidates = geohash::cover(&area)
        .into_iter()
        .flat_map(|cell| set.range(rank(cell.start)..rank(cell.end)));
    let matches = candidates.filter_map(|(member, score)| {
        let distance = area.distance_inside_m(geohash::decode(score))? / query.unit_m;
        Some(Match { member, score, distance })
    });
    select(matches, &query.output, view.keyspace.scratch_room())
}

fn select<'a>(
    matches: impl Iterator<Item = Match<'a>>,
    output: &Output,
    room: MemoryAllowance,
) -> Result<Vec<Match<'a>>> {
    let count = output.count.unwrap_or(usize::MAX);
    let matches = matches.take(if output.takes_any { count } else { usize::MAX });
    // A stable sort needs a second buffer.
    let mut matches = room.collect(matches, 2 * size_of::<Match>())?;
    match output.nearest_first {
        None if output.count.is_none() || output.takes_any => {}
        None | Some(true) => matches.sort_by(|a, b| a.distance.total_cmp(&b.distance)),
        Some(false) => matches.sort_by(|a, b| b.distance.total_cmp(&a.distance)),
    }
    matches.truncate(count);
    Ok(matches)
}

fn reply_match(found: &Match, output: &Output, reply: &mut Reply) {
    if output.details() > 0 {
        reply.array(1 + output.details());
    }
    reply.bulk(found.member);
    if output.with_distance {
        reply_distance(found.distance, reply);
    }
    if output.with_hash {
        reply.integer(found.score as i64);
    }
    if output.with_point {
        reply_point(geohash::decode(found.score), reply);
    }
}
