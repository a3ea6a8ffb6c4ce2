//! The file system section of `quorate status`. It is omitted until a client has used the file
//! system.

use quorate_cli::terminal::{bytes, counted, duration, printable};
use quorate_server::health::{Cluster, newest_files};
use quorate_server::{FilesStatus, NodeStatus};

pub(super) fn summary(cluster: &Cluster<'_>) -> Option<String> {
    let FilesStatus { files, bytes: size, chunks, live_chunkservers, chunkservers, space, .. } =
        newest_files(cluster)?;
    let (size, files, chunks) = (bytes(*size), counted(*files, "file"), counted(*chunks, "chunk"));
    let mut text = format!(
        "Files: {files}, {size} in {chunks}, {live_chunkservers} of {chunkservers} chunkservers live"
    );
    text.extend(space.describe().iter().map(|line| format!("\n{}", printable(line))));
    text.extend(scrub(cluster.answers()).map(|scrub| format!("\n{scrub}")));
    Some(text)
}

/// Describes the scrub of the node whose last whole pass is the oldest.
fn scrub<'a>(nodes: impl Iterator<Item = &'a NodeStatus>) -> Option<String> {
    let scrubs = |files: &FilesStatus| files.replicas > 0 && files.scrub.period_seconds > 0;
    let nodes = nodes.filter(|node| scrubs(&node.services.files));
    let node = nodes.max_by_key(|node| node.services.files.scrub.age_seconds)?;
    let id = node.id;
    let scrub = node.services.files.scrub;
    let age = duration(scrub.age_seconds.saturating_mul(1_000));
    let mut text = match scrub.passes {
        0 => format!("Scrub: {id} has no whole pass after {age}"),
        _ => format!("Scrub: the oldest whole pass ended {age} ago, on {id}"),
    };
    if scrub.left_bytes > 0 {
        let done = bytes(scrub.done_bytes);
        let all = bytes(scrub.done_bytes + scrub.left_bytes);
        let late = if scrub.pass_seconds > scrub.period_seconds { ", and is late" } else { "" };
        text += &format!("; its running pass has verified {done} of {all}{late}");
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use quorate_contracts::NodeId;
    use serde_json::{Value, json};

    use super::*;

    fn node(id: u64, files: Value) -> NodeStatus {
        let mut node = NodeStatus { id: NodeId(id), ..NodeStatus::default() };
        node.services.files = serde_json::from_value(files).unwrap();
        node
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
