//! Tests the key/value service under all fault types (KV-3 to KV-7, KV-10). The clients (Clerks)
//! perform appends, reads, compare-and-swaps, money transfers and lease operations. Meanwhile,
//! watchers move from server to server.
//!
//! Registers must be linearizable (`checker`), and transfers must be atomic and strictly
//! serializable. Each client's appends must be applied exactly once and in order, and a successful
//! call must never be reported as failed. All watchers must see the same events, and each revision
//! must arrive in full, in order and only once. Progress notifications must be accurate. Renewed
//! leases must not expire early, and the keys of expired or revoked leases must be deleted. All
//! replicas must end in the same state.
//!
//! | file | what is in it |
//! | --- | --- |
//! | `clients` | Clerks and their network |
//! | `requests` | the requests that several workloads send |
//! | `watchers` | watches on all keys that survive server failures |
//! | `work` | the main workload and its history |
//! | `accounts` | transfers as transactions, for the checker |
//! | `writers` | extra callers that give each client concurrent writes |
//! | `stock` | clients that neither number nor retry their writes |
//! | `progress_watchers` | watchers of a few keys that resume from progress notifications |
//! | `lease_owners` | lease renewal and revocation |
//! | [`locks`] | the scenario for locks and elections |
//! | [`labs`] | the public tests of MIT 6.824 lab 3 |
//! | `run` | all clients as one workload, their recovery and the final checks |
//! | `for_cluster` | the workload for a cluster with other services |

mod accounts;
mod clients;
pub(crate) mod for_cluster;
pub mod labs;
mod lease_owners;
pub mod locks;
mod progress_watchers;
mod requests;
pub(crate) mod run;
mod stock;
mod watchers;
mod work;
mod writers;

use quorate_sim::Groups;

use crate::faults::fault_profile::FaultProfile;
use crate::script::{self, Script};
use crate::simulation::Simulation;
use crate::{Report, RunOptions, Summary};
use run::{KvWorkload, Load, PHASES};

/// The scenario's name.
pub const NAME: &str = "kv";

/// Runs the scenario with one seed. If the run fails and `options` enables shrinking, the failure
/// is reduced to a smaller test case.
pub fn run(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    run_planted(seed, options, Planted::Nothing)
}

/// A deliberate bug, used to test the checks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Planted {
    Nothing,
    /// Clerks retry writes without their sequence numbers.
    Unnumbered,
    /// Reads are served from the local state of any server.
    Stale,
}

fn run_planted(seed: u64, options: &RunOptions, planted: Planted) -> Result<Summary, Box<Report>> {
    let profile = FaultProfile::of_seed(seed).without_ledger().with_room();
    script::run(Script::draw(NAME.to_string(), seed, profile), options, |script, keep| {
        let mut groups = Groups::default();
        let group = for_cluster::add_groups(&mut groups, seed);
        let cluster = script.cluster(keep, script.profile.world(keep.trace), groups);
        let mut workload = KvWorkload::new(group, &cluster, Load::BUSY, seed, script.checker_steps);
        workload.plant(planted);
        Simulation::new(script, PHASES, cluster, workload)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a seed with a planted bug, and returns the report of a violation, if any.
    fn violation(seed: u64, options: &RunOptions, planted: Planted) -> Option<Box<Report>> {
        let report = run_planted(seed, options, planted).err()?;
        assert!(!report.failure.is_undecided(), "\n{report}");
        Some(report)
    }

    /// KV-10, RPC-4, RPC-5: calls are linearizable and take effect exactly once, and watches miss
    /// no events. This holds under all faults, including lost, late and duplicated Clerk messages.
    /// Use the command line to run thousands of seeds.
    #[test]
    fn kv_invariants_hold_under_random_faults() {
        crate::must_pass(run, 1..=30);
    }

    /// KV-10: each deliberately injected bug is reported as a violation of the expected property.
    #[test]
    fn planted_bugs_are_found() {
        let planted: [(Planted, &[&str]); 2] = [
            // With this bug, a transfer can succeed while its retry fails. The client then wrongly
            // concludes that the transfer had no effect.
            (Planted::Unnumbered, &["exactly once", "strict-serializable"]),
            (Planted::Stale, &["linearizable"]),
        ];
        for (planted, names) in planted {
            let found = (1..=60).find_map(|seed| violation(seed, &RunOptions::default(), planted));
            let property = found.map(|report| report.failure.property).unwrap_or_default();
            assert!(names.contains(&property.as_str()), "{planted:?} is found as {property:?}");
        }
    }

    /// A shrunk run still violates the same property.
    #[test]
    fn shrinking_reproduces_a_failure_with_fewer_actions() {
        let failed = |seed, shrink_runs| {
            let options = RunOptions { shrink_runs, ..RunOptions::default() };
            violation(seed, &options, Planted::Unnumbered)
        };
        let (seed, whole) = (1..=60)
            .find_map(|seed| Some((seed, failed(seed, 0)?)))
            .expect("a planted bug is found");
        let small = failed(seed, 30).expect("the same seed fails again");
        assert_eq!(small.failure.property, whole.failure.property);
        let shrunk = small.shrunk.expect("it was to be made smaller");
        assert!(shrunk.actions.len() < shrunk.before, "{} actions", shrunk.actions.len());
        assert!(!small.trace.is_empty(), "what is left can be played");
    }

    #[test]
    fn the_same_seed_gives_the_same_trace() {
        for seed in [7, 8] {
            let hash = |trace| {
                let options = RunOptions { trace, ..Default::default() };
                run(seed, &options).map(|summary| summary.trace_hash)
            };
            assert_eq!(hash(false), hash(true), "seed {seed}");
        }
    }
}
