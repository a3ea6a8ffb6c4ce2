//! A few slow ZooKeeper clients for a cluster that runs other workloads too, and whose members change.

use quorate_contracts::GroupId;
use quorate_sim::{Cluster, Groups, Handle};
use quorate_zookeeper::server::Server;

use super::{Load, ZkWorkload};
use crate::CHECKER_STEPS;
use crate::simulation::Workload;

pub(crate) type Handles = Handle<Server>;

/// Adds the coordination group. The cluster must have `wall_clock`.
pub(crate) fn add_groups(groups: &mut Groups, _seed: u64) -> Handles {
    groups.add(GroupId::COORDINATION, super::service)
}

/// One client publishes configurations. The other two do everything else, one of them with linearizable reads.
pub(crate) fn new(group: Handles, cluster: &mut Cluster, seed: u64) -> Box<dyn Workload> {
    cluster.require_counts([super::workload::OPERATION]);
    let load = Load { clients: 3, pause_ms: (200, 800), ..Load::BUSY };
    Box::new(ZkWorkload::new(group, cluster, load, seed, CHECKER_STEPS))
}
