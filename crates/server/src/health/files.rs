//! Health rules for the file system: under-replicated chunks, disks, quotas, erasure and the scrub.

use quorate_runtime::status::{bytes, duration, names};

use super::{Cluster, Findings, Name};
use crate::{FilesState, FilesStatus, NodeStatus};

const NEARLY_FULL: f64 = 0.8;
const MAKE_ROOM: &str = "add a disk, or delete files and run `quorate fs trash --empty`";

/// The status of the file system at its leader, or else at the most up-to-date master.
pub fn newest<'a>(cluster: &Cluster<'a>) -> Option<&'a FilesStatus> {
    let masters = cluster.answers().filter_map(|node| {
        let group = node.groups.iter().find(|group| group.name == "files")?;
        Some(((group.term, group.role.is_leader(), group.applied), &node.services.files))
    });
    masters.max_by_key(|(rank, _)| *rank).map(|(_, files)| files)
}

pub(super) fn examine(cluster: &Cluster<'_>, found: &mut Findings) {
    for node in cluster.answers() {
        examine_disks(node, found);
        examine_scrub(node, found);
        examine_objects(node, found);
    }
    let Some(files) = newest(cluster) else { return };
    match (files.missing, files.under_replicated) {
        (0, 0) => {}
        (0, count) => found.add(
            Name::RedundancyLow,
            if count == 1 { "1 chunk lacks replicas".into() } else { format!("{count} chunks lack replicas") },
            "`quorate fs health` shows the repair",
        ),
        (count, _) => found.add(
            Name::DataUnavailable,
            format!("{count} {} cannot be read", if count == 1 { "chunk" } else { "chunks" }),
            match &files.restored_from {
                Some(backup) => format!("finish the restore with `quorate restore --backup {backup} --finish`, or start their chunkservers"),
                None => "start their chunkservers; `quorate fs fsck` lists the files".into(),
            },
        ),
    }
    examine_space(files, found);
    // An under-replicated chunk may have only one replica left, so no further failure counts as safe.
    let is_whole = files.missing + files.under_replicated == 0;
    if let Some(spare) = files.spare_chunkservers
        && files.chunks > 0
    {
        found.limit(if is_whole { spare.into() } else { 0 }, "the files");
    }
}

fn examine_disks(node: &NodeStatus, found: &mut Findings) {
    let files = &node.services.files;
    let problems = match files.disk_problems.join("; ") {
        none if none.is_empty() => "its log says which".into(),
        problems => problems,
    };
    let mut add = |name, state: &str, next| found.add(name, format!("{} {state}", node.id), next);
    if files.state == FilesState::Failed {
        add(Name::ComponentDown, "has stopped serving files", "its log says why");
    }
    if files.failed_disks > 0 {
        let state = format!("has a failed disk for chunks: {problems}");
        add(Name::DiskFailed, &state, "mount or replace that disk");
    } else if !files.disk_problems.is_empty() {
        let state = format!("avoids a disk for chunks: {problems}");
        add(Name::DiskHangs, &state, "read that host's kernel log, and check the disk's load");
    }
    let share = files.used_bytes as f64 / (files.used_bytes + files.free_bytes) as f64;
    if files.full_disks > 0 {
        add(Name::DiskFull, "has a full disk for chunks", MAKE_ROOM);
    } else if share >= NEARLY_FULL {
        let (percent, left) = (100.0 * share, bytes(files.free_bytes));
        let state = format!("has filled {percent:.0}% of its room for chunks, and has {left} left");
        add(Name::NearlyFull, &state, MAKE_ROOM);
    }
}

fn examine_space(files: &FilesStatus, found: &mut Findings) {
    let space = &files.space;
    if space.coding_lacks_room {
        let cause =
            "the hosts need a narrower layout of stripes, and the disks are too full for it";
        found.add(Name::NearlyFull, cause, "add a host, or delete files");
    }
    for bucket in &files.full_buckets {
        let cause = format!("the bucket {bucket} has reached 80% of its quota");
        found.add(Name::NearlyFull, cause, "delete objects, or raise it with `quorate fs quota`");
    }
    if !space.overdue_chunks.is_empty() {
        let chunks = Vec::from_iter(space.overdue_chunks.iter().map(u64::to_string)).join(", ");
        let cause = format!("deleted bytes are past `erase_within_ms` in these chunks: {chunks}");
        found.add(
            Name::ErasureOverdue,
            cause,
            "`quorate fs health` shows what lacks room or replicas",
        );
    }
    if !space.absent_nodes.is_empty() {
        let cause = format!(
            "deleted bytes may be past `erase_within_ms` on {}",
            names(&space.absent_nodes)
        );
        found.add(
            Name::ErasureOverdue,
            cause,
            "start those hosts, or remove them and wipe their disks",
        );
    }
}

fn examine_objects(node: &NodeStatus, found: &mut Findings) {
    let files = &node.services.files;
    if files.expiry_fails {
        found.add(
            Name::LifecycleFailing,
            format!("{} cannot apply some lifecycle rules of S3", node.id),
            "its log names the buckets and the causes",
        );
    }
    if let Some(cause) = &files.malformed_value {
        found.add(
            Name::DataUnavailable,
            format!("{} has refused a request for files. {cause}", node.id),
            "run the release that wrote the value, and report this as a bug",
        );
    }
}

/// Checks a node's scrub. Older builds report none.
fn examine_scrub(node: &NodeStatus, found: &mut Findings) {
    let FilesStatus { scrub, replicas, .. } = &node.services.files;
    let period_s = scrub.period_seconds;
    let is_late = scrub.pass_seconds > period_s || scrub.age_seconds > 2 * period_s;
    if *replicas > 0 && period_s > 0 && is_late {
        let before =
            format!("the chunks have not been verified within {} on ", duration(period_s * 1_000));
        let next = "unset `scrub_bytes_per_second` and `scrub_pause_ms`, or look for a slow disk";
        found.add_on(Name::ScrubLate, node.id, [&before, ""], next);
    }
}
