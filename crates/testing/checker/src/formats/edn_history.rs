//! Parses EDN histories, both in Jepsen's format and in the key-value variant that has a `:key`
//! field.
//!
//! Events are ordered as they appear in the file; `:time` (nanoseconds) is only for display.
//! The events of `:nemesis` become notes.

use super::edn::{Form, Reader};
use super::events::{Details, Event, Events};
use super::jepsen::{failed, finish};
use super::{ReadError, after_comments};
use crate::history::{ClientId, History};
use crate::models::Invocation;
use crate::value::Value;

pub(super) fn read(text: &str) -> Result<(History<Invocation, Value>, Vec<u32>), ReadError> {
    let mut events = Events::default();
    let (text, line) = after_comments(text);
    let mut reader = Reader::new(text, line);
    let in_vector = reader.accept('[');
    while !(in_vector && reader.accept(']')) {
        let line = line_of_next(&reader);
        let Some(form) = reader.form()? else { break };
        add(&mut events, line, &form)?;
    }
    let line = line_of_next(&reader);
    if reader.form()?.is_some() {
        return Err(ReadError::new(line, "this follows the end of the history's vector"));
    }
    finish(events)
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
    let process = needed("process")?;
    let Value::Int(process) = process else {
        let is_operation = field("type").is_some_and(|kind| kind.as_text() != Some("info"));
        if is_operation && process.as_text() != Some("nemesis") {
            return Err(wrong(format!(":process is a number or :nemesis, not {process}")));
        }
        events.history.note(at, note(f, field("value")));
        return Ok(());
    };
    let client = ClientId(
        u64::try_from(process).map_err(|_| wrong(format!(":process {process} is negative")))?,
    );
    let value = field("value").unwrap_or_default();
    let given = |name: &str| field(name).filter(|it| *it != Value::Nil);
    if given("result").is_some_and(|result| result != value) {
        return Err(wrong("a result belongs in :value, not in :result".to_owned()));
    }
    let key = given("key");
    let event = match needed("type")?.as_text() {
        Some("invoke") => {
            let key = key.as_ref().map(|key| events.word(&key.as_key()));
            Event::Invoke(Invocation { f: events.word(f), key, value })
        }
        Some("ok") => Event::Ok(value),
        Some("fail") => failed(f, field("value").as_ref(), given("error").is_some()),
        Some("info") => Event::Info,
        other => {
            return Err(wrong(format!(":type is :invoke, :ok, :fail or :info, not {other:?}")));
        }
    };
    let server = field("node").map(|node| node.as_key());
    let details =
        Details { f: Some(f), key: key.as_ref(), server: server.as_deref(), ..Details::default() };
    events.add(line, (client, None), at, event, details)
}

fn note(f: &str, value: Option<Value>) -> String {
    match value {
        None | Some(Value::Nil) => f.to_owned(),
        Some(value) => format!("{f} {value}"),
    }
}
