//! Union, intersection and difference. Plain sets are also accepted as inputs, with a score of 1
//! for each member.

use std::borrow::Cow;

use hashbrown::{HashMap, HashSet};

use super::{Layout, build, store};
use crate::args::{Keyword, Options};
use crate::bounds::MemoryAllowance;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::number::parse_double;
use crate::value::ValueRef;
use crate::view::View;
use crate::{Args, Reply};

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Operation {
    Union,
    Intersection,
    Difference,
}

/// A member and its score. Members of an integer set are owned, because they are not stored as
/// text.
type Scored<'a> = (Cow<'a, [u8]>, f64);

/// The scratch memory for each member of a result, in a hash table that has room to grow.
const MEMBER_BYTES: usize = 96;

/// Combines two scores of one member.
type Aggregate = fn(f64, f64) -> f64;

impl Operation {
    pub(super) fn reply(self, view: View, args: Args, reply: &mut Reply) -> Result {
        let (members, with_scores) = self.evaluate(view, args[0], &args[1..])?;
        Layout::new(with_scores, reply)
            .reply(members.iter().map(|(member, score)| (&**member, *score)), reply);
        Ok(())
    }

    pub(super) fn store(self, context: &mut Context, args: Args, reply: &mut Reply) -> Result {
        let (members, with_scores) = self.evaluate(context.view(), args[0], &args[2..])?;
        if with_scores {
            return Err(Error::SYNTAX);
        }
        let result = build(context.view(), members)?;
        store(context, args[1], result, Keyword::new(args[0]).as_str(), reply);
        Ok(())
    }

    /// Evaluates `numkeys key... [options]`. Returns the sorted result and whether WITHSCORES was
    /// given.
    fn evaluate<'a>(
        self,
        view: View<'a>,
        command: &[u8],
        args: Args,
    ) -> Result<(Vec<Scored<'a>>, bool)> {
        let mut options = Options::new(args);
        let mut inputs = parse_inputs(view, command, &mut options)?;
        let mut aggregate: Aggregate = sum;
        let mut with_scores = false;
        while let Some(word) = options.keyword() {
            match word.as_str() {
                "withscores" => with_scores = true,
                "weights" if self != Self::Difference => {
                    for (weight, input) in options.values(inputs.len())?.iter().zip(&mut inputs) {
                        input.weight =
                            parse_double(weight).ok_or("ERR weight value is not a float")?;
                    }
                }
                "aggregate" if self != Self::Difference => {
                    aggregate = parse_aggregate(options.value()?)?
                }
                _ => return Err(Error::SYNTAX),
            }
        }
        let room = view.keyspace.scratch_room();
        let mut members = match self {
            Self::Union => union(inputs, aggregate, room),
            Self::Intersection => room.collect(intersection(inputs, aggregate), MEMBER_BYTES),
            Self::Difference => difference(inputs[0], &inputs[1..], room),
        }?;
        members.sort_unstable_by(|a, b| a.1.total_cmp(&b.1).then_with(|| a.0.cmp(&b.0)));
        Ok((members, with_scores))
    }
}

pub(super) fn zintercard(view: View, args: Args, reply: &mut Reply) -> Result {
    let mut options = Options::new(&args[1..]);
    let inputs = parse_inputs(view, args[0], &mut options)?;
    let limit = options.finish_with_limit()?;
    reply.count(intersection(inputs, sum).take(limit).count());
    Ok(())
}

/// The result is in no particular order.
fn union(
    mut inputs: Vec<Input>,
    aggregate: Aggregate,
    room: MemoryAllowance,
) -> Result<Vec<Scored>> {
    // Start with the smallest input, as Redis does, because floating-point rounding depends on the
    // order of addition.
    inputs.sort_by_key(Input::len);
    let mut scores = HashMap::new();
    for (member, score) in inputs.into_iter().flat_map(Input::members) {
        scores.entry(member).and_modify(|total| *total = aggregate(*total, score)).or_insert(score);
        room.check(scores.len() * MEMBER_BYTES)?;
    }
    Ok(scores.into_iter().collect())
}

fn intersection(mut inputs: Vec<Input>, aggregate: Aggregate) -> impl Iterator<Item = Scored> {
    inputs.sort_by_key(Input::len);
    inputs[0].members().filter_map(move |(member, score)| {
        let total = inputs[1..]
            .iter()
            .try_fold(score, |total, input| Some(aggregate(total, input.score(&member)?)));
        Some((member, total?))
    })
}

fn difference<'a>(
    first: Input<'a>,
    others: &[Input<'a>],
    room: MemoryAllowance,
) -> Result<Vec<Scored<'a>>> {
    // Merge the small inputs into one set, so that a single lookup checks a member against all of
    // them.
    let (small, large): (Vec<Input>, _) =
        others.iter().partition(|other| other.len() < first.len());
    let mut merged = HashSet::new();
    for (member, _) in small.into_iter().flat_map(Input::members) {
        merged.insert(member);
        room.check(merged.len() * MEMBER_BYTES)?;
    }
    let is_excluded = |member: &[u8]| {
        merged.contains(member) || large.iter().any(|other| other.score(member).is_some())
    };
    let members = first.members().filter(|(member, _)| !is_excluded(member));
    room.after(merged.len() * MEMBER_BYTES)?.collect(members, MEMBER_BYTES)
}

fn parse_inputs<'a>(
    view: View<'a>,
    command: &[u8],
    options: &mut Options,
) -> Result<Vec<Input<'a>>> {
    let count = options.integer()?;
    if count < 1 {
        let command = Keyword::new(command);
        return Err(format!(
            "ERR at least 1 input key is needed for '{}' command",
            command.as_str()
        )
        .into());
    }
    let inputs = options.values(count as usize)?.iter().map(|key| match view.value(key) {
        value @ (None | Some(ValueRef::Set(_) | ValueRef::SortedSet(_))) => {
            Ok(Input { value, weight: 1.0 })
        }
        Some(_) => Err(Error::WRONG_TYPE),
    });
    inputs.collect()
}

fn parse_aggregate(arg: &[u8]) -> Result<Aggregate> {
    match Keyword::new(arg).as_str() {
        "sum" => Ok(sum),
        "min" => Ok(f64::min),
        "max" => Ok(f64::max),
        _ => Err(Error::SYNTAX),
    }
}

fn sum(a: f64, b: f64) -> f64 {
    to_score(a + b)
}

/// Replaces -0 and NaN (the result of ∞ - ∞ or ∞ × 0) with 0.
fn to_score(value: f64) -> f64 {
    if value.is_nan() { 0.0 } else { value + 0.0 }
}

/// A set, a sorted set or a missing key. Its scores are multiplied by `weight`.
#[derive(Clone, Copy)]
struct Input<'a> {
    value: Option<ValueRef<'a>>,
    weight: f64,
}

impl<'a> Input<'a> {
    fn len(&self) -> usize {
        match self.value {
            Some(ValueRef::Set(set)) => set.len(),
            Some(ValueRef::SortedSet(set)) => set.len(),
            _ => 0,
        }
    }

    fn score(&self, member: &[u8]) -> Option<f64> {
        let score = match self.value? {
            ValueRef::Set(set) if set.contains(member) => 1.0,
            ValueRef::SortedSet(set) => set.score(member)?,
            _ => return None,
        };
        Some(to_score(score * self.weight))
    }

    fn members(self) -> impl Iterator<Item = Scored<'a>> {
        let members: Box<dyn Iterator<Item = Scored>> = match self.value {
            Some(ValueRef::Set(set)) => Box::new(set.iter().map(|member| (member, 1.0))),
            Some(ValueRef::SortedSet(set)) => {
                Box::new(set.iter().map(|(member, score)| (member.into(), score)))
            }
            _ => Box::new(std::iter::empty()),
        };
        members.map(move |(member, score)| (member, to_score(score * self.weight)))
    }
}
