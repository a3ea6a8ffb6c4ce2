//! A few slow etcd clients for a cluster that runs other workloads too, and whose members change.

use quorate_contracts::GroupId;
use quorate_etcd::server::Server;
use quorate_sim::{Cluster, Groups, Handle};

use super::run::{KvWorkload, Load, OPERATION, service};
use crate::CHECKER_STEPS;
use crate::simulation::Workload;

pub(crate) type Handles = Handle<Server>;

/// Adds the key/value group. The clients expect no full disk, so the fault profile must be `with_room`.
pub(crate) fn add_groups(groups: &mut Groups, seed: u64) -> Handles {
    groups.add(GroupId::KEY_VALUE, service(seed))
}

/// With a tick of 20 ms, the clients begin about five operations per second. `seed` must be that of [`add_groups`].
pub(crate) fn new(group: Handles, cluster: &mut Cluster, seed: u64) -> Box<dyn Workload> {
    cluster.require_counts([OPERATION]);
    let load = Load { clerks_max: 2, busy_ppm: 100_000 };
    Box::new(KvWorkload::new(group, cluster, load, seed, CHECKER_STEPS))
}
