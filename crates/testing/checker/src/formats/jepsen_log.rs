//! Jepsen's log lines: `INFO  jepsen.util - 3 :invoke :cas [1 2]`. `history.txt` has the same
//! columns without the prefix: process, type, name, value and an optional error.
//!
//! Only lines with a process number followed by `:invoke`, `:ok`, `:fail` or `:info` are parsed.
//! Events are ordered as they appear in the log. A write marked `:timed-out` may still have taken
//! effect. A read that timed out provides no information.

use super::edn::Reader;
use super::events::{Details, Event, Events};
use super::jepsen::{failed, finish};
use super::{ReadError, is_comment};
use crate::history::{ClientId, History};
use crate::models::Invocation;
use crate::value::Value;

pub(super) fn read(text: &str) -> Result<(History<Invocation, Value>, Vec<u32>), ReadError> {
    let mut events = Events::default();
    let mut nonsense = None;
    let mut any = false;
    for (line, text) in (1..).zip(text.lines()).filter(|(_, text)| !is_comment(text)) {
        match operation_in(text) {
            Some(found) => {
                any = true;
                add(&mut events, line, found)?;
            }
            None => nonsense = nonsense.or(Some(line)),
        }
    }
    match nonsense {
        Some(line) if !any => {
            let reason =
                "no line tells of an operation: this is no Jepsen log; is it another format?";
            Err(ReadError::new(line, reason))
        }
        _ => finish(events),
    }
}

/// A line split into process, event type and remainder.
struct Found<'a> {
    client: ClientId,
    kind: &'a str,
    rest: &'a str,
}

fn operation_in(line: &str) -> Option<Found<'_>> {
    let kinds = [":invoke", ":ok", ":fail", ":info"];
    let (at, kind) = kinds.iter().filter_map(|kind| Some((find_word(line, kind)?, *kind))).min()?;
    let process = line[..at].split_whitespace().next_back()?;
    let client = ClientId(process.parse().ok()?);
    Some(Found { client, kind, rest: &line[at + kind.len()..] })
}

fn find_word(line: &str, word: &str) -> Option<usize> {
    let bounded = |at: usize| {
        let after = line[at + word.len()..].chars().next();
        line[..at].ends_with(char::is_whitespace) && after.is_none_or(char::is_whitespace)
    };
    line.match_indices(word).map(|(at, _)| at).find(|at| bounded(*at))
}

fn add(events: &mut Events, line: u32, found: Found<'_>) -> Result<(), ReadError> {
    let mut reader = Reader::new(found.rest, line);
    let no_f = || ReadError::new(line, format!("no operation follows {}", found.kind));
    let f = reader.form()?.ok_or_else(no_f)?.to_value();
    let f = f.as_text().ok_or_else(no_f)?.to_owned();
    let value = reader.form()?.map(|form| form.to_value()).unwrap_or_default();
    // The last column is free text, so it is not parsed.
    let error = reader.rest().trim();
    let has_error = !matches!(error, "" | "nil");
    let event = match found.kind {
        ":invoke" if has_error => {
            return Err(ReadError::new(line, format!("`{error}` follows the call's value")));
        }
        ":invoke" => Event::Invoke(Invocation { f: events.word(&f), key: None, value }),
        ":ok" => Event::Ok(value),
        ":info" => Event::Info,
        _ => failed(&f, Some(&value), has_error),
    };
    let at = events.time(None);
    events.add(line, (found.client, None), at, event, Details { f: Some(&f), ..Details::default() })
}
