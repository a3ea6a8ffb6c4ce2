//! Selects the key fields used for partitioning and sorting, with the same syntax as `sort -k`.
//!
//! Each key is encoded once, into bytes that sort in the requested order. This avoids parsing
//! fields during sorting and merging.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};

/// Parts of a key, such as `-k1,1 -k2,2nr`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeyFields {
    separator: String,
    parts: Vec<Part>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Part {
    /// The start position as (field, byte), both counted from 1.
    first: (usize, usize),
    /// The inclusive end position as (field, byte). A value of 0 means the last field or byte.
    last: (usize, usize),
    is_numeric: bool,
    is_reversed: bool,
}

impl KeyFields {
    /// Parses `-kFIELD[.BYTE][nr][,FIELD[.BYTE][nr]]` options. `-n` and `-r` apply to each `-k`
    /// option that has no modifier of its own.
    pub fn parse(options: &str, separator: &str) -> Result<Self> {
        if separator.is_empty() {
            return Err(Error::Invalid("the field separator is empty".into()));
        }
        let wrong = || {
            Error::Invalid(format!(
                "`{options}` does not select key fields; an example is `-k2,2nr`"
            ))
        };
        Ok(Self { separator: separator.into(), parts: parse_parts(options).ok_or_else(wrong)? })
    }

    /// The highest field number that is named.
    pub fn field_max(&self) -> usize {
        self.parts.iter().map(|part| part.first.0.max(part.last.0)).max().unwrap_or(1)
    }

    pub(crate) fn are_all_in(&self, key: &[u8]) -> bool {
        self.parts.iter().all(|part| field(key, self.separator.as_bytes(), part.first.0).is_some())
    }

    /// Returns a numeric field whose value a person would read differently, such as `1,200`, `1e6`
    /// or `$5`. A unit after the number does no harm.
    pub(crate) fn odd_number<'a>(&self, key: &'a [u8]) -> Option<&'a [u8]> {
        let numeric = self.parts.iter().filter(|part| part.is_numeric);
        numeric.map(|part| cut(self.select(part, key), &self.separator, 1).0.trim_ascii()).find(
            |text| {
                let digits =
                    |text: &[u8]| text.iter().take_while(|byte| byte.is_ascii_digit()).count();
                let unsigned = text.strip_prefix(b"-").unwrap_or(text);
                let whole = digits(unsigned);
                let fraction =
                    unsigned[whole..].strip_prefix(b".").map_or(0, |rest| 1 + digits(rest));
                let rest = &unsigned[whole + fraction..];
                !text.is_empty()
                    && (whole + fraction == 0 || rest.iter().take(4).any(u8::is_ascii_digit))
            },
        )
    }

    /// Computes the same hash as Hadoop's `KeyFieldBasedPartitioner`.
    pub(crate) fn hash(&self, key: &[u8]) -> u32 {
        self.parts.iter().fold(0, |hash, part| java_hash(hash, self.select(part, key)))
    }

    /// Appends an encoding of the key that sorts bytewise in the requested order. No such encoding
    /// is a prefix of another.
    pub(crate) fn encode(&self, key: &[u8], out: &mut Vec<u8>) {
        for part in &self.parts {
            let start = out.len();
            let text = self.select(part, key);
            if part.is_numeric {
                encode_number(text, out)
            } else {
                encode_text(text, out)
            }
            if part.is_reversed {
                invert(&mut out[start..]);
            }
        }
    }

    fn select<'a>(&self, part: &Part, key: &'a [u8]) -> &'a [u8] {
        let field = |number| field(key, self.separator.as_bytes(), number);
        let Some(first) = field(part.first.0) else { return &[] };
        let end = match (field(part.last.0), part.last.1) {
            (None, _) => key.len(),
            (Some(last), 0) => last.end,
            (Some(last), byte) => last.start.saturating_add(byte).min(key.len()),
        };
        key.get(first.start.saturating_add(part.first.1.saturating_sub(1))..end).unwrap_or_default()
    }
}

fn parse_parts(options: &str) -> Option<Vec<Part>> {
    let mut keys = Vec::new();
    let mut letters = String::new();
    let mut words = options.split_whitespace();
    while let Some(word) = words.next() {
        match word {
            "-n" | "-r" | "-nr" | "-rn" => letters.push_str(word),
            "-k" => keys.push(words.next()?),
            _ => keys.push(word.strip_prefix("-k")?),
        }
    }
    if keys.is_empty() {
        keys.push("1");
    }
    keys.iter().map(|key| parse_part(key, &letters)).collect()
}

fn parse_part(text: &str, default_letters: &str) -> Option<Part> {
    const LETTERS: [char; 2] = ['n', 'r'];
    let position = |text: &str, default_byte| -> Option<(usize, usize)> {
        let text = text.trim_end_matches(LETTERS);
        let (field, byte) = text.split_once('.').unwrap_or((text, default_byte));
        Some((field.parse().ok()?, byte.parse().ok()?))
    };
    let (first, last) = text.split_once(',').unwrap_or((text, "0"));
    let letters = if text.contains(LETTERS) { text } else { default_letters };
    let first = position(first, "1").filter(|(field, byte)| *field > 0 && *byte > 0)?;
    Some(Part {
        first,
        last: position(last, "0").filter(|(field, _)| *field == 0 || *field >= first.0)?,
        is_numeric: letters.contains('n'),
        is_reversed: letters.contains('r'),
    })
}

/// Returns the byte range of a field. Fields are numbered from 1.
#[inline]
fn field(line: &[u8], separator: &[u8], number: usize) -> Option<Range<usize>> {
    let find = |start: usize| match separator {
        [byte] => line[start..].iter().position(|it| it == byte),
        _ => memchr::memmem::find(&line[start..], separator),
    };
    let mut start = 0;
    for _ in 0..number.checked_sub(1)? {
        start += find(start)? + separator.len();
    }
    Some(start..find(start).map_or(line.len(), |length| start + length))
}

/// Splits a line after `key_fields` fields. If `key_fields` is 0 or the line has too few fields,
/// the whole line is the key.
#[inline]
pub(crate) fn cut<'a>(line: &'a [u8], separator: &str, key_fields: usize) -> (&'a [u8], &'a [u8]) {
    let end = field(line, separator.as_bytes(), key_fields).map_or(line.len(), |last| last.end);
    (&line[..end], line.get(end + separator.len()..).unwrap_or_default())
}

/// Java's hash over signed bytes.
pub(crate) fn java_hash(start: u32, bytes: &[u8]) -> u32 {
    bytes.iter().fold(start, |hash, byte| {
        hash.wrapping_mul(31).wrapping_add_signed(byte.cast_signed().into())
    })
}

/// Writes each zero byte as `00 01`, and ends with `00 00`.
pub(crate) fn encode_text(text: &[u8], out: &mut Vec<u8>) {
    for piece in text.split(|byte| *byte == 0) {
        out.extend_from_slice(piece);
        out.extend([0, 1]);
    }
    out.pop();
    out.push(0);
}

/// Encodes the decimal number at the start of `text` without losing precision, however long it is.
/// Non-numeric text counts as 0, as in `sort -n`.
fn encode_number(text: &[u8], out: &mut Vec<u8>) {
    let digits = |text: &[u8]| text.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let text = text.trim_ascii_start();
    let unsigned = text.strip_prefix(b"-").unwrap_or(text);
    let (mut whole, rest) = unsigned.split_at(digits(unsigned));
    let mut fraction = rest.strip_prefix(b".").map_or(&[][..], |rest| &rest[..digits(rest)]);
    while let [b'0', rest @ ..] = whole {
        whole = rest;
    }
    while let [rest @ .., b'0'] = fraction {
        fraction = rest;
    }
    let start = out.len();
    // Set the top bit so that positive numbers sort after negative ones, which have all their bits
    // inverted below.
    out.extend((whole.len() as u32 | 1 << 31).to_be_bytes());
    out.extend(whole.iter().chain(fraction).chain(&[0]));
    if text.starts_with(b"-") && whole.len() + fraction.len() > 0 {
        invert(&mut out[start..]);
    }
}

pub(crate) fn invert(bytes: &mut [u8]) {
    bytes.iter_mut().for_each(|byte| *byte = !*byte);
}
