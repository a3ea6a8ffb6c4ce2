//! Requests to restart a thread or the node, and what the node's next run learns of them.

use std::cell::RefCell;
use std::fmt::Display;
use std::sync::{LazyLock, Mutex};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::{oneshot, watch};

use super::Backoff;
use super::failures::{FailureStatus, Restarts, adopt, failures, record_failure};
use crate::sync::lock;

/// The environment variable that carries a [`History`] across `exec`. It needs no disk, which may
/// be what has failed.
const HISTORY: &str = "QUORATE_FAILURES";

/// The first failure that needs a restart of the node.
static REQUEST: LazyLock<watch::Sender<Option<String>>> = LazyLock::new(watch::Sender::default);
static BACKOFF: LazyLock<Mutex<Backoff>> = LazyLock::new(Mutex::default);

thread_local! {
    /// Set on a thread that can restart by itself. The first failure takes the sender.
    static SCOPE: RefCell<Option<Option<oneshot::Sender<String>>>> = const { RefCell::new(None) };
}

/// Makes the node shut down gracefully and start again, because the part `name` has failed. Any
/// thread may call it. In a chain's process, it restarts only that process.
pub fn restart_node(name: &str, cause: impl Display) {
    let cause = cause.to_string();
    tracing::error!(part = name, %cause, "a part has failed, and its process must restart");
    record_failure(name, &cause, Restarts::Node);
    REQUEST.send_modify(|first| _ = first.get_or_insert_with(|| format!("{name}: {cause}")));
}

/// Restarts the current thread if it can restart by itself, and otherwise the node.
pub fn restart_owner(name: &str, cause: impl Display) {
    match SCOPE.with_borrow_mut(|scope| scope.as_mut().map(Option::take)) {
        Some(Some(thread)) => _ = thread.send(format!("{name}: {cause}")),
        Some(None) => {}
        None => restart_node(name, cause),
    }
}

/// Waits for a call of [`restart_node`], and returns the name and the cause.
pub async fn restart_requested() -> String {
    let mut request = REQUEST.subscribe();
    let first = request.wait_for(Option::is_some).await;
    first.ok().and_then(|first| first.clone()).unwrap_or_default()
}

/// While it exists, [`restart_owner`] on this thread reports to the receiver.
pub(crate) struct ThreadScope(());

impl ThreadScope {
    pub(crate) fn enter() -> (Self, oneshot::Receiver<String>) {
        let (sender, receiver) = oneshot::channel();
        SCOPE.set(Some(Some(sender)));
        (Self(()), receiver)
    }
}

impl Drop for ThreadScope {
    fn drop(&mut self) {
        SCOPE.set(None);
    }
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct History {
    /// Children inherit the variable, and must ignore it.
    pid: u32,
    backoff: Backoff,
    failures: Vec<FailureStatus>,
}

/// How to start the node again after a failure.
pub struct NextRun {
    /// How long to wait first.
    pub delay: Duration,
    /// The value of [`Self::VARIABLE`] in the next run.
    pub history: String,
}

impl NextRun {
    /// The environment variable that [`continue_after_restart`] reads.
    pub const VARIABLE: &str = HISTORY;
}

/// Prepares the restart of a node that has failed after a run of this length.
pub fn prepare_next_run(run: Duration) -> NextRun {
    let mut backoff = *lock(&BACKOFF);
    let delay = backoff.after(run);
    let history = History { pid: std::process::id(), backoff, failures: failures() };
    NextRun { delay, history: serde_json::to_string(&history).unwrap_or_default() }
}

/// Takes over the failures and the backoff of the previous run, if a failure has ended it.
pub fn continue_after_restart() {
    let history = std::env::var(HISTORY).ok().and_then(|it| serde_json::from_str(&it).ok());
    if let Some(History { pid, backoff, failures }) = history
        && pid == std::process::id()
    {
        *lock(&BACKOFF) = backoff;
        adopt(failures);
    }
}
