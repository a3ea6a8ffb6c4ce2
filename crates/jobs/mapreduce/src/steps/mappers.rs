//! The built-in mappers.

use memchr::memmem::Finder;
use regex_automata::Input;
use regex_automata::dfa::{Automaton, StartKind, dense};
use regex_automata::nfa::thompson;
use regex_automata::util::syntax;

use super::reducers::put_number;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::input::Split;
use crate::job::Job;
use crate::record::{Sink, Source, each};
use crate::storage::LOCAL;
use crate::table::Table;

/// The maximum length of an indexed word. Longer words are skipped, because they are usually
/// encoded data.
const WORD_BYTES_MAX: usize = 100;

const AUTOMATON_BYTES_MAX: Option<usize> = Some(16 << 20);

/// A regular expression over bytes. Matching takes linear time.
pub(crate) enum Pattern {
    Literal(Box<Finder<'static>>),
    Automaton(Box<dense::DFA<Vec<u32>>>),
}

impl Pattern {
    pub(crate) fn new(text: &str) -> Result<Self> {
        if !text.contains(|c| r"\.+*?()|[]{}^$".contains(c)) {
            return Ok(Self::Literal(Box::new(Finder::new(text).into_owned())));
        }
        let limits = dense::Config::new()
            .dfa_size_limit(AUTOMATON_BYTES_MAX)
            .determinize_size_limit(AUTOMATON_BYTES_MAX);
        let built = dense::Builder::new()
            .configure(limits.start_kind(StartKind::Unanchored))
            .syntax(syntax::Config::new().unicode(false).utf8(false))
            .thompson(thompson::Config::new().utf8(false).nfa_size_limit(AUTOMATON_BYTES_MAX))
            .build(text);
        built.map(|automaton| Self::Automaton(Box::new(automaton))).map_err(|error| {
            let mut cause: &dyn std::error::Error = &error;
            while let Some(deeper) = cause.source() {
                cause = deeper;
            }
            Error::Invalid(format!("the pattern `{text}` is invalid or too complex: {cause}"))
        })
    }

    fn matches(&self, text: &[u8]) -> bool {
        match self {
            Self::Literal(finder) => finder.find(text).is_some(),
            Self::Automaton(automaton) => {
                let found = automaton.try_search_fwd(&Input::new(text).earliest(true));
                found.expect("the automaton accepts every byte").is_some()
            }
        }
    }
}

/// Emits the matching records. If the input has no keys, each record is emitted as a key.
pub(super) fn lines(
    job: &Job,
    pattern: Option<&Pattern>,
    input: &mut dyn Source,
    out: &mut dyn Sink,
) -> Result<()> {
    let has_keys = job.has_input_keys();
    each(input, |key, value| match pattern {
        Some(pattern) if !pattern.matches(value) => Ok(()),
        _ if has_keys => out.put(key, value),
        _ => out.put(value, &[]),
    })
}

pub(super) fn words(
    field: Option<usize>,
    input: &mut dyn Source,
    out: &mut dyn Sink,
) -> Result<()> {
    let mut counts = Counts { table: Table::new(), out };
    each(input, |_, text| {
        let mut words =
            text.split(|byte| matches!(byte, b' ' | b'\t'..=b'\r')).filter(|word| !word.is_empty());
        match field {
            None => words.try_for_each(|word| counts.add(word)),
            Some(field) => {
                words.nth(field.saturating_sub(1)).map_or(Ok(()), |word| counts.add(word))
            }
        }
    })?;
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
    let (mut counts, mut posting) = (Counts { table: Table::new(), out }, Vec::new());
    each(input, |key, text| {
        let document = if context.job.key_separator.is_some() { key } else { file };
        let words =
            text.utf8_chunks().flat_map(|text| text.valid().split(|c: char| !c.is_alphanumeric()));
        words.filter(|word| (1..=WORD_BYTES_MAX).contains(&word.len())).try_for_each(|word| {
            lower_case(word, &mut posting);
            posting.push(b'\t');
            posting.extend_from_slice(document);
            counts.add(&posting)
        })
    })?;
    counts.flush()
}

fn lower_case(word: &str, out: &mut Vec<u8>) {
    if word.is_ascii() {
        word.as_bytes().clone_into(out);
        out.make_ascii_lowercase();
    } else {
        word.to_lowercase().as_bytes().clone_into(out);
    }
}

struct Counts<'a> {
    table: Table<i64>,
    out: &'a mut dyn Sink,
}

impl Counts<'_> {
    #[inline]
    fn add(&mut self, key: &[u8]) -> Result<()> {
        self.table.add(key, 1, |sum, one| *sum += one);
        if self.table.is_full() { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> Result<()> {
        self.table.drain(|key, count| put_number(self.out, key, count))
    }
}
