//! The health model: pure functions that turn the status of the nodes into named findings, and into
//! the number of hosts that may still fail. Commands, the dashboard and the metrics only show them.
//!
//! | file | what it does |
//! | --- | --- |
//! | here | the input, the result, and the order of the rules |
//! | `finding` | the names and their severities |
//! | `quorum` | the majority, and how many voters may fail |
//! | `hosts` | nodes that are down or rejected, their disks and their threads |
//! | `links` | connections between nodes |
//! | `replicas` | Raft groups, and failing writes |
//! | `time` | clocks, certificates and the age of backups |
//!
//! The rules of single services are in `quorate_server::health`, with the tests of all rules.
//!
//! Out of scope: the rules of single services, which are in `server`; gathering the status.

mod finding;
mod hosts;
mod links;
mod quorum;
mod replicas;
mod time;

use quorate_contracts::NodeId;
use quorate_runtime::status::{Metrics, NodeStatus, ServiceStatuses};
use serde::Serialize;

pub use finding::{Finding, Findings, Name, Services, Severity};
pub use hosts::impairment;
pub use quorate_controller::Impairment;
pub use quorum::{Tolerance, hears_majority};
pub use time::clocks;

/// A node that has been asked for its status.
pub struct Node<'a, S> {
    /// Its id. An address that does not answer may have none.
    pub id: Option<NodeId>,
    /// Its status, if it has answered.
    pub status: Option<&'a NodeStatus<S>>,
    /// Whether it holds no Raft state.
    pub is_worker: bool,
    /// Whether it has been removed from the cluster.
    pub is_removed: bool,
}

/// The nodes that have been asked.
pub struct Cluster<'a, S> {
    /// The nodes, in the order of their ids.
    pub nodes: Vec<Node<'a, S>>,
}

impl<'a, S> Cluster<'a, S> {
    /// The status of each node that belongs to the cluster and has answered.
    pub fn answers(&self) -> impl Iterator<Item = &'a NodeStatus<S>> + Clone {
        self.nodes.iter().filter(|node| !node.is_removed).filter_map(|node| node.status)
    }

    /// The services that have a Raft group, of which each voter holds a replica.
    fn replicated_services(&self) -> impl Iterator<Item = &'a str> {
        self.answers().flat_map(services_of)
    }

    /// One node's status.
    pub fn answer_of(&self, id: NodeId) -> Option<&'a NodeStatus<S>> {
        self.answers().find(|status| status.id == id)
    }
}

fn services_of<S>(status: &NodeStatus<S>) -> impl Iterator<Item = &str> {
    status.groups.iter().map(|group| group.service.as_str())
}

/// The assessment of a cluster's health.
#[derive(Clone, Debug, Serialize)]
pub struct Health {
    /// Whether a majority of the voters that were asked serve everything, and know every leader.
    pub is_available: bool,
    /// How many more hosts may fail. It is unknown if only some members were asked.
    pub tolerance: Option<Tolerance>,
    /// The findings, the most severe first.
    pub findings: Vec<Finding>,
}

/// Applies the rules that concern all services, and adds what `services` has found.
pub fn assess<S: ServiceStatuses>(
    cluster: &Cluster<'_, S>,
    services: impl FnOnce(&mut Findings),
) -> Health {
    let mut found = Findings::default();
    let is_available = quorum::examine(cluster, &mut found);
    hosts::examine(cluster, &mut found);
    links::examine(cluster, &mut found);
    replicas::examine(cluster, &mut found);
    time::examine(cluster, &mut found);
    services(&mut found);
    let (findings, tolerance) = found.finish();
    let tolerance = if quorum::covers_members(cluster) { tolerance } else { None };
    Health { is_available, tolerance, findings }
}

impl Health {
    /// The errors and warnings.
    pub fn problems(&self) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(|it| it.severity != Severity::Advice)
    }

    /// Whether all members were asked, and nothing but advice was found.
    pub fn is_whole(&self) -> bool {
        self.is_available && self.tolerance.is_some() && self.problems().next().is_none()
    }

    /// Writes a sample for every name, even with a count of 0, so that an alerting rule can tell a healthy
    /// cluster from one that exports nothing.
    pub fn add_metrics(&self, metrics: &mut Metrics) {
        metrics.head("quorate_findings", "findings with this name in the whole cluster", "gauge");
        for name in Name::ALL {
            let count = self.findings.iter().filter(|it| it.name == *name).count();
            let labels = [("finding", name.to_string()), ("severity", name.severity().to_string())];
            metrics.sample("quorate_findings", &labels, count);
        }
        let hosts = self.tolerance.as_ref().map_or(0, |it| it.hosts);
        metrics.gauge("quorate_hosts_may_fail", "hosts that may fail without an outage", hosts);
    }
}
