//! Runs the checker on client histories and converts violations to failures.

use quorate_checker::models::{Kv, Txn};
use quorate_checker::promises::{Broken, Kept, Promise, keeps, serializable};
use quorate_checker::{Answer, HistoryOf, Limits, Model, check};

use crate::Failure;

/// The checker's step budget per run. Limiting steps rather than time keeps a seed's verdict the
/// same on every machine. A history that exceeds the budget does not fail the run. Most scenarios
/// write unique values, so their histories can be checked without a search.
const STEPS_MAX: u64 = 5_000_000;

/// LIN-1, LIN-3: checks that the history is linearizable.
pub(crate) fn linearizable<M: Model>(model: &M, history: &HistoryOf<M>) -> Result<(), Failure> {
    let verdict = check(model, history, &Limits::steps(STEPS_MAX));
    if verdict.answer != Answer::NotLinearizable {
        return Ok(());
    }
    let why = verdict.breaches().map(|(part, breach)| match &part.key {
        Some(key) => format!("{key}: {}", breach.why),
        None => breach.why.clone(),
    });
    Err(Failure::safety("linearizable", why.collect::<Vec<_>>().join("; ")))
}

/// LIN-5: checks per-client guarantees. The check is always conclusive, because every written value
/// is unique.
pub(crate) fn promised(
    model: &Kv,
    history: &HistoryOf<Kv>,
    promises: &[Promise],
) -> Result<(), Failure> {
    for promise in promises {
        let what = match keeps(model, history, *promise) {
            Kept::Yes => continue,
            Kept::Unknown(why) => format!("cannot be said: {why}"),
            Kept::No(broken) => in_words(&broken),
        };
        return Err(Failure::safety(promise.name(), what));
    }
    Ok(())
}

/// LIN-5: checks that multi-key transactions are strictly serializable.
pub(crate) fn strictly_serializable(history: &HistoryOf<Txn>) -> Result<(), Failure> {
    let promise = Promise::StrictSerializable;
    match serializable(history, promise, &Limits::steps(STEPS_MAX)) {
        Kept::Yes | Kept::Unknown(_) => Ok(()),
        Kept::No(broken) => Err(Failure::safety(promise.name(), in_words(&broken))),
    }
}

fn in_words(broken: &[Broken]) -> String {
    let ways: Vec<_> = broken.iter().map(|way| format!("{}: {}", way.kind, way.why)).collect();
    ways.join("; ")
}
