//! Runs the job coordinator and its workers on a real Raft group. Task processes and the file
//! system are simulated.
//!
//! | file | what it does |
//! | --- | --- |
//! | `program` | what a job computes, and how its tasks misbehave |
//! | `hosts` | the nodes' processes and map output, and the jobs' output folders |
//! | `workers` | the nodes without Raft state, and their links |
//! | `harness` | drives the cluster and the clients, and checks every job's result |
//! | `random_faults`, `worker_faults` | several jobs under all faults |
//! | [`labs`] | the tests of MIT 6.824 lab 1, and the paper's experiments |
//! | `worker_labs` | experiments with many workers |

mod harness;
mod hosts;
pub mod labs;
mod program;
mod random_faults;
mod worker_faults;
mod worker_labs;
mod workers;

pub use labs::map_attempts;
pub use random_faults::{NAME, ON_WORKERS, run, run_on_workers};
