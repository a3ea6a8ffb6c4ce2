//! Lua's patterns (reference manual 5.1, section 5.4.1).
//!
//! Lua's own matcher can backtrack for hours and overflow the C stack. This matcher charges its
//! work to the step budget and does not recurse. Lua patterns have no alternation, so it needs only
//! one backtracking point per repeated item.

use std::ops::Range;

use mlua::{Error, Result};

use super::run::Run;

const CAPTURES_MAX: usize = 32;

/// The cost of compiling one byte of a pattern.
const STEPS_PER_PATTERN_BYTE: usize = 8;

pub(super) struct Pattern<'a> {
    pub anchored: bool,
    /// The captures of the latest match.
    pub captures: Vec<Capture>,
    items: Vec<Item<'a>>,
    choices: Vec<Choice>,
    run: &'a Run,
}

#[derive(Clone)]
pub(super) struct Capture {
    pub range: Range<usize>,
    /// `()` captures a position instead of text.
    pub is_position: bool,
}

#[derive(Clone, Copy)]
enum Item<'a> {
    Greedy { class: Class<'a>, min: usize, max: usize },
    Lazy(Class<'a>),
    Open(usize),
    Close(usize),
    BackReference(usize),
    Balanced(u8, u8),
    Frontier(Class<'a>),
    End,
}

#[derive(Clone, Copy)]
enum Class<'a> {
    Any,
    Byte(u8),
    Escaped(u8),
    Set { members: &'a [u8], negated: bool },
}

/// A backtracking point for a repeated item whose match currently ends at `end`. A greedy match can
/// be shortened until it ends at `end_min`.
struct Choice {
    item: usize,
    end: usize,
    end_min: usize,
}

impl<'a> Pattern<'a> {
    pub(super) fn compile(mut text: &'a [u8], run: &'a Run) -> Result<Self> {
        run.spend(text.len() * STEPS_PER_PATTERN_BYTE)?;
        run.check_buffer(text.len() * (size_of::<Item>() + size_of::<Choice>()))?;
        let anchored = skip(&mut text, b"^");
        let mut pattern = Self { anchored, captures: vec![], items: vec![], choices: vec![], run };
        let mut open = Vec::new();
        while !text.is_empty() {
            let item = pattern.take_item(&mut text, &mut open)?;
            pattern.items.push(item);
        }
        if open.is_empty() { Ok(pattern) } else { Err(Error::runtime("unfinished capture")) }
    }

    /// The first match that starts at `from` or later.
    pub(super) fn find(&mut self, text: &[u8], from: usize) -> Result<Option<Range<usize>>> {
        let last = if self.anchored { from.min(text.len()) } else { text.len() };
        for start in from..=last {
            if let Some(end) = self.match_at(text, start)? {
                return Ok(Some(start..end));
            }
        }
        Ok(None)
    }

    fn take_item(&mut self, text: &mut &'a [u8], open: &mut Vec<usize>) -> Result<Item<'a>> {
        let start = *text;
        let (item, length) = match *start {
            [b'(', ..] if self.captures.len() == CAPTURES_MAX => {
                return Err(Error::runtime("too many captures"));
            }
            [b'(', ..] => {
                open.push(self.captures.len());
                self.captures.push(Capture { range: 0..0, is_position: text.starts_with(b"()") });
                (Item::Open(self.captures.len() - 1), 1)
            }
            [b')', ..] => (
                Item::Close(open.pop().ok_or_else(|| Error::runtime("invalid pattern capture"))?),
                1,
            ),
            [b'$'] => (Item::End, 1),
            [b'%', b'b', left, right, ..] => (Item::Balanced(left, right), 4),
            [b'%', b'b', ..] => return Err(Error::runtime("unbalanced pattern")),
            [b'%', b'f', ..] if skip(text, b"%f[") => return take_set(text).map(Item::Frontier),
            [b'%', b'f', ..] => return Err(Error::runtime("missing '[' after '%f' in pattern")),
            [b'%', digit @ b'0'..=b'9', ..] => {
                let index = usize::from(digit.wrapping_sub(b'1'));
                if index >= self.captures.len() || open.contains(&index) {
                    return Err(Error::runtime("invalid capture index"));
                }
                (Item::BackReference(index), 2)
            }
            _ => return take_repetition(text),
        };
        *text = &text[length..];
        Ok(item)
    }

    fn match_at(&mut self, text: &[u8], mut at: usize) -> Result<Option<usize>> {
        self.choices.clear();
        let mut item = 0;
        while item < self.items.len() {
            (item, at) = match self.advance(item, text, at)? {
                Some(end) => (item + 1, end),
                None => match self.backtrack(text)? {
                    Some(resumed) => resumed,
                    None => return Ok(None),
                },
            };
        }
        Ok(Some(at))
    }

    /// Matches one item and returns where it ends.
    fn advance(&mut self, item: usize, text: &[u8], at: usize) -> Result<Option<usize>> {
        self.run.spend(1)?;
        let rest = &text[at..];
        match self.items[item] {
            Item::Greedy { class, min, max } => {
                let end = at + self.span(class, rest, max)?;
                let end_min = at + min;
                if end > end_min {
                    self.choices.push(Choice { item, end, end_min });
                }
                return Ok((end >= end_min).then_some(end));
            }
            Item::BackReference(index) if self.captures[index].is_position => return Ok(None),
            Item::BackReference(index) => {
                let earlier = &text[self.captures[index].range.clone()];
                self.run.spend_bytes(earlier.len())?;
                return Ok(rest.starts_with(earlier).then_some(at + earlier.len()));
            }
            Item::Balanced(left, right) => {
                return Ok(self.balanced(rest, left, right)?.map(|length| at + length));
            }
            Item::Frontier(class) => {
                let is_in = |byte: Option<&u8>| self.test(class, byte.copied().unwrap_or(0));
                return Ok((!is_in(text[..at].last())? && is_in(rest.first())?).then_some(at));
            }
            Item::End => return Ok(rest.is_empty().then_some(at)),
            Item::Lazy(_) => self.choices.push(Choice { item, end: at, end_min: at }),
            Item::Open(index) => self.captures[index].range.start = at,
            Item::Close(index) => self.captures[index].range.end = at,
        }
        Ok(Some(at))
    }

    /// Backtracks to the most recent choice that has an untried alternative. Returns the pattern
    /// item and text position at which matching resumes.
    fn backtrack(&mut self, text: &[u8]) -> Result<Option<(usize, usize)>> {
        while let Some(Choice { item, end, end_min }) = self.choices.pop() {
            let end = match self.items[item] {
                Item::Lazy(class) if self.span(class, &text[end..], 1)? == 1 => end + 1,
                Item::Greedy { .. } if end > end_min => end - 1,
                _ => continue,
            };
            self.choices.push(Choice { item, end, end_min });
            return Ok(Some((item + 1, end)));
        }
        Ok(None)
    }

    /// Counts the leading bytes of `text` that belong to `class`, stopping at `max`.
    fn span(&self, class: Class, text: &[u8], max: usize) -> Result<usize> {
        let mut length = 0;
        while length < max.min(text.len()) && self.test(class, text[length])? {
            length += 1;
        }
        Ok(length)
    }

    fn test(&self, class: Class, byte: u8) -> Result<bool> {
        let (matches, steps) = match class {
            Class::Any => (true, 1),
            Class::Byte(wanted) => (byte == wanted, 1),
            Class::Escaped(letter) => (is_in_class(letter, byte), 1),
            Class::Set { members, negated } => {
                (is_in_set(members, byte) != negated, 1 + members.len() / 4)
            }
        };
        self.run.spend(steps).map(|()| matches)
    }

    fn balanced(&self, text: &[u8], left: u8, right: u8) -> Result<Option<usize>> {
        let Some(inner) = text.strip_prefix(&[left]) else { return Ok(None) };
        let mut depth = 1;
        let closed = inner.iter().position(|&byte| {
            depth += if byte == right { -1 } else { i64::from(byte == left) };
            depth == 0
        });
        self.run.spend_bytes(closed.unwrap_or(inner.len()))?;
        Ok(closed.map(|length| length + 2))
    }
}

fn skip(text: &mut &[u8], prefix: &[u8]) -> bool {
    text.strip_prefix(prefix).map(|rest| *text = rest).is_some()
}

fn take_repetition<'a>(text: &mut &'a [u8]) -> Result<Item<'a>> {
    let mut take = || {
        text.split_off_first()
            .copied()
            .ok_or_else(|| Error::runtime("malformed pattern (ends with '%')"))
    };
    let class = match take()? {
        b'.' => Class::Any,
        b'%' => Class::Escaped(take()?),
        b'[' => take_set(text)?,
        byte => Class::Byte(byte),
    };
    let item = match text.first() {
        Some(b'*') => Item::Greedy { class, min: 0, max: usize::MAX },
        Some(b'+') => Item::Greedy { class, min: 1, max: usize::MAX },
        Some(b'?') => Item::Greedy { class, min: 0, max: 1 },
        Some(b'-') => Item::Lazy(class),
        _ => return Ok(Item::Greedy { class, min: 1, max: 1 }),
    };
    *text = &text[1..];
    Ok(item)
}

/// Parses the character set after a `[`. A leading `]` is a literal member of the set.
fn take_set<'a>(text: &mut &'a [u8]) -> Result<Class<'a>> {
    let negated = skip(text, b"^");
    let mut length = 0;
    loop {
        match text.get(length) {
            None => return Err(Error::runtime("malformed pattern (missing ']')")),
            Some(b']') if length > 0 => break,
            Some(b'%') => length += 2,
            Some(_) => length += 1,
        }
    }
    let members = &text[..length];
    *text = &text[length + 1..];
    Ok(Class::Set { members, negated })
}

fn is_in_set(mut members: &[u8], byte: u8) -> bool {
    loop {
        let (found, length) = match *members {
            [] => return false,
            [b'%', letter, ..] => (is_in_class(letter, byte), 2),
            [low, b'-', high, ..] => ((low..=high).contains(&byte), 3),
            [member, ..] => (member == byte, 1),
        };
        if found {
            return true;
        }
        members = &members[length..];
    }
}

fn is_in_class(letter: u8, byte: u8) -> bool {
    let found = match letter.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b' ' | b'\t'..=b'\r'),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return letter == byte,
    };
    found == letter.is_ascii_lowercase()
}
