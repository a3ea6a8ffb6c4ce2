//! The commands that are stored in the Raft log.
//!
//! ```text
//! version 1 | the leader's time of day in ms 8 | command as JSON
//! ```

use quorate_contracts::{NodeId, Proposal, RequestId, WireReader};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::api::{Counters, JobSpec, TaskFailure};
use crate::ids::{AttemptId, JobId, WorkerId};
use crate::limits::{ACTIVE_MAX, add_counters};

const VERSION: u8 = 1;
const HEADER_BYTES: usize = 9;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Command {
    Submit(Box<JobSpec>),
    /// A submission that is rejected unless all running jobs fit in this much memory.
    SubmitWithin(u64, Box<JobSpec>),
    Kill(JobId),
    Start(Vec<Start>),
    End(AttemptId, Ending),
    /// The worker's running attempts and its map output are gone.
    LoseWorker(WorkerId),
    /// A reduce task cannot fetch the output of these map attempts.
    LoseOutput(Vec<AttemptId>),
}

/// Assigns an attempt to a worker.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Start {
    pub(crate) id: AttemptId,
    pub(crate) worker: WorkerId,
    /// Whether the split is on another node of the worker's rack. Racks are known only once all
    /// members can read this field.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_rack_local: bool,
}

/// How an attempt ended on its worker.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Ending {
    /// The attempt finished successfully.
    Done {
        /// The attempt's counters.
        counters: Counters,
        /// How long the task process ran.
        ran_ms: u64,
        /// Whether a cleanup task found that the output had already been published.
        is_published: bool,
    },
    /// The attempt failed.
    Failed(TaskFailure),
    /// The attempt found that this map's output is damaged.
    BadSegment(AttemptId),
    /// The worker stopped the attempt.
    Stopped,
}

impl Ending {
    /// Limits the amount of data that a task process can put into the log.
    pub(crate) fn shortened(mut self) -> Self {
        match &mut self {
            Self::Done { counters, .. } => {
                let reported = std::mem::take(counters);
                add_counters(counters, &reported);
            }
            Self::Failed(failure) => failure.shorten(),
            Self::BadSegment(_) | Self::Stopped => {}
        }
        self
    }
}

/// Why a request was rejected.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum Rejection {
    /// The request is malformed or exceeds a limit.
    #[error("{0}")]
    Invalid(String),
    /// The job is unknown.
    #[error("job {0} does not exist, or has left the history")]
    NoJob(JobId),
    /// Too many jobs or requests are pending.
    #[error("too many requests are waiting, or {ACTIVE_MAX} jobs are running; try again later")]
    Busy,
    /// The job does not fit beside the running ones.
    #[error(
        "the coordinator needs {needed} bytes for this job, and `state_memory_bytes` of `[jobs]` \
         allows {limit} for all running jobs; use fewer splits, or wait for other jobs to end"
    )]
    NoMemory {
        /// The job's memory.
        needed: u64,
        /// The memory for all jobs.
        limit: u64,
    },
    /// Another job uses the same output folder.
    #[error("job {0} is writing to the same output; wait for it, or choose another output")]
    OutputInUse(JobId),
    /// The job cannot be killed any more.
    #[error("job {0} has finished its tasks, so it is too late to kill it")]
    TooLate(JobId),
    /// There was no answer in time. A submission or a kill may still take effect.
    #[error("the coordinator did not answer; check with `quorate status` that a majority is up")]
    Unknown,
}

impl Command {
    pub(crate) fn to_proposal(&self, origin: NodeId, id: RequestId) -> Proposal {
        encode(origin, id, 0, &to_json(self))
    }

    /// Decodes a log entry into its timestamp and command.
    pub(crate) fn decode(bytes: &[u8]) -> Option<(i64, Self)> {
        let mut input = WireReader::from_slice(bytes);
        input.u8().ok().filter(|version| *version == VERSION)?;
        Some((input.u64().ok()? as i64, serde_json::from_slice(input.rest()).ok()?))
    }
}

/// Sets a proposal's timestamp. The leader does this, so that a job's timestamps come from a single
/// clock. It also adds its memory limit to a submission.
pub(crate) fn stamp(proposal: Proposal, unix_ms: i64, limit: u64) -> Proposal {
    let Some(([VERSION, ..], json)) = proposal.command().split_at_checked(HEADER_BYTES) else {
        return proposal;
    };
    let spec = json.strip_prefix(b"{\"Submit\":").and_then(|rest| rest.strip_suffix(b"}"));
    let limited =
        spec.map(|spec| [format!("{{\"SubmitWithin\":[{limit},").as_bytes(), spec, b"]}"].concat());
    encode(proposal.origin(), proposal.id(), unix_ms, limited.as_deref().unwrap_or(json))
}

fn encode(origin: NodeId, id: RequestId, unix_ms: i64, json: &[u8]) -> Proposal {
    Proposal::encode(origin, id, |out| {
        out.u8(VERSION);
        out.u64(unix_ms as u64);
        out.raw(json);
    })
}

pub(crate) fn to_json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("all keys are strings or numbers")
}

pub(crate) fn is_submission(command: &[u8]) -> bool {
    command.get(HEADER_BYTES..).is_some_and(|json| json.starts_with(b"{\"Submit\""))
}
