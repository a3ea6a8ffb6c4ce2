//! Records the observations of all clients and checks that they are consistent.

use std::collections::{BTreeMap, BTreeSet};

use quorate_checker::models::Kv;
use quorate_checker::models::register::Output;
use quorate_checker::{ClientId, HistoryOf, Nanos, OpId, Value};
use quorate_contracts::Time;

use super::commands::Command;
use crate::Failure;

/// An unanswered command.
pub(super) struct Call {
    pub(super) command: Command,
    pub(super) number: i64,
    op: Option<OpId>,
}

#[derive(Default)]
pub(super) struct Record {
    pub(super) history: HistoryOf<Kv>,
    pub(super) last_number: i64,
    pub(super) writes: u64,
    pub(super) published: BTreeSet<i64>,
    /// Maps each published message to the one that was received after it.
    successors: BTreeMap<i64, i64>,
    produced: BTreeSet<i64>,
    consumed: BTreeSet<i64>,
    /// The number of `BLPOP` calls that lost their connection. Each of them may have consumed a
    /// job.
    broken_pops: usize,
    /// The final reads that have no reply yet, and the last call before them.
    pub(super) unread: Vec<Command>,
    before_reads: i64,
}

impl Record {
    /// Records the start of a call. Pipelined calls overlap, so the checker treats each one as a
    /// separate client.
    pub(super) fn begin(&mut self, now: Time, caller: ClientId, command: Command) -> Call {
        self.last_number += 1;
        let number = self.last_number;
        let at = Nanos(now.as_nanos());
        let op = command.input(number).map(|input| self.history.invoke(caller, at, input));
        Call { command, number, op }
    }

    /// Records that the call's outcome is unknown.
    pub(super) fn abandon(&mut self, now: Time, call: &Call) {
        self.broken_pops += usize::from(call.command == Command::Consume);
        call.op.into_iter().for_each(|op| self.history.unknown(op, Nanos(now.as_nanos())));
    }

    /// Records that the call was refused and must never take effect.
    pub(super) fn refuse(&mut self, now: Time, call: &Call) {
        call.op.into_iter().for_each(|op| self.history.refused(op, Nanos(now.as_nanos())));
    }

    pub(super) fn finish(&mut self, now: Time, call: &Call, reply: Value) -> Result<(), Failure> {
        use Command::*;
        let mut output = Output::Done;
        match (&call.command, &reply) {
            (Get(_), Value::Nil | Value::Int(_)) | (Range(_), Value::Nil | Value::List(_)) => {
                self.unread
                    .retain(|read| *read != call.command || call.number <= self.before_reads);
                output = Output::Value(reply);
            }
            (Exec(..), Value::Nil) => {
                self.refuse(now, call);
                return Ok(());
            }
            (Exec(..), Value::List(_)) => output = Output::Swapped(true),
            (Push(_) | PushOnce(_), Value::Int(_)) => self.writes += 1,
            (Set(_), Value::Text(text)) if &**text == "+OK" => self.writes += 1,
            (Produce, Value::Int(_)) => _ = self.produced.insert(call.number),
            (Publish, Value::Int(_)) => _ = self.published.insert(call.number),
            (Consume, Value::List(_)) => {
                if !numbers(&reply).all(|job| self.consumed.insert(job)) {
                    return Err(Failure::safety(
                        "a job is popped once",
                        format!("{reply} came twice"),
                    ));
                }
            }
            (Watch(_) | Multi | Queued(_), Value::Text(text)) if text.starts_with('+') => {}
            (Consume, Value::Nil) | (Subscribe, Value::List(_)) | (Unpredictable(_) | Kill, _) => {}
            (command, _) => {
                return Err(Failure::safety("pipeline order", format!("{command:?} got {reply}")));
            }
        }
        if let Some(op) = call.op {
            self.history.returned(op, Nanos(now.as_nanos()), output);
        }
        Ok(())
    }

    /// Checks that all subscribers receive the same sequence of messages, without gaps or
    /// duplicates.
    pub(super) fn check_message(&mut self, earlier: &[i64], message: i64) -> Result<(), Failure> {
        if message < 0 {
            return Err(Failure::safety("message order", "a stopped script has published".into()));
        }
        let Some(last) = earlier.last() else { return Ok(()) };
        if *self.successors.entry(*last).or_insert(message) == message
            && !earlier.contains(&message)
        {
            return Ok(());
        }
        Err(Failure::safety("message order", format!("message {message} followed {last}")))
    }

    /// Requires another read of each key, so that the checker notices a lost write.
    pub(super) fn require_final_reads(&mut self) {
        use Command::{Get, Range};
        self.unread = vec![Get("r0"), Get("r1"), Range("l0"), Range("l1")];
        self.before_reads = self.last_number;
    }

    pub(super) fn are_jobs_done(&self) -> bool {
        self.produced.difference(&self.consumed).count() <= self.broken_pops
    }
}

/// The numbers in an array reply.
pub(super) fn numbers(reply: &Value) -> impl Iterator<Item = i64> {
    let items = if let Value::List(items) = reply { &items[..] } else { &[] };
    items.iter().filter_map(|item| if let Value::Int(number) = item { Some(*number) } else { None })
}
