//! The built-in reducers. They read numbers as decimal text, so they also work with a streaming
//! mapper.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::str::FromStr;

use crate::error::{Error, Result, excerpt};
use crate::fields::cut;
use crate::record::{Sink, Source};

/// Folds the values of each key. Calls `start` with the key, `add` with each value, and `end` with
/// the result.
pub(super) fn fold<T>(
    input: &mut dyn Source,
    start: impl Fn(&[u8]) -> Result<T>,
    add: impl Fn(&mut T, &[u8]) -> Result<(), &'static str>,
    mut end: impl FnMut(&[u8], T) -> Result<()>,
) -> Result<()> {
    let mut key = Vec::new();
    let mut has_more = input.advance()?;
    while has_more {
        input.record().0.clone_into(&mut key);
        let mut state = start(&key)?;
        while has_more
            && let (next, value) = input.record()
            && next == key
        {
            add(&mut state, value).map_err(|problem| {
                Error::BadData(format!(
                    "the value {} of the key {} {problem}",
                    excerpt(value),
                    excerpt(&key)
                ))
            })?;
            has_more = input.advance()?;
        }
        end(&key, state)?;
    }
    Ok(())
}

pub(super) fn parse<T: FromStr>(value: &[u8]) -> Option<T> {
    str::from_utf8(value.trim_ascii()).ok()?.parse().ok()
}

pub(super) fn integer(value: &[u8]) -> Result<i64, &'static str> {
    parse(value).ok_or("is not a 64-bit integer")
}

pub(super) fn add_integer(sum: &mut i64, value: &[u8]) -> Result<(), &'static str> {
    *sum = sum.checked_add(integer(value)?).ok_or("makes the sum overflow 64 bits")?;
    Ok(())
}

pub(super) fn put_number(out: &mut dyn Sink, key: &[u8], number: i64) -> Result<()> {
    out.put(key, itoa::Buffer::new().format(number).as_bytes())
}

pub(super) fn sums(
    input: &mut dyn Source,
    take: impl FnMut(&[u8], i64) -> Result<()>,
) -> Result<()> {
    fold(input, |_| Ok(0), add_integer, take)
}

/// Emits the `limit` keys with the largest sums. If two sums are equal, the smaller key comes
/// first.
pub(super) fn top(limit: usize, input: &mut dyn Source, out: &mut dyn Sink) -> Result<()> {
    let mut best = BinaryHeap::new();
    sums(input, |key, sum| {
        best.push((Reverse(sum), key.to_vec()));
        if best.len() > limit {
            best.pop();
        }
        Ok(())
    })?;
    best.into_sorted_vec().iter().try_for_each(|(sum, key)| put_number(out, key, sum.0))
}

/// Turns the counts of `word TAB document` into `word TAB count document TAB count document ...`.
pub(super) fn index(input: &mut dyn Source, out: &mut dyn Sink) -> Result<()> {
    let mut current = Vec::new();
    let mut list = Vec::new();
    let mut put = |word: &[u8], list: &[u8]| {
        list.strip_prefix(b"\t").map_or(Ok(()), |list| out.put(word, list))
    };
    sums(input, |posting, count| {
        let (word, document) = cut(posting, "\t", 1);
        if word != current {
            put(&current, &list)?;
            word.clone_into(&mut current);
            list.clear();
        }
        for piece in [b"\t", itoa::Buffer::new().format(count).as_bytes(), b" ", document] {
            list.extend_from_slice(piece);
        }
        Ok(())
    })?;
    put(&current, &list)
}
