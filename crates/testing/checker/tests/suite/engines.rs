//! Compares the two engines on histories too large for brute force, and tests long histories.

use quorate_checker::models::register::{Input, Output};
use quorate_checker::models::{Kv, Register};
use quorate_checker::{
    Answer, ClientId, Engine, History, HistoryOf, Limits, Model, Nanos, Step, Value, check,
};

use crate::generate::{Rng, history, well_behaved};
use crate::models::{GrowingText, UniqueRegister};

/// Wraps a model and hides its optimization hints.
struct Plain<M>(M);

impl<M: Model> Model for Plain<M> {
    type Input = M::Input;
    type Output = M::Output;
    type State = M::State;
    fn initial(&self) -> M::State {
        self.0.initial()
    }
    fn step(&self, s: &M::State, i: &M::Input, o: Option<&M::Output>) -> Step<M::State> {
        self.0.step(s, i, o)
    }
    fn describe(&self, i: &M::Input, o: Option<&M::Output>) -> String {
        self.0.describe(i, o)
    }
    fn describe_state(&self, s: &M::State) -> String {
        self.0.describe_state(s)
    }
}

fn engines_agree<M: crate::generate::Generate>(model: M, again: M) {
    let plain = Plain(again);
    let mut chained = 0;
    for seed in 0..3000 {
        let mut rng = Rng::new(seed);
        let history = history(&model, &mut rng, 5 + seed % 4);
        let one = check(&model, &history, &Limits::default());
        let other = check(&plain, &history, &Limits::steps(2_000_000));
        chained += u32::from(one.parts[0].engine == Engine::Chains);
        assert_ne!(one.answer, Answer::Unknown, "seed {seed}");
        assert_eq!(other.answer, one.answer, "seed {seed}");
    }
    // The chain engine cannot decide every history, because the generator sometimes picks the same
    // letter twice or swaps a value for itself.
    assert!(chained > 1500, "only {chained} were decided by chains");
}

/// LIN-2: the chain engine agrees with a search that has no hints about reads or values.
#[test]
fn the_chain_and_search_engines_agree() {
    engines_agree(UniqueRegister, UniqueRegister);
    engines_agree(GrowingText, GrowingText);
}

/// LIN-2: the number of search steps grows linearly with the history. `tests/checker/test_million.py` measures time and memory for a
/// million operations.
#[test]
fn a_long_well_behaved_history_takes_few_steps() {
    let history = well_behaved(100_000, 20, 100, false);
    let verdict = check(&Kv::default(), &history, &Limits::default());
    assert!(verdict.is_linearizable());
    assert!(verdict.parts.iter().all(|part| part.engine == Engine::Search));
    assert!(verdict.steps < 30 * 100_000, "{} steps", verdict.steps);
    let unique = check(&Kv::default(), &well_behaved(100_000, 20, 100, true), &Limits::default());
    assert!(unique.is_linearizable() && unique.steps == 0, "{} steps", unique.steps);
}

/// Clears a variable, lets five clients append concurrently in each of ten rounds, and reads once.
/// The read leaves out the append with the number `lost`.
fn cleared_then_appended(lost: Option<u64>) -> HistoryOf<Register> {
    let mut history = History::new();
    let clear = history.invoke(ClientId(0), Nanos(0), Input::Write("".into()));
    history.returned(clear, Nanos(1), Output::Done);
    let piece = |round, client| format!("x {client} {round} y");
    let mut seen = String::new();
    for round in 1..=10 {
        let appends = [0, 1, 2, 3, 4].map(|client| {
            let append = Input::Append(piece(round, client).as_str().into());
            history.invoke(ClientId(client), Nanos(10 * round), append)
        });
        for append in appends {
            history.returned(append, Nanos(10 * round + 1), Output::Done);
        }
        let applied = (0..5).rev().filter(|client| Some(5 * round + client) != lost);
        seen.extend(applied.map(|client| piece(round, client)));
    }
    let read = history.invoke(ClientId(0), Nanos(200), Input::Read);
    history.returned(read, Nanos(201), Output::Value(seen.as_str().into()));
    history
}

/// LIN-2: clearing a variable before a test does not force a search through the 120¹⁰ orders of the appends.
#[test]
fn appends_to_a_cleared_variable_need_no_search() {
    for initial in [Value::Nil, "".into()] {
        let model = Register { initial };
        for (lost, answer) in [(None, Answer::Linearizable), (Some(17), Answer::NotLinearizable)] {
            let verdict = check(&model, &cleared_then_appended(lost), &Limits::steps(100_000));
            assert_eq!((verdict.answer, verdict.parts[0].engine), (answer, Engine::Chains));
        }
    }
}

/// LIN-2: if a limit is reached, the checker answers "unknown" instead of guessing.
#[test]
fn exceeding_a_limit_gives_an_unknown_verdict() {
    let history = well_behaved(2000, 20, 1, false);
    for limits in [
        Limits::steps(0),
        Limits::steps(100),
        Limits { expired: &|| true, ..Limits::default() },
        Limits { bytes_max: 1000, ..Limits::default() },
    ] {
        assert_eq!(check(&Kv::default(), &history, &limits).answer, Answer::Unknown);
    }
    assert!(check(&Kv::default(), &history, &Limits::default()).is_linearizable());
}

/// The search copes with 40 timed-out writes, some of which are read.
#[test]
fn a_history_with_many_timed_out_writes_is_decided() {
    let mut history: HistoryOf<Register> = History::new();
    let mut now = 0;
    for round in 0..40_i64 {
        now += 10;
        history.invoke(
            ClientId(100 + round as u64),
            Nanos(now),
            Input::Write(Value::Int(round % 5)),
        );
        let read = history.invoke(ClientId(1), Nanos(now + 1), Input::Read);
        let cas = Input::Cas(Value::Int(9), Value::Int(8));
        let failed = history.invoke(ClientId(2), Nanos(now + 2), cas);
        history.returned(failed, Nanos(now + 3), Output::Swapped(false));
        history.returned(read, Nanos(now + 4), Output::Value(Value::Int(round % 5)));
    }
    let verdict = check(&Register::default(), &history, &Limits::default());
    assert!(verdict.is_linearizable());
    let read = history.invoke(ClientId(1), Nanos(now + 5), Input::Read);
    history.returned(read, Nanos(now + 6), Output::Value(Value::Int(7)));
    let verdict = check(&Register::default(), &history, &Limits::default());
    assert_eq!(verdict.answer, Answer::NotLinearizable, "nobody wrote 7");
}
