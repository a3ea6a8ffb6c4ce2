//! The MapReduce coordinator and worker (Dean and Ghemawat, 2004), as one Raft service that runs on every member.
//!
//! ```text
//!   client ──Submit, Kill──▶            ◀──Start, LoseWorker── scheduler (on the leader)
//!                              the log                              ▲ heartbeats
//!   every replica ◀──────────           ◀──End, LoseOutput──── worker (on every node) ──▶ task processes
//! ```
//!
//! The scheduler and the workers do not send each other instructions. Each compares the replicated
//! state with its local knowledge, and proposes commands to reconcile the two. Every command is
//! idempotent, so no recovery is needed after a lost message or a leader change. A node without Raft
//! state does the same with an excerpt of the state, which the leader sends it.
//!
//! A job's output is exact because of these invariants, which are asserted in release builds too:
//!
//! 1. A task has at most one winning attempt. An attempt's result is final, except that a winner
//!    can lose its output.
//! 2. A reduce task starts only when it has the output of every map task.
//! 3. A commit publishes one winner for every task. A commit or cleanup runs alone.
//!
//! | file | what it does |
//! | --- | --- |
//! | [`api`], [`task`] | the contracts with clients and with task processes |
//! | `command`, `limits` | the log's entries, and their bounds |
//! | `machine/` | jobs, tasks and attempts; which attempt wins (sections 3.2, 3.3 and 4.6 of the paper) |
//! | `heartbeat` | which workers are alive, and the progress of their attempts |
//! | `scheduler/` | placement and backup tasks (3.4, 3.6) |
//! | `agenda`, `worker`, `shuffle` | what a node must know; runs its attempts, and fetches map output |
//! | `remote/` | the protocol between voters and nodes without Raft state |
//! | `pending_calls`, `status` | clients' requests |
//! | `server`, `driver` | the service that combines them, and its inputs and outputs |
//! | `ids` | the names of jobs, tasks and attempts |
//!
//! Out of scope: records, sorting, files.

mod agenda;
pub mod api;
mod command;
mod driver;
mod heartbeat;
mod ids;
pub mod limits;
mod machine;
mod pending_calls;
mod remote;
mod scheduler;
mod server;
mod shuffle;
mod status;
pub mod task;
mod worker;

pub use command::{Ending, Rejection};
pub use driver::{Action, Answer, Call, Event, Reply, Request};
pub use heartbeat::Heartbeat;
pub use ids::{AttemptId, JobId, Kind};
pub use machine::Jobs;
pub use remote::{LinkInput, RemoteOutput, RemoteWorker, Update, WorkerMessage};
pub use scheduler::NodeInfo;
pub use server::{Config, Server};
