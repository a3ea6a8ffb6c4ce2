//! Runs the scenario of `placed` with faults of the replicas' processes: they are killed, stay in long
//! rounds, hang, or cannot be started for a while, and the deletion of their files fails.
//!
//! Each node's production supervisor must restart a healthy replica at once and others with a bounded
//! back-off, and must kill exactly those that hang. A directory never has two processes, and is deleted
//! only after its replica has retired.

use super::clients::Clients;
use super::setting::Setting;
use crate::faults::chains::ChainRates;
use crate::{Report, RunOptions, Summary};

/// The scenario's name.
pub const NAME: &str = "chain-supervision";

/// Runs the scenario with one seed.
pub fn run(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    let mut setting = Setting::placed(seed);
    setting.rates = ChainRates { kill: 9_000, hang: 6_000, break_process: 1_800, ..setting.rates };
    super::run::run::<Clients>(NAME, seed, setting, options)
}

#[cfg(test)]
mod tests {
    use quorate_sim::TraceEventKind;

    use super::*;
    use crate::chain::control::{BACKS_OFF, DELETES_FILES, KILLS_HUNG};

    /// Runs a sample of seeds. Use `quorate sim` to run thousands.
    #[test]
    fn replicas_that_die_or_hang_are_restarted() {
        let options = RunOptions { trace: true, ..RunOptions::default() };
        let run = |seed| crate::passed(run(seed, &options)).trace;
        let trace: Vec<_> = (1..=6).flat_map(run).collect();
        for note in [BACKS_OFF, DELETES_FILES, KILLS_HUNG] {
            let is_it =
                |what: &_| matches!(what, TraceEventKind::Note { text, .. } if text == note);
            assert!(trace.iter().any(|event| is_it(&event.what)), "no node {note}");
        }
    }
}
