//! Starts tasks. The choice of function decides what a panic of the task does.
//!
//! | function | use it for | after a panic |
//! | --- | --- | --- |
//! | [`spawn_local`] | one connection or request | only the task ends |
//! | [`keep_running`] | a permanent task that can start afresh | the task restarts |
//! | [`spawn_essential`] | any other task that the node cannot do without | the node restarts |
//!
//! Tokio compiles a whole scheduler entry for each type of future or closure, which would add up
//! over hundreds of call sites. These functions box their argument, so all sites with the same
//! result type share one. `clippy.toml` forbids Tokio's own.

#![expect(clippy::disallowed_methods, reason = "these are the replacements")]

use std::pin::Pin;
use std::time::Instant;

use tokio::task::JoinHandle;

use crate::threads::supervision::{Backoff, Downtime, Restarts, catch_panic, restart_owner};

/// A future that stays on its thread.
pub type LocalFuture<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// Runs a future on the current thread. A panic is logged and counted, and ends only this task.
pub fn spawn_local<T: 'static>(future: impl Future<Output = T> + 'static) -> JoinHandle<T> {
    tokio::task::spawn_local::<LocalFuture<'static, T>>(Box::pin(future))
}

/// Runs a task whose panic restarts the node. On a thread that can restart by itself, the panic
/// restarts only that thread. The task may return, and it may be aborted.
pub fn spawn_essential(
    name: &'static str,
    future: impl Future<Output = ()> + 'static,
) -> JoinHandle<()> {
    fn spawn(name: &'static str, future: LocalFuture<'static, ()>) -> JoinHandle<()> {
        spawn_local(async move {
            catch_panic(future).await.unwrap_or_else(|cause| restart_owner(name, cause));
        })
    }
    spawn(name, Box::pin(future))
}

/// Runs the task that `start` returns, and starts it again with backoff after each panic. The task
/// may return, and it may be aborted.
pub fn keep_running<F: Future<Output = ()> + 'static>(
    name: &'static str,
    mut start: impl FnMut() -> F + 'static,
) -> JoinHandle<()> {
    spawn_local(restart_after_panics(name, Box::new(move || Box::pin(start()))))
}

async fn restart_after_panics(
    name: &'static str,
    mut start: Box<dyn FnMut() -> LocalFuture<'static, ()>>,
) {
    let mut backoff = Backoff::default();
    loop {
        let began = Instant::now();
        let Err(cause) = catch_panic(async { start().await }).await else { return };
        let delay = backoff.after(began.elapsed());
        let _down = Downtime::begin(name, &cause, Restarts::Task, delay);
        tokio::time::sleep(delay).await;
    }
}

/// Runs a function that may block on a thread of the pool.
pub fn spawn_blocking<T: Send + 'static>(
    function: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    tokio::task::spawn_blocking::<Box<dyn FnOnce() -> T + Send>, T>(Box::new(function))
}
