//! The messages that the service exchanges with its driver.

use std::time::Duration;

use crate::api::{AttemptStatus, JobSpec, JobStatus};
use crate::command::{Ending, Rejection};
use crate::ids::{AttemptId, JobId};
use crate::task::Assignment;

/// An input from the driver.
#[derive(Clone, Debug)]
pub enum Request {
    /// A client's call, with a number that identifies its answer.
    Call(u64, Call),
    /// An event from an attempt on this node.
    Event(AttemptId, Event),
}

/// An output for the driver.
#[derive(Debug)]
pub enum Reply {
    /// Every call gets exactly one answer.
    Answer(u64, Result<Answer, Rejection>),
    /// Work for this node.
    Action(Action),
}

/// A client's request. Reads are linearizable.
#[derive(Clone, Debug)]
pub enum Call {
    /// Starts a job.
    Submit(Box<JobSpec>),
    /// Aborts a job.
    Kill(JobId),
    /// Returns a job's status when the job ends or the timeout expires.
    Status(JobId, Duration),
    /// All jobs.
    List,
    /// A job's attempts.
    Attempts(JobId),
}

/// The result of a call.
#[derive(Debug)]
pub enum Answer {
    /// For `Submit`, `Kill` and `Status`.
    Job(Box<JobStatus>),
    /// For `List`.
    Jobs(Vec<JobStatus>),
    /// For `Attempts`.
    Attempts(Vec<AttemptStatus>),
}

/// Work for the driver.
#[derive(Debug)]
pub enum Action {
    /// Copy a reduce's partition of these maps, in order. Answer with [`Event::Fetched`] in bounded time, or with
    /// [`Event::Ended`] if the fault lies with this node.
    Fetch {
        /// The reduce.
        reduce: AttemptId,
        /// The node that ran the maps, which can be this one.
        node: u64,
        /// The maps.
        maps: Vec<AttemptId>,
    },
    /// Start a task process. Answer with [`Event::Ended`].
    Run(Box<Assignment>),
    /// Kill an attempt's process, or cancel its fetches.
    Stop(AttemptId),
    /// Delete a job's map output and side files.
    Release(JobId),
}

/// An event from a running attempt.
#[derive(Clone, Debug)]
pub enum Event {
    /// A fetch has ended.
    Fetched {
        /// The node that was asked.
        node: u64,
        /// How many of the maps were copied.
        count: usize,
    },
    /// The process has done this fraction of its work.
    Progress(f64),
    /// The process has exited.
    Ended(Ending),
}
