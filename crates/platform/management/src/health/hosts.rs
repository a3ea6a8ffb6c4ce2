//! Nodes that are down or rejected, and the state of their disks and threads.

use quorate_controller::Impairment;
use quorate_runtime::disk::DiskGauge;
use quorate_runtime::status::{
    DiskState, GroupStatus, NodeStatus, ServiceStatuses, bytes, duration, names,
};
use quorate_runtime::threads::supervision::{FailureStatus, Restarts};

use crate::health::{Cluster, Findings, Name, services_of};

const HANGS_AFTER_MS: u64 = DiskGauge::HANGS_AFTER.as_millis() as u64;
/// The free space below which the log's disk is nearly full.
const NEARLY_FULL_BYTES: u64 = 1 << 30;
/// How long a failure is shown after its restart.
const SHOWN_FOR_MS: u64 = 24 * 3_600_000;

/// The reason why a node counts as failed although it responds. The safety check of restarts and drains uses
/// this, and so does the cluster's fault tolerance.
pub fn impairment<S: ServiceStatuses>(status: &NodeStatus<S>) -> Option<Impairment> {
    let is_damaged = status.groups.iter().any(|group| group.missing.is_some())
        || status.digests().any(|(_, digests)| digests.contradicted);
    if status.log_busy_ms >= HANGS_AFTER_MS {
        Some(Impairment::DiskHangs)
    } else if status.room != DiskState::Enough {
        Some(Impairment::DiskFull)
    } else if is_damaged {
        Some(Impairment::Damaged)
    } else if status.groups.iter().any(GroupStatus::is_impaired) {
        // A parked group does not count. It is no reason to block the restart of other nodes, and a restart
        // may even fix it.
        Some(Impairment::ReplicaFailed)
    } else if !status.is_ready() {
        Some(Impairment::NotServing)
    } else {
        None
    }
}

pub(crate) fn examine<S: ServiceStatuses>(cluster: &Cluster<'_, S>, found: &mut Findings) {
    examine_silent(cluster, found);
    examine_rejected(cluster, found);
    for status in cluster.answers() {
        examine_wiped(status, found);
        examine_not_started(status, found);
        examine_records(status, found);
        found.about(services_of(status), |found| examine_disk(status, found));
        status.failures.iter().for_each(|failure| examine_failure(status, failure, found));
        found.about(services_of(status), |found| examine_serving(status, found));
    }
    examine_level(cluster, found);
}

fn examine_serving<S: ServiceStatuses>(status: &NodeStatus<S>, found: &mut Findings) {
    if !status.serves_all() && status.groups.iter().all(|it| it.trouble().is_none()) {
        let (after, next) = match status.is_worker() {
            true => (": not connected to a voter", "check its network, and its log"),
            false => ("", "a node serves clients once it has caught up with every leader"),
        };
        found.add_on(Name::NotServing, status.id, ["not serving: ", after], next);
    }
}

fn examine_level<S>(cluster: &Cluster<'_, S>, found: &mut Findings) {
    if let Some(held) = cluster.answers().find(|it| it.is_level_held) {
        let cause =
            format!("level {} is held, so an older binary can come back", held.cluster_level);
        found.add(Name::LevelHeld, cause, "`quorate upgrade --finish` ends that");
    }
}

fn examine_silent<S>(cluster: &Cluster<'_, S>, found: &mut Findings) {
    let silent = || cluster.nodes.iter().filter(|node| !node.is_removed && node.status.is_none());
    for (is_worker, kind, if_lost) in
        [(false, "", "see `quorate invite --help`"), (true, "worker ", "run `quorate node remove`")]
    {
        let ids = silent().filter(|it| it.is_worker == is_worker).filter_map(|it| it.id);
        let (cause, start) = match Vec::from_iter(ids)[..] {
            [] => continue,
            [id] => (format!("{kind}{id} does not answer"), "it; if its"),
            ref ids => (format!("{} do not answer", names(ids)), "them; if a"),
        };
        let next = format!("start {start} host is lost, {if_lost}");
        let services =
            if is_worker { Vec::new() } else { Vec::from_iter(cluster.replicated_services()) };
        found.about(services, |found| found.add(Name::NodeDown, cause, next));
    }
    if silent().any(|node| node.id.is_none()) {
        found.add(Name::NodeDown, "an address does not answer", "start its node, or correct it");
    }
}

fn examine_rejected<S>(cluster: &Cluster<'_, S>, found: &mut Findings) {
    let all = || cluster.nodes.iter().filter_map(|node| node.status);
    let known = Vec::from_iter(all().filter(|it| !it.cluster.is_empty()));
    if known.windows(2).any(|pair| pair[0].cluster != pair[1].cluster) {
        let each = known.iter().map(|it| format!("{} belongs to cluster {}", it.id, it.cluster));
        found.add(
            Name::NodeRejected,
            format!("{}: they refuse each other", Vec::from_iter(each).join(", ")),
            "make a new node's directory with `quorate format --cluster-id ID` and the others' id",
        );
    } else {
        for (id, (by, reason)) in all().filter_map(|it| Some((it.id, it.rejections.first()?))) {
            let cause = format!("{id} is rejected by {by}: {reason}");
            found.add(Name::NodeRejected, cause, "run `quorate doctor` on its host");
        }
    }
    for id in cluster.nodes.iter().filter(|node| node.is_removed).filter_map(|node| node.id) {
        let next = match crate::health::quorum::voters(cluster).contains(&id) {
            true => {
                "keep it running while it still votes; start or remove the voters that are down"
            }
            false => "stop it",
        };
        found.add(Name::NodeRejected, format!("{id} was removed from the cluster"), next);
    }
}

fn examine_wiped<S>(status: &NodeStatus<S>, found: &mut Findings) {
    for id in &status.wiped {
        let cause = format!("{id} has lost its data directory, so it cannot catch up or vote");
        let next =
            format!("run `quorate node remove {}`, and add it again with a new directory", id.0);
        found.add(Name::NodeRejected, cause, next);
    }
}

fn examine_not_started<S>(status: &NodeStatus<S>, found: &mut Findings) {
    for id in &status.not_started {
        let next = format!("start it, or run `quorate node remove {}`", id.0);
        found.add(Name::NotStarted, format!("{id} has joined, but has never started"), next);
    }
}

fn examine_records<S>(status: &NodeStatus<S>, found: &mut Findings) {
    for cause in &status.malformed_records {
        let next = "run the build that wrote it; until then, what depends on it is refused";
        found.add_on(Name::RecordMalformed, status.id, ["", &format!(": {cause}")], next);
    }
}

fn examine_disk<S>(status: &NodeStatus<S>, found: &mut Findings) {
    let id = status.id;
    if status.log_busy_ms >= HANGS_AFTER_MS {
        let time = duration(status.log_busy_ms);
        found.add(
            Name::DiskHangs,
            format!("{id}: the log's disk has not finished a write for {time}"),
            "read that host's kernel log; the other voters do the work meanwhile",
        );
    }
    let free = status.disk_free_bytes.map_or(String::new(), |it| format!(", {} free", bytes(it)));
    let effect = match status.room {
        DiskState::Little => "it refuses new writes",
        DiskState::Reserve => "it takes no new entries and only votes",
        DiskState::Enough => {
            if status.disk_free_bytes.is_some_and(|it| it < NEARLY_FULL_BYTES) {
                let cause = format!("{id}: the log's disk is nearly full{free}");
                found.add(Name::NearlyFull, cause, "free some space, before writes are refused");
            }
            return;
        }
    };
    let next = "free some space: the node continues by itself";
    // A leader with a full disk stays the leader only if no other voter has more space, so its groups refuse
    // writes.
    if status.groups.iter().any(|group| group.leader == Some(id)) {
        let cause = format!("writes to the groups that {id} leads are refused: its disk is full");
        found.add(Name::WritesRefused, cause, next);
    }
    found.add(
        Name::DiskFull,
        format!("{id}: the disk is full{free}: {effect}; reads continue"),
        next,
    );
}

fn examine_failure<S>(status: &NodeStatus<S>, failure: &FailureStatus, found: &mut Findings) {
    let FailureStatus { name, cause, count, .. } = failure;
    let id = status.id;
    let repeats = if *count > 1 { format!(" ({count} failures)") } else { String::new() };
    let next = "the node's log has the details";
    let age_ms = status.unix_ms.saturating_sub(failure.unix_ms);
    if failure.is_down {
        let cause = format!("{id}: `{name}` is down and will restart{repeats}: {cause}");
        found.add(Name::ComponentDown, cause, next);
    } else if age_ms < SHOWN_FOR_MS {
        let ago = duration(age_ms);
        let what = if failure.restarts == Restarts::Node { " the node" } else { "" };
        let cause =
            format!("{id}: `{name}` failed {ago} ago and restarted{what}{repeats}: {cause}");
        found.add(Name::RecentFailure, cause, next);
    }
}
