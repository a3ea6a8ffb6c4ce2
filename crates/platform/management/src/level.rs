//! Learns the cluster's level. A node stores it, and never goes back.
//!
//! The controller raises the level by a record. A node also takes the level of any member, because a
//! cluster that has never been upgraded may have no record.

use std::path::PathBuf;
use std::time::Duration;

use quorate_contracts::BUILD_LEVEL;
use quorate_controller::levels::Level;
use quorate_runtime::cluster::level::ClusterLevel;
use quorate_runtime::disk::{DataDir, DataDirError, StoredLevel};
use quorate_runtime::groups::Incoming;
use quorate_runtime::threads::tasks::{keep_running, spawn_blocking};
use tokio::sync::watch;

use crate::calls::{ClusterStatus, MemberClient};

/// The file in a member's data directory that holds the level.
pub const HOLD_FILE: &str = "hold-level";

/// The first and the longest delay between two rounds of questions.
const ASK_AFTER: Duration = Duration::from_millis(20);
const ASK_AFTER_MAX: Duration = Duration::from_secs(1);

/// Starts at the stored level, and asks the members until all have this build's level.
pub(crate) fn start(
    data_dir: &DataDir,
    client: MemberClient,
) -> Result<ClusterLevel, DataDirError> {
    let path = data_dir.path().to_owned();
    let StoredLevel { level, is_migrated } = StoredLevel::read(&path)?;
    let (sender, receiver) = watch::channel(level);
    keep_running("cluster level", move || {
        raise(sender.clone(), client.clone(), path.clone(), is_migrated)
    });
    Ok(ClusterLevel::new(receiver))
}

async fn raise(level: watch::Sender<u32>, client: MemberClient, path: PathBuf, is_migrated: bool) {
    let mut delay = ASK_AFTER;
    let mut records = client.members.watch_records();
    client.inbox.push(Incoming::Level(*level.borrow()));
    while *level.borrow() < BUILD_LEVEL {
        let recorded = Level::stored(&records.borrow_and_update());
        let mut found = recorded.map_or(0, |it| it.level.min(BUILD_LEVEL));
        if found <= *level.borrow() {
            found = highest_level(&client.cluster().await);
        }
        if found > *level.borrow() {
            let path = path.clone();
            let write = move || StoredLevel { level: found, is_migrated }.write(&path);
            if let Ok(Err(error)) = spawn_blocking(write).await {
                tracing::warn!(%error, "cannot store the cluster's level; it is asked for again at the next start");
            }
            client.inbox.push(Incoming::Level(found));
            level.send_replace(found);
        }
        _ = tokio::time::timeout(delay, records.changed()).await;
        delay = (delay * 5 / 4).min(ASK_AFTER_MAX);
    }
}

/// The highest level that a node has reached, as far as this build knows it.
fn highest_level(cluster: &ClusterStatus) -> u32 {
    let levels = cluster.nodes.iter().filter_map(|node| node["cluster_level"].as_u64());
    levels.max().map_or(0, |level| level.min(BUILD_LEVEL.into()) as u32)
}

#[cfg(test)]
mod tests {
    use quorate_contracts::LOWEST_LEVEL;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_node_takes_the_level_that_another_has_reached_and_not_that_of_its_build() {
        for (levels, expected) in [
            ([LOWEST_LEVEL, LOWEST_LEVEL], LOWEST_LEVEL),
            ([LOWEST_LEVEL, BUILD_LEVEL], BUILD_LEVEL),
            ([LOWEST_LEVEL, BUILD_LEVEL + 1], BUILD_LEVEL),
        ] {
            let node = |level| json!({ "build_level": BUILD_LEVEL, "cluster_level": level });
            let cluster = ClusterStatus { nodes: levels.map(node).into(), ..Default::default() };
            assert_eq!(highest_level(&cluster), expected, "{levels:?}");
        }
    }
}
