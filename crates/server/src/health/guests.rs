//! The state of each guest, from the reports of all nodes.

use std::collections::BTreeMap;

use quorate_contracts::NodeId;

use super::{Cluster, Findings, Name};
use crate::GuestStatus;

/// The nodes' reports about one guest.
pub struct GuestSurvey<'a> {
    /// The report that contains the most recent version of the guest's record.
    pub record: &'a GuestStatus,
    /// Each node's report.
    pub reports: BTreeMap<NodeId, &'a GuestStatus>,
}

impl<'a> GuestSurvey<'a> {
    /// All guests, by name.
    pub fn all(cluster: &Cluster<'a>) -> BTreeMap<&'a str, Self> {
        let mut all = BTreeMap::new();
        for node in cluster.nodes.iter().filter_map(|node| node.status) {
            for record in &node.services.guests.all {
                let it =
                    all.entry(&*record.name).or_insert(Self { record, reports: BTreeMap::new() });
                it.record = std::cmp::max_by_key(it.record, record, |it| {
                    (it.epoch, it.observed_turn, it.ended.is_some())
                });
                it.reports.insert(node.id, record);
            }
        }
        all
    }

    /// Where clients can connect.
    pub fn addresses(&self) -> Vec<&str> {
        self.reports.values().filter_map(|report| report.address.as_deref()).collect()
    }

    /// The problems that keep nodes from running the guest.
    pub fn problems(&self) -> impl Iterator<Item = String> {
        self.reports
            .iter()
            .filter_map(|(node, it)| Some(format!("{node}: {}", it.problem.as_ref()?)))
    }

    /// Whether the nodes of the view have lost their replicas, and have only their disks.
    fn is_recovering(&self) -> bool {
        let mut nodes = self.record.primary.iter().chain(&self.record.backup);
        let is_gone = |it: &&GuestStatus| !it.role.is_replicating();
        self.record.phase.is_some() && nodes.all(|node| self.reports.get(node).is_some_and(is_gone))
    }

    /// Whether the program is in this phase.
    pub fn is_in(&self, phase: &str) -> bool {
        self.record.phase.as_deref() == Some(phase)
    }

    /// Explains why a guest is in the state `unprotected`.
    pub fn exposure(&self) -> String {
        let live = self.record.primary.and_then(|node| self.reports.get(&node));
        match self.record.backup {
            Some(node) => format!("its backup's node {node} is down"),
            None => live
                .and_then(|it| it.unprotected.clone())
                .unwrap_or("its primary is taking over".into()),
        }
    }

    /// The name of the guest's state, as shown to operators.
    pub fn state(&self, cluster: &Cluster<'_>) -> &'static str {
        let nodes = &cluster.nodes;
        let groups = || nodes.iter().filter_map(|node| node.status).flat_map(|node| &node.groups);
        let is_down = |id| {
            let is_member = groups().any(|it| it.voters.contains(&id) || it.learners.contains(&id));
            match nodes.iter().find(|node| node.id == Some(id)).map(|node| node.status) {
                Some(Some(status)) => !is_member && !status.is_worker(),
                Some(None) => true,
                // A node that does not answer is listed without an id, so it may be this one.
                None => !is_member || nodes.iter().any(|it| it.id.is_none() && it.status.is_none()),
            }
        };
        match (self.record.primary, self.record.backup) {
            _ if self.record.ended.is_some() => "ended",
            (None, _) => "starting",
            (Some(primary), _) if is_down(primary) => "down",
            _ if self.is_recovering() => "recovering",
            (_, Some(backup)) if !is_down(backup) && self.is_in("restarting") => "restarting",
            (_, Some(backup)) if !is_down(backup) => "protected",
            _ => "unprotected",
        }
    }
}

pub(super) fn examine(cluster: &Cluster<'_>, found: &mut Findings) {
    for (name, guest) in GuestSurvey::all(cluster) {
        let state = guest.state(cluster);
        let cause = format!("the guest {name} is {state}");
        let next = "`quorate guest list` has the details";
        match state {
            "ended" => continue,
            "protected" | "restarting" => {}
            "down" => found.add(Name::DataUnavailable, cause, "start its nodes; if they are lost, run `quorate guest stop --discard-files`, and run or restore it again"),
            "unprotected" => {
                found.add(Name::RedundancyLow, format!("{cause}: {}", guest.exposure()), next)
            }
            _ => found.add(Name::RedundancyLow, cause, next),
        }
        let has_backup = matches!(state, "protected" | "restarting");
        found.limit(has_backup.into(), format!("the guest {name}"));
    }
}
