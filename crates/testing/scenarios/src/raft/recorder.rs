//! Records the client history for the checker (LIN-3). The last value in the ledger is modelled as
//! a register (RAFT-21). Values are unique, so the history can be checked quickly and without a
//! search.

use std::collections::BTreeMap;

use quorate_checker::formats::json_lines;
use quorate_checker::models::Register;
use quorate_checker::models::register::{Input, Output};
use quorate_checker::{ClientId, HistoryOf, Nanos, OpId, Value};
use quorate_contracts::{NodeId, Time};

use crate::{Failure, check_history};

/// The history and its pending operations. All clients of a server are recorded as a single client
/// that pipelines its requests.
#[derive(Default)]
pub(super) struct Recorder {
    history: HistoryOf<Register>,
    writes: BTreeMap<u64, OpId>,
    reads: BTreeMap<u64, OpId>,
}

impl Recorder {
    pub(super) fn writes(&mut self, now: Time, node: NodeId, value: u64) {
        let input = Input::Write(to_value(value));
        self.writes.insert(value, self.history.invoke(ClientId(node.0), nanos(now), input));
    }

    pub(super) fn written(&mut self, now: Time, value: u64) {
        if let Some(op) = self.writes.remove(&value) {
            self.history.returned(op, nanos(now), Output::Done);
        }
    }

    pub(super) fn write_refused(&mut self, now: Time, value: u64) {
        if let Some(op) = self.writes.remove(&value) {
            self.history.refused(op, nanos(now));
        }
    }

    pub(super) fn reads(&mut self, now: Time, node: NodeId, read: u64) {
        let op = self.history.invoke(ClientId(node.0), nanos(now), Input::Read);
        self.reads.insert(read, op);
    }

    pub(super) fn read(&mut self, now: Time, read: u64, newest: Option<u64>) {
        if let Some(op) = self.reads.remove(&read) {
            let seen = newest.map_or(Value::Nil, to_value);
            self.history.returned(op, nanos(now), Output::Value(seen));
        }
    }

    pub(super) fn read_refused(&mut self, now: Time, read: u64) {
        if let Some(op) = self.reads.remove(&read) {
            self.history.refused(op, nanos(now));
        }
    }

    /// The history, in the format that `quorate check` reads.
    pub(super) fn lines(&self) -> String {
        json_lines::write(&Register::default(), &self.history)
    }

    /// Checks that the history is linearizable.
    pub(super) fn judge(&self, steps_max: u64) -> Result<(), Failure> {
        check_history::linearizable(&Register::default(), &self.history, steps_max)
    }
}

fn nanos(time: Time) -> Nanos {
    Nanos(time.as_nanos())
}

fn to_value(value: u64) -> Value {
    Value::Int(value as i64)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{CHECKER_STEPS, FailureKind};

    /// RAFT-21, LIN-3: the checker detects a read that misses a previously acknowledged write. A
    /// read is allowed to miss a concurrent write.
    #[test]
    fn a_stale_read_is_detected() {
        for (asked_ms, fine) in [(1, true), (30, false)] {
            let at = |ms| Time::ZERO + Duration::from_millis(ms);
            let mut seen = Recorder::default();
            seen.writes(at(0), NodeId(1), 7);
            if asked_ms == 1 {
                seen.reads(at(1), NodeId(2), 1);
            }
            seen.written(at(20), 7);
            if asked_ms == 30 {
                seen.reads(at(30), NodeId(2), 1);
            }
            seen.read(at(40), 1, None);
            let found = seen.judge(CHECKER_STEPS).err().map(|failure| failure.kind);
            assert_eq!(found, (!fine).then_some(FailureKind::Safety), "asked at {asked_ms} ms");
        }
    }

    /// A read must never return the value of a rejected write, but may return the value of an
    /// unanswered one.
    #[test]
    fn a_read_may_see_a_write_of_unknown_outcome_but_not_a_refused_write() {
        let mut seen = Recorder::default();
        let now = Time::ZERO;
        let node = NodeId(1);
        seen.writes(now, node, 7);
        seen.write_refused(now, 7);
        seen.reads(now, node, 1);
        seen.read(now, 1, Some(7));
        let failure = seen.judge(CHECKER_STEPS).expect_err("nobody wrote it");
        assert_eq!((failure.kind, &*failure.property), (FailureKind::Safety, "linearizable"));
        let mut seen = Recorder::default();
        seen.writes(now, node, 8);
        seen.reads(now, node, 1);
        seen.read(now, 1, Some(8));
        seen.judge(CHECKER_STEPS).expect("it may have happened");
    }
}
