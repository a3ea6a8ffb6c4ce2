//! Runs the job coordinator and its workers on a real Raft group. Task processes and the file
//! system are simulated.
//!
//! | file | what it does |
//! | --- | --- |
//! | `program` | what a job computes, and how its tasks misbehave |
//! | `hosts` | the nodes' processes and map output, and the jobs' output folders |
//! | `harness` | drives the cluster and the clients, and checks every job's result |
//! | `storm` | several jobs under all faults |
//! | [`labs`] | the tests of MIT 6.824 lab 1, and the paper's experiments |

mod harness;
mod hosts;
pub mod labs;
mod program;
mod random_faults;

pub use random_faults::{NAME, run};
