//! The MapReduce job service. The coordinator's Raft group and the worker each have a thread, which
//! starts on first use.
//!
//! | file | what it does |
//! | --- | --- |
//! | `config` | `[jobs]` in the configuration |
//! | `service` | starts the group |
//! | `routes` | the HTTP API, and who may use it |
//! | `revocation` | kills the jobs of users who have lost their grant |
//! | `adapter` | connects the routes and the worker to `quorate_jobs::Server` |
//! | `remote`, `links` | the service on a node without Raft state; the links' messages |
//! | `worker/` | task processes, their limits and files, and the transfer of map output |
//! | `sandbox` | confinement of task processes |
//! | `oom_group` | whether the kernel would kill the node together with a task |
//! | `status` | status and metrics |
//! | `dashboard/` | the page with jobs and their timelines |
//! | `budget` | divides the service's share of the node into its limits |
//!
//! Out of scope: scheduling.

mod adapter;
mod budget;
mod config;
mod links;
mod oom_group;
mod remote;
mod revocation;
mod routes;
mod sandbox;
mod service;
mod status;
mod worker;

pub use config::Config;
pub use sandbox::{can_close_ports, enter_task};
pub use service::{DESCRIPTOR, WEB};
pub use status::Status;
