//! Runs the chain scenario with placement, on three voters and some workers. Each voter runs the
//! production planner on its own copies of the table and the view. Each node starts its replica,
//! moves it out and deletes its files as its own copy of the table says. Workers get their leases
//! through the voters, and the system group stores the table.
//!
//! In addition to the faults of `on_views`, links are lost, nodes are drained, the chain's length
//! changes, and one node may die for good. Besides that scenario's checks, a replica may leave
//! only if that does not shorten the chain, and the chain must end with its length on the right nodes.

use super::clients::Clients;
use super::setting::Setting;
use crate::{Report, RunOptions, Summary};

/// The scenario's name.
pub const NAME: &str = "chain-placement";

/// Runs the scenario with one seed.
pub fn run(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    super::run::run::<Clients>(NAME, seed, Setting::placed(seed), options)
}

#[cfg(test)]
mod tests {
    use quorate_sim::{TraceEvent, TraceEventKind};

    use super::*;
    use crate::chain::control::DELETES_FILES;
    use crate::chain::run::DIES_FOR_GOOD;

    /// CR-10: runs a sample of seeds. Use `quorate sim` to run thousands.
    #[test]
    fn replicas_move_and_are_replaced_without_losing_a_write() {
        let options = RunOptions { trace: true, ..RunOptions::default() };
        let mut notes = Vec::new();
        for seed in 1..=20 {
            let summary = crate::passed(run(seed, &options));
            notes.extend(summary.trace.into_iter().filter_map(
                |TraceEvent { what, .. }| match what {
                    TraceEventKind::Note { text, .. } => Some(text),
                    _ => None,
                },
            ));
        }
        for event in [DELETES_FILES, DIES_FOR_GOOD] {
            let count = notes.iter().filter(|text| *text == event).count();
            assert!(count >= 5, "a node {event} only {count} times");
        }
    }

    #[test]
    fn the_same_seed_gives_the_same_trace() {
        let hash = || run(7, &RunOptions::default()).map(|summary| summary.trace_hash);
        assert_eq!(hash(), hash());
    }
}
