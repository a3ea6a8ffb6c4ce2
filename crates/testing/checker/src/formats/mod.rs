//! History file formats (LIN-3).
//!
//! | format | what it looks like | module |
//! | --- | --- | --- |
//! | Jepsen's log | `INFO  jepsen.util - 3 :invoke :cas [1 2]` | `jepsen_log` |
//! | EDN | `{:process 3, :type :invoke, :f :cas, :value [1 2]}`, one map per line or a vector of maps | `edn`, `edn_history` |
//! | JSON lines | `{"type":"invoke","client":3,"f":"cas","value":[1,2]}` | `json_lines` |
//! | all of them | events become a history, and its model is guessed | `jepsen`, `events`, `guess` |
//!
//! `jepsen` implements the rules that Jepsen's log and EDN have in common.
//!
//! Every parser produces a history of [`Invocation`] values, which [`understand`] converts to a model's
//! types. `docs/testing/histories.md` documents the formats.

mod edn;
mod edn_history;
mod events;
mod guess;
mod jepsen;
mod jepsen_log;
pub mod json_lines;

use std::fmt;

use crate::history::{History, OpId};
use crate::models::{HistoryFormat, Invocation};
use crate::value::Value;

pub use guess::{Guess, guess_model};

/// A history file format.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Format {
    /// A Jepsen log. Lines that do not describe an operation are skipped.
    JepsenLog,
    /// Jepsen's `history.edn`, or any other EDN file whose maps have the same keys.
    Edn,
    /// Quorate's native format.
    JsonLines,
}

/// A parsed history that is not yet tied to a model.
#[derive(Clone, Debug)]
pub struct Written {
    /// The parsed operations.
    pub history: History<Invocation, Value>,
    /// The one-based line number of each operation's invocation.
    pub lines: Vec<u32>,
    /// The input format.
    pub format: Format,
}

/// Why a history cannot be read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReadError {
    /// The one-based line number.
    pub line: u32,
    /// A description of the error.
    pub reason: String,
}

impl fmt::Display for ReadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}: {}", self.line, self.reason)
    }
}

impl std::error::Error for ReadError {}

impl ReadError {
    pub(crate) fn new(line: u32, reason: impl Into<String>) -> Self {
        Self { line, reason: reason.into() }
    }
}

/// Parses a history. If no format is given, it is detected from the text.
///
/// # Errors
/// Returns the first invalid line and the reason.
pub fn read(text: &str, format: Option<Format>) -> Result<Written, ReadError> {
    let format = format.unwrap_or_else(|| format_of(text));
    let (history, lines) = match format {
        Format::JepsenLog => jepsen_log::read(text)?,
        Format::Edn => edn_history::read(text)?,
        Format::JsonLines => json_lines::read(text)?,
    };
    Ok(Written { history, lines, format })
}

/// Converts a parsed history to a model's input and output types.
///
/// # Errors
/// Reports the first operation that the model does not support.
pub fn understand<M: HistoryFormat>(
    model: &M,
    written: Written,
) -> Result<History<M::Input, M::Output>, ReadError> {
    let Written { history, lines, .. } = written;
    if !model.has_keys() {
        check_one_key(&history, &lines)?;
    }
    history.translate(|id: OpId, client, invocation, outcome| {
        let parse_outcome = model.hear(&invocation, outcome);
        let (mut input, outcome) =
            parse_outcome.map_err(|reason| ReadError::new(lines[id.index()], reason))?;
        model.asked_by(client, &mut input);
        Ok((input, outcome))
    })
}

fn check_one_key(history: &History<Invocation, Value>, lines: &[u32]) -> Result<(), ReadError> {
    let operations = history.operations();
    let Some(other) = operations.iter().position(|it| it.input.key != operations[0].input.key)
    else {
        return Ok(());
    };
    let reason = format!(
        "the key differs from that of line {}, but this model has one object; check each key alone",
        lines[0]
    );
    Err(ReadError::new(lines[other], reason))
}

/// Whether a line is blank, or a comment that starts with `#`, `;` or `//`.
fn is_comment(line: &str) -> bool {
    let line = line.trim_start();
    match line.strip_prefix('#') {
        // EDN has `#{set}`, `#_ discarded` and `#tag {map}`.
        Some(rest) => {
            let is_name = |it: char| it.is_alphanumeric() || "./-".contains(it);
            let after_tag =
                rest.strip_prefix(char::is_alphabetic).map(|tag| tag.trim_start_matches(is_name));
            let is_tagged = after_tag.is_some_and(|it| it.trim_start().starts_with(['{', '[']));
            !is_tagged && !rest.starts_with(['{', '_'])
        }
        None => line.is_empty() || line.starts_with(';') || line.starts_with("//"),
    }
}

/// Skips the comments at the start. Returns the rest, and the number of its first line.
fn after_comments(text: &str) -> (&str, u32) {
    let comments = text.split_inclusive('\n').take_while(|line| is_comment(line));
    comments.fold((text, 1), |(rest, line), comment| (&rest[comment.len()..], line + 1))
}

/// Detects the format from the first line that is not a comment.
fn format_of(text: &str) -> Format {
    let (text, _) = after_comments(text);
    let first = text.lines().next().unwrap_or_default().trim();
    let after_brace = first.strip_prefix('{').map(str::trim_start);
    let start = text.chars().filter(|it| !it.is_whitespace()).take(3);
    let is_json_array = start.eq(['[', '{', '"']);
    match after_brace {
        Some(rest) if rest.starts_with('"') => Format::JsonLines,
        Some(_) => Format::Edn,
        None if is_json_array => Format::JsonLines,
        None if first.starts_with(['[', '#', '(']) && !first.starts_with("[20") => Format::Edn,
        None => Format::JepsenLog,
    }
}
