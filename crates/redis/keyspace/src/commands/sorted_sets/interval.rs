//! The three ways to select adjacent members: by rank, by score and by name. Each resolves to a range of ranks.

use std::ops::Range;

use crate::args::{index_range, integer};
use crate::error::Result;
use crate::number::parse_double;
use crate::types::SortedSet;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum RangeKind {
    Rank,
    Score,
    Lex,
}

pub(super) enum Interval<'a> {
    Rank(i64, i64),
    Score([Cut<f64>; 2]),
    Lex([Cut<&'a [u8]>; 2]),
}

/// A boundary between values. The boundary lies just before the value for an inclusive minimum, and
/// just after it for an inclusive maximum.
#[derive(Clone, Copy)]
pub(super) enum Cut<T> {
    Before(T),
    After(T),
    End,
}

impl<'a> Interval<'a> {
    pub(super) fn parse(by: RangeKind, min: &'a [u8], max: &'a [u8]) -> Result<Self> {
        Ok(match by {
            RangeKind::Rank => Self::Rank(integer(min)?, integer(max)?),
            RangeKind::Score => Self::Score([score_cut(min, false)?, score_cut(max, true)?]),
            RangeKind::Lex => Self::Lex([lex_cut(min, false)?, lex_cut(max, true)?]),
        })
    }

    /// Parses the interval of a reverse query, in which the maximum comes first and ranks count
    /// from the end.
    pub(super) fn parse_reverse(by: RangeKind, max: &'a [u8], min: &'a [u8]) -> Result<Self> {
        Ok(match Self::parse(by, min, max)? {
            Self::Rank(min, max) => Self::Rank(-1 - min, -1 - max),
            interval => interval,
        })
    }

    pub(super) fn ranks(&self, set: &SortedSet) -> Range<usize> {
        let [start, end] = match *self {
            Self::Rank(start, stop) => return index_range(start, stop, set.len()),
            Self::Score(cuts) => cuts.map(|cut| set.partition_by_score(|score| cut.follows(score))),
            Self::Lex(cuts) => {
                cuts.map(|cut| set.partition_by_member(|member| cut.follows(member)))
            }
        };
        start..end.max(start)
    }
}

impl<T: PartialOrd> Cut<T> {
    fn new(value: T, is_after: bool) -> Self {
        if is_after { Self::After(value) } else { Self::Before(value) }
    }

    fn follows(self, value: T) -> bool {
        match self {
            Self::Before(limit) => value < limit,
            Self::After(limit) => value <= limit,
            Self::End => true,
        }
    }
}

fn score_cut(arg: &[u8], is_max: bool) -> Result<Cut<f64>> {
    let (score, is_after) = arg.strip_prefix(b"(").map_or((arg, is_max), |score| (score, !is_max));
    Ok(Cut::new(parse_double(score).ok_or("ERR min or max is not a float")?, is_after))
}

fn lex_cut(arg: &[u8], is_max: bool) -> Result<Cut<&[u8]>> {
    match arg {
        b"-" => Ok(Cut::Before(b"")),
        b"+" => Ok(Cut::End),
        [b'[', member @ ..] => Ok(Cut::new(member, is_max)),
        [b'(', member @ ..] => Ok(Cut::new(member, !is_max)),
        _ => Err("ERR min or max not valid string range item".into()),
    }
}
