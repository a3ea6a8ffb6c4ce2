//! Runs many seeds in parallel, and merges the results in seed order. The first failing seed is run again with full
//! recording, and its files are saved. Undecided seeds are counted apart from passes and failures.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{OnceLock, mpsc};
use std::time::{Duration, Instant};

#[cfg(not(test))]
use quorate_cli::failure::print_message;
use quorate_cli::failure::{Done, print_result};
use quorate_cli::process::cpu_seconds;
use quorate_scenarios::{
    CHECKER_STEPS, Coverage, Report, RunOptions, Summary, TraceEvent, TraceHash,
};
use serde_json::{Value, json};

use super::files;

/// The result of running the scenario with one seed.
type Outcome = Result<Summary, Box<Report>>;
/// A function that runs the scenario with a given seed.
pub(super) type Scenario<'a> = dyn Fn(u64, &RunOptions) -> Outcome + Sync + 'a;

/// The commit of this build. The binary supplies it, so that a new commit does not rebuild this crate.
pub(super) static COMMIT: OnceLock<Option<&str>> = OnceLock::new();

/// The seeds to run and the number of threads to use.
#[derive(Clone, Copy)]
pub(super) struct Seeds {
    pub(super) first: u64,
    pub(super) count: u64,
    pub(super) threads: usize,
}

/// A run of one scenario over many seeds.
pub(super) struct Campaign {
    pub(super) seeds: Seeds,
    /// Controls what is recorded for the first seed, how many runs may be used to shrink the first
    /// failure, and the checker's budget for every seed.
    pub(super) options: RunOptions,
    /// Whether to also print failed and undecided runs to stdout as JSON.
    pub(super) json: bool,
    /// The output directory. Files for the first failing seed are saved in a subdirectory.
    pub(super) folder: PathBuf,
}

/// The results of all seeds.
#[derive(Default)]
pub(super) struct Total {
    pub(super) seeds: u64,
    pub(super) events: u64,
    pub(super) elections: u64,
    pub(super) committed: u64,
    pub(super) virtual_ms: u64,
    pub(super) hash: TraceHash,
    pub(super) situations: Coverage,
    pub(super) failures: u64,
    /// The first seed that failed.
    pub(super) failed: Option<u64>,
    /// The number of runs that neither passed nor failed, because the checker could not decide.
    undecided: u64,
    /// The command that replays the first undecided run.
    first_undecided: Option<String>,
    pub(super) seconds: f64,
    /// The CPU time of all threads.
    pub(super) cpu_seconds: f64,
    /// The trace of the first failure, or of the first seed if none failed.
    pub(super) trace: Vec<TraceEvent>,
    /// The client history from the same run as `trace`.
    pub(super) history: Option<String>,
}

impl Campaign {
    /// Runs the seeds, and prints progress and failures as they occur.
    pub(super) fn run(&self, one: &Scenario<'_>) -> Total {
        // Silence the panic hook, because failed assertions are reported like any other failure.
        std::panic::set_hook(Box::new(|_| {}));
        let start = Instant::now();
        let cpu_before = cpu_seconds(&[std::process::id()]);
        let next = AtomicU64::new(0);
        let mut total = Total::default();
        std::thread::scope(|scope| {
            let (sender, outcomes) = mpsc::channel();
            for _ in 0..self.seeds.threads.max(1) {
                let sender = sender.clone();
                let next = &next;
                scope.spawn(move || {
                    loop {
                        let nth = next.fetch_add(1, Ordering::Relaxed);
                        if nth >= self.seeds.count
                            || sender.send((nth, self.try_seed(nth, one))).is_err()
                        {
                            return;
                        }
                    }
                });
            }
            drop(sender);
            self.take_all(outcomes, one, &mut total);
        });
        let _ = std::panic::take_hook();
        total.seconds = start.elapsed().as_secs_f64();
        total.cpu_seconds = cpu_seconds(&[std::process::id()]) - cpu_before;
        total
    }

    /// Runs the scenario with one seed. Recording is enabled only for the first seed.
    fn try_seed(&self, nth: u64, one: &Scenario<'_>) -> Outcome {
        let mut options = RunOptions { shrink_runs: 0, ..self.options };
        if nth > 0 {
            options.trace = false;
            options.history = false;
        }
        one(self.seeds.first + nth, &options)
    }

    /// Processes the outcomes in seed order, so that the hash does not depend on thread scheduling.
    fn take_all(
        &self,
        outcomes: mpsc::Receiver<(u64, Outcome)>,
        one: &Scenario<'_>,
        total: &mut Total,
    ) {
        let mut early = BTreeMap::new();
        let mut reported_at = Instant::now();
        for (nth, outcome) in outcomes {
            early.insert(nth, outcome);
            while let Some(outcome) = early.remove(&total.seeds) {
                total.seeds += 1;
                match outcome {
                    Ok(summary) => total.add(summary),
                    Err(report) if report.failure.is_undecided() => self.undecided(report, total),
                    Err(report) => self.failed(report, one, total),
                }
            }
            if reported_at.elapsed() > Duration::from_secs(2) {
                reported_at = Instant::now();
                let Total { seeds, failures, undecided, .. } = total;
                let count = self.seeds.count;
                print_message(&format!(
                    "{seeds} of {count} seeds, {failures} failed, {undecided} undecided"
                ));
            }
        }
    }

    fn failed(&self, mut report: Box<Report>, one: &Scenario<'_>, total: &mut Total) {
        if total.failures == 0 {
            report = self.investigate(report, one);
        }
        self.print(&mut report);
        if total.failures == 0 {
            total.trace = report.trace;
            total.history = report.history;
            total.failed = Some(report.seed);
        }
        total.failures += 1;
    }

    fn undecided(&self, mut report: Box<Report>, total: &mut Total) {
        self.print(&mut report);
        total.undecided += 1;
        total.first_undecided.get_or_insert_with(|| report.replay());
        total.events += report.events;
        total.virtual_ms += report.at_ms;
        total.keep_recording(report.trace, report.history);
    }

    /// Completes a report with what is needed to replay it, and prints it.
    fn print(&self, report: &mut Report) {
        report.commit = COMMIT.get().copied().flatten().map(str::to_string);
        if self.options.checker_steps != CHECKER_STEPS {
            report.scenario += &format!(" --checker-steps {}", self.options.checker_steps);
        }
        print_message(&report.to_string());
        if self.json {
            print_result(&failure(report).to_string());
        }
    }

    /// Reruns a failed seed with full recording, shrinks the failure, and writes the output files.
    fn investigate(&self, report: Box<Report>, one: &Scenario<'_>) -> Box<Report> {
        let Report { scenario, seed, failure, .. } = &*report;
        print_message(&format!(
            "{scenario}, seed {seed}: {}; running it again to write its files",
            failure.property
        ));
        let options = RunOptions { trace: true, history: true, ..self.options };
        let mut report = one(*seed, &options).err().unwrap_or_else(|| {
            print_message(&format!(
                "seed {seed} passes the second time: the run does not depend on the seed alone"
            ));
            report.clone()
        });
        if let Err(failure) = files::keep(&mut report, &self.folder) {
            print_message(&format!("quorate: {failure}"));
        }
        report
    }
}

impl Total {
    fn add(&mut self, summary: Summary) {
        self.events += summary.events;
        self.elections += summary.elections;
        self.committed += summary.committed;
        self.virtual_ms += summary.virtual_ms;
        self.hash.combine(summary.trace_hash);
        self.situations.add(&summary.situations);
        self.keep_recording(summary.trace, summary.history);
    }

    /// Keeps the first trace and history that were recorded, unless a seed has failed.
    fn keep_recording(&mut self, trace: Vec<TraceEvent>, history: Option<String>) {
        if self.trace.is_empty() && self.failures == 0 {
            self.trace = trace;
        }
        if self.failures == 0 {
            self.history = self.history.take().or(history);
        }
    }

    /// Adds the results of other seeds.
    pub(super) fn merge(&mut self, other: Self) {
        if self.failures == 0 && (other.failures > 0 || self.trace.is_empty()) {
            self.trace = other.trace;
            self.failed = other.failed;
        }
        self.seeds += other.seeds;
        self.events += other.events;
        self.elections += other.elections;
        self.committed += other.committed;
        self.virtual_ms += other.virtual_ms;
        self.hash.combine(other.hash);
        self.situations.add(&other.situations);
        self.failures += other.failures;
        self.undecided += other.undecided;
        self.first_undecided = self.first_undecided.take().or(other.first_undecided);
        self.seconds += other.seconds;
        self.cpu_seconds += other.cpu_seconds;
    }

    /// The result of the command. A failure takes precedence over an undecided run.
    pub(super) fn done(&self) -> Done {
        match (self.failures, self.undecided) {
            (0, 0) if self.missing().is_empty() => Done::Yes,
            (0, 0) => Done::No,
            (0, _) => Done::Undecided,
            _ => Done::No,
        }
    }

    /// The operations and faults that the scenario requires, and that no seed had. Only seeds that pass are counted.
    fn missing(&self) -> Vec<&'static str> {
        self.situations.missing(self.seeds - self.failures - self.undecided)
    }

    /// Returns `passed` if the run has passed, or otherwise the numbers of failed and undecided seeds.
    pub(super) fn verdict(&self) -> String {
        match (self.failures, self.undecided) {
            (0, 0) => match self.missing().join(", ") {
                missing if missing.is_empty() => "passed".to_string(),
                missing => format!("failed, because these never occurred: {missing}"),
            },
            (failures, 0) => format!("{failures} failed"),
            (0, undecided) => format!("{undecided} undecided"),
            (failures, undecided) => format!("{failures} failed, {undecided} undecided"),
        }
    }

    /// Prints the command that replays the first undecided run, if there is one.
    pub(super) fn print_first_undecided(&self) {
        if let Some(replay) = &self.first_undecided {
            print_result(&format!("first undecided run: {replay}"));
        }
    }

    /// Events per second of CPU time.
    pub(super) fn events_per_cpu_second(&self) -> f64 {
        self.events as f64 / self.cpu_seconds.max(0.01)
    }

    pub(super) fn to_json(&self, scenario: &str, first: u64) -> Value {
        let never: Vec<_> = self.situations.never().map(|situation| situation.name()).collect();
        let counts: BTreeMap<_, _> = self.situations.named_counts().collect();
        json!({
            "scenario": scenario, "seed": first, "seeds": self.seeds,
            "passed": self.done() == Done::Yes, "failed": self.failures, "undecided": self.undecided,
            "events": self.events, "trace_hash": self.hash.to_string(),
            "cpu_seconds": self.cpu_seconds, "never_reached": never,
            "counts": counts, "never_occurred": self.missing(),
        })
    }
}

fn failure(report: &Report) -> Value {
    json!({
        "seed": report.seed, "passed": false, "property": report.failure.property,
        "what": report.failure.what, "events": report.events, "commit": report.commit,
        "files": report.files, "kind": report.failure.kind.name(), "replay": report.replay(),
    })
}

#[cfg(test)]
#[expect(clippy::print_stderr, reason = "the test harness captures only the printing macros")]
fn print_message(text: &str) {
    eprintln!("{text}");
}

#[cfg(test)]
mod tests {
    use quorate_scenarios::{Failure, FailureKind, raft};

    use super::*;

    /// A fake scenario that fails for seeds 3 and above. It records its run in the same way as a
    /// real scenario.
    fn fails_from_3_on(seed: u64, options: &RunOptions) -> Outcome {
        let run = raft::run(seed, options)?;
        let failure = Failure {
            kind: FailureKind::Safety,
            property: "nothing is lost".to_string(),
            what: "value 7 is".to_string(),
        };
        let failed = Box::new(Report {
            scenario: "raft --nodes 3".to_string(),
            seed,
            commit: None,
            failure,
            setting: String::new(),
            at_ms: run.virtual_ms,
            events: run.events,
            shrunk: None,
            trace: run.trace.clone(),
            history: run.history.clone(),
            files: Vec::new(),
        });
        if seed < 3 { Ok(run) } else { Err(failed) }
    }

    #[test]
    fn an_undecided_seed_is_not_a_pass_and_does_not_hide_a_failure() {
        let undecided_at_3 = |seed: u64, options: &RunOptions| {
            let mut outcome = fails_from_3_on(seed, options);
            if let (3, Err(report)) = (seed, &mut outcome) {
                report.failure.kind = FailureKind::Undecided;
            }
            outcome
        };
        let scratch = tempfile::tempdir().unwrap();
        let folder = scratch.path().join("failures");
        for (count, done, verdict, failed) in [
            (1, Done::Yes, "passed", None),
            (2, Done::Undecided, "1 undecided", None),
            (3, Done::No, "1 failed, 1 undecided", Some(4)),
        ] {
            let seeds = Seeds { first: 2, count, threads: 2 };
            let options = RunOptions::default();
            let campaign = Campaign { seeds, options, json: false, folder: folder.clone() };
            let mut total = Total::default();
            total.merge(campaign.run(&undecided_at_3));
            assert_eq!((total.done(), &*total.verdict(), total.failed), (done, verdict, failed));
        }
        assert!(folder.exists(), "the failure's files were saved");
    }

    /// RAFT-25: a trace, an HTML player and a history are saved automatically for the first failing
    /// seed. The report lists these files.
    #[test]
    fn only_the_first_failure_saves_its_trace_and_history() {
        let scratch = tempfile::tempdir().unwrap();
        let folder = scratch.path().join("failures");
        let seeds = Seeds { first: 1, count: 4, threads: 2 };
        let options = RunOptions::default();
        let campaign = Campaign { seeds, options, json: false, folder: folder.clone() };
        let total = campaign.run(&fails_from_3_on);
        assert_eq!((total.seeds, total.failures, total.failed), (4, 2, Some(3)));
        let found = std::fs::read_dir(&folder).expect("it is there").count();
        assert_eq!(found, 1, "only the first one");

        let again = fails_from_3_on(3, &RunOptions::default()).expect_err("it fails");
        assert!(again.trace.is_empty(), "nothing was kept at first");
        let report = campaign.investigate(again, &fails_from_3_on);
        let files = ["trace.jsonl", "trace.html", "history.jsonl"];
        let files = files.map(|name| folder.join("raft-nodes-3-3").join(name));
        for file in &files {
            assert!(std::fs::metadata(file).is_ok_and(|file| file.len() > 1_000), "{file:?}");
            assert!(report.to_string().contains(&format!("file   {}", file.display())));
        }
    }
}
