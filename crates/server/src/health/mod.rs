//! The rules of the health model that concern single services, and the model as a whole.
//!
//! | file | what it examines |
//! | --- | --- |
//! | here | etcd's alarms, unfinished imports, stores that are nearly full, and readiness |
//! | `chain`, `instances` | the default Redis, and the named ones |
//! | `outages` | a chain of either that is down |
//! | `files` | chunks, their disks and the scrub |
//! | `guests` | the guests' replicas |

mod chain;
mod files;
mod guests;
mod instances;
mod outages;

use quorate_admin::HealthModel;
use quorate_management::health::hears_majority;
use quorate_runtime::status::Sections;

pub use chain::newest as newest_chain;
pub use files::newest as newest_files;
pub use guests::GuestSurvey;
pub use instances::{Shard, shards};
pub use outages::{ChainOutage, IdleReplica};
pub use quorate_management::health::{
    Finding, Findings, Health, Impairment, Name, Node, Severity, clocks, impairment,
};

use crate::{FilesState, FilesStatus, NodeStatus, RedisState, RedisStatus, ServicesStatus};

/// The statuses that were gathered from the cluster's nodes.
pub type Cluster<'a> = quorate_management::health::Cluster<'a, ServicesStatus>;

pub(crate) const MODEL: HealthModel =
    HealthModel { assess: |cluster| Ok(assess_gathered(&cluster.decode()?)), is_ready };

/// The code of the alarm NOSPACE in etcd's API.
const NO_SPACE: i32 = 1;
/// The memory budgets that stored data can fill. Redis is left out, because a full one may be a cache that
/// evicts.
const STORES: [(&str, &str, &str); 4] = [
    ("zookeeper", "data", "ZooKeeper's data"),
    ("etcd", "quota", "etcd's data"),
    ("etcd", "data_memory", "etcd's data"),
    ("files", "namespace", "the files' metadata"),
];

/// Applies all rules.
pub fn assess(cluster: &Cluster<'_>) -> Health {
    quorate_management::health::assess(cluster, |found| {
        for status in cluster.answers() {
            found.about(["etcd"], |found| examine_alarms(status, found));
            examine_stores(status, found);
            examine_imports(status, found);
        }
        found.about(["redis"], |found| {
            chain::examine(cluster, found);
            instances::examine(cluster, found);
        });
        found.about(["files"], |found| files::examine(cluster, found));
        found.about(["guests"], |found| guests::examine(cluster, found));
    })
}

/// Assesses what one node has gathered about its cluster.
pub fn assess_gathered(gathered: &crate::ClusterStatus) -> Health {
    let member = |id, status| Node { id: Some(id), status, is_worker: false, is_removed: false };
    let mut nodes = Vec::from_iter(gathered.unreachable.iter().map(|id| member(*id, None)));
    nodes.extend(gathered.nodes.iter().map(|status| Node {
        is_removed: !gathered.members.contains_key(&status.id),
        ..member(status.id, Some(status))
    }));
    let workers = gathered.workers.iter();
    nodes.extend(
        workers.map(|(id, it)| Node { is_worker: true, ..member(*id, it.status.as_ref()) }),
    );
    nodes.sort_by_key(|node| node.id);
    assess(&Cluster { nodes })
}

fn examine_alarms(status: &NodeStatus, found: &mut Findings) {
    for (_, alarm) in &status.services.etcd.alarms {
        match *alarm {
            NO_SPACE => found.add(
                Name::WritesRefused,
                "the key/value store refuses puts (alarm NOSPACE): it has reached `quota_bytes` of `[etcd]`",
                "delete and compact, or raise the quota, then run `quorate kv alarm disarm`",
            ),
            _ => found.add(
                Name::ReplicasDiffer,
                "the key/value store refuses writes (alarm CORRUPT): a client found different data on the members",
                "`etcdctl endpoint hashkv` compares them",
            ),
        }
    }
}

fn examine_imports(status: &NodeStatus, found: &mut Findings) {
    let ServicesStatus { zookeeper, etcd, .. } = &status.services;
    for (service, top) in [("zookeeper", &zookeeper.importing), ("etcd", &etcd.importing)] {
        let Some(top) = top else { continue };
        let cause = format!("an import into {top:?} is unfinished, so clients cannot use that");
        let next = format!("if `quorate import {service}` has ended, repeat it, or add --abort");
        found.about([service], |found| found.add(Name::ImportUnfinished, &cause, &next));
    }
}

fn examine_stores(status: &NodeStatus, found: &mut Findings) {
    for meter in status.budgets.iter().filter(|meter| meter.is_near_limit()) {
        let store = STORES
            .iter()
            .find(|(service, name, _)| meter.service == *service && meter.name == *name);
        if let Some((service, _, title)) = store {
            let before = format!("{title} has reached 80% of its limit on ");
            let next = "delete data, or raise the limit that `quorate status --budgets` shows";
            found.about([*service], |found| {
                found.add_on(Name::NearlyFull, status.id, [&before, ""], next)
            });
        }
    }
}

/// Whether a load balancer should send the clients of a protocol to this node, or `None` if the protocol is
/// unknown. The protocol `node` stands for all services of the node. A group that is parked on all nodes does
/// not make `node` unready, because one failed service would then cut off the clients of all others.
fn is_ready(
    status: &quorate_runtime::status::NodeStatus<Sections>,
    protocol: &str,
) -> Option<bool> {
    let has_port = |name: &str| status.ports.keys().any(|port| port.starts_with(name));
    let has_caught_up = || status.clients().any(|(name, it)| name == protocol && it.serving);
    let redis = status.services.get::<RedisStatus>().state;
    let files = status.services.get::<FilesStatus>().state;
    let (service, serves) = match protocol {
        "zookeeper" | "etcd" => (protocol, has_port(protocol) && has_caught_up()),
        "redis" => {
            let is_down =
                matches!(redis, RedisState::Joining | RedisState::NoLease | RedisState::Failed);
            (protocol, has_port(protocol) && !is_down)
        }
        "s3" | "webhdfs" => ("files", has_port(protocol) && files != FilesState::Failed),
        "jobs" => (protocol, status.services.get::<quorate_jobs_service::Status>().slots.is_some()),
        "node" => (protocol, status.is_ready() && !status.failures.iter().any(|it| it.is_down)),
        "guests" => (protocol, has_port(protocol)),
        _ => return None,
    };
    let mut groups = status.groups.iter().filter(|group| group.service == service);
    let has_trouble = groups.any(|group| group.trouble().is_some());
    let hangs = impairment(status) == Some(Impairment::DiskHangs);
    Some(serves && !has_trouble && !hangs && !status.draining && hears_majority(status))
}
