//! The record of this process's failed threads and tasks.

use std::sync::Mutex;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

use crate::threads::sync::lock;

/// The cause is truncated to this length, because a panic's message can quote a large value. The log has the
/// full text.
const CAUSE_BYTES_MAX: usize = 300;

static FAILURES: Mutex<Vec<FailureStatus>> = Mutex::new(Vec::new());

/// A thread or a permanent task that has failed since an operator last started the node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FailureStatus {
    /// The name of the thread or task.
    pub name: String,
    /// The cause of the latest failure.
    pub cause: String,
    /// The number of failures.
    pub count: u64,
    /// Whether it is waiting for its restart.
    pub is_down: bool,
    /// The host's clock at the latest failure, in Unix milliseconds.
    pub unix_ms: u64,
    /// The scope of the restart after the latest failure.
    pub restarts: Restarts,
}

/// The scope of a restart.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Restarts {
    /// Only the task restarts.
    #[default]
    Task,
    /// The thread restarts, with all of its tasks.
    Thread,
    /// The whole node restarts.
    Node,
}

/// Returns the threads and tasks that have failed, in the order of their first failures.
pub fn failures() -> Vec<FailureStatus> {
    lock(&FAILURES).clone()
}

pub(super) fn record_failure(name: &str, cause: &str, restarts: Restarts) {
    let cause = cause[..cause.floor_char_boundary(CAUSE_BYTES_MAX)].replace(char::is_control, " ");
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let unix_ms = u64::try_from(now.as_millis()).unwrap_or(u64::MAX);
    let latest =
        FailureStatus { name: name.to_owned(), cause, count: 1, is_down: true, unix_ms, restarts };
    let mut all = lock(&FAILURES);
    match all.iter_mut().find(|it| it.name == name) {
        Some(known) => *known = FailureStatus { count: known.count + 1, ..latest },
        None => all.push(latest),
    }
}

/// Marks a thread or task as down until this value is dropped.
#[derive(Debug)]
pub(crate) struct Downtime(&'static str);

impl Downtime {
    /// Logs and records a failure that a restart will follow after `delay`.
    pub(crate) fn begin(
        name: &'static str,
        cause: &str,
        restarts: Restarts,
        delay: Duration,
    ) -> Self {
        tracing::error!(
            component = name,
            cause,
            ?delay,
            "a component has failed, and will restart"
        );
        record_failure(name, cause, restarts);
        Self(name)
    }
}

impl Drop for Downtime {
    fn drop(&mut self) {
        lock(&FAILURES).iter_mut().filter(|it| it.name == self.0).for_each(|it| it.is_down = false);
    }
}

/// Takes over the failure records of the node's previous run. None of them is down any more, because the node
/// has restarted.
pub(super) fn adopt(earlier: Vec<FailureStatus>) {
    lock(&FAILURES).extend(earlier.into_iter().map(|it| FailureStatus { is_down: false, ..it }));
}
