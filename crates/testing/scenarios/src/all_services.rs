//! Tests the system group, the coordination service and the key/value service together under all
//! fault types. All three share the same servers and the same log. Each service is checked in the
//! same way as in its own scenario ([`zk`], [`kv`]). Here the checks also catch interference
//! between groups, such as deleting a segment that another group needs or acknowledging another
//! group's write.
//!
//! Every server uses the real storage, and the simulator injects torn writes, I/O errors, bit rot
//! and file loss.

use quorate_contracts::{GroupId, NodeId, Time};
use quorate_roster::{List, Member};
use quorate_sim::{Cluster, Groups, World, WorldOptions};

use crate::faults::fault_profile::FaultProfile;
use crate::faults::plan::Planned;
use crate::raft::STORM;
use crate::script::{self, Keep, Script, Scripted};
use crate::{Failure, Report, RunOptions, Summary, check_history, kv, zk};

/// The scenario's name.
pub const NAME: &str = "together";

/// Runs the scenario with one seed. If the run fails and `options` enables shrinking, the failure
/// is reduced to a smaller test case.
pub fn run(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    let profile = FaultProfile::of_seed(seed).without_ledger().with_room().on_real_storage();
    script::run(Script::draw(NAME.to_string(), seed, profile), options, Run::new)
}

/// Two workloads that take turns using one cluster. The coordination workload owns the cluster
/// between turns.
struct Run {
    script: Script,
    coordination: zk::Run,
    keys: kv::run::Run,
}

impl Run {
    fn new(script: Script, keep: Keep) -> Self {
        let founders = (1..=script.profile.nodes).map(NodeId).map(|id| (id, founder(id)));
        let mut groups = Groups::default();
        let coordination = groups.add(GroupId::COORDINATION, zk::service);
        let keys = groups.add(GroupId::KEY_VALUE, kv::run::service(script.seed));
        groups.add_registry(founders.collect::<List>());
        let options = WorldOptions { wall_clock: true, ..script.profile.world(keep.trace) };
        let mut cluster = Cluster::new(script.seed, options, groups);
        script.prepare(keep, &mut cluster);
        let coordination = World::of(cluster, coordination);
        let keys = World::of(Cluster::empty(), keys);
        Self {
            coordination: zk::Run::over(script.clone(), zk::Workload::All, coordination),
            keys: kv::run::Run::over(script.clone(), keys),
            script,
        }
    }

    /// Lends the cluster to the key/value workload for one turn.
    fn keys<T>(&mut self, turn: impl FnOnce(&mut kv::run::Run) -> T) -> T {
        self.coordination.world.lend(&mut self.keys.world);
        let outcome = turn(&mut self.keys);
        self.coordination.world.lend(&mut self.keys.world);
        outcome
    }

    fn live_until(&mut self, until: Time) -> Result<(), Failure> {
        while self.now() < until {
            self.keys(|keys| keys.tick_clients(true))?;
            let next = (self.now() + kv::run::CLIENT_TICK).min(until);
            self.coordination.live_until(next)?;
        }
        Ok(())
    }
}

impl Scripted for Run {
    fn run(&mut self) -> Result<(), Failure> {
        for Planned { at, action } in std::mem::take(&mut self.script.plan) {
            self.live_until(at)?;
            self.coordination.perform(&action)?;
        }
        self.live_until(Time::ZERO + STORM)?;
        self.coordination.heal_and_recover()?;
        check_history::both(self.coordination.judge(), || {
            self.keys(|keys| {
                keys.heal_and_recover()?;
                keys.check()
            })
        })
    }

    fn cluster(&self) -> &Cluster {
        &self.coordination.world
    }
}

fn founder(id: NodeId) -> Member {
    Member { votes: true, address: format!("h{}:7400", id.0), ..Member::default() }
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

    /// After that error the log refuses writes for a moment, which these workloads do not expect.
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
