//! The messages that the service exchanges with its driver.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_contracts::NodeId;

use crate::api::{AttemptStatus, JobSpec, JobStatus};
use crate::command::{Ending, Rejection};
use crate::ids::{AttemptId, JobId};
use crate::remote::{LinkInput, Update, WorkerMessage};
use crate::scheduler::NodeInfo;
use crate::task::Assignment;

/// An input from the driver.
#[derive(Clone, Debug)]
pub enum Request {
    /// A client's call, with an id that is echoed in the answer.
    Call(u64, Call),
    /// An event from an attempt on this node.
    Event(AttemptId, Event),
    /// A worker that is silent for this long counts as lost.
    WorkerTimeout(Duration),
    /// Whether the disk of this member's log hangs. Its tasks would wait for its replica of the
    /// files without a limit, so it sends no heartbeats meanwhile, and counts as lost.
    DiskHangs(bool),
    /// The placement table has changed.
    Nodes(BTreeMap<NodeId, NodeInfo>),
    /// An event on the link to a node without Raft state.
    Link(NodeId, LinkInput<WorkerMessage>),
    /// The group has resumed after being parked. An operator may have skipped the log entry with a linked
    /// node's report, and the node would send that report again. All running attempts therefore end as
    /// stopped, whatever their node reports.
    Unparked,
}

/// An output for the driver.
#[derive(Debug)]
pub enum Reply {
    /// Every call gets exactly one answer.
    Answer(u64, Result<Answer, Rejection>),
    /// Work for this node.
    Action(Action),
    /// Send a message on the link to a node without Raft state.
    Send(NodeId, Box<Update>),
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
    /// Lists all jobs.
    List,
    /// Lists a job's attempts.
    Attempts(JobId),
    /// Counts the running attempts and the map outputs that would be lost with a node.
    Holdings(NodeId),
}

/// The result of a call.
#[derive(Debug)]
pub enum Answer {
    /// The answer to `Submit`, `Kill` and `Status`.
    Job(Box<JobStatus>),
    /// The answer to `List`.
    Jobs(Vec<JobStatus>),
    /// The answer to `Attempts`.
    Attempts(Vec<AttemptStatus>),
    /// The answer to `Holdings`.
    Holdings {
        /// The node's running attempts.
        attempts: u64,
        /// Its map outputs that a reduce task may still need.
        map_outputs: u64,
    },
}

/// Work for the driver.
#[derive(Debug)]
pub enum Action {
    /// Fetch the reduce task's partition from each of these map outputs, in order. The driver must
    /// respond with [`Event::Fetched`] or [`Event::Deferred`] within a bounded time, or with
    /// [`Event::Ended`] after a local failure.
    Fetch {
        /// The reduce attempt that needs the data.
        reduce: AttemptId,
        /// The node that ran the map attempts. It may be the local node.
        node: NodeId,
        /// The map attempts that produced the data.
        maps: Vec<AttemptId>,
    },
    /// Start a task process. The driver must respond with [`Event::Ended`].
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
        node: NodeId,
        /// The number of map outputs that were copied.
        count: usize,
    },
    /// A fetch has not begun, because the node is serving too many others.
    Deferred {
        /// The node that was asked.
        node: NodeId,
    },
    /// The process has done this fraction of its work.
    Progress(f64),
    /// The process has exited.
    Ended(Ending),
}
