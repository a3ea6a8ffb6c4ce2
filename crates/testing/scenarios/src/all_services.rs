//! Tests the system group, the coordination service and the key/value service together under all
//! fault types. All three share the same servers and the same log. Each service is checked in the
//! same way as in its own scenario ([`zk`], [`kv`]). Here the checks also catch interference
//! between groups, such as deleting a segment that another group needs or acknowledging another
//! group's write.
//!
//! Every server uses the real storage, and the simulator injects torn writes, I/O errors, bit rot
//! and file loss.

use quorate_contracts::NodeId;
use quorate_sim::{Groups, WorldOptions};

use crate::faults::fault_profile::FaultProfile;
use crate::kv::run::KvWorkload;
use crate::roster::member;
use crate::script::{self, Keep, Script};
use crate::simulation::{Simulation, Workload};
use crate::zk::ZkWorkload;
use crate::{Report, RunOptions, Summary, kv, zk};

/// The scenario's name.
pub const NAME: &str = "together";

/// Runs the scenario with one seed. If the run fails and `options` enables shrinking, the failure
/// is reduced to a smaller test case.
pub fn run(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    let profile = FaultProfile::of_seed(seed).without_ledger().with_room().on_real_storage();
    script::run(Script::draw(NAME.to_string(), seed, profile), options, simulation)
}

fn simulation(script: Script, keep: Keep) -> Simulation<Vec<Box<dyn Workload>>> {
    let Script { seed, checker_steps, profile, .. } = script;
    let mut groups = Groups::default();
    let coordination = zk::for_cluster::add_groups(&mut groups, seed);
    let keys = kv::for_cluster::add_groups(&mut groups, seed);
    groups.add_registry((1..=profile.nodes).map(NodeId).map(|id| (id, member(id, true))).collect());
    let options = WorldOptions { wall_clock: true, ..profile.world(keep.trace) };
    let mut cluster = script.cluster(keep, options, groups);
    let workloads: Vec<Box<dyn Workload>> = vec![
        Box::new(ZkWorkload::new(coordination, &mut cluster, zk::Load::BUSY, seed, checker_steps)),
        Box::new(KvWorkload::new(keys, &cluster, kv::run::Load::BUSY, seed, checker_steps)),
    ];
    let mut simulation = Simulation::new(script, kv::run::PHASES, cluster, workloads);
    // This also shows that the system group, which has no clients, gets a leader.
    simulation.restores_voters = true;
    simulation
}

#[cfg(test)]
mod tests {
    use quorate_contracts::Random;
    use quorate_sim::{DiskFaults, Lane, SimDisk};
    use quorate_storage::{Disk, Operation, Ticket};

    use super::*;

    /// RAFT-23: groups keep all their guarantees when they share a log, connections and timers.
    #[test]
    fn invariants_hold_for_groups_that_share_a_log_under_random_faults() {
        crate::must_pass(run, 1..=10);
    }

    /// After a failed reuse, the log briefly refuses writes, which these workloads do not expect.
    #[test]
    fn the_reuse_of_a_segment_never_fails_on_a_disk_with_room() {
        let profile = || FaultProfile::of_seed(1).on_real_storage();
        for (profile, fails) in [(profile(), true), (profile().with_room(), false)] {
            let faults = profile.world(false).disk.expect("the real storage").faults;
            let mut disk = SimDisk::new(faults, Random::new(1));
            let mut execute = |faults, operation| {
                disk.set_faults(faults);
                disk.submit(Ticket(0), operation);
                let done = disk.execute(Lane::Log).or_else(|| disk.execute(Lane::Background));
                done.expect("an operation").result
            };
            let (from, to) = ("1.log".to_owned(), "2.prepared".to_owned());
            execute(DiskFaults::default(), Operation::Create { name: from.clone(), bytes: 0 })
                .unwrap();
            let failing = DiskFaults { sync_failure_ppm: 1_000_000, ..faults };
            assert_eq!(execute(failing, Operation::Rename { from, to }).is_err(), fails);
        }
    }
}
