//! Runs independent pieces of work on a few threads.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::thread;

use crate::error::Result;

/// The number of concurrent requests to the file system. Concurrent requests can share a disk sync.
pub(crate) const REQUESTS: usize = 8;

/// Runs `work(0)` to `work(count - 1)` in parallel, and returns the results. No new work is started
/// after an error.
pub(crate) fn map<T: Send + Sync>(
    threads: usize,
    count: usize,
    work: impl Fn(usize) -> Result<T> + Sync,
) -> Result<Vec<T>> {
    let results: Vec<_> = (0..count).map(|_| OnceLock::new()).collect();
    while_ok(threads, count, &|at| results[at].get_or_init(|| work(at)).is_ok());
    results.into_iter().filter_map(OnceLock::into_inner).collect()
}

fn while_ok(threads: usize, count: usize, work: &(dyn Fn(usize) -> bool + Sync)) {
    let next = AtomicUsize::new(0);
    let run = || {
        let claims = std::iter::repeat_with(|| next.fetch_add(1, Relaxed));
        if !claims.take_while(|at| *at < count).all(work) {
            next.store(count, Relaxed);
        }
    };
    thread::scope(|scope| {
        for _ in 1..threads.min(count) {
            scope.spawn(run);
        }
        run();
    });
}
