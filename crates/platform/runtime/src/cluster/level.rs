//! The newest kind of messages and log entries that every member understands. During a rolling
//! upgrade, a node behaves as the oldest build in the cluster.

use tokio::sync::watch;

/// The level of a build that reports none.
pub const FIRST: u32 = 1;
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
/// The controller restarts nodes, and etcd and ZooKeeper accept a user's token.
pub const CONTROLLER: u32 = 6;
/// Replicas report that they have failed or stalled, and an entry of a Raft group can be skipped.
pub const CONTAINMENT: u32 = 7;
/// Services borrow the memory that others do not use.
pub const MEMORY_POOL: u32 = 8;
/// The leader merges the extents of appended files, and chunk directories have subdirectories.
pub const CHUNK_LAYOUT: u32 = 9;
/// The namespace is saved in checkpoints, and may grow beyond the memory.
pub const CHECKPOINTS: u32 = 10;
/// A service can have named instances. Their chains are created and deleted at run time.
pub const INSTANCES: u32 = 11;
/// Buckets can have versions, locks and policies, and users narrow grants and several access keys.
pub const VERSIONS: u32 = 12;
/// Voters take scheduled backups, and backups can keep the authority.
pub const SCHEDULED_BACKUPS: u32 = 13;
/// The formats of the fifth release, which docs/internals/storage.md lists.
pub const FIFTH_RELEASE: u32 = 14;

/// The cluster's level, as far as this node knows it.
#[derive(Clone, Debug)]
pub struct ClusterLevel(watch::Receiver<u32>);

impl ClusterLevel {
    /// Follows the values of a channel, which must never fall.
    pub fn new(level: watch::Receiver<u32>) -> Self {
        Self(level)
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
