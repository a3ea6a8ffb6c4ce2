//! A whole cluster in virtual time: the nodes' real management, with ZooKeeper, etcd, Redis on chains and files.
//!
//! It begins with three voters and two workers. An operator who makes mistakes adds, drains, removes, promotes,
//! restarts and upgrades nodes, and changes users, Redis instances and their shards. Meanwhile hosts crash, fall silent, lose their
//! disks and are cut off. Chunks become stripes, follow the number of hosts, and have damaged blocks.
//!
//! No acknowledged write may be lost, and no removed user may get in. Once the faults stop, every operation must end,
//! and all data must regain its replicas. [`management`] has the operator and these checks, and each service adds its own.

use quorate_sim::WorldOptions;

use crate::faults::fault_profile::FaultProfile;
use crate::faults::plan::HOST_AND_LINK_FAULTS;
use crate::management::plan::{self, Theme, themes};
use crate::management::{self, Site};
use crate::script::{self, Keep, Script};
use crate::simulation::Simulation;
use crate::{Report, RunOptions, Summary, chain, files, kv, zk};

/// The scenario's name.
pub const NAME: &str = "cluster";

const FIRST_HOSTS: u64 = 5;
/// Two more hosts may join.
const SERVERS: u64 = 7;
const DAMAGE_PPM: u32 = 20_000;
const THEMES: &[Theme] = &[
    themes::JOINS,
    themes::RESTARTS,
    themes::UPGRADES,
    themes::DRAINS,
    themes::PROMOTIONS,
    themes::USERS,
    themes::CHORES,
];
/// What the nodes do by themselves, or in the end.
const RESULTS: [&str; 7] = [
    "restart as a member",
    "restart as a worker",
    "turn in a rolling restart",
    "finished drain",
    "remove a lost host",
    "scheduled backup",
    "login",
];

/// Runs the scenario with one seed.
pub fn run(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    let profile = FaultProfile::of_seed(seed).with_room().without_ledger().over(Some(SERVERS));
    let script =
        plan::draw(NAME, seed, profile, THEMES).with_custom(files::for_cluster::DAMAGE, DAMAGE_PPM);
    script::run(script, options, simulation)
}

fn simulation(script: Script, keep: Keep) -> Simulation<Site> {
    let seed = script.seed;
    let (mut groups, registry) = management::system_group();
    let tree = zk::for_cluster::add_groups(&mut groups, seed);
    let keys = kv::for_cluster::add_groups(&mut groups, seed);
    let views = chain::for_cluster::add_groups(&mut groups, seed);
    let masters = files::for_cluster::add_groups(&mut groups);
    let options = WorldOptions { wall_clock: true, ..management::world(&script, keep) };
    let mut cluster = script.cluster(keep, options, groups);
    let requests = THEMES.iter().chain(&themes::EXCLUSIVE).flat_map(|theme| theme.iter());
    cluster.require_counts(requests.map(|(request, _)| request.name()));
    cluster.require_counts(
        HOST_AND_LINK_FAULTS.into_iter().chain(RESULTS).chain(files::for_cluster::COUNTS),
    );
    let services = vec![
        registry,
        zk::for_cluster::new(tree, &mut cluster, seed),
        kv::for_cluster::new(keys, &mut cluster, seed),
        chain::for_cluster::new(views, &mut cluster, seed),
        files::for_cluster::new(masters, &mut cluster, seed),
    ];
    management::operated(script, cluster, services, FIRST_HOSTS)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a few seeds. Use `quorate sim cluster` to run thousands.
    #[test]
    fn an_operated_cluster_loses_no_write_and_recovers() {
        crate::must_pass(run, 1..=3);
    }
}
