//! Shows operators which replicas have failed or stalled.

use quorate_contracts::{EntryId, LogIndex, RaftService, Term};
use quorate_raft::{Outage, Replica};
use serde::{Deserialize, Serialize};

use super::{GroupStatus, Metrics, NodeStatus, ServiceStatuses};

/// Why a replica serves no clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OutageKind {
    /// The replica's state is being rebuilt.
    #[default]
    Rebuilding,
    /// The replica cannot apply an entry.
    Stuck,
    /// A majority of the replicas cannot apply an entry, so the whole group is out of service.
    Parked,
}

impl OutageKind {
    /// Its name in the status and in the metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Rebuilding => "rebuilding",
            Self::Stuck => "stuck",
            Self::Parked => "parked",
        }
    }
}

/// The outage of one replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OutageStatus {
    /// The kind of outage.
    pub kind: OutageKind,
    /// The index of the entry that cannot be applied, or 0.
    pub index: u64,
    /// That entry's term.
    pub term: u64,
    /// Whether the replica knows that the entry is about to be skipped, and so will not apply it.
    pub has_promised: bool,
}

impl OutageStatus {
    pub(crate) fn of<S: RaftService>(replica: &Replica<S>) -> Option<Self> {
        let outage = replica.outage()?;
        let kind = match outage {
            Outage::Rebuilding => OutageKind::Rebuilding,
            Outage::Stuck(_) => OutageKind::Stuck,
            Outage::Parked(_) => OutageKind::Parked,
        };
        let entry = outage.entry().unwrap_or_default();
        let has_promised = replica.has_stopped_before(entry);
        Some(Self { kind, index: entry.index.0, term: entry.term.0, has_promised })
    }

    /// Converts the status back into the replica's own type.
    pub fn outage(self) -> Outage {
        let entry = EntryId::new(LogIndex(self.index), Term(self.term));
        match self.kind {
            OutageKind::Rebuilding => Outage::Rebuilding,
            OutageKind::Stuck => Outage::Stuck(entry),
            OutageKind::Parked => Outage::Parked(entry),
        }
    }
}

impl GroupStatus {
    /// Why the group serves no clients on this node, if it has failed or stalled.
    pub fn trouble(&self) -> Option<String> {
        let stall =
            |ms: u64| format!("the service's thread has not run for {} s", ms.div_ceil(1_000));
        self.stalled_ms.map(stall).or(self.outage.map(|it| it.outage().to_string()))
    }

    /// The entry at which the whole group is parked, if it is.
    pub fn parked_at(&self) -> Option<EntryId> {
        self.outage.filter(|it| it.kind == OutageKind::Parked)?.outage().entry()
    }

    /// Whether this replica has failed while the majority of its group has not.
    fn has_failed_alone(&self) -> bool {
        self.outage.is_some() && self.parked_at().is_none()
    }

    /// Whether the group has lost redundancy on this node, because the replica has failed alone or
    /// has stalled.
    pub fn is_impaired(&self) -> bool {
        self.has_failed_alone() || self.stalled_ms.is_some()
    }
}

impl<S: ServiceStatuses> NodeStatus<S> {
    /// Whether a load balancer should send clients to this node. Parked and stalled groups do not count
    /// against it. A parked group is down on every node, and a stalled one may be, so counting them would
    /// also turn away the clients of all other services.
    pub fn is_ready(&self) -> bool {
        let is_parked = |service| {
            self.groups.iter().any(|it| it.service == service && it.parked_at().is_some())
        };
        self.clients().all(|(service, clients)| clients.serving || is_parked(service))
            && !self.groups.iter().any(GroupStatus::has_failed_alone)
            && !(self.is_worker() && self.links.is_empty())
    }
}

pub(super) fn add_metrics(metrics: &mut Metrics, groups: &[GroupStatus]) {
    let mut add = |name, help, kind, value: fn(&GroupStatus) -> f64| {
        metrics.head(name, help, kind);
        groups.iter().for_each(|it| metrics.labelled(name, "group", &it.name, value(it)));
    };
    let help = "failures after which the replica's state was discarded";
    add("quorate_raft_failures_total", help, "counter", |it| it.failures as f64);
    let help = "1 while the replica is rebuilding, stuck or parked";
    add("quorate_raft_outage", help, "gauge", |it| it.outage.is_some().into());
    let help = "1 while a majority of the replicas cannot apply an entry";
    add("quorate_raft_parked", help, "gauge", |it| it.parked_at().is_some().into());
    let help = "for how long the group's thread has stalled, or 0";
    add("quorate_raft_stalled_seconds", help, "gauge", |it| {
        it.stalled_ms.unwrap_or(0) as f64 / 1e3
    });
}

/// Logs that a replica's outage has begun, changed or ended.
pub(crate) fn log_outage<S: RaftService>(group: &dyn std::fmt::Display, replica: &Replica<S>) {
    let cause = &replica.failures().cause;
    match replica.outage() {
        None => tracing::info!(%group, "the replica is rebuilt, and serves again"),
        Some(_) if replica.raft().is_quarantined() => {}
        Some(_) if replica.has_made_room() => tracing::info!(
            %group,
            "the replica serves no clients while it loads the leader's snapshot, because the \
             memory does not hold two states"
        ),
        Some(Outage::Rebuilding) => tracing::error!(
            %group, cause,
            "the replica has failed: its state is discarded and rebuilt, and it continues to vote"
        ),
        Some(Outage::Stuck(entry)) => tracing::error!(
            %group, %entry, cause,
            "the replica cannot apply an entry; it waits for the state of one that can"
        ),
        Some(Outage::Parked(entry)) => tracing::error!(
            %group, %entry, cause,
            "the group is parked, because its replicas cannot apply an entry. Install a corrected \
             build, or run `quorate log skip`"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::sections::tests::with_two_services;

    #[test]
    fn a_parked_group_leaves_its_node_ready_and_well_but_a_lone_failure_does_not() {
        use OutageKind::{Parked, Rebuilding, Stuck};
        for (kind, stalled_ms, serving, is_ready, is_impaired) in [
            (None, None, true, true, false),
            (None, None, false, false, false),
            (None, Some(900), true, true, true),
            (Some(Parked), None, false, true, false),
            (Some(Stuck), None, true, false, true),
            (Some(Rebuilding), None, true, false, true),
        ] {
            let mut status = with_two_services();
            status.services[0].1.serving = true;
            status.services[1].1.serving = serving;
            let outage = kind.map(|kind| OutageStatus { kind, ..OutageStatus::default() });
            let service = "second".to_owned();
            status.groups = vec![GroupStatus { service, outage, stalled_ms, ..Default::default() }];
            let found = (status.is_ready(), status.groups[0].is_impaired());
            assert_eq!(found, (is_ready, is_impaired), "{kind:?}, {stalled_ms:?}, {serving}");
        }
    }
}
