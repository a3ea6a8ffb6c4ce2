//! Tests Raft on its own under all simulated fault types (RAFT-25).
//!
//! Each seed determines the fault types and rates (`faults::fault_profile`) and a schedule of
//! actions (`faults::plan`).
//! Safety is checked after every step. Once the faults stop, the cluster must elect a leader and
//! accept new values within a time limit (`run`). All servers must end up with the same log and
//! state, and no acknowledged value may be lost. The client history must be linearizable (`recorder`).

mod recorder;
mod run;

use std::time::Duration;

use crate::faults::fault_profile::FaultProfile;
use crate::script::{self, Script};
use crate::{Report, RunOptions, Summary};

/// The scenario's name.
pub const NAME: &str = "raft";

/// How long faults last.
pub(crate) const STORM: Duration = Duration::from_secs(20);

/// Runs the scenario with one seed. If the run fails and `options` enables shrinking, the failure
/// is reduced to a smaller test case.
pub fn run(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    run_over(None, seed, options)
}

/// Runs one seed, optionally overriding the number of servers.
pub fn run_over(
    nodes: Option<u64>,
    seed: u64,
    options: &RunOptions,
) -> Result<Summary, Box<Report>> {
    let profile = FaultProfile::of_seed(seed).over(nodes);
    let with_nodes = nodes.map(|nodes| format!(" --nodes {nodes}"));
    let name = NAME.to_string() + &with_nodes.unwrap_or_default();
    script::run(Script::draw(name, seed, profile), options, run::simulation)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Coverage;
    use crate::faults::plan::{Action, TICK};

    /// RAFT-25: tests a sample of fault combinations. Use `quorate sim` to test thousands. RAFT-2:
    /// Leader Completeness is checked at every election.
    #[test]
    fn raft_invariants_hold_under_random_faults() {
        let options = RunOptions { shrink_runs: 100, ..Default::default() };
        let mut total = Coverage::default();
        for seed in 1..=100 {
            total.add(&crate::passed(run(seed, &options)).situations);
        }
        assert_eq!(total.missing(100), [""; 0]);
    }

    #[test]
    fn many_seeds_must_have_each_required_fault() {
        let script = Script::draw(NAME.to_string(), 1, FaultProfile::of_seed(1))
            .without(|_| true)
            .with_actions("pauses", 10_000, |node, _| Action::Stop { node, duration: TICK });
        let counts =
            crate::passed(script::run(script, &RunOptions::default(), run::simulation)).situations;
        let missing = counts.missing(100);
        assert!(missing.contains(&"crash") && !missing.contains(&"pause"), "{missing:?}");
        assert!(counts.missing(99).is_empty(), "a few seeds may miss a fault by chance");
    }

    #[test]
    fn the_same_seed_gives_the_same_trace() {
        for seed in [7, 8, 9] {
            let first = run(seed, &RunOptions::default());
            let second = run(seed, &RunOptions { trace: true, ..Default::default() });
            let hash = |run: Result<Summary, _>| run.map(|summary| summary.trace_hash);
            assert_eq!(hash(first), hash(second), "seed {seed}");
        }
    }
}
