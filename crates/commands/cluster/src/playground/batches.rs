//! Splits the history of client operations into batches that can be checked independently and then
//! discarded.
//!
//! Linearizability is a local property: a history is linearizable if the history of each object is
//! linearizable (Herlihy & Wing 1990, Theorem 1). The clients therefore switch to new keys every
//! second, and the operations from each second form a batch. A batch is first checked when its last
//! operation ends. Later, its keys are read one last time and the batch is checked again, to detect
//! writes lost in a crash. The batch is then discarded to keep memory use bounded.
//!
//! An operation with an unknown outcome may take effect at any later time, but it cannot affect the
//! keys of any other batch.
//!
//! This module performs no I/O. The `load` module runs the clients, and the `judge` module runs the
//! checker.

use std::collections::BTreeMap;

use quorate_checker::models::{Kv, kv, register};
use quorate_checker::{ClientId, HistoryOf, Nanos, OpId, Outcome};
use quorate_cli_tools::{End, record_outcome};

/// The time span that each batch covers.
pub(super) const BATCH: Nanos = Nanos(1_000_000_000);
/// The delay before a batch's keys are read for the last time, measured in batches.
pub(super) const LATER: u64 = 10;
/// The maximum number of batches to keep. If more batches accumulate, the final reads are skipped.
const BATCHES_MAX: usize = 60;

/// The index of a batch, which equals the number of seconds since the run started.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(super) struct Number(pub(super) u64);

impl Number {
    /// Returns the number of the batch that covers the given time.
    pub(super) fn at(now: Nanos) -> Self {
        Self(now.0 / BATCH.0)
    }
}

/// A handle to a pending operation.
#[derive(Clone, Copy)]
pub(super) struct Open(Number, OpId);

#[derive(Default)]
struct Batch {
    history: HistoryOf<Kv>,
    open: usize,
    judged: bool,
}

/// The batches that have not yet been discarded.
#[derive(Default)]
pub(super) struct Batches(BTreeMap<Number, Batch>);

impl Batches {
    /// Records the start of an operation.
    pub(super) fn invoke(
        &mut self,
        to: Number,
        client: ClientId,
        now: Nanos,
        key: &str,
        op: register::Input,
    ) -> Open {
        let batch = self.0.entry(to).or_default();
        batch.open += 1;
        Open(to, batch.history.invoke(client, now, kv::Input::new(key, op)))
    }

    /// Records the end of an operation, unless its batch was dropped.
    pub(super) fn end(&mut self, open: Open, now: Nanos, end: &End<register::Output>) {
        let Open(number, op) = open;
        if let Some(batch) = self.0.get_mut(&number) {
            batch.open -= 1;
            record_outcome(&mut batch.history, op, now, end, None::<&str>.into());
        }
    }

    /// Returns the batches that are ready for their first check, and marks them as checked.
    pub(super) fn take_ready(&mut self, now: Nanos) -> Vec<(Number, HistoryOf<Kv>)> {
        let now = Number::at(now);
        let is_ready =
            |number: &Number, batch: &Batch| *number < now && batch.open == 0 && !batch.judged;
        let ready = self.0.iter_mut().filter(|(number, batch)| is_ready(number, batch));
        ready
            .map(|(number, batch)| {
                batch.judged = true;
                (*number, batch.history.clone())
            })
            .collect()
    }

    /// The oldest batch that is due for its final reads.
    pub(super) fn due(&self, now: Nanos) -> Option<Number> {
        let (number, batch) = self.0.first_key_value()?;
        let is_due = number.0 + LATER < Number::at(now).0 && batch.judged;
        is_due.then_some(*number)
    }

    /// Whether so many batches are waiting that final reads should be skipped.
    pub(super) fn is_late(&self) -> bool {
        self.0.len() > BATCHES_MAX
    }

    /// Removes a batch, and returns its history for the final check.
    pub(super) fn forget(&mut self, number: Number) -> HistoryOf<Kv> {
        self.0.remove(&number).unwrap_or_default().history
    }
}

/// The numbers of a history's operations by their outcome. Refused ones are not counted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Counts {
    pub(super) answered: u64,
    pub(super) unknown: u64,
}

impl Counts {
    pub(super) fn of(history: &HistoryOf<Kv>) -> Self {
        let mut counts = Self::default();
        for operation in history.operations() {
            match operation.outcome {
                Outcome::Returned(_) => counts.answered += 1,
                Outcome::Unknown => counts.unknown += 1,
                Outcome::Refused => {}
            }
        }
        counts
    }
}

#[cfg(test)]
mod tests {
    use quorate_checker::models::register::{Input, Output};

    use super::*;

    fn second(s: u64) -> Nanos {
        Nanos(s * BATCH.0)
    }

    fn write(batches: &mut Batches, number: u64) -> Open {
        let now = second(number);
        batches.invoke(Number::at(now), ClientId(1), now, "r0", Input::Write(1.into()))
    }

    fn numbers(ready: &[(Number, HistoryOf<Kv>)]) -> Vec<u64> {
        ready.iter().map(|(number, _)| number.0).collect()
    }

    /// A slow operation delays the check of batch 0, but not of batch 1. Each batch is checked,
    /// read again later and then discarded.
    #[test]
    fn a_batch_is_checked_once_it_is_full_and_has_no_pending_operations() {
        let mut batches = Batches::default();
        let slow = write(&mut batches, 0);
        let quick = write(&mut batches, 1);
        batches.end(quick, second(1), &End::Returned(Output::Done));
        assert!(batches.take_ready(second(1)).is_empty(), "batch 1 is not full");
        assert_eq!(numbers(&batches.take_ready(second(2))), [1]);
        batches.end(slow, second(3), &End::Unknown);
        let ready = batches.take_ready(second(3));
        assert_eq!(numbers(&ready), [0], "batch 1 was judged");
        assert_eq!(Counts::of(&ready[0].1), Counts { answered: 0, unknown: 1 });
        assert_eq!(batches.due(second(10)), None);
        assert_eq!(batches.due(second(11)), Some(Number(0)));
        assert_eq!(batches.forget(Number(0)).operations().len(), 1);
        assert_eq!(batches.due(second(11)), None);
    }

    #[test]
    fn completing_an_operation_of_a_dropped_batch_is_ignored() {
        let mut batches = Batches::default();
        let open = write(&mut batches, 0);
        batches.forget(Number(0));
        batches.end(open, second(9), &End::Returned(Output::Done));
        assert!(batches.take_ready(second(9)).is_empty());
    }

    /// If the final reads of a batch keep failing for a minute, the batch is discarded to keep
    /// memory use bounded.
    #[test]
    fn too_many_pending_batches_signal_backpressure() {
        let mut batches = Batches::default();
        for number in 0..=BATCHES_MAX as u64 {
            assert!(!batches.is_late());
            write(&mut batches, number);
        }
        assert!(batches.is_late());
    }
}
