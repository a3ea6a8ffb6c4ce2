//! Parses EDN histories, both in Jepsen's format and in the key-value variant that has a `:key`
//! field.
//!
//! Events are ordered as they appear in the file; `:time` (nanoseconds) is only for display.
//! `:fail` means that the operation had no effect. A failed `:cas` without an `:error` also shows
//! that the stored value differed from the expected one. Maps with a non-numeric process
//! (`:nemesis`) become notes.

use super::ReadError;
use super::edn::{Form, Reader};
use super::events::{Answered, Event, Events};
use crate::history::{ClientId, History};
use crate::models::Invocation;
use crate::value::Value;

pub(super) fn read(text: &str) -> Result<(History<Invocation, Value>, Vec<u32>), ReadError> {
    let mut events = Events::default();
    let mut reader = Reader::new(text, 1);
    let in_vector = reader.accept('[');
    while !(in_vector && reader.accept(']')) {
        let line = line_of_next(&reader);
        let Some(form) = reader.form()? else { break };
        add(&mut events, line, &form)?;
    }
    let keys = Keys::of(&events.history);
    let (history, lines) = events.finish();
    Ok((keys.split_off(history), lines))
}

fn line_of_next(reader: &Reader<'_>) -> u32 {
    let space =
        reader.rest().len() - reader.rest().trim_start_matches([' ', '\n', '\r', '\t', ',']).len();
    let lines = reader.rest()[..space].matches('\n').count();
    reader.line + u32::try_from(lines).unwrap_or(0)
}

fn add(events: &mut Events, line: u32, form: &Form) -> Result<(), ReadError> {
    let wrong = |reason: String| ReadError::new(line, reason);
    let field = |name: &str| form.field(name).map(Form::to_value);
    let needed = |name: &str| {
        field(name).ok_or_else(|| wrong(format!("there is no :{name} in {}", form.to_value())))
    };
    let time = field("time").and_then(|time| match time {
        Value::Int(nanos) => u64::try_from(nanos).ok(),
        _ => None,
    });
    let at = events.time(time);
    let f = needed("f")?;
    let f = f.as_text().ok_or_else(|| wrong(format!(":f is a keyword, not {f}")))?;
    let Value::Int(process) = needed("process")? else {
        events.history.note(at, note(f, field("value")));
        return Ok(());
    };
    let client = ClientId(
        u64::try_from(process).map_err(|_| wrong(format!(":process {process} is negative")))?,
    );
    let value = field("value").unwrap_or_default();
    let event = match needed("type")?.as_text() {
        Some("invoke") => {
            let key = field("key").map(|key| events.word(&key.as_key()));
            Event::Invoke(Invocation { f: events.word(f), key, value })
        }
        Some("ok") => Event::Ok(value),
        Some("fail") => failed(f, form.field("error").is_some()),
        Some("info") => Event::Info,
        other => {
            return Err(wrong(format!(":type is :invoke, :ok, :fail or :info, not {other:?}")));
        }
    };
    let server = field("node").map(|node| node.as_key());
    events.add(
        line,
        (client, None),
        at,
        event,
        Answered { server: server.as_deref(), position: None },
    )
}

/// Converts a `:fail` entry to an event. If a compare-and-set failed without an error, it ran but
/// its comparison was false. Any other failed operation is treated as never executed.
pub(super) fn failed(f: &str, with_error: bool) -> Event {
    if f == "cas" && !with_error { Event::Ok(Value::Bool(false)) } else { Event::Fail }
}

fn note(f: &str, value: Option<Value>) -> String {
    match value {
        None | Some(Value::Nil) => f.to_owned(),
        Some(value) => format!("{f} {value}"),
    }
}

/// Records whether values are `[key value]` pairs, which is the format of Jepsen's `independent`
/// workloads.
struct Keys {
    independent: bool,
}

impl Keys {
    /// Detects whether the history uses independent keys. It does if every argument is a pair and
    /// every read has the argument `[key nil]`. Looking only at writes is not enough, because a
    /// history without keys can also write pairs.
    fn of(history: &History<Invocation, Value>) -> Self {
        let mut reads = 0;
        let is_pair = |invocation: &Invocation| {
            invocation.value.as_list().is_some_and(|list| list.len() == 2)
        };
        let all = history.operations().iter().all(|operation| {
            let invocation = &operation.input;
            let is_read = &*invocation.f == "read";
            reads += usize::from(is_read);
            let asks = |invocation: &Invocation| {
                invocation.value.as_list().is_some_and(|list| list[1] == Value::Nil)
            };
            invocation.key.is_none() && is_pair(invocation) && (!is_read || asks(invocation))
        });
        Self { independent: all && reads > 0 }
    }

    fn split_off(&self, history: History<Invocation, Value>) -> History<Invocation, Value> {
        if !self.independent {
            return history;
        }
        let second = |value: Value| match value.as_list() {
            Some([_, value]) => value.clone(),
            _ => value,
        };
        let Ok(split) = history.translate(|_, _, invocation, outcome| {
            let key = invocation.value.as_list().map(|pair| pair[0].as_key());
            let invocation = Invocation { key, value: second(invocation.value), ..invocation };
            let outcome = match outcome {
                crate::Outcome::Returned(value) => crate::Outcome::Returned(second(value)),
                other => other,
            };
            Ok::<_, std::convert::Infallible>((invocation, outcome))
        });
        split
    }
}
