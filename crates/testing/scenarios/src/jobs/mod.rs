//! Runs the job coordinator and its workers on a real Raft group. Task processes and the file
//! system are simulated.
//!
//! | file | what it does |
//! | --- | --- |
//! | `program` | what a job computes, and how its tasks misbehave |
//! | `hosts` | the nodes' processes and map output, and the jobs' output folders |
//! | `workload` | drives the members, the workers and the clients, and checks every job's result |
//! | `random_faults` | several jobs under all faults |
//! | [`labs`] | the tests of MIT 6.824 lab 1, and the paper's experiments |
//! | `worker_labs` | experiments with many workers |

mod hosts;
pub mod labs;
mod program;
mod random_faults;
mod worker_labs;
mod workload;

pub use labs::map_attempts;
pub use random_faults::{NAME, ON_WORKERS, run, run_on_workers};
