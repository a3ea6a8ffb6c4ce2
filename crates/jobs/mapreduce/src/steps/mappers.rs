//! The built-in mappers.

use super::pattern::Pattern;
use super::reducers::put_number;
use super::word_block::{BLOCK_BYTES, WordBlock, is_space};
use super::words::Words;
use crate::context::Context;
use crate::error::{Result, excerpt};
use crate::input::Split;
use crate::record::{Sink, Source, each};
use crate::storage::LOCAL;
use crate::table::Table;
use crate::warnings::{Utf8Check, Warning, report};

/// Emits the matching records. If the input has no keys, each record is emitted as a key.
pub(super) fn lines(
    context: &Context<'_>,
    pattern: Option<&str>,
    input: &mut dyn Source,
    out: &mut dyn Sink,
) -> Result<()> {
    let has_keys = context.job.has_input_keys();
    let mut put =
        |key: &[u8], value: &[u8]| if has_keys { out.put(key, value) } else { out.put(value, &[]) };
    let Some(pattern) = pattern else { return each(input, put) };
    let mut utf8 = Utf8Check::new(context, Pattern::needs_utf8(pattern));
    let mut pattern = Pattern::new(pattern, context.options.is_unicode)?;
    each_text(context, input, |key, text| {
        if pattern.matches(text, &mut utf8)? { put(key, text) } else { Ok(()) }
    })
}

/// Visits each record. Reports a flaw if all values are empty, which means that all the text was parsed as
/// keys.
fn each_text(
    context: &Context<'_>,
    input: &mut dyn Source,
    mut visit: impl FnMut(&[u8], &[u8]) -> Result<()>,
) -> Result<()> {
    let mut first_key = None;
    let mut has_values = false;
    each(input, |key, value| {
        remember_first(&mut first_key, context, key);
        has_values |= !value.is_empty();
        visit(key, value)
    })?;
    if !has_values && let Some((line, key)) = first_key {
        report(context, Warning::NoValues, Some(line), &key)?;
    }
    Ok(())
}

/// Keeps the first text that is not empty, with its line.
#[inline]
fn remember_first(first: &mut Option<(u64, String)>, context: &Context<'_>, text: &[u8]) {
    if first.is_none() && !text.is_empty() {
        *first = Some((context.line(), excerpt(text)));
    }
}

/// Counts all words, or one field of each record. In a table, a field is a whole cell.
pub(super) fn words(
    context: &Context<'_>,
    field: Option<usize>,
    input: &mut dyn Source,
    out: &mut dyn Sink,
) -> Result<()> {
    let mut counts = Counts::new(context, out);
    let is_table = context.options.csv.is_some();
    let mut utf8 = Utf8Check::new(context, true);
    let mut first_text = None;
    let mut has_field = false;
    counts.are_words = !is_table || field.is_none();
    each_text(context, input, |_, text| {
        let mut words = text.split(|byte| is_space(*byte)).filter(|word| !word.is_empty());
        let found = match field.map(|field| field.saturating_sub(1)) {
            None if text.len() <= BLOCK_BYTES => {
                return utf8.see(text).and_then(|_| counts.add_words(text));
            }
            None => {
                return utf8.see(text).and_then(|_| words.try_for_each(|word| counts.add(word)));
            }
            Some(at) if is_table => {
                text.split(|byte| *byte == b'\t').nth(at).map(<[u8]>::trim_ascii)
            }
            Some(at) => words.nth(at),
        };
        remember_first(&mut first_text, context, text);
        has_field |= found.is_some();
        utf8.see(found.unwrap_or_default())?;
        found.filter(|word| !word.is_empty()).map_or(Ok(()), |word| counts.add(word))
    })?;
    if !has_field && let Some((line, text)) = first_text {
        report(context, Warning::NoSuchField, Some(line), &text)?;
    }
    counts.flush()
}

/// Counts the occurrences of each `word TAB document` pair. The document name is the record's key,
/// or the file path if there is no key.
pub(super) fn postings(
    context: &Context<'_>,
    input: &mut dyn Source,
    out: &mut dyn Sink,
) -> Result<()> {
    let file = Split::parse(&context.order.assignment.input)?.path;
    let file = file.strip_prefix(LOCAL).unwrap_or(&file).as_bytes();
    let mut counts = Counts::new(context, out);
    let mut posting = Vec::new();
    let words = Words { is_unicode: context.options.is_unicode };
    let mut utf8 = Utf8Check::new(context, true);
    let mut overlong = 0;
    each_text(context, input, |key, text| {
        let document = if context.job.key_separator.is_some() { key } else { file };
        utf8.see(text)?;
        for word in text.utf8_chunks().flat_map(|text| words.split(text.valid())) {
            if words.is_too_long(word) {
                overlong += 1;
                continue;
            }
            words.normalize(word, &mut posting);
            posting.push(b'\t');
            posting.extend_from_slice(document);
            counts.add(&posting)?;
        }
        Ok(())
    })?;
    if overlong > 0 {
        context.count("Map overlong words", overlong);
    }
    counts.flush()
}

struct Counts<'a> {
    context: &'a Context<'a>,
    /// Whether the keys are words between ASCII spaces.
    are_words: bool,
    block: WordBlock,
    table: Table<i64>,
    out: &'a mut dyn Sink,
}

impl<'a> Counts<'a> {
    fn new(context: &'a Context<'a>, out: &'a mut dyn Sink) -> Self {
        Self { context, are_words: false, block: WordBlock::default(), table: Table::new(), out }
    }

    #[inline]
    fn add(&mut self, key: &[u8]) -> Result<()> {
        self.table.add(key, 1, |sum, one| *sum += one);
        if self.table.is_full() { self.flush() } else { Ok(()) }
    }

    #[inline]
    fn add_words(&mut self, line: &[u8]) -> Result<()> {
        if self.block.push(line) {
            self.block.count_into(&mut self.table);
        }
        if self.table.is_full() { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> Result<()> {
        self.block.count_into(&mut self.table);
        self.table.drain(|key, count| {
            if self.are_words
                && !key.is_ascii()
                && String::from_utf8_lossy(key).contains(char::is_whitespace)
            {
                self.context.warn(Warning::OtherSpace, &excerpt(key));
                self.are_words = false;
            }
            put_number(self.out, key, count)
        })
    }
}
