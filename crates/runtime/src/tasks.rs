//! Starts tasks. Tokio compiles a whole scheduler entry for each type of future or closure, which
//! would add up over hundreds of call sites. These functions box their argument, so all sites with
//! the same result type share one. `clippy.toml` forbids Tokio's own.

#![expect(clippy::disallowed_methods, reason = "these are the replacements")]

use std::pin::Pin;

use tokio::task::JoinHandle;

/// A future that stays on its thread.
pub type LocalFuture<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// Runs a future on the current thread.
pub fn spawn_local<T: 'static>(future: impl Future<Output = T> + 'static) -> JoinHandle<T> {
    tokio::task::spawn_local::<LocalFuture<'static, T>>(Box::pin(future))
}

/// Runs a function that may block on a thread of the pool.
pub fn spawn_blocking<T: Send + 'static>(
    function: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    tokio::task::spawn_blocking::<Box<dyn FnOnce() -> T + Send>, T>(Box::new(function))
}
