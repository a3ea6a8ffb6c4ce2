//! A set model with add, remove, contains and read-all operations.

use std::borrow::Cow;
use std::collections::BTreeSet;

use super::{HistoryFormat, Invocation, ParsedOperation, invocation, parse_outcome, unknown_name};
use crate::history::Outcome;
use crate::model::{Model, Step};
use crate::value::Value;

/// An initially empty set.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Set {
    /// Whether to check each member separately, which scales much better. This is only possible if
    /// no operation reads the whole set.
    pub by_member: bool,
}

/// An operation on a set.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Input {
    /// Adds a member.
    Add(Value),
    /// Removes a member.
    Remove(Value),
    /// Tests for membership.
    Contains(Value),
    /// Reads all members.
    Read,
}

/// The result of a set operation.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Output {
    /// The operation succeeded.
    Done,
    /// A boolean result. For `Add` and `Remove`, it says whether the set changed. For `Contains`,
    /// it says whether the value is a member.
    Told(bool),
    /// The set's members.
    Members(BTreeSet<Value>),
}

impl Model for Set {
    type Input = Input;
    type Output = Output;
    type State = BTreeSet<Value>;

    fn initial(&self) -> Self::State {
        BTreeSet::new()
    }

    fn step(
        &self,
        state: &Self::State,
        input: &Input,
        output: Option<&Output>,
    ) -> Step<Self::State> {
        let mut next = state.clone();
        let truth = match input {
            Input::Add(value) => Output::Told(next.insert(value.clone())),
            Input::Remove(value) => Output::Told(next.remove(value)),
            Input::Contains(value) => Output::Told(state.contains(value)),
            Input::Read => Output::Members(state.clone()),
        };
        let changes = matches!(input, Input::Add(_) | Input::Remove(_));
        let fits = match output {
            None => true,
            Some(Output::Done) => changes,
            Some(answer) => *answer == truth,
        };
        match (fits, next == *state) {
            (false, _) => Step::Impossible,
            (true, true) => Step::Stays,
            (true, false) => Step::Moves(next),
        }
    }

    fn observes(&self, input: &Input, output: Option<&Output>) -> bool {
        matches!(input, Input::Contains(_) | Input::Read) || output == Some(&Output::Told(false))
    }

    fn key<'a>(&self, input: &'a Input) -> Option<Cow<'a, str>> {
        match input {
            Input::Add(value) | Input::Remove(value) | Input::Contains(value) => {
                self.by_member.then(|| Cow::Owned(value.to_string()))
            }
            Input::Read => None,
        }
    }

    fn describe(&self, input: &Input, output: Option<&Output>) -> String {
        let answer = match output {
            None => " ?".to_owned(),
            Some(Output::Done) => String::new(),
            Some(Output::Told(yes)) => format!(" = {}", if *yes { "yes" } else { "no" }),
            Some(Output::Members(members)) => format!(" = {}", self.describe_state(members)),
        };
        match input {
            Input::Add(value) => format!("add {value}{answer}"),
            Input::Remove(value) => format!("remove {value}{answer}"),
            Input::Contains(value) => format!("contains {value}{answer}"),
            Input::Read => format!("read{answer}"),
        }
    }

    fn describe_state(&self, state: &Self::State) -> String {
        let members: Vec<_> = state.iter().map(Value::to_string).collect();
        format!("{{{}}}", members.join(" "))
    }

    fn state_bytes(&self, state: &Self::State) -> usize {
        state.iter().map(Value::bytes).sum::<usize>() + size_of::<Self::State>()
    }
}

impl HistoryFormat for Set {
    fn has_keys(&self) -> bool {
        false
    }

    fn hear(
        &self,
        invocation: &Invocation,
        outcome: Outcome<Value>,
    ) -> Result<ParsedOperation<Self>, String> {
        let value = invocation.value.clone();
        let parse_answer = |value| match value {
            Value::Bool(yes) => Ok(Output::Told(yes)),
            other => Err(format!("`contains` is answered by true or false, not {other}")),
        };
        let changed = |result| match result {
            Value::Bool(yes) => Ok(Output::Told(yes)),
            other => invocation.check_done(&other).map(|()| Output::Done),
        };
        let members = |value: Value| match value.as_list() {
            Some(members) => Ok(Output::Members(members.iter().cloned().collect())),
            None if value == Value::Nil => Ok(Output::Members(BTreeSet::new())),
            None => Err(format!("`read` is answered by a list of members, not {value}")),
        };
        Ok(match &*invocation.f {
            "add" => (Input::Add(value), parse_outcome(outcome, changed)?),
            "remove" => (Input::Remove(value), parse_outcome(outcome, changed)?),
            "contains" => (Input::Contains(value), parse_outcome(outcome, parse_answer)?),
            "read" => {
                invocation.check_no_argument(&outcome)?;
                (Input::Read, parse_outcome(outcome, members)?)
            }
            other => return Err(unknown_name("set", other, "add, remove, contains, read")),
        })
    }

    fn say(&self, input: &Input, output: Option<&Output>) -> (Invocation, Value) {
        let (f, value) = match input {
            Input::Add(value) => ("add", value.clone()),
            Input::Remove(value) => ("remove", value.clone()),
            Input::Contains(value) => ("contains", value.clone()),
            Input::Read => ("read", Value::Nil),
        };
        let result = match output {
            Some(Output::Told(yes)) => Value::Bool(*yes),
            Some(Output::Members(members)) => members.iter().cloned().collect::<Vec<_>>().into(),
            Some(Output::Done) | None => Value::Nil,
        };
        (invocation(f, None, value), result)
    }
}
