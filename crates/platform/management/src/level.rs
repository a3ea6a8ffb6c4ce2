//! Learns the cluster's level. A node stores it, and never goes back.
//!
//! The controller raises the level by a record. Records need level 4, so a node takes the levels up
//! to that one as soon as it has seen them on all members. It also takes the level of any member.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_contracts::Feature;
use quorate_controller::levels::Level;
use quorate_runtime::cluster::level::{ClusterLevel, FIRST};
use quorate_runtime::disk::{DataDir, write_atomically};
use quorate_runtime::groups::Incoming;
use quorate_runtime::status::BUILD_LEVEL;
use quorate_runtime::threads::tasks::{keep_running, spawn_blocking};
use serde_json::Value;
use tokio::sync::watch;

use crate::calls::{ClusterStatus, MemberClient};

const FILE: &str = "level";
/// The file in a member's data directory that holds the level. Older builds ignore it.
pub const HOLD_FILE: &str = "hold-level";

/// The first and the longest delay between two rounds of questions.
const ASK_AFTER: Duration = Duration::from_millis(20);
const ASK_AFTER_MAX: Duration = Duration::from_secs(1);

/// Reads the stored level, and fails unless this build knows it. `quorate format` and the first
/// releases store none.
pub(crate) fn stored(data_dir: &Path) -> io::Result<u32> {
    let file = data_dir.join(FILE);
    let bytes = match std::fs::read(&file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(FIRST),
        read => read?,
    };
    let file = file.display();
    let Ok(stored @ FIRST..) = String::from_utf8_lossy(&bytes).trim().parse::<u32>() else {
        return Err(io::Error::other(format!(
            "{file} is damaged, so the formats in use are unknown; copy it from another node, or \
             delete it if no newer build has run here"
        )));
    };
    if stored > BUILD_LEVEL {
        return Err(io::Error::other(format!(
            "{file}: the cluster uses formats of level {stored}, and this build knows only \
                 level {BUILD_LEVEL}; run a newer build"
        )));
    }
    Ok(stored)
}

/// Starts at the stored level, and asks the members until all have this build's level.
pub(crate) fn start(data_dir: &DataDir, client: MemberClient) -> io::Result<ClusterLevel> {
    let file = data_dir.path().join(FILE);
    let (sender, receiver) = watch::channel(stored(data_dir.path())?);
    keep_running("cluster level", move || raise(sender.clone(), client.clone(), file.clone()));
    Ok(ClusterLevel::new(receiver))
}

/// Gives a new cluster this build's level.
pub fn bootstrap(data_dir: &Path) -> io::Result<()> {
    write_atomically(&data_dir.join(FILE), format!("{BUILD_LEVEL}\n").as_bytes())
}

async fn raise(level: watch::Sender<u32>, client: MemberClient, file: PathBuf) {
    let mut delay = ASK_AFTER;
    let mut records = client.members.watch_records();
    client.inbox.push(Incoming::Level(*level.borrow()));
    while *level.borrow() < BUILD_LEVEL {
        let recorded = Level::stored(&records.borrow_and_update());
        let mut found = recorded.map_or(FIRST, |it| it.level.min(BUILD_LEVEL));
        if found <= *level.borrow() {
            found = common_level(&client.cluster().await);
        }
        if found > *level.borrow() {
            let file = file.clone();
            let text = format!("{found}\n");
            let write = move || write_atomically(&file, text.as_bytes());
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

fn common_level(cluster: &ClusterStatus) -> u32 {
    let levels = |key| {
        let level = move |node: &Value| node[key].as_u64().map_or(FIRST, |it| it as u32);
        cluster.nodes.iter().map(level)
    };
    let of_all = levels("build_level").min().filter(|_| cluster.unreachable.is_empty());
    let of_all = of_all.map(|level| level.min(Feature::UsersAndObjects.level()));
    levels("cluster_level").chain(of_all).fold(FIRST, u32::max).min(BUILD_LEVEL)
}

#[cfg(test)]
mod tests {
    use quorate_contracts::NodeId;
    use serde_json::json;

    use super::*;

    #[test]
    fn the_level_rises_once_all_members_have_it_or_one_has_seen_that() {
        let old = json!({});
        let new = json!({ "build_level": 2, "cluster_level": 1 });
        let witness = json!({ "build_level": 2, "cluster_level": 2 });
        let newest = json!({ "build_level": BUILD_LEVEL, "cluster_level": 1 });
        for (nodes, unreachable, expected) in [
            (vec![&newest, &newest], vec![], Feature::UsersAndObjects.level()),
            (vec![&new, &new, &old], vec![], 1),
            (vec![&new, &new], vec![NodeId(3)], 1),
            (vec![&new, &new, &new], vec![], 2),
            (vec![&new, &witness], vec![NodeId(3)], 2),
        ] {
            let nodes = nodes.into_iter().cloned().collect();
            let cluster = ClusterStatus { nodes, unreachable, ..ClusterStatus::default() };
            assert_eq!(common_level(&cluster), expected, "{cluster:?}");
        }
    }

    #[test]
    fn only_a_missing_file_stands_for_the_first_level() {
        let scratch = tempfile::tempdir().unwrap();
        let directory = scratch.path();
        assert_eq!(stored(directory).unwrap(), FIRST);
        for (text, expected) in
            [("4\n", Some(4)), ("999\n", None), ("9x9\n", None), ("0\n", None), ("", None)]
        {
            std::fs::write(directory.join(FILE), text).unwrap();
            assert_eq!(stored(directory).ok(), expected, "{text:?}");
        }
    }
}
