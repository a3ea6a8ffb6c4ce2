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
    /// The inode number. It survives a rename, and changes when the file is overwritten.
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
    /// The hosts of the replicas.
    pub hosts: Vec<String>,
    /// The member ids of the replicas.
    pub nodes: Vec<u64>,
}

/// The totals and quotas of a tree.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, rename_all(deserialize = "camelCase"))]
#[non_exhaustive]
pub struct Summary {
    /// The number of files.
    #[serde(alias = "fileCount")]
    pub files: u64,
    /// The number of directories, including the top one.
    #[serde(alias = "directoryCount")]
    pub directories: u64,
    /// The sum of the files' sizes.
    pub length: u64,
    /// The bytes in all replicas.
    pub space_consumed: u64,
    /// The limit on files plus directories.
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
    /// Distinguishes entries that had the same path.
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
    /// The member id of the leading master.
    pub leader: Option<u64>,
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
    /// The bytes that repair has yet to copy.
    pub repair_bytes_left: u64,
    /// The recent repair throughput.
    pub repair_bytes_per_second: u64,
    /// The estimated time until repair ends.
    pub repair_seconds_left: Option<u64>,
    /// All known chunkservers.
    pub servers: Vec<Chunkserver>,
}

/// A chunkserver as the leading master sees it.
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
    /// The free space on the server's disks, in bytes.
    pub free: u64,
    /// The number of disks that are out of service.
    pub failed_disks: u64,
}

/// The result of checking the replicas of a tree.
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
    /// The first 1,000 chunks that lack replicas.
    pub problems: Vec<Problem>,
}

/// A chunk that lacks replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, rename_all(deserialize = "camelCase"))]
#[non_exhaustive]
pub struct Problem {
    /// A file with data in the chunk.
    pub path: String,
    /// The chunk handle.
    pub chunk: u64,
    /// The number of reachable replicas.
    pub replicas: u64,
    /// The target number of replicas.
    pub wanted: u64,
}

fn is_directory<'de, D: Deserializer<'de>>(from: D) -> Result<bool, D::Error> {
    Ok(String::deserialize(from)? == "DIRECTORY")
}

fn octal<'de, D: Deserializer<'de>>(from: D) -> Result<u16, D::Error> {
    u16::from_str_radix(&String::deserialize(from)?, 8).map_err(D::Error::custom)
}

/// WebHDFS writes -1 for no limit.
fn limit<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    Ok(u64::try_from(i64::deserialize(from)?).ok())
}
