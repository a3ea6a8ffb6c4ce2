//! The JSON bodies of the HTTP API, which every node serves on its admin port.
//!
//! | request | reply |
//! | --- | --- |
//! | `POST /jobs` with a [`JobSpec`] | [`JobStatus`] |
//! | `GET /jobs` | a list of [`JobStatus`], oldest first, without counters and failed attempts |
//! | `GET /jobs/ID?wait_ms=N` | [`JobStatus`], as soon as the job has ended, or after N ms |
//! | `GET /jobs/ID/attempts` | a list of [`AttemptStatus`] |
//! | `GET /jobs/ID/logs/ATTEMPT` | the attempt's stderr, as text |
//! | `POST /jobs/ID/kill` | [`JobStatus`] |
//!
//! An error is `{"error": "..."}`. Status 4xx means refused. After 503 the outcome is unknown, and the request can be
//! repeated at any node.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{AttemptId, JobId};

/// Counter values by group and name.
pub type Counters = BTreeMap<String, BTreeMap<String, i64>>;

/// A job to run.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct JobSpec {
    /// Chosen at random by the client. A second submission with the same token returns the first job.
    pub token: String,
    /// A name for lists.
    pub name: String,
    /// The user as whom the tasks use the file system.
    pub user: String,
    /// The output folder. Two unfinished jobs cannot have the same.
    pub output: String,
    /// What the tasks do. Only task processes see it.
    pub definition: String,
    /// The input of each map.
    pub splits: Vec<Split>,
    /// The number of reduces. With 0, maps write the job's output.
    pub reduces: u32,
    /// How failures and slow tasks are handled.
    pub policy: Policy,
}

/// The input of one map.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Split {
    /// Names the input for the task process and in error messages, as in `/logs/a.txt:0+1024`.
    pub input: String,
    /// The nodes that store it.
    pub nodes: Vec<u64>,
}

/// How a job handles failures and slow tasks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Policy {
    /// For maps.
    pub map: TaskPolicy,
    /// For reduces.
    pub reduce: TaskPolicy,
    /// An attempt fails if it reports nothing for this long. 0 means no limit.
    pub timeout_ms: u64,
}

impl Default for Policy {
    fn default() -> Self {
        Self { map: TaskPolicy::default(), reduce: TaskPolicy::default(), timeout_ms: 600_000 }
    }
}

/// The policy for one kind of task.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskPolicy {
    /// The job fails when one task has failed this often.
    pub failures_max: u32,
    /// Whether a slow task gets a backup attempt.
    pub backups: bool,
    /// How many bad records one task may skip.
    pub skips_max: u32,
}

impl Default for TaskPolicy {
    fn default() -> Self {
        Self { failures_max: 4, backups: true, skips_max: 0 }
    }
}

/// The phase of a job.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobState {
    /// Maps or reduces remain.
    #[default]
    Running,
    /// The output is being published. It is too late to kill the job.
    Committing,
    /// The job failed or was killed, and its temporary files are being removed.
    Aborting,
    /// The output is published.
    Succeeded,
    /// A task failed too often.
    Failed,
    /// A user killed the job.
    Killed,
}

impl JobState {
    /// Whether the state is final.
    pub fn has_ended(self) -> bool {
        matches!(self, Self::Succeeded | Self::Failed | Self::Killed)
    }

    /// The state in lower case.
    pub fn name(self) -> &'static str {
        ["running", "committing", "aborting", "succeeded", "failed", "killed"][self as usize]
    }
}

/// A job's progress or result.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct JobStatus {
    /// Its number.
    pub id: JobId,
    /// Its name.
    pub name: String,
    /// Its user.
    pub user: String,
    /// Its output folder.
    pub output: String,
    /// Its phase.
    pub state: JobState,
    /// When it was submitted, in milliseconds since 1970.
    pub submitted_ms: i64,
    /// How long it has run.
    pub elapsed_ms: u64,
    /// Its maps.
    pub maps: TaskCounts,
    /// Its reduces.
    pub reduces: TaskCounts,
    /// While it runs, the slots of all live workers. With 0, the job waits.
    pub slots: u32,
    /// The sum over one winning attempt of each task.
    pub counters: Counters,
    /// The first 20 failed attempts, in order.
    pub failed: Vec<AttemptStatus>,
    /// The attempt that made the job fail.
    pub cause: Option<AttemptStatus>,
}

/// The progress of a job's maps or reduces.
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskCounts {
    /// All tasks.
    pub total: u32,
    /// Tasks with a winning attempt.
    pub done: u32,
    /// Other tasks with a running attempt.
    pub running: u32,
    /// From 0 to 1, including the progress of running attempts.
    pub progress: f64,
}

/// What has become of an attempt.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AttemptState {
    /// It is assigned to a worker.
    Running,
    /// It finished first, so its output counts.
    Won,
    /// Its process failed.
    Failed,
    /// Another attempt won, or the job was aborted.
    Stopped,
    /// Its worker died or stopped answering.
    Lost,
    /// It was a winning map, and its output became unavailable.
    OutputLost,
}

impl AttemptState {
    /// The state in lower case.
    pub fn name(self) -> &'static str {
        ["running", "won", "failed", "stopped", "lost", "output lost"][self as usize]
    }
}

/// One attempt.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct AttemptStatus {
    /// Its name.
    pub id: AttemptId,
    /// Its worker.
    pub node: u64,
    /// What has become of it.
    pub state: AttemptState,
    /// Whether it started while another attempt of its task ran.
    pub is_backup: bool,
    /// Whether it is a map on a node that stores its split.
    pub is_local: bool,
    /// When it started, in milliseconds after the submission.
    pub started_ms: u64,
    /// When it ended, likewise.
    pub ended_ms: Option<u64>,
    /// A map's split; empty for other tasks.
    pub input: String,
    /// Why it failed.
    pub failure: Option<TaskFailure>,
}

/// Why an attempt failed.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskFailure {
    /// What happened, as in "the mapper `./map.py` exited with code 1".
    pub message: String,
    /// The end of the attempt's stderr. The node adds it.
    pub stderr: String,
    /// The record that was being processed, if known.
    pub record: Option<u64>,
    /// Whether another attempt would fail too, so that the job fails at once.
    pub is_permanent: bool,
}
