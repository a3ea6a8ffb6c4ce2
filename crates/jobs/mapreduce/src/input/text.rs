//! Reads the lines of a split, or its records if the job has another delimiter.

use std::io;
use std::ops::Range;

use super::{BYTE_ORDER_MARK, Scanner, keyed};
use crate::context::Context;
use crate::definition::Parts;
use crate::error::{IoContext, Result};
use crate::job::Format;
use crate::record::Source;
use crate::storage::Reader;

pub(super) struct Text<'a> {
    context: &'a Context<'a>,
    path: String,
    scanner: Scanner<'static>,
    range: Range<u64>,
    line: Range<usize>,
    /// The line's offset, if the job uses it as the key.
    offset: Option<String>,
}

impl<'a> Text<'a> {
    /// `range` starts at the position of `file`. If that is before the split, the first record
    /// belongs to the previous split.
    pub(super) fn new(
        context: &'a Context<'a>,
        path: String,
        file: Reader,
        range: Range<u64>,
        skips_first: bool,
    ) -> Result<Self> {
        let has_offsets = matches!(context.job.format, Format::NLines(_))
            || matches!(context.options.map_input, Some(Parts::Key | Parts::Both));
        let scanner = Scanner::new(file);
        let offset = has_offsets.then(String::new);
        let mut text = Self { context, path, scanner, range, line: 0..0, offset };
        if skips_first {
            text.next().doing("read", &text.path)?;
        }
        Ok(text)
    }

    #[inline]
    fn next(&mut self) -> io::Result<Option<Range<usize>>> {
        match &self.context.options.record_delimiter {
            None => self.scanner.line(),
            Some(delimiter) => self.scanner.until(delimiter.as_bytes()),
        }
    }

    fn position(&self) -> u64 {
        self.range.start + self.scanner.position()
    }
}

impl Source for Text<'_> {
    fn advance(&mut self) -> Result<bool> {
        while let offset = self.position()
            && offset < self.range.end
            && let Some(line) = self.next().doing("read", &self.path)?
        {
            self.line = line;
            self.context.set_line(self.context.line() + 1);
            let mut start = offset;
            if offset == 0 && self.scanner.bytes()[self.line.clone()].starts_with(BYTE_ORDER_MARK) {
                self.line.start += BYTE_ORDER_MARK.len();
                start += BYTE_ORDER_MARK.len() as u64;
            }
            let limit = self.context.options.skipped_record_bytes_min;
            if limit.is_some_and(|limit| self.position() - start >= limit) {
                self.context.count("Map overlong records", 1);
                continue;
            }
            if let Some(text) = &mut self.offset {
                *text = offset.to_string();
            }
            return Ok(true);
        }
        Ok(false)
    }

    fn record(&self) -> (&[u8], &[u8]) {
        let line = &self.scanner.bytes()[self.line.clone()];
        let offset = self.offset.as_deref().unwrap_or_default();
        keyed(self.context.job, line).unwrap_or((offset.as_bytes(), line))
    }
}
