//! Tests cluster-wide membership changes under faults (RAFT-22, RAFT-23). The scenario adds and
//! removes voters and learners, and replaces servers with empty ones. Meanwhile, the simulator
//! injects crashes, pauses and partitions.
//!
//! The system group, which runs the real `roster::Registrar`, shares its servers and log with
//! several ledgers (`ledgers`). In [`run_upgrade`], a rolling upgrade introduces one of the
//! ledgers. The `operator` makes one change at a time, and one that cannot complete is rolled back, as builds
//! below level 14 do. So the groups must also follow a list that replaces a pending one.
//!
//! Raft's properties must hold in every group after each step. The version of the member list must
//! never decrease, and lists with the same version must be identical on all servers. Once faults
//! stop, every group must match the latest list and retain all acknowledged writes.
//!
//! The simulator does not reject connections from non-members, so removed servers can still
//! communicate.

pub(crate) mod ledgers;
mod operator;
pub mod replacement;

use std::time::Duration;

use quorate_contracts::{GroupId, NodeId, Random};
use quorate_roster::Member;
use quorate_sim::{Groups, WorldOptions};

use crate::faults::fault_profile::FaultProfile;
use crate::faults::plan::Action;
use crate::script::{self, Keep, Script};
use crate::simulation::{Phases, Simulation, Workload};
use crate::{Report, RunOptions, Summary};
use ledgers::LedgerWriters;
use operator::Operator;

/// The scenario's name.
pub const NAME: &str = "roster";
/// The name of the variant in which a rolling upgrade adds a group.
pub const UPGRADE: &str = "upgrade";

/// The number of servers. The first three are the founding members.
const SERVERS: u64 = 6;
pub(crate) const FOUNDERS: u64 = 3;

/// The initial number of ledger groups. The new build adds one more.
const LEDGERS: u64 = 2;

/// How long recovery may take once faults have stopped.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(150);

/// Runs the scenario with one seed. If the run fails and `options` enables shrinking, the failure
/// is reduced to a smaller test case.
pub fn run(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    script::run(draw_changes(NAME, seed), options, |script, keep| simulation(script, keep, false))
}

/// Runs one seed with a rolling upgrade, after which a new group starts (RAFT-22).
pub fn run_upgrade(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    let script = draw_changes(UPGRADE, seed)
        .with_actions("upgrades", 10_000, |node, _| Action::Upgrade { node });
    script::run(script, options, |script, keep| simulation(script, keep, true))
}

fn draw(name: &str, seed: u64) -> Script {
    let profile = FaultProfile::of_seed(seed).with_room();
    Script::draw(name.to_string(), seed, profile.over(Some(SERVERS)))
}

/// The shared faults, and an operator's changes. Only the member list changes the groups' members.
fn draw_changes(name: &str, seed: u64) -> Script {
    let change_ppm = Random::new(seed).derive("members").between(5_000, 60_000) as u32;
    draw(name, seed)
        .without(|action| action.changes_members() || action.harms_disk())
        .with_custom(operator::CHANGE, change_ppm)
        .with_actions("new disks", 20_000, |node, _| Action::ReplaceDisk { node })
}

fn simulation(script: Script, keep: Keep, upgrades: bool) -> Simulation<Vec<Box<dyn Workload>>> {
    let mut groups = Groups::default();
    let mut workloads: Vec<Box<dyn Workload>> =
        vec![Box::new(Operator::new(&mut groups, upgrades))];
    for id in (1..=LEDGERS + u64::from(upgrades)).map(GroupId) {
        workloads.push(Box::new(LedgerWriters::new(&mut groups, id)));
    }
    let cluster = script.cluster(keep, world(&script, keep), groups);
    Simulation::new(script, Phases::USUAL, cluster, workloads)
}

fn world(script: &Script, keep: Keep) -> WorldOptions {
    let threads = script.seed.is_multiple_of(3);
    WorldOptions { founders: Some(FOUNDERS), threads, ..script.profile.world(keep.trace) }
}

pub(crate) fn member(id: NodeId, votes: bool) -> Member {
    Member { votes, address: format!("h{}:7400", id.0), ..Member::default() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{CoveragePoint, kv, zk};

    /// RAFT-22, RAFT-23: runs a few seeds. Use `quorate sim` to run thousands.
    #[test]
    fn every_group_converges_to_the_member_list_under_random_faults() {
        crate::must_pass(run, 1..=30);
    }

    fn run_with_clients(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
        let with_clients = |script: Script, keep| {
            let mut groups = Groups::default();
            let operator = Box::new(Operator::new(&mut groups, false));
            let tree = zk::for_cluster::add_groups(&mut groups, seed);
            let keys = kv::for_cluster::add_groups(&mut groups, seed);
            let options = WorldOptions { wall_clock: true, ..world(&script, keep) };
            let mut cluster = script.cluster(keep, options, groups);
            let tree = zk::for_cluster::new(tree, &mut cluster, seed);
            let keys = kv::for_cluster::new(keys, &mut cluster, seed);
            Simulation::new(script, Phases::USUAL, cluster, vec![operator, tree, keys])
        };
        script::run(draw_changes(NAME, seed), options, with_clients)
    }

    /// The clients that share a cluster with other workloads leave removed members, and find new ones.
    #[test]
    fn zookeeper_and_etcd_clients_follow_the_changing_members() {
        for seed in 1..=3 {
            let counts = crate::passed(run_with_clients(seed, &RunOptions::default())).situations;
            assert_eq!(counts.missing(100), [""; 0], "seed {seed}");
        }
    }

    /// RAFT-22: a group introduced by a new build starts once all current members have that build.
    #[test]
    fn a_new_group_starts_after_a_rolling_upgrade() {
        let runs = (1..=20).map(|seed| crate::passed(run_upgrade(seed, &RunOptions::default())));
        let has_both = |run: &Summary| {
            [CoveragePoint::Learner, CoveragePoint::Slept]
                .iter()
                .all(|it| run.situations.count(*it) > 0)
        };
        assert!(
            runs.filter(has_both).count() > 0,
            "no run has a learner and a group that hibernates"
        );
    }
}
