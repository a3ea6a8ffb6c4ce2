//! A model of a lock that issues fencing tokens. The model includes the resource that the lock
//! protects.
//!
//! Each holder gets a token greater than all earlier ones. The resource rejects a token if it has
//! already seen a greater one. This protects the resource from a client that lost the lock during a
//! pause.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::{
    HistoryFormat, Invocation, ParsedOperation, invocation, parse_outcome, parts, unknown_name,
};
use crate::history::{ClientId, Outcome};
use crate::model::{Model, Step};
use crate::value::Value;

/// A set of named locks, initially free.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Lock {
    /// Whether a holder can lose the lock without releasing it, for example when a session or lease
    /// expires. Tokens must still increase, and an older token must be rejected once a newer one
    /// has been used.
    pub may_expire: bool,
}

/// A client's request on a named lock.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Input {
    /// The lock's name.
    pub name: Arc<str>,
    /// The calling client.
    pub client: ClientId,
    /// The operation.
    pub ask: Ask,
}

/// An operation on a lock.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Ask {
    /// Acquires the lock.
    Acquire,
    /// Releases the lock.
    Release,
    /// Accesses the protected resource with this token.
    Use(i64),
}

/// The result of a lock operation.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Output {
    /// The lock was granted, optionally with a fencing token.
    Granted(Option<i64>),
    /// Another client holds the lock.
    Busy,
    /// The operation succeeded.
    Done,
    /// The resource rejected the token, because it has already seen a greater one.
    Rejected,
}

/// The state of one lock.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Held {
    holder: Option<ClientId>,
    granted: Option<i64>,
    used: Option<i64>,
}

impl Lock {
    fn step_one(&self, held: Held, input: &Input, output: Option<&Output>) -> Option<Held> {
        let is_free = held.holder.is_none() || self.may_expire;
        match (input.ask, output) {
            (Ask::Acquire, None) => {
                Some(if is_free { Held { holder: Some(input.client), ..held } } else { held })
            }
            (Ask::Acquire, Some(Output::Granted(token))) => {
                let grows = token.is_none() || *token > held.granted;
                let granted = (*token).max(held.granted);
                (is_free && grows).then_some(Held { holder: Some(input.client), granted, ..held })
            }
            (Ask::Acquire, Some(Output::Busy)) => held.holder.is_some().then_some(held),
            (Ask::Acquire, Some(Output::Done | Output::Rejected)) => None,
            (Ask::Release, answer) => {
                let holds = held.holder == Some(input.client);
                let released = if holds { Held { holder: None, ..held } } else { held };
                match answer {
                    None => Some(released),
                    Some(Output::Done) => (holds || self.may_expire).then_some(released),
                    Some(Output::Rejected) => (!holds).then_some(held),
                    Some(_) => None,
                }
            }
            (Ask::Use(token), answer) => {
                let is_newest = held.used.is_none_or(|used| used <= token);
                let used = if is_newest { Held { used: Some(token), ..held } } else { held };
                match answer {
                    None => Some(used),
                    Some(Output::Done) => is_newest.then_some(used),
                    Some(Output::Rejected) => (!is_newest).then_some(held),
                    Some(_) => None,
                }
            }
        }
    }
}

impl Model for Lock {
    type Input = Input;
    type Output = Output;
    type State = BTreeMap<Arc<str>, Held>;

    fn initial(&self) -> Self::State {
        BTreeMap::new()
    }

    fn step(
        &self,
        state: &Self::State,
        input: &Input,
        output: Option<&Output>,
    ) -> Step<Self::State> {
        parts::step(state, &input.name, &Held::default(), |held| {
            match self.step_one(*held, input, output) {
                None => Step::Impossible,
                Some(next) if next == *held => Step::Stays,
                Some(next) => Step::Moves(next),
            }
        })
    }

    fn observes(&self, _: &Input, output: Option<&Output>) -> bool {
        matches!(output, Some(Output::Busy | Output::Rejected))
    }

    fn key<'a>(&self, input: &'a Input) -> Option<Cow<'a, str>> {
        Some(Cow::Borrowed(&input.name))
    }

    fn describe(&self, input: &Input, output: Option<&Output>) -> String {
        let asked = match input.ask {
            Ask::Acquire => format!("acquire {}", input.name),
            Ask::Release => format!("release {}", input.name),
            Ask::Use(token) => format!("use {} with {token}", input.name),
        };
        match output {
            None => format!("{asked} ?"),
            Some(Output::Granted(Some(token))) => format!("{asked} = {token}"),
            Some(Output::Granted(None) | Output::Done) => asked,
            Some(Output::Busy) => format!("{asked} busy"),
            Some(Output::Rejected) => format!("{asked} rejected"),
        }
    }

    fn describe_state(&self, state: &Self::State) -> String {
        let locks = state.iter().map(|(name, held)| match (held.holder, held.granted) {
            (None, _) => format!("{name} free"),
            (Some(holder), None) => format!("{name} held by {holder}"),
            (Some(holder), Some(token)) => format!("{name} held by {holder}, token {token}"),
        });
        let locks: Vec<_> = locks.collect();
        if locks.is_empty() { "free".to_owned() } else { locks.join("; ") }
    }
}

impl HistoryFormat for Lock {
    /// Parses the operation. [`Lock::asked_by`] fills in the client afterwards.
    fn hear(
        &self,
        invocation: &Invocation,
        outcome: Outcome<Value>,
    ) -> Result<ParsedOperation<Self>, String> {
        let granted = |value| match value {
            Value::Bool(false) => Ok(Output::Busy),
            Value::Int(token) => Ok(Output::Granted(Some(token))),
            other => invocation.check_done(&other).map(|()| Output::Granted(None)),
        };
        let accepted = |value| match value {
            Value::Bool(false) => Ok(Output::Rejected),
            other => invocation.check_done(&other).map(|()| Output::Done),
        };
        if matches!(&*invocation.f, "acquire" | "release") {
            invocation.check_no_argument(&outcome)?;
        }
        let (ask, outcome) = match (&*invocation.f, &invocation.value) {
            ("acquire", _) => (Ask::Acquire, parse_outcome(outcome, granted)?),
            ("release", _) => (Ask::Release, parse_outcome(outcome, accepted)?),
            ("use", Value::Int(token)) => (Ask::Use(*token), parse_outcome(outcome, accepted)?),
            ("use", other) => return Err(format!("`use` needs a token, not {other}")),
            (other, _) => return Err(unknown_name("lock", other, "acquire, release, use")),
        };
        let name = invocation.key.clone().unwrap_or_else(|| "lock".into());
        Ok((Input { name, client: ClientId(0), ask }, outcome))
    }

    fn say(&self, input: &Input, output: Option<&Output>) -> (Invocation, Value) {
        let (f, value) = match input.ask {
            Ask::Acquire => ("acquire", Value::Nil),
            Ask::Release => ("release", Value::Nil),
            Ask::Use(token) => ("use", Value::Int(token)),
        };
        let result = match output {
            Some(Output::Granted(Some(token))) => Value::Int(*token),
            Some(Output::Busy | Output::Rejected) => Value::Bool(false),
            _ => Value::Nil,
        };
        (invocation(f, Some(input.name.clone()), value), result)
    }

    fn asked_by(&self, client: ClientId, input: &mut Input) {
        input.client = client;
    }
}
