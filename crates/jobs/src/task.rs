//! The contract between a node and a task process.
//!
//! The node starts `quorate mr-task` in an empty folder and sends a [`TaskOrder`]. The process prints one [`Report`] per
//! line on stdout, as JSON, and exits after `Done`, `Failed` or `BadSegment`. Its stderr is the attempt's log. The node
//! kills the process group when the attempt ends.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::AttemptId;
use crate::api::{Counters, TaskFailure};

/// The coordinator's description of an attempt's work.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Assignment {
    /// The attempt.
    pub id: AttemptId,
    /// The job's user.
    pub user: String,
    /// The job's definition.
    pub definition: String,
    /// When the job was submitted, in milliseconds since 1970.
    pub submitted_ms: i64,
    /// The job's number of maps.
    pub maps: u32,
    /// The job's number of reduces.
    pub reduces: u32,
    /// For a map, its split.
    pub input: String,
    /// For a commit, the winning attempt of each reduce, or of each map if there are no reduces.
    pub winners: Vec<AttemptId>,
    /// The records to skip, in ascending order.
    pub skip: Vec<u64>,
    /// Whether the process must find out which record it fails on, even if that is slow.
    pub tracks_records: bool,
    /// The attempt fails if it reports nothing for this long. 0 means no limit.
    pub timeout_ms: u64,
}

/// Everything that a task process needs.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TaskOrder {
    /// The work.
    pub assignment: Assignment,
    /// The URL of the file system's WebHDFS port.
    pub file_system: String,
    /// The delegation token for that port. It authenticates the process as the job's user until the
    /// attempt ends.
    pub token: String,
    /// The working folder, which is deleted when the attempt ends.
    pub folder: PathBuf,
    /// A folder that the job's attempts on this node share, as a cache for side files.
    pub shared: PathBuf,
    /// The file to which a map writes its partitions, one after the other.
    pub map_output: PathBuf,
    /// For a reduce, its non-empty partitions of map output, in the order of the maps.
    pub segments: Vec<Segment>,
    /// The memory limit for the process and its children together.
    pub memory_bytes: u64,
}

/// One partition of one map's output, on the local disk. Several segments can share a file.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Segment {
    /// The attempt that wrote the segment.
    pub map: AttemptId,
    /// The file.
    pub path: PathBuf,
    /// The segment's offset in the file.
    pub offset: u64,
    /// The segment's size in bytes.
    pub length: u64,
}

/// A line from a task process.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Report {
    /// The fraction of the work that is done, from 0 to 1. Sent a few times a second, but only
    /// while the task is active, because every report resets the timeout.
    Progress(f64),
    /// The record that is processed next. It is blamed if the process dies without another report.
    Record(u64),
    /// The attempt has finished.
    Done {
        /// The attempt's counters.
        counters: Counters,
        /// For a map of a job with reduces, the size of each partition in `map_output`.
        partitions: Vec<u64>,
        /// For a cleanup, whether it found that a commit attempt had published the output after all.
        is_published: bool,
    },
    /// The attempt has failed.
    Failed(TaskFailure),
    /// This map's segment is damaged, so the map must run again.
    BadSegment(AttemptId),
}
