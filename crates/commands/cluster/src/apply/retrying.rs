//! Repeats a request to a service's port while its nodes start or fail over.

use std::io;
use std::time::{Duration, Instant};

/// How long one attempt may take, and how long a request is repeated.
const TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_FOR: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(50);

/// Retries until an attempt succeeds, or else returns the last error. `attempt` receives the attempt number,
/// with which it selects a server.
pub(super) fn retry<T>(attempt: impl AsyncFn(usize) -> io::Result<T>) -> io::Result<T> {
    let runtime = quorate_cli::process::runtime()?;
    let deadline = Instant::now() + RETRY_FOR;
    let mut number = 0;
    loop {
        match runtime.block_on(async { tokio::time::timeout(TIMEOUT, attempt(number)).await? }) {
            Err(_) if Instant::now() < deadline => std::thread::sleep(PAUSE),
            result => return result,
        }
        number += 1;
    }
}
