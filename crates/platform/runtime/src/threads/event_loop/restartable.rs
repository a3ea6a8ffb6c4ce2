//! A thread that restarts without its node, so that a bug in one service stops no other.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};

use tokio::sync::oneshot;

use super::local_runtime;
use crate::threads::supervision::{
    Backoff, Downtime, Restarts, ThreadScope, panic_message, restart_owner, spawn_essential_thread,
};
use crate::threads::tasks::spawn_essential;

/// Starts the successive runs of a thread. Each run has its own async runtime. It fails if its main
/// task returns an error, if an essential task panics, or if the thread cannot be started.
pub struct RestartableThread {
    name: &'static str,
    backoff: Backoff,
}

/// A run that has failed. The thread counts as down until this value is dropped.
#[derive(Debug)]
#[must_use]
pub struct FailedRun {
    /// Closes when the run's tasks are gone, and its blocking calls have returned.
    exited: oneshot::Receiver<()>,
    delay: Duration,
    _down: Downtime,
}

impl FailedRun {
    /// Waits until the next run may start. Two runs never overlap.
    pub async fn wait(self) {
        let Self { exited, delay, _down } = self;
        _ = tokio::join!(exited, tokio::time::sleep(delay));
    }
}

impl RestartableThread {
    /// Prepares a thread with this name.
    pub fn new(name: &'static str) -> Self {
        Self { name, backoff: Backoff::default() }
    }

    /// Runs `main` on a new thread, until it returns or fails. If the future is dropped, the thread
    /// goes on without supervision.
    pub async fn run<F: Future<Output = io::Result<()>> + 'static>(
        &mut self,
        main: impl FnOnce() -> F + Send + 'static,
    ) -> Result<(), FailedRun> {
        let name = self.name;
        let began = Instant::now();
        let (report, reported) = oneshot::channel();
        let (exit, exited) = oneshot::channel();
        let thread = spawn_essential_thread(name, move || {
            let _exit = exit;
            run_until_failure(name, main, report);
        });
        let cause = match thread {
            Ok(_) => reported.await.ok(),
            Err(error) => Some(format!("cannot start the thread: {error}")),
        };
        let Some(cause) = cause else { return Ok(()) };
        let delay = self.backoff.after(began.elapsed());
        let _down = Downtime::begin(name, &cause, Restarts::Thread, delay);
        Err(FailedRun { exited, delay, _down })
    }
}

/// Reports a failure before it drops the runtime, because that waits for blocking calls. If the
/// drop itself panics, such calls may still be running, so the node restarts.
fn run_until_failure<F: Future<Output = io::Result<()>> + 'static>(
    name: &'static str,
    main: impl FnOnce() -> F + 'static,
    report: oneshot::Sender<String>,
) {
    let (_scope, mut failed) = ThreadScope::enter(name);
    let mut runtime = None;
    let run = async {
        let main = async move { main().await.unwrap_or_else(|error| restart_owner(name, error)) };
        tokio::select! {
            cause = &mut failed => cause.ok(),
            _ = spawn_essential(name, main) => failed.try_recv().ok(),
        }
    };
    let cause = catch_unwind(AssertUnwindSafe(|| match local_runtime(name) {
        Ok(created) => runtime.insert(created).block_on(run),
        Err(error) => Some(format!("cannot start the thread: {error}")),
    }));
    match cause.unwrap_or_else(|payload| Some(panic_message(&*payload))) {
        Some(cause) => _ = report.send(cause),
        None => drop(report),
    }
}
