//! Shared code for models whose state is a map of parts. Parts in their initial state are omitted,
//! so that each state has exactly one representation.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::model::Step;
use crate::value::Value;

/// The state of each part, keyed by name.
pub(super) type Parts<S> = BTreeMap<Arc<str>, S>;

/// Applies a step to one part of the map.
pub(super) fn step<S: Clone + PartialEq>(
    parts: &Parts<S>,
    name: &Arc<str>,
    initial: &S,
    step: impl FnOnce(&S) -> Step<S>,
) -> Step<Parts<S>> {
    match step(parts.get(name).unwrap_or(initial)) {
        Step::Impossible => Step::Impossible,
        Step::Stays => Step::Stays,
        Step::Moves(next) => {
            let mut parts = parts.clone();
            if next == *initial {
                parts.remove(name);
            } else {
                parts.insert(name.clone(), next);
            }
            Step::Moves(parts)
        }
    }
}

/// A short description of a map of values.
pub(super) fn describe(values: &Parts<Value>) -> String {
    let entries: Vec<_> = values.iter().map(|(key, value)| format!("{key} = {value}")).collect();
    if entries.is_empty() { "empty".to_owned() } else { entries.join(", ") }
}

/// The approximate size of a map of values, in bytes.
pub(super) fn bytes(values: &Parts<Value>) -> usize {
    size_of::<Parts<Value>>() + values.iter().map(|(k, v)| k.len() + v.bytes() + 64).sum::<usize>()
}
