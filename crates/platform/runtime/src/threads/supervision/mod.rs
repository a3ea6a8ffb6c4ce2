//! Notices that a thread or a permanent task has failed, and restarts the smallest part that can be
//! restarted safely: the task, its thread, or the node.
//!
//! | file | what it does |
//! | --- | --- |
//! | `backoff` | the delay before a restart |
//! | `failures` | the record of failures that status and metrics show |
//! | `panics` | logs and counts every panic, and catches those of a future |
//! | `restarts` | requests to restart a thread or the node |
//! | `threads` | starts threads that run blocking code |
//!
//! `tasks` and `event_loop` start the tasks and threads that are supervised in this way.

mod backoff;
mod failures;
mod panics;
mod restarts;
mod threads;

pub(crate) use backoff::Backoff;
pub(crate) use failures::Downtime;
pub use failures::{FailureStatus, Restarts, failures};
pub use panics::{catch_panic, flush_backtraces, install_panic_hook, panic_count, panic_message};
pub(crate) use restarts::ThreadScope;
pub use restarts::{
    HISTORY_VARIABLE, continue_after_restart, history_for_next_run, restart_node, restart_owner,
    restart_requested,
};
pub use threads::spawn_small_essential_thread;
pub use threads::{keep_thread_running, spawn_essential_thread, spawn_temporary_thread};
