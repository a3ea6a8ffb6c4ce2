//! The contract between a node and a task process.
//!
//! The node starts `quorate mr-task` in an empty folder and sends a [`TaskOrder`]. The process prints one [`Report`] per
//! line on stdout, as JSON, and ends the attempt with `Done`, `Failed` or `BadSegment`. Its stderr is the attempt's log.
//! The node then closes stdin, which kills all the attempt's processes. After a built-in map, it may instead send the
//! order for another map of that job.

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
    /// The number of map tasks in the job.
    pub maps: u32,
    /// The number of reduce tasks in the job.
    pub reduces: u32,
    /// The input split, if this is a map task.
    pub input: String,
    /// The attempts that a commit task must publish. These are the winning reduce attempts, or the
    /// winning map attempts in a map-only job.
    pub winners: Vec<AttemptId>,
    /// The records to skip, in ascending order.
    pub skip: Vec<u64>,
    /// Whether the process must identify the record that causes a failure, even if doing so is
    /// slow.
    pub tracks_records: bool,
    /// The attempt fails if it reports nothing for this long. A value of 0 disables the timeout.
    pub timeout_ms: u64,
}

/// Everything that a task process needs.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TaskOrder {
    /// The work.
    pub assignment: Assignment,
    /// The URL of the file system's WebHDFS port.
    pub file_system: String,
    /// The delegation token for the WebHDFS port. It authenticates the process as the job's user
    /// until the attempt ends.
    pub token: String,
    /// The working folder, which is deleted when the attempt ends.
    pub folder: PathBuf,
    /// A cache folder for side files, shared by all of the job's attempts on this node.
    pub shared: PathBuf,
    /// The file to which a map task writes its partitions, one after the other.
    pub map_output: PathBuf,
    /// The input of a reduce task: its non-empty partitions of the map output, ordered by map task.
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
    /// The fraction of the work that is done, from 0 to 1. An active task sends this a few times a
    /// second. An idle task does not, because every report resets the timeout.
    Progress(f64),
    /// The record about to be processed. If the process dies before its next report, the failure is
    /// attributed to this record.
    Record(u64),
    /// The attempt has finished.
    Done {
        /// The attempt's counters.
        counters: Counters,
        /// The size of each partition in `map_output`. Set only by map tasks, and only if the job
        /// has reduce tasks.
        partitions: Vec<u64>,
        /// Whether a cleanup task found that the output had already been published.
        is_published: bool,
    },
    /// The attempt has failed.
    Failed(TaskFailure),
    /// This map's segment is damaged, so the map must run again.
    BadSegment(AttemptId),
}
