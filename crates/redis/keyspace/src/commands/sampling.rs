//! Random samples for SRANDMEMBER, HRANDFIELD and ZRANDMEMBER.

use std::collections::BTreeMap;

use crate::args::{Options, integer_in};
use crate::error::{Error, Result};
use crate::view::View;
use crate::{Args, Reply};

/// The maximum sample size for a negative count. A negative count allows repeats, so even a tiny
/// collection could otherwise produce an arbitrarily large reply.
const REPEATS_MAX: usize = 1 << 20;
const REPEATED_BYTES_MAX: usize = 64 << 20;

pub(crate) struct Sample {
    count: usize,
    may_repeat: bool,
    pub(crate) with_values: bool,
}

impl Sample {
    /// Parses `count [option]`.
    pub(crate) fn parse(args: Args, option: &str) -> Result<Self> {
        let mut options = Options::new(args);
        let count = integer_in(options.value()?, -i64::MAX..=i64::MAX)?;
        let with_values = options.accept(option);
        options.finish()?;
        if count < -(REPEATS_MAX as i64) || (with_values && count > i64::MAX / 2) {
            return Err(Error::OUT_OF_RANGE);
        }
        Ok(Self { count: count.unsigned_abs() as usize, may_repeat: count < 0, with_values })
    }

    /// Replies with a random sample from a collection of `length` members. The `item` callback
    /// writes the member at a given position, along with its value if requested.
    pub(crate) fn answer(
        &self,
        view: View,
        length: usize,
        reply: &mut Reply,
        mut item: impl FnMut(usize, &mut Reply),
    ) -> Result {
        let positions = self.pick(view, length);
        let start = reply.bytes.len();
        reply.array(positions.len() * if self.with_values && !reply.is_resp3() { 2 } else { 1 });
        for position in positions {
            if self.may_repeat && reply.bytes.len() - start > REPEATED_BYTES_MAX {
                return Err(Error::OUT_OF_RANGE);
            }
            if reply.has_overflowed() {
                break;
            }
            if self.with_values && reply.is_resp3() {
                reply.array(2);
            }
            item(position, reply);
        }
        Ok(())
    }

    fn pick(&self, view: View, length: usize) -> Vec<usize> {
        if self.may_repeat && length > 0 {
            (0..self.count).map(|_| view.random_below(length)).collect()
        } else if self.count >= length {
            (0..length).collect()
        } else {
            distinct(view, self.count, length)
        }
    }
}

/// Picks distinct positions by running the first `count` steps of a Fisher-Yates shuffle. Only the
/// swapped positions are stored.
fn distinct(view: View, count: usize, length: usize) -> Vec<usize> {
    let mut displaced = BTreeMap::new();
    let draw = |step| {
        let pick = step + view.random_below(length - step);
        let first = displaced.get(&step).copied().unwrap_or(step);
        displaced.insert(pick, first).unwrap_or(pick)
    };
    (0..count).map(draw).collect()
}
