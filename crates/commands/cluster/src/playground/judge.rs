//! Checks each batch for linearizability and aggregates the results.

use std::path::Path;
use std::sync::mpsc::Receiver;

use quorate_checker::formats::json_lines;
use quorate_checker::models::Kv;
use quorate_checker::{Answer, HistoryOf, Limits, check};
use quorate_cli_tools::breach_lines;
use quorate_runtime::threads::sync::lock;
use serde::Serialize;

use super::Shared;
use super::batches::{Counts, Number};

/// The maximum number of search steps, which limits a check to a few seconds. A typical batch needs
/// only a few thousand steps.
const STEPS_MAX: u64 = 20_000_000;

/// A batch to check.
pub(super) struct Case {
    pub(super) number: Number,
    pub(super) history: HistoryOf<Kv>,
    /// Whether this is the batch's final check.
    pub(super) last: bool,
}

/// The results of all batches.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Tally {
    /// The number of answered operations that were verified as linearizable.
    linearizable: u64,
    /// The number of operations with an unknown outcome. No other counter includes them.
    unknown: u64,
    /// The number of answered operations left unverified because the checker reached its step limit.
    undecided: u64,
    /// The number of batches whose keys have been read for the last time.
    reread: u64,
    /// The first linearizability violation. Once one is found, the counters are no longer updated.
    broken: Option<Broken>,
}

/// A violation of linearizability.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Broken {
    /// An explanation, including the conflicting operations.
    why: Vec<String>,
    /// The path of the saved history, which can be passed to `quorate check`.
    file: String,
}

/// Checks batches until the channel closes.
pub(super) fn run(cases: &Receiver<Case>, directory: &Path, shared: &Shared) {
    let mut first = FirstCounts::default();
    for case in cases {
        let verdict = check(&Kv::default(), &case.history, &Limits::steps(STEPS_MAX));
        let mut tally = shared.tally();
        if tally.broken.is_some() {
            return;
        }
        match verdict.answer {
            Answer::NotLinearizable => {
                let why = breach_lines(&Kv::default(), &case.history, &verdict);
                tally.broken = Some(Broken { why, file: keep(directory, &case) });
                shared.log_action("what the clients saw is not linearizable");
            }
            answer => tally.add(answer, &case, first.before(&case)),
        }
        *lock(&shared.tally) = tally;
    }
}

/// The counts from each batch's first check.
#[derive(Default)]
struct FirstCounts(std::collections::BTreeMap<Number, Counts>);

impl FirstCounts {
    /// Returns the counts already recorded for this batch.
    fn before(&mut self, case: &Case) -> Counts {
        if case.last {
            return self.0.remove(&case.number).unwrap_or_default();
        }
        self.0.insert(case.number, Counts::of(&case.history));
        Counts::default()
    }
}

impl Tally {
    fn add(&mut self, answer: Answer, case: &Case, before: Counts) {
        let counts = Counts::of(&case.history);
        let answered = counts.answered.saturating_sub(before.answered);
        match answer {
            Answer::Linearizable => self.linearizable += answered,
            _ => self.undecided += answered,
        }
        self.unknown += counts.unknown.saturating_sub(before.unknown);
        self.reread += u64::from(case.last);
    }
}

/// Saves the history and returns the file's path.
fn keep(directory: &Path, case: &Case) -> String {
    let file = directory.join(format!("playground-{}.jsonl", case.number.0));
    match std::fs::write(&file, json_lines::write(&Kv::default(), &case.history)) {
        Ok(()) => file.display().to_string(),
        Err(error) => format!("nowhere: {}: {error}", file.display()),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use quorate_checker::models::kv::Input;
    use quorate_checker::models::register;
    use quorate_checker::{ClientId, Nanos};

    use super::*;

    /// Builds a history in which one client writes 1 and 2, and then another client reads. The
    /// history also contains a write with an unknown outcome.
    fn case(number: u64, read: i64, last: bool) -> Case {
        let mut history = HistoryOf::<Kv>::default();
        let mut add_operation = |client, op, output| {
            let id = history.invoke(ClientId(client), Nanos(0), Input::new("r0", op));
            match output {
                Some(output) => history.returned(id, Nanos(1), output),
                None => history.unknown(id, Nanos(1)),
            }
        };
        for value in [1, 2] {
            add_operation(1, register::Input::Write(value.into()), Some(register::Output::Done));
        }
        add_operation(2, register::Input::Read, Some(register::Output::Value(read.into())));
        add_operation(2, register::Input::Write(3.into()), None);
        Case { number: Number(number), history, last }
    }

    fn judged(cases: Vec<Case>, directory: &Path) -> Tally {
        let (sender, receiver) = mpsc::channel();
        cases.into_iter().for_each(|case| sender.send(case).unwrap());
        drop(sender);
        let shared = Shared::default();
        run(&receiver, directory, &shared);
        shared.tally()
    }

    /// Each batch is checked twice, but its operations are counted only once. An unknown outcome is no answer.
    #[test]
    fn operations_are_counted_once() {
        let nowhere = Path::new("/nowhere");
        let tally = judged(vec![case(0, 2, false), case(1, 2, false), case(0, 2, true)], nowhere);
        let expected = Tally { linearizable: 6, unknown: 2, reread: 1, ..Tally::default() };
        assert_eq!(tally, expected);
    }

    /// After a stale read, the checker explains the violation, saves the history and stops counting
    /// operations.
    #[test]
    fn a_stale_read_is_explained_and_its_history_is_saved() {
        let scratch = tempfile::tempdir().unwrap();
        let directory = scratch.path();
        let tally =
            judged(vec![case(4, 2, false), case(5, 1, false), case(6, 2, false)], directory);
        assert_eq!(tally.linearizable, 3);
        let broken = tally.broken.unwrap();
        assert!(broken.why.iter().any(|line| line.contains("r0")), "{broken:?}");
        let kept = std::fs::read_to_string(&broken.file).unwrap();
        assert!(broken.file.ends_with("playground-5.jsonl") && !kept.is_empty());
    }

    /// An unanswered write may or may not have taken effect.
    #[test]
    fn a_write_with_an_unknown_outcome_allows_the_old_or_the_new_value() {
        for read in [2, 3] {
            let mut history = case(0, 2, false).history;
            let id = history.invoke(ClientId(3), Nanos(2), Input::new("r0", register::Input::Read));
            history.returned(id, Nanos(3), register::Output::Value(read.into()));
            let tally = judged(
                vec![Case { number: Number(0), history, last: false }],
                Path::new("/nowhere"),
            );
            assert_eq!((tally.linearizable, tally.broken), (4, None), "read {read}");
        }
    }
}
