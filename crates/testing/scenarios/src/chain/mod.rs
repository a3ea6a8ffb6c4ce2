//! Tests chain replication under all fault types (CR-1 to CR-6). Clients send requests to
//! every node while the simulator injects crashes, pauses, partitions and overlapping view changes.
//! In addition, clocks drift and jump, and disks slow down or fill up.
//!
//! Registers and lists must be linearizable (`checker`), which rules out lost writes, duplicates
//! and stale reads. Bounded-staleness reads must respect their bound. Each replica's log must be a
//! prefix of its predecessor's. Once faults stop, every node must resume serving requests.
//!
//! | file | what is in it |
//! | --- | --- |
//! | `register` | the state machine, and the service in front of it |
//! | `exactly_once` | exactly-once calls for the registers |
//! | `server` | the servers, and the one that stores the views |
//! | `node` | a node with its replicas and their shared lease |
//! | `machine` | the production driver's environment: a simulated disk |
//! | `views_group` | the production `views` Raft group, which can replace that server |
//! | [`on_views`] | the scenario that runs on that group |
//! | [`placed`] | the scenario with workers, in which planners place the replicas |
//! | `table` | its placement table |
//! | [`supervised`] | the same scenario, with processes that die, hang or do not start |
//! | `workload` | the interface that a service implements to run in this scenario |
//! | `clients` | the registers' workload and its history |
//! | [`redis`] | the Redis server's workload |
//! | `fault_profile` | fault settings |
//! | `run` | fault phase, recovery phase and checks |
//! | `comparison` | measurements of the same registers on Raft and on a chain |
//! | `traces` | messages and roles for the simulation player |
//! | `fixture` | a chain and a client for scripted runs |
//! | `one_register` | the same for the lessons |
//! | [`durability`] | the scenario for durability modes, graceful shutdowns and backups |
//! | [`outage`] | the scenario for total outages that damage some disks |
//! | [`divergence`] | the scenario for replicas whose state changes silently |
//! | [`shared_lease`] | the scenario for two chains on the same nodes |
//! | [`instances`] | the scenario for named instances, whose chains share nodes and their memory |
//! | `failures` | tests of single failures |
//! | `arrivals` | slow links between replicas |

mod arrivals;
mod clients;
mod comparison;
pub mod divergence;
pub mod durability;
mod exactly_once;
#[cfg(test)]
mod failures;
mod fault_profile;
mod fixture;
pub mod instances;
mod machine;
mod node;
pub mod on_views;
mod one_register;
pub mod outage;
pub mod placed;
pub mod redis;
mod register;
mod run;
mod server;
pub mod shared_lease;
pub mod supervised;
mod table;
mod traces;
mod views_group;
mod workload;

use quorate_checker::formats::json_lines;
use quorate_checker::models::Kv;

use crate::{Failure, Report, RunOptions, Summary, guarded};
pub use comparison::{Comparison, compare, trace_chain, trace_raft};
use fault_profile::FaultProfile;
use fixture::Fixture;
pub use one_register::OneRegister;
use run::Run;
use workload::Workload;

/// The scenario's name.
pub const NAME: &str = "chain";

/// Runs the scenario with one seed. Failures are not shrunk.
pub fn run(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    run_in::<clients::Clients>(clients::Clients::NAME, seed, FaultProfile::of_seed(seed), options)
}

fn run_in<W: Workload>(
    name: &str,
    seed: u64,
    profile: FaultProfile,
    options: &RunOptions,
) -> Result<Summary, Box<Report>> {
    let mut run = Run::<W>::new(seed, profile);
    if options.trace {
        run.start_trace();
    }
    let outcome = guarded(|| run.run(options.checker_steps));
    conclude(name, seed, &run, options, outcome)
}

/// Runs a script on a healthy chain. The script reports a violation by panicking.
fn run_script(
    name: &str,
    seed: u64,
    profile: FaultProfile,
    options: &RunOptions,
    script: impl FnOnce(&mut Fixture),
) -> Result<Summary, Box<Report>> {
    let mut fixture = Fixture::on(Run::new(seed, profile));
    if options.trace {
        fixture.run.start_trace();
    }
    let outcome = guarded(|| {
        fixture.open();
        script(&mut fixture);
        Ok(())
    });
    let summary = conclude(name, seed, &fixture.run, options, outcome)?;
    Ok(Summary { committed: fixture.number, ..summary })
}

fn conclude<W: Workload>(
    name: &str,
    seed: u64,
    run: &Run<W>,
    options: &RunOptions,
    outcome: Result<(), Failure>,
) -> Result<Summary, Box<Report>> {
    let summary = Summary {
        seed,
        events: run.events(),
        trace_hash: run.trace_hash(),
        elections: run.epochs.0,
        committed: run.clients.writes(),
        situations: run.group.as_ref().map(|group| group.world.situations()).unwrap_or_default(),
        trace: if options.trace || outcome.is_err() { run.trace() } else { Vec::new() },
        history: options.history.then(|| json_lines::write(&Kv::default(), run.clients.history())),
        ..Summary::default()
    };
    summary.conclude(name, run.profile.to_string(), outcome, run.peers.now())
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

    /// The same seed gives the same run.
    #[test]
    fn the_same_seed_gives_the_same_trace() {
        let hash = || run(7, &RunOptions::default()).map(|summary| summary.trace_hash);
        assert_eq!(hash(), hash());
    }
}
