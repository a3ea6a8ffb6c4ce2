//! The newest kind of messages and log entries that every member understands. During a rolling
//! upgrade, a node behaves as the oldest build in the cluster.
//!
//! Each node reports its build's level in its status. A node that has seen that level on all
//! members, or has met a member that has, stores the fact and never goes back.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use serde_json::Value;
use tokio::sync::watch;

use crate::calls::{ClusterStatus, MemberClient};
use crate::disk::{DataDir, write_atomically};
use crate::groups::{Inbox, Incoming};
use crate::status::BUILD_LEVEL;

/// The level of a build that reports none.
const FIRST: u32 = 1;
/// Heads of chains execute first, leaders enforce budgets, and replicas compare their digests.
pub const BOUNDED_WORK: u32 = 2;
/// The system group holds the placement table, and workers can join.
pub const WORKERS: u32 = 3;
/// The system group holds users, tokens and settings, files can be S3 objects, and Redis has the
/// commands of version 7.4.
pub const USERS_AND_OBJECTS: u32 = 4;
/// Nodes agree on the time, etcd's writes are resubmitted after a failover, a bucket's ACL does not
/// open its objects, and logs and chunk disks record enough to notice a loss.
pub const SAFEGUARDS: u32 = 5;

/// The first and the longest delay between two rounds of questions.
const ASK_AFTER: Duration = Duration::from_millis(20);
const ASK_AFTER_MAX: Duration = Duration::from_secs(1);

/// The cluster's level, as far as this node knows it.
#[derive(Clone, Debug)]
pub struct ClusterLevel(watch::Receiver<u32>);

impl ClusterLevel {
    /// Reads the stored level, and asks the members until all have this build's level.
    pub(crate) fn start(data_dir: &DataDir, client: MemberClient) -> io::Result<Self> {
        let file = data_dir.path().join("level");
        let stored = match std::fs::read_to_string(&file) {
            Ok(text) => text.trim().parse().unwrap_or(FIRST),
            Err(error) if error.kind() == io::ErrorKind::NotFound => FIRST,
            Err(error) => return Err(error),
        };
        if stored > BUILD_LEVEL {
            let file = file.display();
            return Err(io::Error::other(format!(
                "{file}: the cluster uses formats of level {stored}, and this build knows only \
                 level {BUILD_LEVEL}; run a newer build"
            )));
        }
        let (sender, receiver) = watch::channel(stored);
        tokio::task::spawn_local(raise(sender, client, file));
        Ok(Self(receiver))
    }

    /// Gives a new cluster this build's level.
    pub(crate) fn found(data_dir: &std::path::Path) -> io::Result<()> {
        write_atomically(&data_dir.join("level"), format!("{BUILD_LEVEL}\n").as_bytes())
    }

    /// The level.
    pub fn get(&self) -> u32 {
        *self.0.borrow()
    }

    /// Waits until the cluster has a level.
    pub async fn reached(&self, level: u32) {
        if self.0.clone().wait_for(|it| *it >= level).await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

async fn raise(level: watch::Sender<u32>, client: MemberClient, file: PathBuf) {
    let mut delay = ASK_AFTER;
    announce(*level.borrow(), &client.inbox);
    while *level.borrow() < BUILD_LEVEL {
        let found = common_level(&client.cluster().await);
        if found > *level.borrow() {
            let (file, text) = (file.clone(), format!("{found}\n"));
            let write = move || write_atomically(&file, text.as_bytes());
            if let Ok(Err(error)) = tokio::task::spawn_blocking(write).await {
                tracing::warn!(%error, "cannot store the cluster's level; it is asked for again at the next start");
            }
            announce(found, &client.inbox);
            level.send_replace(found);
        }
        tokio::time::sleep(delay).await;
        delay = (delay * 5 / 4).min(ASK_AFTER_MAX);
    }
}

/// Tells the control thread the level, and what it allows.
fn announce(level: u32, inbox: &Inbox) {
    inbox.push(Incoming::Level(level));
    if level >= SAFEGUARDS {
        inbox.push(Incoming::MarkEveryBatch);
    }
}

fn common_level(cluster: &ClusterStatus) -> u32 {
    let levels = |key| {
        let level = move |node: &Value| node[key].as_u64().map_or(FIRST, |it| it as u32);
        cluster.nodes.iter().map(level)
    };
    let of_all = levels("build_level").min().filter(|_| cluster.unreachable.is_empty());
    levels("cluster_level").chain(of_all).fold(FIRST, u32::max).min(BUILD_LEVEL)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_level_rises_once_all_members_have_it_or_one_has_seen_that() {
        let (old, new) = (json!({}), json!({ "build_level": 2, "cluster_level": 1 }));
        let witness = json!({ "build_level": 2, "cluster_level": 2 });
        for (nodes, unreachable, expected) in [
            (vec![&new, &new, &old], vec![], 1),
            (vec![&new, &new], vec![3], 1),
            (vec![&new, &new, &new], vec![], 2),
            (vec![&new, &witness], vec![3], 2),
        ] {
            let nodes = nodes.into_iter().cloned().collect();
            let cluster = ClusterStatus { nodes, unreachable, ..ClusterStatus::default() };
            assert_eq!(common_level(&cluster), expected, "{cluster:?}");
        }
    }
}
