//! The format levels, and what each one turns on. A level's number is stored and sent, so it never changes.

/// The lowest level at which this build runs, which is that of version 0.2.0. It reads the stored data
/// of all levels.
pub const LOWEST_LEVEL: u32 = 14;

/// What a cluster may do once all its members have a level.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Feature {
    /// Heads of chains execute first, leaders enforce budgets, and replicas compare their digests.
    BoundedWork = 2,
    /// The system group holds the placement table, and workers can join.
    Workers = 3,
    /// The system group holds users, tokens and settings, files can be S3 objects, and Redis has the
    /// commands of version 7.4.
    UsersAndObjects = 4,
    /// Nodes agree on the time, etcd's writes are resubmitted after a failover, a bucket's ACL does not
    /// open its objects, and logs and chunk disks record enough to notice a loss.
    Safeguards = 5,
    /// The controller restarts nodes, and etcd and ZooKeeper accept a user's token.
    Controller = 6,
    /// Replicas report that they have failed or stalled, and an entry of a Raft group can be skipped.
    Containment = 7,
    /// Services borrow the memory that others do not use.
    MemoryPool = 8,
    /// The leader merges the extents of appended files, and chunk directories have subdirectories.
    ChunkLayout = 9,
    /// The namespace is saved in checkpoints, and may grow beyond the memory.
    Checkpoints = 10,
    /// A service can have named instances. Their chains are created and deleted at run time.
    Instances = 11,
    /// Buckets can have versions, locks and policies, and users narrow grants and several access keys.
    Versions = 12,
    /// Voters take scheduled backups, and backups can keep the authority.
    ScheduledBackups = 13,
    /// The formats of the fifth release, which docs/internals/storage.md lists.
    FifthRelease = 14,
    /// The formats of version 0.3.0, which docs/internals/storage.md lists.
    SixthRelease = 15,
}

impl Feature {
    /// The first level that has this feature.
    pub const fn level(self) -> u32 {
        self as u32
    }

    /// Whether a cluster or a build of that level has this feature.
    pub const fn is_on(self, level: u32) -> bool {
        level >= self.level()
    }
}
