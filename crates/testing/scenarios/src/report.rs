//! The results of a run: a machine-readable summary if it passed, or a human-readable report if it
//! failed or is undecided.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};

use quorate_contracts::Time;
use quorate_sim::{Cluster, Coverage, TraceEvent, TraceEventKind, TraceHash, Violation};

/// The checker's default step budget per history. Limiting steps rather than time keeps a seed's
/// verdict the same on every machine. Most scenarios write unique values, so their histories can be
/// checked without a search.
pub const CHECKER_STEPS: u64 = 5_000_000;

/// How to run a seed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RunOptions {
    /// Whether to record a full trace.
    pub trace: bool,
    /// Whether to keep the client history for the checker.
    pub history: bool,
    /// The maximum number of runs to spend on shrinking a failure, or 0 to disable shrinking. Catalogue tests are short
    /// and are never shrunk.
    pub shrink_runs: u32,
    /// The checker's step budget per history. If a history needs more, the run is undecided.
    pub checker_steps: u64,
}

impl Default for RunOptions {
    fn default() -> Self {
        Self { trace: false, history: false, shrink_runs: 0, checker_steps: CHECKER_STEPS }
    }
}

/// One test of a catalogue.
pub trait Test: Sync {
    /// The test's name on the command line.
    fn name(&self) -> &'static str;
    /// Runs one seed.
    fn run(&self, seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>>;
}

/// The summary of a successful run.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Summary {
    /// The run's seed.
    pub seed: u64,
    /// The total number of steps on all servers.
    pub events: u64,
    /// A hash of everything that happened.
    pub trace_hash: TraceHash,
    /// The elapsed virtual time, in milliseconds.
    pub virtual_ms: u64,
    /// The number of leaders elected.
    pub elections: u64,
    /// The number of entries committed.
    pub committed: u64,
    /// The situations that were reached, and the operations and faults that the scenario counts with
    /// [`Cluster::count`] and requires with [`Cluster::require_counts`].
    pub situations: Coverage,
    /// The trace, if it was recorded.
    pub trace: Vec<TraceEvent>,
    /// The client history, if it was kept, as JSON lines for `quorate check`.
    pub history: Option<String>,
}

impl Summary {
    /// Summarizes a finished simulation.
    pub(crate) fn of(seed: u64, world: &Cluster) -> Self {
        Self {
            seed,
            events: world.events(),
            trace_hash: world.trace_hash(),
            virtual_ms: world.now().as_nanos() / 1_000_000,
            elections: world.safeties().map(|safety| safety.elections).sum(),
            committed: world.safeties().map(|safety| safety.committed().0).sum(),
            situations: world.situations(),
            trace: world.trace().to_vec(),
            history: None,
        }
    }

    /// Turns the summary of a failed run into its report.
    pub(crate) fn into_report(self, scenario: String, setting: String, failure: Failure) -> Report {
        Report {
            scenario,
            seed: self.seed,
            commit: None,
            failure,
            setting,
            at_ms: self.virtual_ms,
            events: self.events,
            shrunk: None,
            trace: self.trace,
            history: self.history,
            files: Vec::new(),
        }
    }
}

/// The category of a failure.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FailureKind {
    /// Something happened that must never happen.
    Safety,
    /// The system failed to make the required progress.
    Liveness,
    /// An assertion in the code failed.
    Panic,
    /// The checker could not decide a history, and no other check found a violation. The run has
    /// not passed, but it is no evidence of a bug either.
    Undecided,
}

impl FailureKind {
    /// The category's name in reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::Safety => "safety",
            Self::Liveness => "liveness",
            Self::Panic => "panic",
            Self::Undecided => "undecided",
        }
    }
}

/// A property that was violated or could not be decided.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Failure {
    /// The failure's category.
    pub kind: FailureKind,
    /// The property's name, taken from the paper where possible.
    pub property: String,
    /// A description of the violation, or the reason why the check is undecided.
    pub what: String,
}

impl Failure {
    /// Creates a safety failure.
    pub(crate) fn safety(property: &str, what: String) -> Self {
        Self { kind: FailureKind::Safety, property: property.to_string(), what }
    }

    /// Creates a liveness failure.
    pub(crate) fn liveness(property: &str, what: String) -> Self {
        Self { kind: FailureKind::Liveness, property: property.to_string(), what }
    }

    /// Creates the result of a check that could not be decided.
    pub(crate) fn undecided(property: &str, what: String) -> Self {
        Self { kind: FailureKind::Undecided, property: property.to_string(), what }
    }

    /// Whether the check is undecided, as opposed to a violation.
    pub fn is_undecided(&self) -> bool {
        self.kind == FailureKind::Undecided
    }

    /// Appends the failure to a trace, unless the trace already ends with a violation. The player
    /// takes its verdict from this event.
    pub(crate) fn end_trace(&self, trace: &mut Vec<TraceEvent>, at: Time) {
        if trace.last().is_some_and(|event| matches!(event.what, TraceEventKind::Violated { .. })) {
            return;
        }
        let text = format!("{}: {}", self.property, self.what);
        let what = if self.is_undecided() {
            TraceEventKind::Undecided { text }
        } else {
            TraceEventKind::Violated { text }
        };
        trace.push(TraceEvent { at, what });
    }

    /// Whether another failure violates the same property. The shrinker accepts a smaller run only
    /// if this is true.
    pub(crate) fn violates_same_property(&self, other: &Self) -> bool {
        self.kind == other.kind && self.property == other.property
    }
}

impl From<Violation> for Failure {
    fn from(violation: Violation) -> Self {
        Self::safety(violation.property, violation.what)
    }
}

/// Returns a safety failure unless the property holds.
pub(crate) fn ensure(
    holds: bool,
    property: &str,
    what: impl FnOnce() -> String,
) -> Result<(), Failure> {
    if holds { Ok(()) } else { Err(Failure::safety(property, what())) }
}

/// Runs a closure and converts a panic to a failure.
pub(crate) fn guarded(run: impl FnOnce() -> Result<(), Failure>) -> Result<(), Failure> {
    catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("a panic");
        // Strip the text that `assert_eq` adds around the message.
        let text = text.strip_prefix("assertion `left == right` failed: ").unwrap_or(text);
        let text = text.lines().next().unwrap_or(text);
        // An assertion message starts with the property's name, as in
        // `Leader Completeness: entry 7 is committed ...`.
        let property = text.split_once(": ").map_or("assertion", |(property, _)| property);
        let what = text.strip_prefix(property).map_or(text, |rest| rest.trim_start_matches(": "));
        // Leave numbers out of the name, because they differ from run to run.
        let is_name = |word: &&str| !word.contains(|c: char| c.is_ascii_digit());
        let words: Vec<&str> = property.split_whitespace().filter(is_name).collect();
        Err(Failure {
            kind: FailureKind::Panic,
            property: words.join(" ").chars().take(40).collect(),
            what: what.to_string(),
        })
    })
}

/// The result of shrinking a failed run.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Shrunk {
    /// The number of actions and message faults before shrinking.
    pub before: usize,
    /// The number of runs spent on shrinking.
    pub runs: u32,
    /// Descriptions of the remaining actions and faults.
    pub actions: Vec<String>,
}

/// The information needed to investigate a failed or undecided run.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Report {
    /// The scenario's name on the command line.
    pub scenario: String,
    /// The run's seed.
    pub seed: u64,
    /// The source commit, if the caller knows it.
    pub commit: Option<String>,
    /// The property that was violated or could not be decided.
    pub failure: Failure,
    /// A description of the fault settings.
    pub setting: String,
    /// The true time of the failure, in milliseconds.
    pub at_ms: u64,
    /// The total number of steps before the failure.
    pub events: u64,
    /// The result of shrinking. If set, the time, events and trace describe the shrunk run.
    pub shrunk: Option<Shrunk>,
    /// The trace, if it was recorded.
    pub trace: Vec<TraceEvent>,
    /// The client history of the original run, if it was kept.
    pub history: Option<String>,
    /// The output files, filled in by the caller that writes them.
    pub files: Vec<String>,
}

impl Report {
    /// Builds the report for a failed simulation.
    pub(crate) fn of(
        scenario: String,
        seed: u64,
        setting: String,
        failure: Failure,
        world: &Cluster,
    ) -> Self {
        let mut summary = Summary::of(seed, world);
        if world.keeps_trace() {
            failure.end_trace(&mut summary.trace, world.now());
        }
        summary.into_report(scenario, setting, failure)
    }

    /// The command that repeats the run.
    pub fn replay(&self) -> String {
        format!("quorate sim {} --seed {}", self.scenario, self.seed)
    }
}

/// The maximum number of trace lines or actions shown in a report.
const LINES_MAX: usize = 40;

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Failure { kind, property, what } = &self.failure;
        let verdict = if self.failure.is_undecided() { "UNDECIDED" } else { "FAIL " };
        let commit = self.commit.iter().map(|commit| format!("  commit {commit}"));
        writeln!(
            f,
            "{verdict}  {}  seed {}{}",
            self.scenario,
            self.seed,
            commit.collect::<String>()
        )?;
        writeln!(f, "kind   {} · {property}: {what}", kind.name())?;
        writeln!(f, "replay {}", self.replay())?;
        let seconds = self.at_ms / 1_000;
        let millis = self.at_ms % 1_000;
        writeln!(f, "at     {seconds}.{millis:03} s, {} events", self.events)?;
        writeln!(f, "faults {}", self.setting)?;
        if let Some(shrunk) = &self.shrunk {
            let before = shrunk.before;
            let after = shrunk.actions.len();
            let runs = shrunk.runs;
            writeln!(f, "shrunk {before} → {after} actions and message faults, in {runs} runs:")?;
            for action in shrunk.actions.iter().take(LINES_MAX) {
                writeln!(f, "  {action}")?;
            }
        }
        for file in &self.files {
            writeln!(f, "file   {file}")?;
        }
        if self.failure.is_undecided() {
            // Omit the last events, because they do not explain why the checker reached its limit.
            return Ok(());
        }
        let headlines: Vec<_> = self.trace.iter().filter(|e| e.what.is_headline()).collect();
        for event in &headlines[headlines.len().saturating_sub(LINES_MAX)..] {
            writeln!(f, "  {event}")?;
        }
        Ok(())
    }
}

/// Returns the summary of a run that has passed, and panics with the report of any other.
#[cfg(test)]
pub(crate) fn passed(run: Result<Summary, Box<Report>>) -> Summary {
    run.unwrap_or_else(|report| panic!("\n{report}"))
}

/// Runs these seeds, and panics with the report of the first that does not pass.
#[cfg(test)]
pub(crate) fn must_pass(scenario: crate::Scenario, seeds: impl IntoIterator<Item = u64>) {
    for seed in seeds {
        passed(scenario(seed, &RunOptions::default()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An assertion has the same name in every run, regardless of the numbers in its message.
    #[test]
    fn a_failed_assertion_is_named_without_its_numbers() {
        let named = |text: &'static str| {
            let failure = guarded(|| panic!("{text}")).expect_err("it panics");
            (failure.property, failure.what)
        };
        for (text, property, what) in [
            ("Leader Completeness: entry 7 is gone", "Leader Completeness", "entry 7 is gone"),
            ("entry 17 is no command: malformed", "entry is no command", "malformed"),
            ("3 was vouched for, not found", "assertion", "3 was vouched for, not found"),
        ] {
            assert_eq!(named(text), (property.to_string(), what.to_string()));
        }
    }
}
