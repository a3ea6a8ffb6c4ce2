//! Notices that a thread or a permanent task has failed, and restarts the smallest part that can be
//! restarted safely: the task, its thread, or the node.
//!
//! | file | what it does |
//! | --- | --- |
//! | `backoff` | the delay before a restart |
//! | `failures` | the record of failures that status and metrics show |
//! | `panics` | logs and counts every panic, and catches those of a future |
//! | `restarts` | requests to restart a thread or the node |
//!
//! `tasks` and `event_loop` start the tasks and threads that are supervised in this way.

mod backoff;
mod failures;
mod panics;
mod restarts;

pub(crate) use backoff::Backoff;
pub use failures::{FailureStatus, Restarts, failures};
pub(crate) use failures::{record_failure, record_recovery};
pub use panics::{catch_panic, install_panic_hook, panic_count, panic_message};
pub(crate) use restarts::ThreadScope;
pub use restarts::{
    NextRun, continue_after_restart, prepare_next_run, restart_node, restart_owner,
    restart_requested,
};
