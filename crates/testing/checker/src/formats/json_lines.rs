//! Quorate's native format, with one JSON object per line.
//!
//! ```text
//! {"type":"invoke","client":1,"time":100,"f":"write","key":"x","value":1}      two lines per operation,
//! {"type":"ok","client":1,"time":250}                                          in chronological order
//! {"type":"fail","client":1,"time":250}                                        the operation had no effect
//! {"type":"info","client":1,"time":250}                                        the outcome is unknown
//! {"client":1,"f":"read","key":"x","call":300,"return":420,"result":1}         or a single line, in any order
//! {"note":"kill -9 n2","time":310}
//! ```
//!
//! Times are nanoseconds since an arbitrary origin. `id` distinguishes a client's overlapping operations. `server`
//! names the server that answered, and `position` is the zxid or revision it reported.

use std::borrow::Cow;
use std::mem::take;
use std::ops::Deref;

use serde::Deserialize;
use serde_json::json;

use super::events::{Details, Event, Events};
use super::{ReadError, is_comment};
use crate::check::HistoryOf;
use crate::history::{ClientId, History, Interval, Nanos, Outcome, Position};
use crate::models::{HistoryFormat, Invocation};
use crate::value::Value;

/// A string that is copied only if it has escapes. Serde always copies a `Cow` inside an `Option`.
#[derive(Deserialize)]
#[serde(transparent)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

impl Deref for Text<'_> {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Line<'a> {
    #[serde(borrow, default, rename = "type")]
    kind: Option<Text<'a>>,
    client: Option<u64>,
    id: Option<u64>,
    #[serde(borrow, default)]
    f: Option<Text<'a>>,
    key: Option<Value>,
    #[serde(default)]
    value: Value,
    time: Option<u64>,
    call: Option<u64>,
    #[serde(rename = "return")]
    ret: Option<u64>,
    #[serde(default)]
    result: Value,
    #[serde(borrow, default)]
    server: Option<Text<'a>>,
    position: Option<u64>,
    note: Option<String>,
}

impl Line<'_> {
    /// Whether the line has any field besides `note` and `time`.
    fn has_operation(&self) -> bool {
        [self.client, self.id, self.call, self.ret, self.position].iter().any(Option::is_some)
            || [&self.kind, &self.f, &self.server].iter().any(|text| text.is_some())
            || self.key.is_some()
            || self.value != Value::Nil
            || self.result != Value::Nil
    }

    /// Returns an error message if the line has a field that is meaningless for its type.
    fn misplaced_field(&self) -> Option<&'static str> {
        let kind = self.kind.as_deref();
        let has_result = self.result != Value::Nil;
        let is_interval = self.call.is_some();
        Some(match kind {
            _ if !is_interval && self.ret.is_some() => "`return` needs `call`; an event has `time`",
            _ if is_interval && self.time.is_some() && self.note.is_none() => {
                "a line has either `call` or `time`, not both"
            }
            Some("invoke" | "fail" | "info") if has_result => "only the type `ok` has a `result`",
            Some("invoke") if self.position.is_some() => "`position` belongs to the completion",
            Some("ok") if is_interval && self.ret.is_none() => "the type `ok` needs `return`",
            None if is_interval
                && self.ret.is_none()
                && (has_result || self.position.is_some()) =>
            {
                "`result` and `position` need `return`"
            }
            _ => return None,
        })
    }
}

pub(super) fn read(text: &str) -> Result<(History<Invocation, Value>, Vec<u32>), ReadError> {
    let mut reader = LineReader::default();
    for (number, text) in (1..).zip(text.lines()).filter(|(_, text)| !is_comment(text)) {
        if text.trim_start().starts_with('[') {
            let reason = "this is a JSON array; write one object per line, as `jq -c '.[]'` does";
            return Err(ReadError::new(number, reason));
        }
        let mut line: Line<'_> = serde_json::from_str(text).map_err(|error| {
            ReadError::new(number, format!("{error}").replace(" at line 1 column", ", column"))
        })?;
        reader.add(number, &mut line)?;
    }
    reader.finish()
}

#[derive(Default)]
struct LineReader {
    events: Events,
    intervals: Vec<Interval<Invocation, Value>>,
    interval_lines: Vec<u32>,
    first_event: Option<u32>,
    last_time: u64,
}

impl LineReader {
    fn add(&mut self, number: u32, line: &mut Line<'_>) -> Result<(), ReadError> {
        if let Some(reason) = line.misplaced_field() {
            return Err(ReadError::new(number, reason));
        }
        if let Some(note) = line.note.take() {
            let at = Nanos(line.time.or(line.call).unwrap_or(self.last_time));
            self.events.history.note(at, note);
            if !line.has_operation() {
                return Ok(());
            }
        }
        let client = line.client.ok_or_else(|| ReadError::new(number, "there is no `client`"))?;
        if line.kind.is_none() || line.call.is_some() {
            return self.add_interval(number, ClientId(client), line);
        }
        self.first_event.get_or_insert(number);
        if let Some(time) = line.time {
            if time < self.last_time {
                let reason = format!(
                    "time {time} comes after {}: events must be in the order of their times",
                    self.last_time
                );
                return Err(ReadError::new(number, reason));
            }
            self.last_time = time;
        }
        self.add_event(number, ClientId(client), line)
    }

    fn add_event(
        &mut self,
        number: u32,
        client: ClientId,
        line: &mut Line<'_>,
    ) -> Result<(), ReadError> {
        let at = self.events.time(line.time);
        let thread = (client, line.id);
        let event = match line.kind.as_deref() {
            Some("invoke") => Event::Invoke(self.invocation(number, line)?),
            Some("ok") if line.result == Value::Nil || line.result == line.value => {
                Event::Ok(take(&mut line.value))
            }
            Some("ok") => Event::Ok(take(&mut line.result)),
            Some("fail") => Event::Fail,
            Some("info") => Event::Info,
            other => {
                let reason = format!("`type` is invoke, ok, fail or info, not {other:?}");
                return Err(ReadError::new(number, reason));
            }
        };
        let details = Details {
            f: line.f.as_deref(),
            key: line.key.as_ref(),
            argument: (line.value != Value::Nil).then_some(&line.value),
            server: line.server.as_deref(),
            position: line.position.map(Position),
        };
        self.events.add(number, thread, at, event, details)
    }

    fn add_interval(
        &mut self,
        number: u32,
        client: ClientId,
        line: &mut Line<'_>,
    ) -> Result<(), ReadError> {
        let invocation = self.invocation(number, line)?;
        let called =
            line.call.ok_or_else(|| ReadError::new(number, "there is no `type` and no `call`"))?;
        if line.ret.is_some_and(|ret| ret < called) {
            return Err(ReadError::new(number, "`return` comes before `call`"));
        }
        let outcome = match (line.kind.as_deref(), line.ret) {
            (None | Some("ok"), Some(_)) => Outcome::Returned(take(&mut line.result)),
            (None | Some("info"), _) => Outcome::Unknown,
            (Some("fail"), _) => Outcome::Refused,
            (Some(other), _) => {
                let reason = format!("with `call`, `type` is ok, fail or info, not {other}");
                return Err(ReadError::new(number, reason));
            }
        };
        self.intervals.push(Interval {
            client,
            input: invocation,
            outcome,
            called: Nanos(called),
            ended: line.ret.map(Nanos),
            server: line.server.as_deref().map(Into::into),
            position: line.position.map(Position),
        });
        self.interval_lines.push(number);
        Ok(())
    }

    fn invocation(&mut self, number: u32, line: &Line<'_>) -> Result<Invocation, ReadError> {
        let f = line.f.as_deref().ok_or_else(|| ReadError::new(number, "there is no `f`"))?;
        let key = line.key.as_ref().map(|key| self.events.word(&key.as_key()));
        Ok(Invocation { f: self.events.word(f), key, value: line.value.clone() })
    }

    fn finish(self) -> Result<(History<Invocation, Value>, Vec<u32>), ReadError> {
        if self.intervals.is_empty() {
            return Ok(self.events.finish());
        }
        if let Some(line) = self.first_event {
            let reason = "a file has either lines with `call` and `return` or events, not both";
            return Err(ReadError::new(line, reason));
        }
        let numbered: Vec<_> =
            self.intervals.iter().map(|i| i.called).zip(self.interval_lines).collect();
        let notes = self.events.history.notes().to_vec();
        let mut history = History::from_intervals(self.intervals);
        notes.into_iter().for_each(|note| history.note(note.at, note.text));
        Ok((history, lines_by_call(numbered)))
    }
}

/// Returns line numbers in call order. Simultaneous calls may be swapped, which is acceptable
/// because the numbers are only used in error messages.
fn lines_by_call(mut numbered: Vec<(Nanos, u32)>) -> Vec<u32> {
    numbered.sort_by_key(|(called, _)| *called);
    numbered.into_iter().map(|(_, line)| line).collect()
}

/// Serializes a history in chronological order. Each operation is written as two events.
pub fn write<M: HistoryFormat>(model: &M, history: &HistoryOf<M>) -> String {
    let mut events = Vec::new();
    for (id, operation) in (0_u64..).zip(history.operations()) {
        let (invocation, result) = model.say(&operation.input, operation.outcome.output());
        let invoke = json!({
            "type": "invoke", "client": operation.client.0, "id": id, "time": operation.called.0,
            "f": &*invocation.f, "key": invocation.key.as_deref(), "value": invocation.value,
        });
        events.push((operation.called, operation.call.0, invoke));
        let kind = match operation.outcome {
            Outcome::Returned(_) => "ok",
            Outcome::Refused => "fail",
            Outcome::Unknown => "info",
        };
        let Some(ended) = operation.ended else { continue };
        let end = json!({
            "type": kind, "client": operation.client.0, "id": id, "time": ended.0, "value": result,
            "server": operation.server.as_deref(), "position": operation.position.map(|at| at.0),
        });
        events.push((ended, operation.ret.0, end));
    }
    for note in history.notes() {
        events.push((note.at, u32::MAX, json!({"note": note.text, "time": note.at.0})));
    }
    events.sort_by_key(|(at, moment, _)| (*at, *moment));
    let lines = events.into_iter().map(|(_, _, mut event)| {
        if let Some(fields) = event.as_object_mut() {
            fields.retain(|name, value| !value.is_null() || name == "result");
        }
        format!("{event}\n")
    });
    lines.collect()
}
