//! Redis for a cluster that runs other workloads too, and whose members change: the default instance
//! and named ones, on placed and supervised chains. An operator creates, resizes and deletes the
//! named instances in the first 40 seconds. One more instance keeps [changing its shards](super::redis::resharding).

use std::time::Duration;

use quorate_contracts::{GroupId, Random, Time};
use quorate_sim::{Cluster, Groups, Handle};
use quorate_views::{LeaseTerms, ViewServer};

use super::control::Request;
use super::hosts::{Hosts, add_views};
use super::redis::Clients;
use super::redis::resharding::{self, Pace};
use super::setting::{Layout, Setting};
use super::workload::Chains;
use crate::simulation::Workload;

pub(crate) type Handles = Handle<ViewServer>;

#[rustfmt::skip]
const NAMES: &[&str] = &[
    "redis", "a-0-00000011", "a-1-00000011", "b-0-00000012", "b-0-00000013",
    "s-0-00000001", "s-1-00000001",
    "s-0-00000002", "s-1-00000002", "s-2-00000002", "s-0-00000003", "s-1-00000003", "s-2-00000003",
    "s-0-00000004", "s-0-00000005",
    "s-0-00000008", "s-1-00000008", "s-0-00000009", "s-1-00000009", "s-0-0000000a", "s-1-0000000a",
];
const REQUESTS: [Request; 5] = [
    Request::Create { name: "a", id: 0x11, shards: 2 },
    Request::Create { name: "b", id: 0x12, shards: 1 },
    Request::Resize { name: "a", replicas: 2 },
    Request::Delete { name: "b", id: 0x12 },
    Request::Create { name: "b", id: 0x13, shards: 1 },
];
/// The lease allows for the largest drift of a fault profile.
const TERMS: LeaseTerms = LeaseTerms { length: Duration::from_secs(1), drift_ppm: 51_000 };

/// Adds the `views` group. It begins once all members are upgraded, so the cluster needs the system group.
pub(crate) fn add_groups(groups: &mut Groups, _seed: u64) -> Handles {
    add_views(groups, GroupId(3), TERMS)
}

/// Each node must [register](Workload::register) the service. With a tick of 20 ms, each chain gets
/// about two commands per second.
pub(crate) fn new(views: Handles, cluster: &mut Cluster, seed: u64) -> Box<dyn Workload> {
    cluster.require_counts(REQUESTS.map(Request::name));
    Box::new(chains(views, cluster, seed))
}

fn chains(views: Handles, cluster: &mut Cluster, seed: u64) -> Chains<Clients<false>> {
    let mut random = Random::new(seed).derive("instances");
    let quiet = Setting::quiet(cluster.ids().len() as u64);
    let mut setting = Setting { layout: Layout::Placed, names: NAMES, terms: TERMS, ..quiet };
    setting.config.set_writes_min(2);
    setting.config.snapshot_log_bytes = random.between(2_000, 20_000) as usize;
    let switch_ms = Random::new(seed).derive("short leases").below(30_000);
    setting.short_leases_at = Some(Time::from_millis(switch_ms));
    let hosts = Hosts::new(setting, views, cluster, seed).with_disconnections(seed);
    let mut chains = Chains::new(hosts, cluster, seed);
    chains.final_writes = 1;
    let mut at = Time::ZERO;
    let plan = |request| {
        at += Duration::from_millis(random.below(8_000));
        (at, request)
    };
    let requests = REQUESTS.map(plan).into();
    if let Some(control) = &mut chains.control {
        control.requests = requests;
        control.plan_every = Duration::from_secs(1);
        control.replace_after = Duration::from_secs(random.between(3, 20));
    }
    resharding::add(&mut chains, cluster, Pace { pause_ms: 20_000, busy_ppm: 30_000 }, seed);
    chains
}

#[cfg(test)]
mod tests {
    use quorate_contracts::NodeId;
    use quorate_roster::Departure;
    use quorate_sim::WorldOptions;

    use super::*;
    use crate::chain::operator::{Operator, founders};
    use crate::faults::fault_profile::FaultProfile;
    use crate::report::ensure;
    use crate::script::{self, Keep, Script};
    use crate::simulation::{Awaited, Checked, Phases, Simulation};
    use crate::{Report, RunOptions, Summary};

    /// The workload, with an operator in place of the nodes' management.
    struct Operated(Chains<Clients<false>>, Operator);

    impl Workload for Operated {
        fn poll(&mut self, cluster: &mut Cluster) -> Checked {
            self.0.poll(cluster)
        }

        fn tick(&mut self, cluster: &mut Cluster) -> Checked {
            self.0.tick(cluster)?;
            self.0.control.iter().try_for_each(|control| self.1.tick(cluster, control))
        }

        fn stop_faults(&mut self, cluster: &mut Cluster) {
            self.0.stop_faults(cluster);
            self.1.draining.insert(NodeId(1));
        }

        fn recover(&mut self, cluster: &mut Cluster) -> Awaited {
            self.0.recover(cluster)
        }

        fn check(&mut self, cluster: &mut Cluster) -> Checked {
            let workload = &mut self.0;
            let held = |node| workload.holdings(cluster, NodeId(2), node)[0].1;
            let counts = Vec::from_iter(cluster.ids().into_iter().map(held));
            let total = counts.iter().copied().sum::<Option<u64>>();
            ensure(counts[0] == Some(0) && total >= Some(3), "holdings", || format!("{counts:?}"))?;
            for (leaving, is_loss) in [(1..2, false), (2..6, true)] {
                let leaving = leaving.map(NodeId).collect();
                let staying = &cluster.ids().into_iter().collect() - &leaving;
                let departure = Departure { leaving, down: [].into(), staying };
                assert_eq!(
                    workload.check_removal(cluster, NodeId(2), &departure).is_some(),
                    is_loss
                );
            }
            assert_eq!(
                cluster.ids().into_iter().find_map(|it| workload.shortfall(cluster, it)),
                None
            );
            workload.check(cluster)
        }
    }

    fn run(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
        let profile = FaultProfile::of_seed(seed).over(Some(5)).without_ledger().with_room();
        let script = Script::draw("redis for a cluster".into(), seed, profile);
        let script = script.without(|it| it.changes_members() || it.harms_disk());
        script::run(script, options, |script, keep: Keep| {
            let mut groups = Groups::default();
            groups.add_registry(founders());
            let views = add_groups(&mut groups, seed);
            let world = script.profile.world(keep.trace);
            let world = WorldOptions { workers: 2, is_upgraded: true, ..world };
            let mut cluster = script.cluster(keep, world, groups);
            let operator = Operator::new(&cluster, 0, &mut Random::new(seed));
            let workload = Operated(chains(views, &mut cluster, seed), operator);
            let [storm, recovery] = [40, 120].map(Duration::from_secs);
            let phases = Phases { tick: Duration::from_millis(20), storm, recovery };
            Simulation::new(script, phases, cluster, workload)
        })
    }

    #[test]
    fn a_drained_node_holds_nothing_and_no_write_is_lost() {
        crate::must_pass(run, 1..=3);
    }
}
