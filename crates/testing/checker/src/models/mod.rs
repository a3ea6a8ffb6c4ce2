//! The built-in models. Each has a sequential specification ([`Model`]) and a representation in history files
//! ([`HistoryFormat`]).
//!
//! | model | operation names | partitioned |
//! | --- | --- | --- |
//! | [`Register`] | `read`, `write`, `cas`, `append`, `delete` | - |
//! | [`Kv`] | the same with a key; also called `get`, `put` | by key |
//! | [`Set`] | `add`, `remove`, `contains`, `read` (all members) | by member, unless `read` is used |
//! | [`Queue`] | `enqueue`, `dequeue` | - |
//! | [`Lock`] | `acquire`, `release`, `use` (accesses the protected resource with a fencing token) | by name |
//! | [`Txn`] | `txn`: reads, writes and appends of several keys at once | - |

pub mod kv;
pub mod lock;
mod parts;
pub mod queue;
pub mod register;
pub mod set;
pub mod txn;

pub use kv::Kv;
pub use lock::Lock;
pub use queue::Queue;
pub use register::Register;
pub use set::Set;
pub use txn::Txn;

use std::sync::Arc;

use crate::history::{ClientId, Outcome};
use crate::model::Model;
use crate::value::Value;

/// A request as it appears in a history file, such as `cas` on key `x` with `[1 2]`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Invocation {
    /// The operation's name.
    pub f: Arc<str>,
    /// The key, if any.
    pub key: Option<Arc<str>>,
    /// The operation's argument.
    pub value: Value,
}

impl Invocation {
    /// Rejects a value on a call that takes no argument, unless the value just repeats the result.
    fn check_no_argument(&self, outcome: &Outcome<Value>) -> Result<(), String> {
        let Self { f, value, .. } = self;
        if *value == Value::Nil || outcome.output() == Some(value) {
            return Ok(());
        }
        Err(format!(
            "`{f}` takes no argument, but its call has the value {value}; a result belongs in `result`, or in the `ok` event"
        ))
    }

    /// Rejects a result for an operation that returns nothing. Jepsen's completions repeat the argument,
    /// which is allowed.
    fn check_done(&self, result: &Value) -> Result<(), String> {
        let is_ok = result.as_text().is_some_and(|text| text.eq_ignore_ascii_case("ok"));
        if is_ok || matches!(result, Value::Nil | Value::Bool(true)) || *result == self.value {
            return Ok(());
        }
        Err(format!(
            "{result} is not a result of this `{}`; an operation without effect has the type `fail`",
            self.f
        ))
    }
}

/// An input and its outcome.
pub type ParsedOperation<M> = (<M as Model>::Input, Outcome<<M as Model>::Output>);

/// A model whose operations can be read from and written to history files.
pub trait HistoryFormat: Model {
    /// Parses an operation and its outcome.
    ///
    /// # Errors
    /// Returns a message that completes "line 7: ...".
    fn hear(
        &self,
        invocation: &Invocation,
        outcome: Outcome<Value>,
    ) -> Result<ParsedOperation<Self>, String>;

    /// Whether the model distinguishes objects by an invocation's key. If not, a history may use only one
    /// key.
    fn has_keys(&self) -> bool {
        true
    }

    /// Adds the calling client to the input, for models that need it.
    fn asked_by(&self, _client: ClientId, _input: &mut Self::Input) {}

    /// Serializes an operation and its result, if any.
    fn say(&self, input: &Self::Input, output: Option<&Self::Output>) -> (Invocation, Value);
}

/// Converts an outcome's value to the model's output type.
fn parse_outcome<O>(
    outcome: Outcome<Value>,
    words: impl FnOnce(Value) -> Result<O, String>,
) -> Result<Outcome<O>, String> {
    Ok(match outcome {
        Outcome::Returned(value) => Outcome::Returned(words(value)?),
        Outcome::Refused => Outcome::Refused,
        Outcome::Unknown => Outcome::Unknown,
    })
}

fn unknown_name(model: &str, f: &str, known: &str) -> String {
    format!("the {model} model has no operation `{f}`; it has {known}")
}

fn invocation(f: &str, key: Option<Arc<str>>, value: Value) -> Invocation {
    Invocation { f: f.into(), key, value }
}
