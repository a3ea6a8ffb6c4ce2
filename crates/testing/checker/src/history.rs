//! A history records the requests that clients made, the responses that they received, and the
//! timing of both (LIN-1).
//!
//! The verdict depends only on the *order of events*; timestamps are for display. Events must therefore be recorded in
//! the order in which they happened.
//!
//! See [`Model`](crate::Model) for the meaning of operations and [`formats`](crate::formats) for file formats.

use std::fmt;
use std::sync::Arc;

/// Identifies a client. A client's operations can overlap if it pipelines requests.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ClientId(pub u64);

impl fmt::Display for ClientId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "c{}", self.0)
    }
}

/// A time in nanoseconds since an arbitrary fixed origin.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Nanos(pub u64);

/// A position in the system's own order of changes, such as ZooKeeper's zxid or etcd's revision.
/// For a write, this is the position assigned to that write. For a read, it is the position of the
/// latest change that the server had applied. Position 0 precedes all changes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Position(pub u64);

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// Identifies an operation by its zero-based index in invocation order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct OpId(pub(crate) u32);

impl OpId {
    /// The operation's index in [`History::operations`].
    pub fn index(self) -> usize {
        self.0 as usize
    }

    pub(crate) fn at(index: usize) -> Self {
        Self(u32::try_from(index).expect("a history has fewer than 2^32 operations"))
    }
}

/// A position in a history's event order. 0 precedes the first event.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) struct Moment(pub(crate) u32);

impl Moment {
    pub(crate) const BEGIN: Self = Self(0);
    /// A moment after every event. It serves as the return time of operations that never returned.
    pub(crate) const NEVER: Self = Self(u32::MAX);
}

/// The outcome of an operation, as far as the client knows.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome<O> {
    /// The operation took effect and returned this result.
    Returned(O),
    /// The operation did not take effect and never will.
    Refused,
    /// The operation may have taken effect, or may still do so.
    Unknown,
}

impl<O> Outcome<O> {
    /// The result, if there was one.
    pub fn output(&self) -> Option<&O> {
        match self {
            Self::Returned(output) => Some(output),
            Self::Refused | Self::Unknown => None,
        }
    }
}

/// One operation of one client.
#[derive(Clone, Debug)]
pub struct Operation<I, O> {
    /// The calling client.
    pub client: ClientId,
    /// The request.
    pub input: I,
    /// The outcome.
    pub outcome: Outcome<O>,
    /// The invocation time.
    pub called: Nanos,
    /// The time at which the response arrived or the client gave up waiting. It is `None` if
    /// neither was recorded.
    pub ended: Option<Nanos>,
    /// Which server answered, if that is known.
    pub server: Option<Arc<str>>,
    /// The position that the response reported, if any.
    pub position: Option<Position>,
    pub(crate) call: Moment,
    pub(crate) ret: Moment,
}

impl<I, O> Operation<I, O> {
    /// Whether this operation returned before `other` was called. If so, it must be ordered before
    /// `other` (LIN-1).
    pub fn precedes(&self, other: &Self) -> bool {
        self.ret < other.call
    }
}

/// An annotation for the visualization, such as a node crash or a network partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Note {
    /// The time of the event.
    pub at: Nanos,
    /// A short description.
    pub text: String,
}

/// A run's operations in invocation order, with any annotations.
///
/// ```
/// use quorate_checker::models::{Register, register::{Input, Output}};
/// use quorate_checker::{ClientId, History, Limits, Nanos, check};
///
/// let mut history = History::new();
/// let write = history.invoke(ClientId(1), Nanos(10), Input::Write(1.into()));
/// let read = history.invoke(ClientId(2), Nanos(20), Input::Read);
/// history.returned(write, Nanos(30), Output::Done);
/// history.returned(read, Nanos(40), Output::Value(1.into()));
/// assert!(check(&Register::default(), &history, &Limits::default()).is_linearizable());
/// ```
#[derive(Clone, Debug)]
pub struct History<I, O> {
    operations: Vec<Operation<I, O>>,
    notes: Vec<Note>,
    events: u32,
    /// False if the timestamps are only sequence numbers.
    timed: bool,
}

impl<I, O> Default for History<I, O> {
    fn default() -> Self {
        Self { operations: Vec::new(), notes: Vec::new(), events: 0, timed: true }
    }
}

impl<I, O> History<I, O> {
    /// Creates an empty history, which is trivially linearizable.
    pub fn new() -> Self {
        Self::default()
    }

    /// Records an invocation. Use the returned id to record its completion.
    pub fn invoke(&mut self, client: ClientId, at: Nanos, input: I) -> OpId {
        let call = self.next_moment();
        let id = OpId::at(self.operations.len());
        self.operations.push(Operation {
            client,
            input,
            outcome: Outcome::Unknown,
            called: at,
            ended: None,
            server: None,
            position: None,
            call,
            ret: Moment::NEVER,
        });
        id
    }

    /// Records that the operation returned this result.
    ///
    /// # Panics
    /// If the operation has already completed.
    pub fn returned(&mut self, op: OpId, at: Nanos, output: O) {
        self.end(op, at, Outcome::Returned(output));
    }

    /// Records that the operation did not take effect and never will. Do not use this for a
    /// compare-and-set whose comparison was false. Record that as a normal result, because it
    /// reveals something about the state.
    ///
    /// # Panics
    /// If the operation has already completed.
    pub fn refused(&mut self, op: OpId, at: Nanos) {
        self.end(op, at, Outcome::Refused);
    }

    /// Records that the client stopped waiting. The operation may take effect at any later time, or never. Operations
    /// without a recorded completion are treated the same way.
    ///
    /// # Panics
    /// If the operation has already completed.
    pub fn unknown(&mut self, op: OpId, at: Nanos) {
        let operation = &mut self.operations[op.index()];
        assert!(operation.ended.is_none(), "operation {} has ended before", op.0);
        operation.ended = Some(at);
    }

    /// Records which server answered.
    pub fn served_by(&mut self, op: OpId, server: &str) {
        self.operations[op.index()].server = Some(server.into());
    }

    /// Records the position that the response reported.
    pub fn stands_at(&mut self, op: OpId, position: Position) {
        self.operations[op.index()].position = Some(position);
    }

    /// Adds an annotation for the visualization.
    pub fn note(&mut self, at: Nanos, text: impl Into<String>) {
        self.notes.push(Note { at, text: text.into() });
    }

    /// The operations, in the order of their invocations.
    pub fn operations(&self) -> &[Operation<I, O>] {
        &self.operations
    }

    /// The operation with this id.
    pub fn operation(&self, id: OpId) -> &Operation<I, O> {
        &self.operations[id.index()]
    }

    /// The ids of all operations.
    pub fn ids(&self) -> impl Iterator<Item = OpId> + use<I, O> {
        (0..self.operations.len()).map(OpId::at)
    }

    /// The annotations.
    pub fn notes(&self) -> &[Note] {
        &self.notes
    }

    /// Whether the timestamps are real times rather than sequence numbers.
    pub fn is_timed(&self) -> bool {
        self.timed
    }

    /// Marks the timestamps as sequence numbers.
    pub(crate) fn untimed(&mut self) {
        self.timed = false;
    }

    /// Converts the history to other input and output types. The closure can also mark an operation as refused.
    ///
    /// # Errors
    /// Returns the first error from the closure.
    pub fn translate<J, P, E>(
        self,
        mut words: impl FnMut(OpId, ClientId, I, Outcome<O>) -> Result<(J, Outcome<P>), E>,
    ) -> Result<History<J, P>, E> {
        let translated = self.operations.into_iter().enumerate().map(|(i, operation)| {
            let Operation { client, input, outcome, called, ended, server, position, call, ret } =
                operation;
            let (input, outcome) = words(OpId::at(i), client, input, outcome)?;
            let ret = if matches!(outcome, Outcome::Returned(_)) { ret } else { Moment::NEVER };
            Ok(Operation { client, input, outcome, called, ended, server, position, call, ret })
        });
        Ok(History {
            operations: translated.collect::<Result<_, E>>()?,
            notes: self.notes,
            events: self.events,
            timed: self.timed,
        })
    }

    /// Builds a history from timestamped operations. Events with equal timestamps are treated as
    /// concurrent, unless they belong to the same client.
    pub fn from_intervals(operations: Vec<Interval<I, O>>) -> Self {
        let mut events = Vec::with_capacity(2 * operations.len());
        for (index, operation) in operations.iter().enumerate() {
            events.push((operation.called, true, index));
            if let (Outcome::Returned(_), Some(ended)) = (&operation.outcome, operation.ended) {
                events.push((ended.max(operation.called), false, index));
            }
        }
        // If a client makes a call at the same instant that its previous operation returns, place
        // the call after the returns at that instant.
        let ends: std::collections::BTreeSet<_> = operations
            .iter()
            .filter(|o| o.ended.is_some_and(|ended| ended > o.called))
            .map(|o| (o.client, o.ended))
            .collect();
        let phase = |&(at, is_call, index): &(Nanos, bool, usize)| {
            let operation = &operations[index];
            let follows = at == operation.called
                && ends.contains(&(operation.client, Some(operation.called)));
            (at, 2 * u8::from(follows) + u8::from(!is_call))
        };
        events.sort_by_key(phase);
        Self::replay(operations, &events)
    }

    fn replay(operations: Vec<Interval<I, O>>, events: &[(Nanos, bool, usize)]) -> Self {
        let mut history = Self::new();
        let mut waiting: Vec<_> = operations.into_iter().map(Some).collect();
        let mut started = vec![None; waiting.len()];
        for (at, is_call, index) in events {
            if *is_call {
                let Some(interval) = waiting[*index].take() else { continue };
                let id = history.invoke(interval.client, *at, interval.input);
                let operation = &mut history.operations[id.index()];
                operation.ended = interval.ended;
                operation.server = interval.server;
                operation.position = interval.position;
                operation.outcome = interval.outcome;
                started[*index] = Some(id);
            } else if let Some(id) = started[*index] {
                history.operations[id.index()].ret = history.next_moment();
            }
        }
        history
    }

    fn end(&mut self, op: OpId, at: Nanos, outcome: Outcome<O>) {
        let ret = self.next_moment();
        let operation = &mut self.operations[op.index()];
        assert!(operation.ended.is_none(), "operation {} has ended before", op.0);
        operation.ended = Some(at);
        if matches!(outcome, Outcome::Returned(_)) {
            operation.ret = ret;
        }
        operation.outcome = outcome;
    }

    fn next_moment(&mut self) -> Moment {
        self.events += 1;
        assert!(self.events < u32::MAX, "a history has fewer than 2^32 events");
        Moment(self.events)
    }
}

/// One operation with its times, for [`History::from_intervals`].
#[derive(Clone, Debug)]
pub struct Interval<I, O> {
    /// The calling client.
    pub client: ClientId,
    /// The request.
    pub input: I,
    /// The outcome.
    pub outcome: Outcome<O>,
    /// The invocation time.
    pub called: Nanos,
    /// The completion time.
    pub ended: Option<Nanos>,
    /// Which server answered, if that is known.
    pub server: Option<Arc<str>>,
    /// The position that the response reported, if any.
    pub position: Option<Position>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn interval(client: u64, called: u64, ended: u64) -> Interval<(), ()> {
        Interval {
            client: ClientId(client),
            input: (),
            outcome: Outcome::Returned(()),
            called: Nanos(called),
            ended: Some(Nanos(ended)),
            server: None,
            position: None,
        }
    }

    /// LIN-1: events with equal timestamps are concurrent, unless they belong to the same client.
    #[test]
    fn equal_times_are_concurrent_except_for_one_client() {
        let history = History::from_intervals(vec![
            interval(1, 10, 20),
            interval(2, 20, 30),
            interval(1, 20, 20),
            interval(1, 21, 22),
        ]);
        let [first, other, second, third] = [(1, 10), (2, 20), (1, 20), (1, 21)].map(|(c, at)| {
            let found = history
                .operations()
                .iter()
                .find(|o| (o.client, o.called) == (ClientId(c), Nanos(at)));
            found.expect("it was put in")
        });
        assert!(!first.precedes(other), "20 is not before 20");
        assert!(first.precedes(second), "one client, one after the other");
        assert!(second.precedes(third));
    }

    #[test]
    #[should_panic(expected = "has ended before")]
    fn completing_an_operation_twice_panics() {
        let mut history: History<(), ()> = History::new();
        let op = history.invoke(ClientId(1), Nanos(1), ());
        history.returned(op, Nanos(2), ());
        history.refused(op, Nanos(3));
    }
}
