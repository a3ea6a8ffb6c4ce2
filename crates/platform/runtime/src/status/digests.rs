//! Reports the results of comparing the replicas' digests.

use quorate_contracts::NodeId;
use quorate_raft::digests::{Alarm, Findings};
use serde::{Deserialize, Serialize};

use super::{Column, Metrics, NodeStatus, ServiceStatuses, numbers};

/// The findings of one replica of a group or a chain, since it started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DigestStatus {
    /// The last index at which this replica's digest was compared with another.
    pub compared: Option<u64>,
    /// The nodes whose state differs from this replica's.
    pub differing: Vec<NodeId>,
    /// Whether a majority contradicts this replica, which is then out of service until it is rebuilt.
    pub contradicted: bool,
    /// The number of indexes at which a digest differed.
    pub differences: u64,
    /// The last of those indexes.
    pub last_difference: Option<u64>,
}

impl From<&Findings> for DigestStatus {
    fn from(findings: &Findings) -> Self {
        Self {
            compared: findings.compared.map(|index| index.0),
            differing: findings.differing.iter().copied().collect(),
            contradicted: findings.contradiction.is_some(),
            differences: findings.differences,
            last_difference: findings.last_difference.map(|index| index.0),
        }
    }
}

impl<S: ServiceStatuses> NodeStatus<S> {
    /// The name and the findings of each group and chain.
    pub fn digests(&self) -> impl Iterator<Item = (&str, &DigestStatus)> {
        let groups = self.groups.iter().map(|group| (group.name.as_str(), &group.digests));
        groups.chain(self.services.all().into_iter().filter_map(|service| service.digests()))
    }
}

pub(super) fn add_metrics(metrics: &mut Metrics, status: &NodeStatus<impl ServiceStatuses>) {
    let columns: [Column<DigestStatus>; 3] = [
        ("quorate_digest_compared_index", "last index at which digests were compared", |it| {
            it.compared.unwrap_or(0)
        }),
        ("quorate_digest_alarm", "1 while another replica's state differs", |it| {
            u64::from(!it.differing.is_empty())
        }),
        ("quorate_digest_differences_total", "indexes at which digests differed", |it| {
            it.differences
        }),
    ];
    metrics.table(&columns, status.digests().map(|(name, it)| ([("group", name)], it)));
}

/// Logs that the alarm of a group or a chain has changed.
pub fn log_alarm(group: &dyn std::fmt::Display, findings: &Findings) {
    let DigestStatus { differing, last_difference: index, .. } = findings.into();
    let differing = numbers(&differing);
    match findings.alarm() {
        Alarm::Off => tracing::info!(%group, "no replica's state differs from this one's any more"),
        Alarm::Differs => tracing::error!(
            %group, index, ?differing,
            "the replicas' states differ; a replica that a majority contradicts is rebuilt"
        ),
        Alarm::Contradicted => tracing::error!(
            %group, index, ?differing,
            "a majority contradicts this replica's state: it stops serving, keeps its old files and is rebuilt"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::GroupStatus;
    use crate::status::sections::tests::with_two_services;

    #[test]
    fn a_difference_shows_in_the_metrics() {
        let mut status = with_two_services();
        let mut metrics = Metrics::default();
        let digests =
            DigestStatus { compared: Some(9), differing: vec![NodeId(3)], ..Default::default() };
        status.groups.push(GroupStatus { name: "g".into(), digests, ..Default::default() });
        metrics.add_node(&status);
        for line in ["compared_index{group=\"g\"} 9", "alarm{group=\"g\"} 1"] {
            assert!(metrics.to_string().contains(&format!("\nquorate_digest_{line}\n")), "{line}");
        }
    }
}
