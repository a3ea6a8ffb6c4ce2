//! The meaning of Jepsen's events, which is the same in `history.edn`, `history.txt` and `jepsen.log`.

use super::ReadError;
use super::events::{Event, Events};
use crate::history::{History, Outcome};
use crate::models::Invocation;
use crate::value::Value;

/// Converts a `:fail` entry to an event. If a compare-and-set failed without an error, it ran but
/// its comparison was false. Any other failed operation is treated as never executed.
pub(super) fn failed(f: &str, value: Option<&Value>, has_error: bool) -> Event {
    // Early versions of Jepsen put the error in place of the value.
    let has_error = has_error || matches!(value, Some(Value::Nil | Value::Text(_)));
    if f == "cas" && !has_error { Event::Ok(Value::Bool(false)) } else { Event::Fail }
}

/// Completes a history, and splits the `[key value]` pairs of Jepsen's `independent` workloads.
pub(super) fn finish(events: Events) -> Result<(History<Invocation, Value>, Vec<u32>), ReadError> {
    let (history, lines) = events.finish();
    if !has_independent_keys(&history, &lines)? {
        return Ok((history, lines));
    }
    let history = history.translate(|id, _, invocation, mut outcome| {
        let (key, value) = pair(&invocation.value).expect("every argument is a pair");
        if let Some((answered, result)) = outcome.output().and_then(pair) {
            if answered != key {
                let reason = format!("the call has the key {key}, but its result has {answered}");
                return Err(ReadError::new(lines[id.index()], reason));
            }
            outcome = Outcome::Returned(result.clone());
        }
        Ok((Invocation { f: invocation.f, key: Some(key.as_key()), value: value.clone() }, outcome))
    })?;
    Ok((history, lines))
}

fn pair(value: &Value) -> Option<(&Value, &Value)> {
    match value.as_list()? {
        [first, second] => Some((first, second)),
        _ => None,
    }
}

/// Whether the arguments are `[key value]` pairs. Writes cannot decide this, because a single register can
/// hold pairs too. The reads decide it, or the compare-and-sets if there are no reads.
fn has_independent_keys(
    history: &History<Invocation, Value>,
    lines: &[u32],
) -> Result<bool, ReadError> {
    let calls = || history.operations().iter().map(|it| &it.input).zip(lines);
    if calls().any(|(call, _)| call.key.is_some() || pair(&call.value).is_none()) {
        return Ok(false);
    }
    let named = |names: &'static [&'static str]| {
        let chosen = calls().filter(move |(call, _)| names.contains(&&*call.f));
        chosen.filter_map(|(call, line)| {
            pair(&call.value).map(|(first, second)| (first, second, *line))
        })
    };
    let ambiguous = |line| {
        let reason = "this pair is ambiguous: it can be [key value], or belong to one register that holds pairs; name the keys with :key in EDN";
        Err(ReadError::new(line, reason))
    };
    let reads = || named(&["read", "get"]);
    let swaps = || named(&["cas"]);
    if reads().any(|(_, value, _)| *value == Value::Nil) {
        return Ok(true);
    }
    if swaps().any(|(_, change, _)| pair(change).is_none()) {
        return Ok(false);
    }
    // A single register would hold only nil and pairs, so no client would compare it with any other value.
    let could_be_held = |value: &Value| *value == Value::Nil || pair(value).is_some();
    let suggests_keys = swaps().any(|(first, ..)| !could_be_held(first));
    let could_have_pairs_as_keys =
        named(&["write", "put"]).any(|(first, ..)| pair(first).is_some());
    match (swaps().find(|(first, ..)| could_be_held(first)), reads().next()) {
        (Some((.., line)), _) if suggests_keys || could_have_pairs_as_keys => ambiguous(line),
        (None, Some((.., line))) if !suggests_keys => ambiguous(line),
        _ => Ok(suggests_keys),
    }
}
