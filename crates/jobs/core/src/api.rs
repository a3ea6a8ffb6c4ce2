//! The routes and bodies of the HTTP API, which every voter and learner serves on its admin port.
//!
//! Errors have the body `{"error": "..."}`. A 4xx status means that the request was refused. A 503
//! status means that the outcome is unknown, and the request can be retried on any node. A
//! worker refuses every request with the status 421, and names a voter.

use std::collections::BTreeMap;

use quorate_contracts::admin_routes;
use serde::{Deserialize, Serialize};

use crate::{AttemptId, JobId};

/// The grant that lets a user of the cluster run jobs.
pub const GRANT: &str = "jobs";

admin_routes! {
    pub const ROUTES;
    /// Submits a job. A repetition with the same `token` returns the same job.
    SUBMIT = POST "/jobs", Grant(GRANT), Change, JobSpec => JobStatus;
    /// All jobs in the history, oldest first, without counters and failed attempts.
    LIST = GET "/jobs", User, Status, () => Vec<JobStatus>;
    /// The job's status. `?wait_ms=N` waits for its end, for at most a minute.
    JOB = GET "/jobs/{id}", User, Read, () => JobStatus;
    /// The job's attempts with their nodes and times.
    ATTEMPTS = GET "/jobs/{id}/attempts", User, Read, () => Vec<AttemptStatus>;
    /// The last 256 KiB of an attempt's stderr, as text, from the node that ran it.
    LOG = GET "/jobs/{id}/logs/{attempt}", Grant(GRANT), Read;
    /// Kills the job, unless its commit has begun.
    KILL = POST "/jobs/{id}/kill", Grant(GRANT), Change, () => JobStatus;
}

/// Counter values by group and name.
pub type Counters = BTreeMap<String, BTreeMap<String, i64>>;

/// The group of the counters that the coordinator keeps itself.
pub const JOB_COUNTERS: &str = "Job Counters";
/// The counters of map attempts on a node that stores their split, in its rack, and elsewhere.
pub const LOCALITY_COUNTERS: [&str; 3] =
    ["Data-local map tasks", "Rack-local map tasks", "Other local map tasks"];

/// A job to run.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct JobSpec {
    /// A random idempotency token chosen by the client. Resubmitting with the same token returns
    /// the original job.
    pub token: String,
    /// The name shown in job listings.
    pub name: String,
    /// The user on whose behalf the tasks access the file system.
    pub user: String,
    /// The output folder. Two unfinished jobs cannot share an output folder.
    pub output: String,
    /// Describes the work that the tasks perform. Only task processes interpret this string.
    pub definition: String,
    /// The input of each map task.
    pub splits: Vec<Split>,
    /// The number of reduce tasks. If it is 0, the map tasks write the job's output directly.
    pub reduces: u32,
    /// How failures and slow tasks are handled.
    pub policy: Policy,
}

/// The input of one map task.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Split {
    /// A description of the input, such as `/logs/a.txt:0+1024`. It is passed to the task process
    /// and shown in error messages.
    pub input: String,
    /// The nodes that store the input.
    pub nodes: Vec<u64>,
}

/// How a job handles failures and slow tasks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Policy {
    /// The policy for map tasks.
    pub map: TaskPolicy,
    /// The policy for reduce tasks.
    pub reduce: TaskPolicy,
    /// An attempt fails if it reports nothing for this long. A value of 0 disables the timeout.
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
    /// The job fails when one task has failed this many times.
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
    /// Some map or reduce tasks have not finished.
    #[default]
    Running,
    /// The output is being published. It is too late to kill the job.
    Committing,
    /// The job failed or was killed, and its temporary files are being removed.
    Aborting,
    /// The output is published.
    Succeeded,
    /// A task failed too many times.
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
    /// The job's number.
    pub id: JobId,
    /// The job's name.
    pub name: String,
    /// The job's user.
    pub user: String,
    /// The job's output folder.
    pub output: String,
    /// The job's current phase.
    pub state: JobState,
    /// When the job was submitted, in milliseconds since 1970.
    pub submitted_ms: i64,
    /// How long the job has run.
    pub elapsed_ms: u64,
    /// The progress of the map tasks.
    pub maps: TaskCounts,
    /// The progress of the reduce tasks.
    pub reduces: TaskCounts,
    /// The total number of slots on live workers, reported while the job runs. If it is 0, the job
    /// waits.
    pub slots: u32,
    /// The job's counters. Each task contributes the counters of one winning attempt, and the
    /// coordinator adds [`LOCALITY_COUNTERS`].
    pub counters: Counters,
    /// The first 20 failed attempts, in order.
    pub failed: Vec<AttemptStatus>,
    /// The attempt that made the job fail.
    pub cause: Option<AttemptStatus>,
}

/// The progress of a job's map tasks or reduce tasks.
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskCounts {
    /// The total number of tasks.
    pub total: u32,
    /// The number of tasks with a winning attempt.
    pub done: u32,
    /// The number of tasks that have a running attempt but no winner yet.
    pub running: u32,
    /// The fraction of the work that is done, from 0 to 1, including the progress of running
    /// attempts.
    pub progress: f64,
}

/// The state of an attempt.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AttemptState {
    /// The attempt is assigned to a worker.
    Running,
    /// The attempt finished first, so its output is used.
    Won,
    /// The attempt's process failed.
    Failed,
    /// Another attempt won, or the job was aborted.
    Stopped,
    /// The attempt's worker died or stopped answering.
    Lost,
    /// The map attempt won, but its output later became unavailable.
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
    /// The attempt's id.
    pub id: AttemptId,
    /// The node to which the attempt was assigned.
    pub node: u64,
    /// The attempt's state.
    pub state: AttemptState,
    /// Whether the attempt started while another attempt of the same task was running.
    pub is_backup: bool,
    /// Whether this is a map attempt on a node that stores its split.
    pub is_local: bool,
    /// When the attempt started, in milliseconds after the submission.
    pub started_ms: u64,
    /// When the attempt ended, in milliseconds after the submission.
    pub ended_ms: Option<u64>,
    /// The input split of a map task. Empty for other tasks.
    pub input: String,
    /// Why the attempt failed.
    pub failure: Option<TaskFailure>,
}

/// Why an attempt failed.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskFailure {
    /// What happened, as in "the mapper `./map.py` exited with code 1".
    pub message: String,
    /// The tail of the attempt's stderr, filled in by the node.
    pub stderr: String,
    /// The record that was being processed, if known.
    pub record: Option<u64>,
    /// Whether a retry would also fail. If so, the job fails immediately.
    pub is_permanent: bool,
}
