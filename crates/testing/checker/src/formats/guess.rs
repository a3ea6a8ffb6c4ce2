//! Infers a history's model when none is specified.

use rustc_hash::FxHashSet;

use crate::history::History;
use crate::models::Invocation;
use crate::value::Value;

/// A model, identified by its command-line name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Guess {
    /// One variable.
    Register,
    /// A key-value map. The field is the value that a read of a missing key returns.
    Kv(Value),
    /// A queue.
    Queue,
    /// A set. The flag is true if no operation reads all members.
    Set(bool),
    /// A lock.
    Lock,
    /// Transactions.
    Txn,
}

/// Infers the model from the operation names. An empty history defaults to a register.
pub fn guess_model(history: &History<Invocation, Value>) -> Guess {
    // Insert one by one, because `collect` would reserve capacity for every operation.
    let mut used = FxHashSet::default();
    for operation in history.operations() {
        used.insert(&*operation.input.f);
    }
    let has = |names: &[&str]| names.iter().any(|name| used.contains(name));
    if has(&["txn"]) {
        Guess::Txn
    } else if has(&["enqueue", "dequeue"]) {
        Guess::Queue
    } else if has(&["acquire", "release"]) {
        Guess::Lock
    } else if has(&["add", "remove", "contains"]) {
        Guess::Set(!has(&["read"]))
    } else if history.operations().iter().any(|operation| operation.input.key.is_some()) {
        Guess::Kv(missing(history))
    } else {
        Guess::Register
    }
}

/// Infers the value that represents a missing key. It is the empty string if a read returned an
/// empty string that no client wrote, and no read returned nil. Otherwise it is nil.
fn missing(history: &History<Invocation, Value>) -> Value {
    let empty = Value::from("");
    let operations = history.operations();
    let writes = |name: &str| matches!(name, "write" | "put" | "set");
    if !operations.iter().any(|o| o.outcome.output() == Some(&empty)) {
        return Value::Nil;
    }
    let written = operations.iter().any(|o| writes(&o.input.f) && o.input.value == empty);
    let nil = operations
        .iter()
        .any(|o| matches!(&*o.input.f, "get" | "read") && o.outcome.output() == Some(&Value::Nil));
    if written || nil { Value::Nil } else { empty }
}
