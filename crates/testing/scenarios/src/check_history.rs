//! Runs the checker on client histories.
//!
//! A check passes, finds a violation, or is undecided. An undecided check returns an error of kind
//! [`Undecided`](crate::FailureKind::Undecided), so no caller can take it for a pass. A plain `?`
//! would skip the later checks, and one of them may find a violation: join checks with [`both`].

use quorate_checker::models::{Kv, Txn};
use quorate_checker::promises::{Kept, Promise, keeps, serializable};
use quorate_checker::{Answer, HistoryOf, Limits, Model, check};

use crate::Failure;

/// Runs `second` unless `first` is a violation. A violation takes precedence over an undecided
/// check, and an undecided check takes precedence over a pass.
pub(crate) fn both(
    first: Result<(), Failure>,
    second: impl FnOnce() -> Result<(), Failure>,
) -> Result<(), Failure> {
    match first {
        Ok(()) => second(),
        Err(undecided) if undecided.is_undecided() => {
            Err(second().err().filter(|later| !later.is_undecided()).unwrap_or(undecided))
        }
        Err(violation) => Err(violation),
    }
}

/// LIN-1, LIN-3: checks that the history is linearizable.
pub(crate) fn linearizable<M: Model>(
    model: &M,
    history: &HistoryOf<M>,
    steps_max: u64,
) -> Result<(), Failure> {
    let verdict = check(model, history, &Limits::steps(steps_max));
    match verdict.answer {
        Answer::Linearizable => Ok(()),
        Answer::NotLinearizable => {
            let why = verdict.breaches().map(|(part, breach)| match &part.key {
                Some(key) => format!("{key}: {}", breach.why),
                None => breach.why.clone(),
            });
            Err(Failure::safety("linearizable", why.collect::<Vec<_>>().join("; ")))
        }
        Answer::Unknown => {
            let open = verdict.parts.iter().filter(|part| part.answer == Answer::Unknown);
            let operations: usize = open.map(|part| part.operations.len()).sum();
            let what = format!("{operations} operations are unchecked; {}", at_limit(steps_max));
            Err(Failure::undecided("linearizable", what))
        }
    }
}

/// LIN-5: checks per-client guarantees. The check needs no search, but it is undecided if a value
/// is written twice.
pub(crate) fn promised(
    model: &Kv,
    history: &HistoryOf<Kv>,
    promises: &[Promise],
) -> Result<(), Failure> {
    let mut result = Ok(());
    for promise in promises {
        result = both(result, || conclude(*promise, keeps(model, history, *promise)));
    }
    result
}

/// LIN-5: checks that multi-key transactions are strictly serializable.
pub(crate) fn strictly_serializable(
    history: &HistoryOf<Txn>,
    steps_max: u64,
) -> Result<(), Failure> {
    let promise = Promise::StrictSerializable;
    let kept = match serializable(history, promise, &Limits::steps(steps_max)) {
        Kept::Unknown(why) => Kept::Unknown(format!("{why}; {}", at_limit(steps_max))),
        decided => decided,
    };
    conclude(promise, kept)
}

fn conclude(promise: Promise, kept: Kept) -> Result<(), Failure> {
    match kept {
        Kept::Yes => Ok(()),
        Kept::Unknown(why) => Err(Failure::undecided(promise.name(), why)),
        Kept::No(broken) => {
            let ways = broken.iter().map(|way| format!("{}: {}", way.kind, way.why));
            Err(Failure::safety(promise.name(), ways.collect::<Vec<_>>().join("; ")))
        }
    }
}

fn at_limit(steps_max: u64) -> String {
    format!("the search reached a limit (--checker-steps is {steps_max})")
}

#[cfg(test)]
mod tests {
    use quorate_checker::models::register::{Input, Output};
    use quorate_checker::models::txn::Micro;
    use quorate_checker::models::{Register, kv};
    use quorate_checker::{ClientId, Nanos, Value};

    use super::*;
    use crate::CHECKER_STEPS;
    use crate::FailureKind::{self, Safety, Undecided};

    fn kind(result: Result<(), Failure>) -> Option<FailureKind> {
        result.err().map(|failure| failure.kind)
    }

    /// Builds a history in which all clients write one of three values at the same time, and then
    /// one client reads. Values repeat, so the checker must search.
    fn concurrent_writes(clients: u64, read: i64) -> HistoryOf<Register> {
        let mut history = HistoryOf::<Register>::default();
        let write = |client: u64| Input::Write(Value::Int(client as i64 % 3));
        let writes: Vec<_> = (0..clients)
            .map(|client| history.invoke(ClientId(client), Nanos(0), write(client)))
            .collect();
        writes.into_iter().for_each(|op| history.returned(op, Nanos(1), Output::Done));
        let op = history.invoke(ClientId(0), Nanos(2), Input::Read);
        history.returned(op, Nanos(3), Output::Value(Value::Int(read)));
        history
    }

    #[test]
    fn a_history_is_undecided_until_the_checker_has_enough_steps() {
        for (read, decided) in [(1, None), (9, Some(Safety))] {
            let history = concurrent_writes(9, read);
            let within = |steps_max| kind(linearizable(&Register::default(), &history, steps_max));
            assert_eq!(within(1), Some(Undecided), "read {read}");
            assert_eq!(within(CHECKER_STEPS), decided, "read {read}");
        }
    }

    #[test]
    fn transactions_are_undecided_until_the_checker_has_enough_steps() {
        let mut history = HistoryOf::<Txn>::default();
        for at in 0..20 {
            // Values repeat, so the checker must search.
            let write = vec![Micro::Write("x".into(), Value::Int(at as i64 % 2))];
            let op = history.invoke(ClientId(0), Nanos(2 * at), write);
            history.returned(op, Nanos(2 * at + 1), Vec::new());
        }
        assert_eq!(kind(strictly_serializable(&history, 1)), Some(Undecided));
        assert_eq!(kind(strictly_serializable(&history, CHECKER_STEPS)), None);
    }

    #[test]
    fn session_guarantees_are_undecided_if_a_value_is_written_twice() {
        let mut history = HistoryOf::<Kv>::default();
        for at in [0, 2] {
            let write = kv::Input::new("x", Input::Write(Value::Int(7)));
            let op = history.invoke(ClientId(0), Nanos(at), write);
            history.returned(op, Nanos(at + 1), Output::Done);
        }
        let result = promised(&Kv::default(), &history, &Promise::OF_ZOOKEEPER);
        assert_eq!(kind(result), Some(Undecided));
    }

    #[test]
    fn a_violation_outranks_an_undecided_check_which_outranks_a_pass() {
        let result = |kind: Option<FailureKind>| match kind {
            Some(kind) => Err(Failure { kind, property: String::new(), what: String::new() }),
            None => Ok(()),
        };
        let ranked = [None, Some(Undecided), Some(Safety)];
        for first in 0..ranked.len() {
            for second in 0..ranked.len() {
                let joined = both(result(ranked[first]), || result(ranked[second]));
                assert_eq!(kind(joined), ranked[first.max(second)], "{first}, then {second}");
            }
        }
    }
}
