//! Tests the coordination service under all fault types. Clients use pipelining, watches, ephemeral
//! znodes and the ready-file protocol, while the simulator injects disconnections, crashes, pauses
//! and partitions.
//!
//! Replies are checked against ZooKeeper's guarantees (`history`, `client`): total write order
//! (ZK-5), FIFO client order (ZK-6), monotonic reads (ZK-7), sync and linearizable reads (ZK-8),
//! sequence numbers (ZK-2), versions (ZK-3) and watch ordering (ZK-12). Raft's properties are
//! checked after every step, and the checker verifies the data histories at the end (`recorder`). Once
//! faults stop, all clients must be served, all servers must have the same tree, and no watch may
//! be lost. Ephemeral znodes must exist exactly as long as their sessions (ZK-11).
//!
//! | file | what is in it |
//! | --- | --- |
//! | `client` | a client, and the checks of its replies |
//! | `connections` | the clients' connections to the servers |
//! | `for_cluster` | the workload for a cluster with other services |
//! | `history` | the checks across clients |
//! | `recorder` | the histories for the checker |
//! | `workload` | the clients' pace, their recovery and the final checks |

mod client;
mod connections;
pub(crate) mod for_cluster;
mod history;
mod recorder;
mod workload;

use quorate_contracts::{GroupId, NodeId, RequestId};
use quorate_sim::{Groups, WorldOptions};
use quorate_zookeeper::server::{Server, ServerConfig};
use quorate_zookeeper::tree::Tree;

use crate::faults::fault_profile::FaultProfile;
use crate::script::{self, Keep, Script};
use crate::simulation::{Phases, Simulation};
use crate::{Report, RunOptions, Summary};
use client::Operations;
pub use connections::packets;
pub(crate) use workload::{Load, ZkWorkload};

/// The scenario's name.
pub const NAME: &str = "zk";
/// The name of the variant that runs only the ready-file protocol (ZK-12).
pub const READY_FILE: &str = "ready-file";

/// Runs the scenario with one seed. If the run fails and `options` enables shrinking, the failure
/// is reduced to a smaller test case.
pub fn run(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    run_with(NAME, Operations::All, seed, options)
}

/// Runs one seed of the ready-file protocol. If a client sees the ready file and the watch on that
/// file does not fire, the client must have read a single consistent configuration (ZK-12).
pub fn run_ready_file(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    run_with(READY_FILE, Operations::ReadyFile, seed, options)
}

fn run_with(
    name: &str,
    operations: Operations,
    seed: u64,
    options: &RunOptions,
) -> Result<Summary, Box<Report>> {
    let profile = FaultProfile::of_seed(seed).with_room();
    let script = Script::draw(name.to_string(), seed, profile);
    script::run(script, options, |script, keep| simulation(script, operations, keep))
}

/// Builds a server's initial tree and service.
pub(crate) fn service(node: NodeId, seed: u64) -> (Tree, Server) {
    (Tree::new(), Server::new(ServerConfig::new(node, RequestId::first(seed))))
}

fn simulation(script: Script, operations: Operations, keep: Keep) -> Simulation<ZkWorkload> {
    let mut groups = Groups::default();
    let group = groups.add(GroupId::COORDINATION, service);
    let options = WorldOptions { wall_clock: true, ..script.profile.world(keep.trace) };
    let mut cluster = script.cluster(keep, options, groups);
    let load = Load { operations, ..Load::BUSY };
    let workload = ZkWorkload::new(group, &mut cluster, load, script.seed, script.checker_steps);
    Simulation::new(script, Phases::USUAL, cluster, workload)
}

#[cfg(test)]
mod tests {
    use quorate_sim::TraceEventKind;

    use super::*;

    /// ZK-12: runs only the ready-file protocol, to exercise it more often. Some reads must succeed despite the faults.
    #[test]
    fn the_ready_file_recipe_stays_consistent_under_random_faults() {
        for seed in 1..=10 {
            let options = RunOptions { trace: true, ..Default::default() };
            crate::passed(run_ready_file(seed, &options));
        }
        let profile = FaultProfile::of_seed(1);
        let script = Script { plan: Vec::new(), ..Script::draw("calm".to_string(), 1, profile) };
        let mut run = simulation(script, Operations::ReadyFile, Keep::default());
        run.run().expect("without faults it goes well");
        let read = run.workload.history.configurations;
        assert!(read > 100, "{read} configurations were read whole");
    }

    /// The counter's history needs a search, which one step cannot finish.
    #[test]
    fn a_run_that_exceeds_the_checkers_budget_is_undecided_and_is_not_shrunk() {
        let options = RunOptions { trace: true, history: false, shrink_runs: 10, checker_steps: 1 };
        let Err(report) = run(1, &options) else { panic!("the run passed") };
        assert!(report.failure.is_undecided() && report.shrunk.is_none(), "{report}");
        let last = report.trace.last().map(|event| &event.what);
        assert!(matches!(last, Some(TraceEventKind::Undecided { .. })), "{last:?}");
    }

    /// ZK-2, ZK-3, ZK-5 to ZK-8, ZK-11, ZK-12: runs a few seeds. Use `quorate sim` to run
    /// thousands.
    #[test]
    fn zk_invariants_hold_under_random_faults() {
        for seed in 1..=20 {
            crate::passed(run(seed, &RunOptions { trace: true, ..Default::default() }));
        }
    }
}
