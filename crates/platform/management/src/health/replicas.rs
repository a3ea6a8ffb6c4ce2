//! Replicas of Raft groups that have failed, differ or lack entries, and services that fail writes.

use std::collections::{BTreeMap, BTreeSet};

use quorate_contracts::NodeId;
use quorate_runtime::status::{GroupStatus, OutageKind, ServiceStatuses};

use crate::health::{Cluster, Findings, Name};

const SEE_LOG: &str = "it recovers by itself; the node's log has the details";

pub(crate) fn examine<S: ServiceStatuses>(cluster: &Cluster<'_, S>, found: &mut Findings) {
    for status in cluster.answers() {
        for group in &status.groups {
            found.about([group.service.as_str()], |found| {
                examine_outage(status.id, group, found);
                examine_log(status.id, group, found);
            });
        }
        let leaderless = Vec::from_iter(status.leaderless().map(|group| group.name.as_str()));
        if status.serves_all() && !leaderless.is_empty() {
            let cause = format!("{} knows no leader for {}", status.id, leaderless.join(", "));
            let next = "writes wait until a majority of the members is up and connected";
            let services = status.leaderless().map(|group| group.service.as_str());
            found.about(services, |found| found.add(Name::NoLeader, cause, next));
        }
        for (service, refusal) in status.refused_writes() {
            let (cause, next) = refusal.split_once("; ").unwrap_or((refusal, "see the node's log"));
            let words = [&format!("writes to {service} fail on "), &format!(": {cause}")];
            found.about([service], |found| {
                found.add_on(Name::WritesRefused, status.id, words.map(String::as_str), next);
            });
        }
    }
    examine_digests(cluster, found);
}

fn examine_outage(node: NodeId, group: &GroupStatus, found: &mut Findings) {
    let GroupStatus { name, failure, .. } = group;
    let mut add = |finding, state: &str, rest: &str, next: &str| {
        found.add_on(finding, node, [&format!("{name} {state} on "), rest], next);
    };
    let cause = if failure.is_empty() { String::new() } else { format!(": {failure}") };
    match (group.stalled_ms, group.outage) {
        (Some(ms), _) => {
            let rest = format!(": its thread has not run for {} s", ms.div_ceil(1_000));
            add(Name::ComponentDown, "has stalled", &rest, "check that host's disk and its log");
        }
        (None, None) if group.failures > 0 => {
            add(Name::RecentFailure, "has failed and serves again", &cause, SEE_LOG);
        }
        (None, Some(outage)) if !group.digests.contradicted => {
            let index = outage.index;
            let at = format!("at the entry {index}@{}", outage.term);
            match outage.kind {
                OutageKind::Rebuilding => {
                    add(Name::ComponentDown, "is being rebuilt", &cause, SEE_LOG)
                }
                OutageKind::Stuck => {
                    let next = "it waits for the state of a replica that can apply the entry";
                    add(Name::ComponentDown, &format!("is stuck {at}"), &cause, next);
                }
                OutageKind::Parked => {
                    add(Name::GroupParked, &format!("is parked {at}"), &cause, &skip(name, index));
                }
            }
        }
        _ => {}
    }
}

fn skip(group: &str, index: u64) -> String {
    let command = match group {
        "system" => "stop all members and run on each: quorate log skip DIR",
        _ => "run: quorate log skip",
    };
    format!(
        "install a corrected build, or give up that entry and {command} --group {group} --index {index}"
    )
}

fn examine_log(node: NodeId, group: &GroupStatus, found: &mut Findings) {
    if let Some(missing) = &group.missing {
        found.add(
            Name::DiskFailed,
            format!("{node} lacks some of the log of group {}: {missing}", group.name),
            "the leader sends the entries again; then check that disk",
        );
    }
    if group.stranded {
        found.add(
            Name::DataUnavailable,
            "no member can lead, because no majority with undamaged data is up",
            "start those that are down; if the disks of a majority are damaged for good, make a \
             new cluster from the newest backup (`quorate restore`)",
        );
    }
}

fn examine_digests<S: ServiceStatuses>(cluster: &Cluster<'_, S>, found: &mut Findings) {
    let mut add = |group: &str, cause: String, next: &str| {
        found.about([service_of(cluster, group)], |found| {
            found.add(Name::ReplicasDiffer, cause, next)
        });
    };
    let mut pairs: BTreeMap<&str, BTreeSet<(NodeId, NodeId)>> = BTreeMap::new();
    for status in cluster.answers() {
        for (group, digests) in status.digests() {
            for other in &digests.differing {
                let pair = (status.id.min(*other), status.id.max(*other));
                pairs.entry(group).or_default().insert(pair);
            }
            if digests.contradicted {
                let cause = format!("a majority contradicts {} in {group}", status.id);
                add(group, cause, "it does not serve that group until it has been rebuilt");
            }
        }
    }
    for (group, pairs) in pairs {
        let pairs = Vec::from_iter(pairs.iter().map(|(a, b)| format!("{a} from {b}")));
        let cause = format!("the replicas of {group} differ ({})", pairs.join(", "));
        add(
            group,
            cause,
            "a minority is rebuilt; without a majority, replace the members that are wrong",
        );
    }
}

/// The service of a Raft group or of a chain. A chain has the name of its service.
fn service_of<'a, S>(cluster: &Cluster<'a, S>, name: &'a str) -> &'a str {
    let group = cluster.answers().flat_map(|it| &it.groups).find(|group| group.name == name);
    group.map_or(name, |group| &group.service)
}
