//! Tests chain replication under all fault types (CR-1 to CR-6). Clients send requests to
//! every node while the simulator injects crashes, pauses, partitions and overlapping view changes.
//! In addition, clocks drift and jump, and disks slow down or fill up. The `views` group has a single
//! voter, on a host of its own.
//!
//! Registers and lists must be linearizable (`checker`), which rules out lost writes, duplicates
//! and stale reads. Bounded-staleness reads must respect their bound. Each replica's log must be a
//! prefix of its predecessor's. Once faults stop, every node must resume serving requests.
//!
//! | file | what is in it |
//! | --- | --- |
//! | `register` | the state machine, and the service in front of it |
//! | `exactly_once` | exactly-once calls for the registers |
//! | `clients` | the interface of a chain's clients, and the registers' clients with their history |
//! | [`redis`] | the Redis server's clients |
//! | `setting` | the hosts, the configuration and the fault rates of a run |
//! | `machine` | the production driver's environment: a simulated disk |
//! | `node` | a node with its replicas and their shared lease |
//! | `hosts` | the nodes on the cluster's hosts, next to the `views` group |
//! | `arrivals` | slow links between replicas |
//! | `invariants` | the invariants of every chain |
//! | `control` | each node's placers, planners and supervisors |
//! | `workload` | the chains with their clients: recovery and final checks |
//! | `for_cluster` | that workload with Redis, for a cluster that runs other workloads too |
//! | `run` | that workload alone, with the plan's actions on replicas |
//! | `operator` | registers, drains and removes nodes in such a run |
//! | [`on_views`] | the scenario in which the replicas' hosts are the voters |
//! | [`placed`] | the scenario with workers, in which planners place the replicas |
//! | [`supervised`] | the same scenario, with processes that die, hang or do not start |
//! | [`instances`] | the scenario for named instances, whose chains share nodes and their memory |
//! | [`divergence`] | the scenario for replicas whose state changes silently |
//! | `fixture` | a chain and a client for scripted runs |
//! | `one_register` | the same for the lessons |
//! | [`durability`] | the scenario for durability modes, graceful shutdowns and backups |
//! | [`outage`] | the scenario for total outages that damage some disks |
//! | [`shared_lease`] | the scenario for two chains on the same nodes |
//! | `failures` | tests of single failures |
//! | `comparison` | measurements of the same registers on Raft and on a chain |
//! | `traces` | messages and roles for the simulation player |

mod arrivals;
mod clients;
mod comparison;
mod control;
pub mod divergence;
pub mod durability;
mod exactly_once;
#[cfg(test)]
mod failures;
mod fixture;
pub(crate) mod for_cluster;
mod hosts;
pub mod instances;
mod invariants;
mod machine;
mod node;
pub mod on_views;
mod one_register;
mod operator;
pub mod outage;
pub mod placed;
pub mod redis;
mod register;
mod run;
mod setting;
pub mod shared_lease;
pub mod supervised;
mod traces;
mod workload;

use crate::{Report, RunOptions, Summary};
pub use comparison::{Comparison, compare, trace_chain, trace_raft};
pub use one_register::OneRegister;

/// The scenario's name.
pub const NAME: &str = "chain";

/// Runs the scenario with one seed.
pub fn run(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    run::run::<clients::Clients>(NAME, seed, setting::Setting::of_seed(seed), options)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// CR-1, CR-2, CR-3, CR-4, CR-5, CR-6: runs a sample of seeds. Use `quorate sim` to run
    /// thousands.
    #[test]
    fn chain_invariants_hold_under_random_faults() {
        crate::must_pass(run, 1..=200);
    }

    /// A chain in `memory` mode loses its data once all three replicas have crashed.
    #[test]
    fn a_failure_shrinks_to_the_faults_that_cause_it() {
        let mut setting = setting::Setting::quiet(3);
        setting.durability = quorate_chain::Durability::Memory;
        setting.clients = 1;
        setting.phases.storm = std::time::Duration::from_secs(2);
        setting.faults.restart_ppm = 400_000;
        setting.rates.blackout = 4_000;
        setting.rates.jump = 20_000;
        let options = RunOptions { shrink_runs: 100, ..RunOptions::default() };
        let failure = |seed| run::run::<clients::Clients>(NAME, seed, setting, &options).err();
        let report = (1..=20).find_map(failure).expect("some seed has a late blackout");
        let actions = report.shrunk.as_ref().map_or(&[][..], |it| &it.actions);
        let is_cause = |it: &String| it.contains("crash") || it.contains("restart");
        assert!((3..=5).contains(&actions.len()) && actions.iter().all(is_cause), "{report}");
    }

    /// The same seed gives the same run.
    #[test]
    fn the_same_seed_gives_the_same_trace() {
        let hash = || run(7, &RunOptions::default()).map(|summary| summary.trace_hash);
        assert_eq!(hash(), hash());
    }
}
