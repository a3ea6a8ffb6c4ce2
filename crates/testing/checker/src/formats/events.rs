//! Builds a history from events by matching each completion to its invocation.

use std::sync::Arc;

use rustc_hash::{FxHashMap, FxHashSet};

use super::ReadError;
use crate::history::{ClientId, History, Nanos, OpId, Position};
use crate::models::Invocation;
use crate::value::Value;

/// An invocation or completion.
pub(super) enum Event {
    Invoke(Invocation),
    /// The operation succeeded with this result.
    Ok(Value),
    /// The operation had no effect.
    Fail,
    /// The outcome is unknown.
    Info,
}

/// The key that matches a completion to its invocation. It consists of the client and, if that
/// client has concurrent operations, an operation id.
pub(super) type Thread = (ClientId, Option<u64>);

/// An event's optional fields.
#[derive(Clone, Copy, Default)]
pub(super) struct Details<'a> {
    /// The name, key and argument. A completion that repeats them must agree with its invocation.
    pub(super) f: Option<&'a str>,
    pub(super) key: Option<&'a Value>,
    pub(super) argument: Option<&'a Value>,
    pub(super) server: Option<&'a str>,
    pub(super) position: Option<Position>,
}

impl Details<'_> {
    /// The first field that contradicts the invocation.
    fn mismatch(&self, invocation: &Invocation) -> Option<&'static str> {
        let fields = [
            ("f", self.f.is_some_and(|f| f != &*invocation.f)),
            ("key", self.key.is_some_and(|key| Some(key.as_key()) != invocation.key)),
            ("value", self.argument.is_some_and(|value| *value != invocation.value)),
        ];
        fields.into_iter().find_map(|(name, differs)| differs.then_some(name))
    }
}

/// A history under construction.
#[derive(Default)]
pub(super) struct Events {
    pub(super) history: History<Invocation, Value>,
    lines: Vec<u32>,
    open: FxHashMap<Thread, OpId>,
    words: FxHashSet<Arc<str>>,
    events: u64,
    any_time: bool,
}

impl Events {
    /// The next event's timestamp, which defaults to its sequence number.
    pub(super) fn time(&mut self, given: Option<u64>) -> Nanos {
        self.events += 1;
        self.any_time |= given.is_some();
        Nanos(given.unwrap_or(self.events))
    }

    /// Interns a name or key.
    pub(super) fn word(&mut self, word: &str) -> Arc<str> {
        if let Some(known) = self.words.get(word) {
            return known.clone();
        }
        let new: Arc<str> = word.into();
        self.words.insert(new.clone());
        new
    }

    pub(super) fn add(
        &mut self,
        line: u32,
        thread: Thread,
        at: Nanos,
        event: Event,
        details: Details<'_>,
    ) -> Result<(), ReadError> {
        let client = thread.0;
        if let Event::Invoke(invocation) = event {
            let id = self.history.invoke(client, at, invocation);
            self.lines.push(line);
            if let Some(server) = details.server {
                self.history.served_by(id, server);
            }
            if let Some(earlier) = self.open.insert(thread, id) {
                let began = self.lines[earlier.index()];
                let reason =
                    format!("{client} asks again, but its operation of line {began} has not ended");
                return Err(ReadError::new(line, reason));
            }
            return Ok(());
        }
        let Some(id) = self.open.remove(&thread) else {
            let reason = format!("an operation of {client} ends that never began");
            return Err(ReadError::new(line, reason));
        };
        if let Some(field) = details.mismatch(&self.history.operation(id).input) {
            let began = self.lines[id.index()];
            let reason = format!("`{field}` differs from that of the call in line {began}");
            return Err(ReadError::new(line, reason));
        }
        match event {
            Event::Ok(value) => self.history.returned(id, at, value),
            Event::Fail => self.history.refused(id, at),
            Event::Info | Event::Invoke(_) => self.history.unknown(id, at),
        }
        if let Some(server) = details.server {
            self.history.served_by(id, server);
        }
        if let Some(position) = details.position {
            self.history.stands_at(id, position);
        }
        Ok(())
    }

    pub(super) fn finish(mut self) -> (History<Invocation, Value>, Vec<u32>) {
        if !self.any_time {
            self.history.untimed();
        }
        (self.history, self.lines)
    }
}
