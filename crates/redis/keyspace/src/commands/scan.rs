//! Code shared by SCAN, HSCAN, SSCAN and ZSCAN.
//!
//! A scan visits positions from highest to lowest, and its cursor is the number of positions left
//! to visit. Items only ever move to lower positions, so the scan returns every item that exists
//! for its whole duration. A cursor is valid on every replica.

use std::ops::Range;

use crate::args::{Options, integer, is};
use crate::error::{Error, Result};
use crate::store::Entry;
use crate::{Args, Reply, glob_matches};

pub(crate) struct Scan<'a> {
    cursor: usize,
    count: usize,
    pub(super) pattern: &'a [u8],
    type_name: Option<&'a [u8]>,
    pub(super) omits_values: bool,
}

pub(crate) fn cursor(arg: &[u8]) -> Result<usize> {
    str::from_utf8(arg)
        .ok()
        .and_then(|text| text.parse().ok())
        .ok_or(Error::new("ERR invalid cursor"))
}

/// Writes the start of the reply. The caller must write the array of items next.
pub(crate) fn header(next_cursor: usize, reply: &mut Reply) {
    reply.array(2);
    reply.bulk(itoa::Buffer::new().format(next_cursor).as_bytes());
}

/// The reply for a missing key.
pub(crate) fn empty(reply: &mut Reply) -> Result {
    header(0, reply);
    reply.array(0);
    Ok(())
}

impl<'a> Scan<'a> {
    /// Parses the options for scanning a collection. These do not include TYPE.
    pub(crate) fn parse(cursor: usize, args: Args<'a>) -> Result<Self> {
        Some(Self::parse_with_type(cursor, args)?)
            .filter(|scan| scan.type_name.is_none())
            .ok_or(Error::SYNTAX)
    }

    pub(super) fn parse_for_hash(
        cursor: usize,
        args: Args<'a>,
        has_novalues: bool,
    ) -> Result<Self> {
        Some(Self::parse_any(cursor, args, has_novalues)?)
            .filter(|scan| scan.type_name.is_none())
            .ok_or(Error::SYNTAX)
    }

    pub(super) fn parse_with_type(cursor: usize, args: Args<'a>) -> Result<Self> {
        Self::parse_any(cursor, args, false)
    }

    fn parse_any(cursor: usize, args: Args<'a>, has_novalues: bool) -> Result<Self> {
        let mut scan =
            Self { cursor, count: 10, pattern: b"*", type_name: None, omits_values: false };
        let mut options = Options::new(args);
        while let Some(word) = options.keyword() {
            if has_novalues && word.as_str() == "novalues" {
                scan.omits_values = true;
                continue;
            }
            match (word.as_str(), options.value()?) {
                ("count", count) if integer(count)? > 0 => scan.count = integer(count)? as usize,
                ("match", pattern) => scan.pattern = pattern,
                ("type", name) => scan.type_name = Some(name),
                _ => return Err(Error::SYNTAX),
            }
        }
        Ok(scan)
    }

    /// The positions to visit. The start of the range is the next cursor. A compact collection is
    /// returned in a single call.
    pub(crate) fn positions(&self, length: usize, is_compact: bool) -> Range<usize> {
        let end = if self.cursor == 0 { length } else { self.cursor.min(length) };
        if is_compact { 0..length } else { end.saturating_sub(self.count)..end }
    }

    pub(crate) fn matches(&self, name: &[u8]) -> bool {
        glob_matches(self.pattern, name)
    }

    pub(super) fn matches_entry(&self, entry: &Entry) -> bool {
        self.matches(entry.key())
            && self.type_name.is_none_or(|name| is(name, entry.value().type_name()))
    }
}
