//! The file system section of `quorate status`. It is omitted until a client has used the file
//! system.

use quorate_cli::terminal::{bytes, duration};
use quorate_server::{FilesState, FilesStatus, NodeStatus};

use crate::Row;

fn members(rows: &[Row]) -> impl Iterator<Item = &NodeStatus> {
    rows.iter().filter(|row| !row.removed).filter_map(|row| row.status.as_ref())
}

/// Returns the file system status reported by the leader. If there is no leader, uses the most
/// up-to-date master instead.
fn newest(rows: &[Row]) -> Option<&FilesStatus> {
    let masters = members(rows).filter_map(|node| {
        let group = node.groups.iter().find(|group| group.name == "files")?;
        Some(((group.term, group.role == "leader", group.applied), &node.services.files))
    });
    masters.max_by_key(|(rank, _)| *rank).map(|(_, files)| files)
}

pub(super) fn summary(rows: &[Row]) -> Option<String> {
    let FilesStatus { files, bytes: size, chunks, live_chunkservers, chunkservers, .. } =
        newest(rows)?;
    let size = bytes(*size);
    let mut text = format!(
        "Files: {files} files, {size} in {chunks} chunks, {live_chunkservers} of {chunkservers} chunkservers live"
    );
    text.extend(scrub(members(rows)).map(|scrub| format!("\n{scrub}")));
    Some(text)
}

/// Describes the scrub of the node whose last whole pass is the oldest. Older builds report none.
fn scrub<'a>(nodes: impl Iterator<Item = &'a NodeStatus>) -> Option<String> {
    let scrubs = |files: &FilesStatus| files.replicas > 0 && files.scrub.period_seconds > 0;
    let nodes = nodes.filter(|node| scrubs(&node.services.files));
    let node = nodes.max_by_key(|node| node.services.files.scrub.age_seconds)?;
    let (id, scrub) = (node.id, node.services.files.scrub);
    let age = duration(scrub.age_seconds.saturating_mul(1_000));
    let mut text = match scrub.passes {
        0 => format!("Scrub: n{id} has no whole pass after {age}"),
        _ => format!("Scrub: the oldest whole pass ended {age} ago, on n{id}"),
    };
    if scrub.left_bytes > 0 {
        let (done, all) = (bytes(scrub.done_bytes), bytes(scrub.done_bytes + scrub.left_bytes));
        let late = if scrub.pass_seconds > scrub.period_seconds { ", and is late" } else { "" };
        text += &format!("; its running pass has verified {done} of {all}{late}");
    }
    Some(text)
}

pub(super) fn remarks(rows: &[Row]) -> impl Iterator<Item = String> {
    let chunks = newest(rows).and_then(|files| match (files.missing, files.under_replicated) {
        (0, 0) => None,
        (0, count) => Some(format!("{count} chunks lack replicas: `quorate fs health` shows the repair")),
        (count, _) => Some(match &files.restored_from {
            Some(backup) => format!("{count} chunks cannot be read: finish the restore with `quorate restore --backup {backup} --finish`, or start their chunkservers"),
            None => format!("{count} chunks cannot be read: start their chunkservers. `quorate fs fsck` lists the files"),
        }),
    });
    chunks.into_iter().chain(members(rows).filter_map(trouble))
}

fn trouble(node: &NodeStatus) -> Option<String> {
    let (id, files) = (node.id, &node.services.files);
    let problems = files.disk_problems.join("; ");
    let trouble = match files {
        FilesStatus { state: FilesState::Failed, .. } => {
            "has stopped serving files: its log says why".into()
        }
        FilesStatus { failed_disks: 1.., .. } if problems.is_empty() => {
            "has a failed disk for chunks: its log says which".into()
        }
        FilesStatus { failed_disks: 1.., .. } => format!("has a failed disk for chunks: {problems}"),
        _ if !problems.is_empty() => format!("avoids a disk for chunks: {problems}"),
        FilesStatus { full_disks: 1.., .. } => {
            "has a full disk for chunks: add a disk, or delete files and run `quorate fs trash --empty`"
                .into()
        }
        _ => return None,
    };
    Some(format!("n{id} {trouble}"))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn node(id: u64, files: Value) -> NodeStatus {
        let mut node = NodeStatus { id, ..NodeStatus::default() };
        node.services.files = serde_json::from_value(files).unwrap();
        node
    }

    #[test]
    fn a_disk_that_has_failed_or_hangs_is_named() {
        for (files, expected) in [
            (json!({}), None),
            (
                json!({"failed_disks": 1}),
                Some("n2 has a failed disk for chunks: its log says which"),
            ),
            (
                json!({"failed_disks": 1, "disk_problems": ["/a has failed: empty"]}),
                Some("n2 has a failed disk for chunks: /a has failed: empty"),
            ),
            (
                json!({"hanging_disks": 1, "disk_problems": ["/a hangs"]}),
                Some("n2 avoids a disk for chunks: /a hangs"),
            ),
        ] {
            assert_eq!(trouble(&node(2, files)).as_deref(), expected);
        }
    }

    #[test]
    fn the_scrub_that_is_furthest_behind_is_shown() {
        let scrubbing = |id, age: u64| {
            let scrub = json!({
                "period_seconds": 60, "passes": 1, "age_seconds": age, "pass_seconds": age,
                "done_bytes": 100, "left_bytes": 300,
            });
            node(id, json!({"replicas": 1, "scrub": scrub}))
        };
        let older_build = node(3, json!({"replicas": 1}));
        assert_eq!(scrub([&older_build].into_iter()), None);
        let text = scrub([scrubbing(1, 90), scrubbing(2, 30), older_build].iter()).unwrap();
        assert!(text.contains("ago, on n1") && text.ends_with("and is late"), "{text}");
    }
}
