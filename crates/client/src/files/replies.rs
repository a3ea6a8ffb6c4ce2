//! Replies that describe files and the cluster. Times are milliseconds since the Unix epoch.

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};

/// The attributes of a file or directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, rename_all(deserialize = "camelCase"))]
#[non_exhaustive]
pub struct Status {
    /// The absolute path.
    #[serde(alias = "pathSuffix")]
    pub path: String,
    /// Whether this is a directory.
    #[serde(alias = "type", deserialize_with = "is_directory")]
    pub is_directory: bool,
    /// The size in bytes, or 0 for a directory.
    pub length: u64,
    /// The inode number. It stays the same when the file is renamed, but changes when the file is
    /// overwritten.
    #[serde(alias = "fileId")]
    pub id: u64,
    /// The time of the last change.
    #[serde(alias = "modificationTime")]
    pub modified_ms: u64,
    /// The access time.
    #[serde(alias = "accessTime")]
    pub accessed_ms: u64,
    /// The owner's name.
    pub owner: String,
    /// The group's name.
    pub group: String,
    /// The mode bits, such as `0o644`.
    #[serde(deserialize_with = "octal")]
    pub permission: u16,
    /// The target number of replicas.
    pub replication: u16,
    /// The maximum chunk size, in bytes.
    pub block_size: u64,
    /// Whether [`Files::acl`](super::Files::acl) has entries.
    #[serde(alias = "aclBit")]
    pub has_acl: bool,
}

impl Status {
    /// The last component of the path.
    pub fn name(&self) -> &str {
        self.path.rsplit('/').next().unwrap_or_default()
    }
}

/// A range of a file, and the nodes that store it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, rename_all(deserialize = "camelCase"))]
#[non_exhaustive]
pub struct Block {
    /// The position in the file.
    pub offset: u64,
    /// The size in bytes.
    pub length: u64,
    /// The hosts that store the replicas.
    pub hosts: Vec<String>,
    /// The member ids of the nodes that store the replicas.
    pub nodes: Vec<u64>,
    /// The handle of the chunk that holds the range.
    pub chunk: u64,
}

/// The result of verifying a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum ReplicaState {
    /// Every byte matches its checksum.
    Intact,
    /// The replica is damaged or lost, and has been reported for repair.
    Damaged,
    /// The node is not meant to have a replica, for example because it has just been moved.
    Absent,
    /// The node did not deliver the replica in time.
    Unreachable,
}

/// The usage totals and quotas of a directory tree.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, rename_all(deserialize = "camelCase"))]
#[non_exhaustive]
pub struct Summary {
    /// The number of files.
    #[serde(alias = "fileCount")]
    pub files: u64,
    /// The number of directories, including the root of the tree.
    #[serde(alias = "directoryCount")]
    pub directories: u64,
    /// The sum of the files' sizes.
    pub length: u64,
    /// The total size of all replicas, in bytes.
    pub space_consumed: u64,
    /// The limit on the combined number of files and directories.
    #[serde(alias = "quota", deserialize_with = "limit")]
    pub name_quota: Option<u64>,
    /// The limit on `space_consumed`.
    #[serde(deserialize_with = "limit")]
    pub space_quota: Option<u64>,
}

/// An entry in the trash.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, rename_all(deserialize = "camelCase"))]
#[non_exhaustive]
pub struct Deleted {
    /// An id that distinguishes entries deleted from the same path.
    pub id: u64,
    /// The path at the time of deletion.
    pub path: String,
    /// Whether this is a directory.
    #[serde(alias = "type", deserialize_with = "is_directory")]
    pub is_directory: bool,
    /// The size in bytes.
    pub length: u64,
    /// The time of deletion.
    #[serde(alias = "deletionTime")]
    pub deleted_ms: u64,
    /// The time when the space will be reclaimed.
    #[serde(alias = "expiryTime")]
    pub expires_ms: u64,
}

/// The state of replication and repair.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, rename_all(deserialize = "camelCase"))]
#[non_exhaustive]
pub struct Health {
    /// The member id of the master that is currently the leader.
    pub leader: Option<u64>,
    /// Whether a chunkserver has yet to report its chunks, so that the counts are incomplete.
    pub loading: bool,
    /// The number of files.
    pub files: u64,
    /// The number of directories.
    pub directories: u64,
    /// The number of chunks.
    pub chunks: u64,
    /// The number of under-replicated chunks.
    pub under_replicated: u64,
    /// The number of chunks without a reachable replica.
    pub missing: u64,
    /// The number of bytes that must still be copied to complete the repair.
    pub repair_bytes_left: u64,
    /// The recent repair throughput.
    pub repair_bytes_per_second: u64,
    /// The estimated time until repair ends.
    pub repair_seconds_left: Option<u64>,
    /// The statistics on space, coding, rebalancing and erasure, as in a node's `/status`.
    pub space: serde_json::Value,
    /// The same statistics as lines of text.
    #[serde(skip_serializing)]
    pub space_notes: Vec<String>,
    /// All known chunkservers.
    pub servers: Vec<Chunkserver>,
}

/// The state of a chunkserver, as reported by the leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, rename_all(deserialize = "camelCase"))]
#[non_exhaustive]
pub struct Chunkserver {
    /// The member id.
    pub node: u64,
    /// The name of the server's rack.
    pub rack: String,
    /// `live`, `stale`, `dead`, `draining` or `drained`.
    pub state: String,
    /// The number of replicas that the server holds.
    pub chunks: u64,
    /// The total size of the server's replicas, in bytes.
    pub used: u64,
    /// The space that chunks may still take on the server's disks, in bytes.
    pub free: u64,
    /// The number of disks that are out of service.
    pub failed_disks: u64,
}

/// The result of a replication check on a directory tree.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, rename_all(deserialize = "camelCase"))]
#[non_exhaustive]
pub struct Fsck {
    /// The number of files.
    pub files: u64,
    /// The total size of the files.
    pub bytes: u64,
    /// The number of chunks.
    pub chunks: u64,
    /// The number of under-replicated chunks.
    pub under_replicated: u64,
    /// The number of chunks without a reachable replica.
    pub missing: u64,
    /// The chunks that have too few replicas. At most 1,000 are listed.
    pub problems: Vec<Problem>,
}

/// A chunk that has too few replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, rename_all(deserialize = "camelCase"))]
#[non_exhaustive]
pub struct Problem {
    /// The path of a file that uses this chunk.
    pub path: String,
    /// The chunk handle.
    pub chunk: u64,
    /// The number of reachable replicas.
    pub replicas: u64,
    /// The target number of replicas.
    pub wanted: u64,
    /// The layout, if the chunk is a stripe. Its fragments then count as replicas.
    pub layout: Option<String>,
}

fn is_directory<'de, D: Deserializer<'de>>(from: D) -> Result<bool, D::Error> {
    Ok(String::deserialize(from)? == "DIRECTORY")
}

fn octal<'de, D: Deserializer<'de>>(from: D) -> Result<u16, D::Error> {
    u16::from_str_radix(&String::deserialize(from)?, 8).map_err(D::Error::custom)
}

/// Deserializes a quota. WebHDFS represents an unlimited quota as -1.
fn limit<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    Ok(u64::try_from(i64::deserialize(from)?).ok())
}
