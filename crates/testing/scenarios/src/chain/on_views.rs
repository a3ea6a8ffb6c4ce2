//! Runs the chain scenario with a replicated `views` group (CR-3, CR-5). Every host has a chain
//! replica and a voter of the group, so a crash or partition hits both. In addition to the chain
//! scenario's faults, the group's leader is crashed, isolated or transferred during view changes.
//!
//! The clients and checks are those of the chain scenario. Traces show the group's elections,
//! but not its messages.

use super::clients::Clients;
use super::setting::Setting;
use crate::{Report, RunOptions, Summary};

/// The scenario's name.
pub const NAME: &str = "chain-views";

/// Runs the scenario with one seed.
pub fn run(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    super::run::run::<Clients>(NAME, seed, Setting::on_voters(seed), options)
}

#[cfg(test)]
mod tests {
    use quorate_sim::{TraceEvent, TraceEventKind};

    use super::*;
    use crate::chain::run::DURING_VIEW_CHANGE;

    /// CR-3, CR-5: runs a sample of seeds. Use `quorate sim` to run thousands.
    #[test]
    fn chain_invariants_hold_on_the_views_raft_group() {
        crate::must_pass(run, 1..=40);
    }

    #[test]
    fn the_views_leader_changes_while_the_chain_reconfigures() {
        let is_such_election = |event: &TraceEvent| match &event.what {
            TraceEventKind::Note { text, .. } => text.ends_with(DURING_VIEW_CHANGE),
            _ => false,
        };
        let options = RunOptions { trace: true, ..RunOptions::default() };
        let has_one =
            |seed: &u64| crate::passed(run(*seed, &options)).trace.iter().any(is_such_election);
        let count = (1..=10).filter(has_one).count();
        assert!(count >= 5, "only {count} of 10 runs had such an election");
    }

    #[test]
    fn the_same_seed_gives_the_same_trace() {
        let hash = || crate::passed(run(7, &RunOptions::default())).trace_hash;
        assert_eq!(hash(), hash());
    }
}
