//! Parses command arguments, and reports errors with the same messages as Redis.

use std::borrow::Cow;
use std::ops::{Range, RangeInclusive};

use crate::error::{Error, Result};
use crate::number::{parse_double, parse_integer};

/// A command as the client sent it: its name, then its arguments.
pub type Args<'a> = &'a [&'a [u8]];

/// Whether `arg` is `word`, ignoring case.
pub(crate) fn is(arg: &[u8], word: &str) -> bool {
    arg.eq_ignore_ascii_case(word.as_bytes())
}

/// Truncates an argument to 128 bytes for use in an error message.
pub(crate) fn shown(arg: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(&arg[..arg.len().min(128)])
}

/// The optional last argument of a subcommand, at position `at`.
pub(crate) fn last_optional<'a>(args: Args<'a>, at: usize) -> Result<Option<&'a [u8]>> {
    if args.len() <= at + 1 {
        return Ok(args.get(at).copied());
    }
    Err(bad_subcommand(&shown(args[0]).to_uppercase(), args[1]))
}

pub(crate) fn bad_subcommand(command: &str, subcommand: &[u8]) -> Error {
    let subcommand = shown(subcommand);
    format!("ERR unknown subcommand or wrong number of arguments for '{subcommand}'. Try {command} HELP.").into()
}

pub(crate) fn integer(arg: &[u8]) -> Result<i64> {
    parse_integer(arg).ok_or(Error::NOT_INTEGER)
}

pub(crate) fn integer_in(arg: &[u8], range: RangeInclusive<i64>) -> Result<i64> {
    let value = integer(arg)?;
    let min = range.start();
    let max = range.end();
    if !range.contains(&value) {
        return Err(format!("ERR value is out of range, value must between {min} and {max}").into());
    }
    Ok(value)
}

/// Parses an integer of at least `min`, or fails with `error`. The result can be huge, so never use
/// it as an allocation size.
pub(crate) fn at_least(arg: &[u8], min: usize, error: impl Into<Error>) -> Result<usize> {
    let value = parse_integer(arg).and_then(|value| usize::try_from(value).ok());
    value.filter(|value| *value >= min).ok_or_else(|| error.into())
}

/// Converts a limit option, treating zero as unlimited.
pub(crate) fn or_unlimited(limit: usize) -> usize {
    if limit == 0 { usize::MAX } else { limit }
}

pub(crate) fn double(arg: &[u8]) -> Result<f64> {
    parse_double(arg).ok_or(Error::NOT_FLOAT)
}

/// Parses a blocking command's timeout in seconds and returns it in milliseconds. `None` means no
/// timeout.
pub(crate) fn timeout(arg: &[u8], now_ms: i64) -> Result<Option<u64>> {
    let seconds = parse_double(arg).ok_or("ERR timeout is not a float or out of range")?;
    match (seconds * 1000.0).ceil() as i64 {
        ..0 => Err("ERR timeout is negative".into()),
        0 => Ok(None),
        ms if ms.checked_add(now_ms).is_none() => Err("ERR timeout is out of range".into()),
        ms => Ok(Some(ms as u64)),
    }
}

/// Converts the inclusive indexes `start` and `stop` to a range within a sequence of `length`
/// items. Negative indexes count from the end.
pub(crate) fn index_range(start: i64, stop: i64, length: usize) -> Range<usize> {
    let length = length as i64;
    let resolve = |index: i64| if index < 0 { index + length } else { index };
    let start = resolve(start).max(0);
    let stop = resolve(stop).min(length - 1);
    if start > stop { 0..0 } else { start as usize..stop as usize + 1 }
}

/// Parses the `numkeys key... side [COUNT count]` arguments of LMPOP and ZMPOP, and returns the
/// keys, the side and the count.
pub(crate) fn multi_pop<'a, S>(
    args: Args<'a>,
    side: impl Fn(&[u8]) -> Result<S>,
) -> Result<(Args<'a>, S, usize)> {
    let mut options = Options::new(args);
    let keys = at_least(options.value()?, 1, "ERR numkeys should be greater than 0")?;
    let keys = options.values(keys)?;
    let side = side(options.value()?)?;
    let mut count = 1;
    if options.accept("count") {
        count = at_least(options.value()?, 1, "ERR count should be greater than 0")?;
    }
    options.finish()?;
    Ok((keys, side, count))
}

/// A lower-case copy of an argument, which can be matched without allocating.
pub(crate) struct Keyword {
    bytes: [u8; 32],
    length: usize,
}

impl Keyword {
    /// An argument that is too long for a keyword becomes the empty string.
    pub(crate) fn new(arg: &[u8]) -> Self {
        let mut word = Self { bytes: [0; 32], length: 0 };
        if let Some(bytes) = word.bytes.get_mut(..arg.len()) {
            bytes.iter_mut().zip(arg).for_each(|(to, from)| *to = from.to_ascii_lowercase());
            word.length = arg.len();
        }
        word
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.bytes[..self.length]
    }

    pub(crate) fn as_str(&self) -> &str {
        str::from_utf8(self.as_bytes()).unwrap_or_default()
    }
}

/// A cursor over optional arguments. A missing value is a syntax error.
pub(crate) struct Options<'a> {
    pub(crate) rest: Args<'a>,
}

impl<'a> Options<'a> {
    pub(crate) fn new(rest: Args<'a>) -> Self {
        Self { rest }
    }

    pub(crate) fn keyword(&mut self) -> Option<Keyword> {
        self.rest.split_off_first().map(|arg| Keyword::new(arg))
    }

    /// Consumes the next argument if it is `word`.
    pub(crate) fn accept(&mut self, word: &str) -> bool {
        self.rest.first().is_some_and(|arg| is(arg, word)) && self.value().is_ok()
    }

    pub(crate) fn value(&mut self) -> Result<&'a [u8]> {
        self.rest.split_off_first().copied().ok_or(Error::SYNTAX)
    }

    pub(crate) fn values(&mut self, count: usize) -> Result<Args<'a>> {
        self.rest.split_off(..count).ok_or(Error::SYNTAX)
    }

    pub(crate) fn integer(&mut self) -> Result<i64> {
        integer(self.value()?)
    }

    /// Fails if any arguments have not been consumed.
    pub(crate) fn finish(self) -> Result {
        if self.rest.is_empty() { Ok(()) } else { Err(Error::SYNTAX) }
    }

    /// Reads the `LIMIT` that may end SINTERCARD and ZINTERCARD.
    pub(crate) fn finish_with_limit(mut self) -> Result<usize> {
        let mut limit = 0;
        while self.accept("limit") {
            limit = at_least(self.value()?, 0, "ERR LIMIT can't be negative")?;
        }
        self.finish().map(|()| or_unlimited(limit))
    }
}
