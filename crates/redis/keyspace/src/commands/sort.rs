//! SORT and SORT_RO. Their patterns can refer to any key, so their routes are `WriteAny` and
//! `ReadAny`.
//!
//! ALPHA compares raw bytes. Unlike Redis, it ignores the server's locale, because the locale could
//! differ between replicas.

use std::cmp::Ordering;
use std::ops::Range;

use crate::args::{Keyword, Options};
use crate::command::Access::{Overwrite, Read};
use crate::command::category::{DANGEROUS, LIST, SET, SORTED_SET};
use crate::command::flag::DENY_OOM;
use crate::command::{Command, Keys, Route, read, write};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::notify::Class;
use crate::number::parse_double;
use crate::reply::SMALL_REPLY_BYTES;
use crate::types::List;
use crate::value::{Collection, ValueRef};
use crate::view::View;
use crate::{Args, Reply, lookup};

pub(super) const CATEGORIES: u32 = LIST | SET | SORTED_SET | DANGEROUS;

/// The keys that BY and GET read are not among the arguments. This entry makes COMMAND report that
/// there are unknown keys.
const PATTERNS: Keys = Keys::Found(|_| 0..0);

pub(super) const COMMANDS: &[Command] = &[
    read("sort_ro", -2, sort_ro).route(Route::ReadAny).key(1, Read).keys_at(PATTERNS, Read),
    write("sort", -2, sort)
        .route(Route::WriteAny)
        .key(1, Read)
        .keys_at(PATTERNS, Read)
        .keys_at(Keys::Found(store_position), Overwrite)
        .flags(DENY_OOM),
];

fn sort_ro(view: View, args: Args, reply: &mut Reply) -> Result {
    let query = Query::parse(&args[2..])?.authorize(view, args)?;
    if query.destination.is_some() {
        return Err(Error::SYNTAX);
    }
    query.run(view, args[1], |count, values| {
        reply.array(count);
        // Looking up a key can delete it, if it has expired. So the point at which to stop depends
        // on the bounds, which are the same on every replica.
        let mut bytes_left = view.keyspace.bounds.reply_bytes.max(SMALL_REPLY_BYTES);
        for value in values {
            reply.bulk_or_null(value);
            let bytes = 3 + value.map_or(0, <[u8]>::len);
            let Some(left) = bytes_left.checked_sub(bytes) else { break };
            bytes_left = left;
        }
        Ok(())
    })
}

fn sort(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let query = Query::parse(&args[2..])?.authorize(context.view(), args)?;
    let Some(destination) = query.destination else { return sort_ro(context.view(), args, reply) };
    let mut list = List::default();
    let room = context.keyspace.room();
    query.run(context.view(), args[1], |_, values| {
        for value in values.map(Option::unwrap_or_default) {
            room.check(list.memory() + value.len())?;
            list.push_back(value);
        }
        Ok(())
    })?;
    reply.count(list.len());
    context.store(destination, list, Class::List, "sortstore");
    Ok(())
}

/// Finds the destination key, which follows the last STORE option.
fn store_position(args: Args) -> Range<usize> {
    let mut at = 2;
    let mut found = 0..0;
    while let Some(word) = args.get(at).map(|arg| Keyword::new(arg)) {
        if word.as_str() == "store" {
            found = at + 1..at + 2;
        }
        at += if matches!(word.as_str(), "store" | "by" | "get") { 2 } else { 1 };
    }
    found
}

#[derive(Default)]
struct Query<'a> {
    by: Option<Pattern<'a>>,
    gets: Vec<Pattern<'a>>,
    /// Whether the BY pattern has no `*`, which disables sorting.
    keeps_order: bool,
    is_alphabetical: bool,
    is_descending: bool,
    offset: usize,
    count: Option<usize>,
    destination: Option<&'a [u8]>,
}

impl<'a> Query<'a> {
    fn parse(args: Args<'a>) -> Result<Self> {
        let mut query = Self::default();
        let mut options = Options::new(args);
        while let Some(word) = options.keyword() {
            match word.as_str() {
                "asc" => query.is_descending = false,
                "desc" => query.is_descending = true,
                "alpha" => query.is_alphabetical = true,
                "limit" => {
                    query.offset = options.integer()?.max(0) as usize;
                    query.count = options.integer()?.try_into().ok();
                }
                "by" => match Pattern::parse(options.value()?) {
                    pattern @ Pattern::Key { .. } => query.by = Some(pattern),
                    _ => query.keeps_order = true,
                },
                "get" => query.gets.push(Pattern::parse(options.value()?)),
                "store" => query.destination = Some(options.value()?),
                _ => return Err(Error::SYNTAX),
            }
        }
        Ok(query)
    }

    /// Patterns can refer to any key, so the user must be allowed to read all keys.
    fn authorize(self, view: View, args: Args) -> Result<Self> {
        let has_patterns = self.by.is_some() || !self.gets.is_empty();
        if has_patterns
            && !view.keyspace.users.may_read_any_key(view.caller.user, lookup(args)?, args)
        {
            let option = if self.by.is_some() { "BY" } else { "GET" };
            return Err(format!(
                "ERR {option} option of SORT denied due to insufficient ACL permissions."
            )
            .into());
        }
        Ok(self)
    }

    /// Passes the number of values and the values to `output`.
    fn run(
        &self,
        view: View,
        key: &[u8],
        output: impl FnOnce(usize, &mut dyn Iterator<Item = Option<&[u8]>>) -> Result,
    ) -> Result {
        self.check_cost(view, key)?;
        let mut members: Vec<_>;
        let elements = match view.value(key) {
            None => Vec::new(),
            Some(ValueRef::List(list)) => self.select(view, list.iter())?,
            Some(ValueRef::SortedSet(set)) => {
                self.select(view, set.iter().map(|(member, _)| member))?
            }
            Some(ValueRef::Set(set)) => {
                members = set.iter().collect();
                // A set has no order to preserve, so sort it alphabetically. Scripts and STORE rely
                // on that order.
                if self.keeps_order {
                    members.sort_unstable();
                }
                self.select(view, members.iter().map(|member| &**member))?
            }
            Some(_) => return Err(Error::WRONG_TYPE),
        };
        let gets = if self.gets.is_empty() { &[Pattern::Element] } else { self.gets.as_slice() };
        let fetch_all = |element| gets.iter().map(move |get| get.fetch(view, element));
        output(elements.len() * gets.len(), &mut elements.into_iter().flat_map(fetch_all))
    }

    /// Fails if the rows do not fit into memory, or if the patterns multiply the work too much.
    fn check_cost(&self, view: View, key: &[u8]) -> Result {
        let Some(entry) = view.database().get(key) else { return Ok(()) };
        let (length, copy_bytes) = match entry.value() {
            ValueRef::List(list) => (list.len(), 0),
            ValueRef::SortedSet(set) => (set.len(), 0),
            ValueRef::Set(set) => (set.len(), set.len() * size_of::<Vec<u8>>()),
            _ => return Ok(()),
        };
        let selected = length.min(self.count.unwrap_or(usize::MAX));
        let rows = if self.keeps_order {
            selected * size_of::<&[u8]>()
        } else {
            length * size_of::<Row>()
        };
        view.keyspace.scratch_room().check(copy_bytes + rows)?;
        let element_bytes = entry.memory() / length;
        let cost =
            |pattern: &Pattern, count: usize| count.saturating_mul(element_bytes + pattern.len());
        let gets = self.gets.iter().map(|get| cost(get, selected));
        let by = self.by.iter().map(|by| cost(by, length));
        view.keyspace.check_work(gets.chain(by).fold(0, usize::saturating_add))
    }

    /// Orders the elements and applies LIMIT.
    fn select<'v>(
        &self,
        view: View<'v>,
        elements: impl DoubleEndedIterator<Item = &'v [u8]>,
    ) -> Result<Vec<&'v [u8]>> {
        let end = self.offset.saturating_add(self.count.unwrap_or(usize::MAX));
        Ok(match (self.keeps_order, self.is_descending) {
            (true, false) => elements.take(end).skip(self.offset).collect(),
            (true, true) => elements.rev().take(end).skip(self.offset).collect(),
            (false, is_descending) => {
                let mut rows =
                    elements.map(|element| self.row(view, element)).collect::<Result<Vec<_>>>()?;
                let order =
                    |a: &Row, b: &Row| if is_descending { b.compare(a) } else { a.compare(b) };
                if end < rows.len() {
                    rows.select_nth_unstable_by(end, order);
                    rows.truncate(end);
                }
                rows.sort_unstable_by(order);
                rows.into_iter().skip(self.offset).map(|row| row.element).collect()
            }
        })
    }

    fn row<'v>(&self, view: View<'v>, element: &'v [u8]) -> Result<Row<'v>> {
        let weight = self.by.unwrap_or(Pattern::Element).fetch(view, element);
        if self.is_alphabetical {
            return Ok(Row { number: 0.0, text: weight, element });
        }
        let number = match weight.unwrap_or_default() {
            [] => Some(0.0),
            text => parse_double(text.trim_ascii_start()),
        };
        let number = number.ok_or("ERR One or more scores can't be converted into double")?;
        Ok(Row { number, text: None, element })
    }
}

/// An element with its sort key. Ties are broken by comparing the elements themselves, so the
/// result does not depend on the sorting algorithm.
#[derive(PartialEq, PartialOrd)]
struct Row<'a> {
    /// The numeric sort key, which is never NaN.
    number: f64,
    text: Option<&'a [u8]>,
    element: &'a [u8],
}

impl Row<'_> {
    fn compare(&self, other: &Self) -> Ordering {
        self.partial_cmp(other).unwrap_or(Ordering::Equal)
    }
}

/// The argument of BY or GET.
#[derive(Clone, Copy)]
enum Pattern<'a> {
    /// `#`
    Element,
    /// `prefix*suffix` for a string, `prefix*suffix->field` for a field of a hash.
    Key { prefix: &'a [u8], suffix: &'a [u8], field: Option<&'a [u8]> },
    /// Any other pattern. Such a pattern never resolves to a value.
    Constant,
}

impl<'a> Pattern<'a> {
    fn parse(text: &'a [u8]) -> Self {
        let Some(star) = text.iter().position(|&byte| byte == b'*') else {
            return if text == b"#" { Self::Element } else { Self::Constant };
        };
        let prefix = &text[..star];
        let rest = &text[star + 1..];
        // A trailing `->` is treated as part of the key name.
        match rest.windows(3).position(|window| window.starts_with(b"->")) {
            Some(arrow) => {
                Self::Key { prefix, suffix: &rest[..arrow], field: Some(&rest[arrow + 2..]) }
            }
            None => Self::Key { prefix, suffix: rest, field: None },
        }
    }

    fn len(self) -> usize {
        let Self::Key { prefix, suffix, field } = self else { return 0 };
        prefix.len() + suffix.len() + field.map_or(0, <[u8]>::len)
    }

    fn fetch<'v>(self, view: View<'v>, element: &'v [u8]) -> Option<&'v [u8]> {
        match self {
            Self::Element => Some(element),
            Self::Key { prefix, suffix, field } => {
                match (view.value(&[prefix, element, suffix].concat())?, field) {
                    (ValueRef::String(value), None) => Some(value),
                    (ValueRef::Hash(hash), Some(field)) => hash.get_live(field, view.caller.now_ms),
                    _ => None,
                }
            }
            Self::Constant => None,
        }
    }
}
