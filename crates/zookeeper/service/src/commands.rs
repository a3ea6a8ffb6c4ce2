//! The AdminServer's index page and `last_snapshot` command. `quorate_zookeeper` answers most other commands.
//!
//! The `snapshot` command is implemented in `admin`. `restore` is not supported, because it would
//! replace the state while clients are connected. Use `quorate restore` instead, which creates a
//! new cluster.

use std::path::Path;
use std::time::UNIX_EPOCH;

use quorate_contracts::GroupId;
use quorate_runtime::status::NodeStatus;
use quorate_zookeeper::server::admin_commands;
use serde_json::{Value, json};

use crate::Status;

/// The name and alias of the command that describes the newest snapshot. The node answers it itself.
pub(super) const LAST_SNAPSHOT: [&str; 2] = ["last_snapshot", "lsnp"];

/// A page that links to all commands.
pub(super) fn index() -> axum::response::Html<String> {
    let mut names: Vec<&str> = admin_commands().chain([LAST_SNAPSHOT[0]]).collect();
    names.sort_unstable();
    let link = |name: &&str| format!("<a href=\"/commands/{name}\">{name}</a>\n<br/>\n");
    axum::response::Html(names.iter().map(link).collect())
}

/// Returns the last zxid in the newest snapshot, and the time at which that snapshot was completed,
/// in Unix seconds. Both are -1 if there is no snapshot.
pub(super) fn last_snapshot(status: &NodeStatus, log: &Path) -> Value {
    let zxid = status
        .services
        .get::<Status>()
        .snapshot_zxid
        .as_deref()
        .and_then(|zxid| zxid.strip_prefix("0x"));
    let finished = zxid.and_then(|_| finished_at(status, log));
    json!({
        "command": LAST_SNAPSHOT[0],
        "error": null,
        "zxid": zxid.unwrap_or("ffffffffffffffff"),
        "timestamp": finished.map_or(-1, |seconds| seconds as i64),
    })
}

/// The modification time of the newest snapshot file.
fn finished_at(status: &NodeStatus, log: &Path) -> Option<u64> {
    let group = status.groups.iter().find(|group| group.id == GroupId::COORDINATION)?;
    let name = format!("snapshot-{}-{}-", group.id.0, group.snapshot?);
    let files = std::fs::read_dir(log).ok()?.flatten();
    let file = files.into_iter().find(|file| {
        let file = file.file_name();
        let file = file.to_string_lossy();
        file.starts_with(&name) && file.ends_with(".snap")
    })?;
    let written = file.metadata().ok()?.modified().ok()?;
    written.duration_since(UNIX_EPOCH).ok().map(|since| since.as_secs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_snapshot_reports_the_zxid_or_minus_one_without_a_snapshot() {
        let mut status = <NodeStatus>::default();
        status.services.set(Status::default());
        let output = last_snapshot(&status, Path::new("/nonexistent"));
        assert_eq!(
            (&output["zxid"], &output["timestamp"]),
            (&json!("ffffffffffffffff"), &json!(-1))
        );
        status.services.set(Status { snapshot_zxid: Some("0x1a".into()), ..Status::default() });
        assert_eq!(last_snapshot(&status, Path::new("/nonexistent"))["zxid"], json!("1a"));
    }
}
