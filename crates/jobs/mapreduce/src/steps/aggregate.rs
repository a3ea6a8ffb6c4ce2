//! Hadoop's `aggregate` reducer. Each key has the form `FUNCTION:NAME`, where `FUNCTION` selects
//! how the values are aggregated.

use std::cmp::Ordering::{self, Greater, Less};

use hashbrown::HashSet;

use super::reducers::{add_integer, fold, integer, parse, put_number};
use crate::error::{Error, Result, excerpt};
use crate::fields::cut;
use crate::record::{Sink, Source};

pub(super) fn run(input: &mut dyn Source, out: &mut dyn Sink) -> Result<()> {
    fold(input, Aggregate::new, Aggregate::add, |key, result| result.put(cut(key, ":", 1).1, out))
}

enum Aggregate {
    Sum(i64),
    FloatSum(f64),
    Max(i64),
    Min(i64),
    /// The minimum or maximum string so far. The `Ordering` selects which of the two is tracked.
    Text(Ordering, Option<Vec<u8>>),
    Distinct(HashSet<Vec<u8>>),
}

impl Aggregate {
    fn new(key: &[u8]) -> Result<Self> {
        match cut(key, ":", 1).0 {
            b"LongValueSum" => Ok(Self::Sum(0)),
            b"DoubleValueSum" => Ok(Self::FloatSum(0.0)),
            b"LongValueMax" => Ok(Self::Max(i64::MIN)),
            b"LongValueMin" => Ok(Self::Min(i64::MAX)),
            b"StringValueMax" => Ok(Self::Text(Greater, None)),
            b"StringValueMin" => Ok(Self::Text(Less, None)),
            b"UniqValueCount" => Ok(Self::Distinct(HashSet::new())),
            _ => Err(Error::BadData(format!(
                "the key {} does not start with a function of `aggregate`: LongValueSum, LongValueMax, LongValueMin, \
                 DoubleValueSum, StringValueMax, StringValueMin or UniqValueCount",
                excerpt(key)
            ))),
        }
    }

    fn add(&mut self, value: &[u8]) -> Result<(), &'static str> {
        match self {
            Self::Sum(sum) => add_integer(sum, value)?,
            Self::FloatSum(sum) => *sum += parse::<f64>(value).ok_or("is not a number")?,
            Self::Max(max) => *max = integer(value)?.max(*max),
            Self::Min(min) => *min = integer(value)?.min(*min),
            Self::Text(wanted, Some(best)) if value.cmp(best) != *wanted => {}
            Self::Text(_, best) => *best = Some(value.to_vec()),
            Self::Distinct(seen) => _ = seen.insert(value.to_vec()),
        }
        Ok(())
    }

    fn put(self, name: &[u8], out: &mut dyn Sink) -> Result<()> {
        match self {
            Self::Sum(number) | Self::Max(number) | Self::Min(number) => {
                put_number(out, name, number)
            }
            Self::FloatSum(sum) => out.put(name, format!("{sum:?}").as_bytes()),
            Self::Text(_, best) => out.put(name, &best.unwrap_or_default()),
            Self::Distinct(seen) => put_number(out, name, seen.len() as i64),
        }
    }
}
