//! Requests to restart a thread or the node, and the failure history that is passed to the node's next run.

use std::cell::RefCell;
use std::fmt::Display;
use std::sync::{LazyLock, Mutex};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::{oneshot, watch};

use super::Backoff;
use super::failures::{FailureStatus, Restarts, adopt, failures, record_failure};
use crate::threads::sync::lock;

/// The environment variable that carries the failures and the backoff across `exec`. It needs no
/// disk, which may be what has failed.
pub const HISTORY_VARIABLE: &str = "QUORATE_FAILURES";

/// The first failure that needs a restart of the node.
static REQUEST: LazyLock<watch::Sender<Option<String>>> = LazyLock::new(watch::Sender::default);
static BACKOFF: LazyLock<Mutex<Backoff>> = LazyLock::new(Mutex::default);

thread_local! {
    /// Set on a thread that can restart by itself.
    static SCOPE: RefCell<Option<Scope>> = const { RefCell::new(None) };
}

struct Scope {
    thread: &'static str,
    /// The channel on which the thread's first failure is reported. Later failures find `None`.
    report: Option<oneshot::Sender<String>>,
}

/// Makes the node shut down gracefully and start again, because `name` has failed. Any
/// thread may call it. In a chain's process, it restarts only that process.
pub fn restart_node(name: &str, cause: impl Display) {
    let cause = cause.to_string();
    tracing::error!(
        component = name,
        cause,
        "a component has failed, and its process must restart"
    );
    record_failure(name, &cause, Restarts::Node);
    REQUEST.send_modify(|first| _ = first.get_or_insert_with(|| format!("{name}: {cause}")));
}

/// Restarts the current thread if it can restart by itself, and otherwise the node.
pub fn restart_owner(name: &str, cause: impl Display) {
    match SCOPE.with_borrow_mut(|scope| scope.as_mut().map(|it| (it.thread, it.report.take()))) {
        Some((thread, Some(report))) if thread == name => _ = report.send(cause.to_string()),
        Some((_, Some(report))) => _ = report.send(format!("{name}: {cause}")),
        Some((_, None)) => {}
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
    pub(crate) fn enter(thread: &'static str) -> (Self, oneshot::Receiver<String>) {
        let (sender, receiver) = oneshot::channel();
        SCOPE.set(Some(Scope { thread, report: Some(sender) }));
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
    /// The process that the history is meant for. Child processes inherit the variable, and must ignore it.
    pid: u32,
    backoff: Backoff,
    delay: Duration,
    failures: Vec<FailureStatus>,
}

/// Returns the value of [`HISTORY_VARIABLE`] for the next run of a node that has failed after a run
/// of this length.
pub fn history_for_next_run(run: Duration) -> String {
    let mut backoff = *lock(&BACKOFF);
    let delay = backoff.after(run);
    let history = History { pid: std::process::id(), backoff, delay, failures: failures() };
    serde_json::to_string(&history).unwrap_or_default()
}

/// If a failure has ended the previous run, takes over its failures and waits for the backoff. The
/// new run waits rather than the old one, whose threads end only with the `exec`.
pub fn continue_after_restart() {
    let history = std::env::var(HISTORY_VARIABLE).ok();
    if let Some(Ok(History { pid, backoff, delay, failures })) =
        history.map(|it| serde_json::from_str(&it))
        && pid == std::process::id()
    {
        *lock(&BACKOFF) = backoff;
        adopt(failures);
        tracing::warn!(
            ?delay,
            "the node has restarted after a failure, and waits before it starts"
        );
        std::thread::sleep(delay);
    }
}
