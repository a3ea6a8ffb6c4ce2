//! Records the histories of a run. Separate histories are kept for checking linearizability, weaker
//! guarantees, sequential znodes and transactions.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use quorate_checker::models::{Kv, Txn, kv, register, txn};
use quorate_checker::{ClientId, History, HistoryOf, Model, Nanos, OpId, Outcome, Position, Step};

/// A model of sequential znodes under one parent. Each sequence number must exceed all earlier
/// ones, but gaps are allowed.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Sequence;

impl Model for Sequence {
    type Input = ();
    type Output = u64;
    type State = Option<u64>;

    fn initial(&self) -> Option<u64> {
        None
    }

    fn step(&self, last: &Option<u64>, (): &(), number: Option<&u64>) -> Step<Option<u64>> {
        match number {
            None => Step::Stays,
            Some(number) if Some(*number) > *last => Step::Moves(Some(*number)),
            Some(_) => Step::Impossible,
        }
    }

    fn describe(&self, (): &(), number: Option<&u64>) -> String {
        number.map_or("create ?".to_owned(), |number| format!("create = {number}"))
    }

    fn describe_state(&self, last: &Option<u64>) -> String {
        last.map_or("none".to_owned(), |last| format!("last {last}"))
    }
}

/// The recorded results of a run.
#[derive(Default)]
pub(crate) struct Recorded {
    /// Writes, conditional writes, and reads that must be up to date.
    pub(crate) strict: HistoryOf<Kv>,
    /// The operations in `strict`, plus reads that may be stale.
    pub(crate) all: HistoryOf<Kv>,
    /// Transactions on several keys.
    pub(crate) transactions: HistoryOf<Txn>,
    /// Sequential creates.
    pub(crate) sequence: History<(), u64>,
    /// Sequential znodes that were missing at the end of the run even though their creation was
    /// acknowledged.
    pub(crate) lost: Vec<u64>,
    /// The number of injected faults.
    pub(crate) faults: u64,
}

impl Recorded {
    /// Returns the total number of operations.
    pub(crate) fn operations(&self) -> usize {
        self.all.operations().len()
            + self.sequence.operations().len()
            + self.transactions.operations().len()
    }

    /// Returns the number of operations that received a reply.
    pub(crate) fn acknowledged(&self) -> usize {
        returned(&self.all) + returned(&self.sequence) + returned(&self.transactions)
    }

    /// Returns the number of operations with an unknown outcome.
    pub(crate) fn unknown(&self) -> usize {
        unknown(&self.all) + unknown(&self.sequence) + unknown(&self.transactions)
    }
}

fn returned<I, O>(history: &History<I, O>) -> usize {
    history.operations().iter().filter(|op| matches!(op.outcome, Outcome::Returned(_))).count()
}

fn unknown<I, O>(history: &History<I, O>) -> usize {
    history.operations().iter().filter(|op| matches!(op.outcome, Outcome::Unknown)).count()
}

/// A history recorder shared by all clients. It reads the clock while holding its lock, so events
/// are recorded in timestamp order.
#[derive(Clone)]
pub(crate) struct Recorder {
    recorded: Arc<Mutex<Recorded>>,
    start: Instant,
}

/// A handle to a pending operation.
pub(crate) struct Open {
    all: OpId,
    strict: Option<OpId>,
}

/// How an operation ended.
pub enum End<O> {
    /// It returned this result.
    Returned(O),
    /// It had no effect.
    Refused,
    /// It may have taken effect.
    Unknown,
}

/// The server that answered, and the reply's revision or zxid if known.
#[derive(Clone, Copy, Default)]
pub struct AnsweredBy<'a> {
    pub(crate) server: Option<&'a str>,
    pub(crate) position: Option<u64>,
}

impl<'a> From<Option<&'a str>> for AnsweredBy<'a> {
    fn from(server: Option<&'a str>) -> Self {
        Self { server, position: None }
    }
}

impl Recorder {
    pub(crate) fn new() -> Self {
        Self { recorded: Arc::new(Mutex::new(Recorded::default())), start: Instant::now() }
    }

    pub(crate) fn invoke(
        &self,
        client: ClientId,
        key: &str,
        op: register::Input,
        plain: bool,
    ) -> Open {
        let (now, mut recorded) = self.hold();
        let input = kv::Input::new(key, op);
        let strict = (!plain).then(|| recorded.strict.invoke(client, now, input.clone()));
        Open { all: recorded.all.invoke(client, now, input), strict }
    }

    pub(crate) fn end<'a>(
        &self,
        open: &Open,
        end: &End<register::Output>,
        by: impl Into<AnsweredBy<'a>>,
    ) {
        let (now, mut recorded) = self.hold();
        let by = by.into();
        record_outcome(&mut recorded.all, open.all, now, end, by);
        if let Some(strict) = open.strict {
            record_outcome(&mut recorded.strict, strict, now, end, by);
        }
    }

    pub(crate) fn transact(&self, client: ClientId, input: txn::Input) -> OpId {
        let (now, mut recorded) = self.hold();
        recorded.transactions.invoke(client, now, input)
    }

    pub(crate) fn transacted(&self, op: OpId, end: &End<txn::Output>, by: AnsweredBy<'_>) {
        let (now, mut recorded) = self.hold();
        record_outcome(&mut recorded.transactions, op, now, end, by);
    }

    pub(crate) fn create(&self, client: ClientId) -> OpId {
        let (now, mut recorded) = self.hold();
        recorded.sequence.invoke(client, now, ())
    }

    pub(crate) fn created(&self, op: OpId, end: &End<u64>, server: Option<&str>) {
        let (now, mut recorded) = self.hold();
        record_outcome(&mut recorded.sequence, op, now, end, server.into());
    }

    /// Records a fault so that it appears in the diagrams.
    pub(crate) fn note(&self, text: &str) {
        let (now, mut recorded) = self.hold();
        recorded.strict.note(now, text);
        recorded.all.note(now, text);
        recorded.transactions.note(now, text);
    }

    pub(crate) fn with(&self, change: impl FnOnce(&mut Recorded)) {
        change(&mut self.hold().1);
    }

    /// Takes the recorded histories.
    pub(crate) fn take(&self) -> Recorded {
        std::mem::take(&mut *self.hold().1)
    }

    fn hold(&self) -> (Nanos, MutexGuard<'_, Recorded>) {
        let recorded = self.recorded.lock().unwrap_or_else(PoisonError::into_inner);
        (Nanos(u64::try_from(self.start.elapsed().as_nanos()).unwrap_or(u64::MAX)), recorded)
    }
}

/// Records an operation's result and the server that returned it.
pub fn record_outcome<I, O: Clone>(
    history: &mut History<I, O>,
    op: OpId,
    now: Nanos,
    end: &End<O>,
    by: AnsweredBy<'_>,
) {
    match end {
        End::Returned(output) => history.returned(op, now, output.clone()),
        End::Refused => history.refused(op, now),
        End::Unknown => history.unknown(op, now),
    }
    if let Some(server) = by.server {
        history.served_by(op, server);
    }
    if let Some(position) = by.position {
        history.stands_at(op, Position(position));
    }
}

#[cfg(test)]
mod tests {
    use quorate_checker::{Answer, Limits, check};

    use super::*;

    /// A new sequence number must be higher than every number that was returned before the request
    /// began.
    #[test]
    fn sequences_count_up_in_real_time() {
        for (numbers, fine) in [([3, 7], true), ([7, 3], false), ([3, 3], false)] {
            let mut history = History::new();
            for (at, number) in (0..).zip(numbers) {
                let op = history.invoke(ClientId(at), Nanos(10 * at), ());
                history.returned(op, Nanos(10 * at + 5), number);
            }
            let expected = if fine { Answer::Linearizable } else { Answer::NotLinearizable };
            assert_eq!(check(&Sequence, &history, &Limits::default()).answer, expected);
        }
    }
}
