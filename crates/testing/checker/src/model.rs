//! Sequential specifications, which define how an object behaves when operations run one at a time.
//!
//! The specification is all that the checker needs to know about an object. Use one of the built-in
//! [`models`](crate::models) or implement [`Model`].

use std::borrow::Cow;
use std::hash::Hash;

use crate::value::Value;

/// A sequential specification.
///
/// A model must be deterministic: a state, an input and an output determine the next state. To
/// model a nondeterministic object, let the model's state be the set of all states that the object
/// could be in.
///
/// ```
/// use quorate_checker::{ClientId, History, Limits, Model, Nanos, Step, check};
///
/// /// A counter that can only be increased; each call returns the new count.
/// struct Counter;
///
/// impl Model for Counter {
///     type Input = u64;
///     type Output = u64;
///     type State = u64;
///     fn initial(&self) -> u64 { 0 }
///     fn step(&self, count: &u64, add: &u64, result: Option<&u64>) -> Step<u64> {
///         let new = count + add;
///         if result.is_none_or(|result| *result == new) { Step::Moves(new) } else { Step::Impossible }
///     }
///     fn describe(&self, add: &u64, result: Option<&u64>) -> String { format!("+{add} -> {result:?}") }
///     fn describe_state(&self, count: &u64) -> String { count.to_string() }
/// }
///
/// let mut history = History::new();
/// let one = history.invoke(ClientId(1), Nanos(0), 1);
/// let two = history.invoke(ClientId(2), Nanos(1), 2);
/// history.returned(one, Nanos(2), 3); // `two` took effect first
/// history.returned(two, Nanos(3), 2);
/// assert!(check(&Counter, &history, &Limits::default()).is_linearizable());
/// ```
pub trait Model {
    /// An operation's request. Equal inputs must have equal effects.
    type Input: Clone + Eq + Hash;
    /// An operation's response.
    type Output: Clone + Eq + Hash;
    /// The object's state.
    type State: Clone + Eq + Hash;

    /// The state before the first operation.
    fn initial(&self) -> Self::State;

    /// Returns whether the operation is allowed in this state and, if so, how it changes the state.
    /// If `output` is `None`, the response is unknown and only the effect matters.
    fn step(
        &self,
        state: &Self::State,
        input: &Self::Input,
        output: Option<&Self::Output>,
    ) -> Step<Self::State>;

    /// Whether this operation is read-only *in every state that allows it*. Examples are a read and
    /// a failed compare-and-set. A write that happens to store the current value does not qualify,
    /// because it would have an effect in other states. This hint makes the search much faster, but
    /// it is always safe to return `false`.
    fn observes(&self, _input: &Self::Input, _output: Option<&Self::Output>) -> bool {
        false
    }

    /// Returns the key that the operation accesses. The checker partitions the history by key,
    /// because a history is linearizable if and only if each independent part is (Herlihy & Wing's
    /// locality property). If this returns `None` for *any* operation, the history is not
    /// partitioned.
    fn key<'a>(&self, _input: &'a Self::Input) -> Option<Cow<'a, str>> {
        None
    }

    /// A short label for the operation, such as `write 1` or `read 2`. `output` is `None` if the result is unknown.
    fn describe(&self, input: &Self::Input, output: Option<&Self::Output>) -> String;

    /// A short description of the state.
    fn describe_state(&self, state: &Self::State) -> String;

    /// Explains why an operation is not allowed in a state.
    fn refusal(
        &self,
        state: &Self::State,
        input: &Self::Input,
        output: Option<&Self::Output>,
    ) -> String {
        format!("{} is impossible at {}", self.describe(input, output), self.describe_state(state))
    }

    /// Describes the operation as an access to one variable, if possible. This enables a polynomial-time check when all
    /// written values are unique.
    fn access<'a>(&self, _input: &'a Self::Input, _output: Option<&'a Self::Output>) -> Access<'a> {
        Access::Other
    }

    /// The initial value of each variable that `access` describes.
    fn initial_value(&self) -> Option<Value> {
        None
    }

    /// The approximate size of a state in bytes, used to enforce the memory limit.
    fn state_bytes(&self, _state: &Self::State) -> usize {
        size_of::<Self::State>()
    }
}

/// What an operation does to a state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Step<S> {
    /// The operation cannot produce this output in this state.
    Impossible,
    /// The operation is allowed and leaves the state unchanged.
    Stays,
    /// The operation is allowed and leads to this state.
    Moves(S),
}

/// What an operation does to one variable (see [`Model::access`]).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Access<'a> {
    /// Reads this value.
    Reads(&'a Value),
    /// Writes this value unconditionally.
    Writes(&'a Value),
    /// Replaces the first value with the second. If the output is unknown, the swap may have failed.
    Swaps(&'a Value, &'a Value),
    /// Appends this value.
    Appends(&'a Value),
    /// Changes nothing and has no known result.
    Nothing,
    /// Any other kind of operation.
    Other,
}
