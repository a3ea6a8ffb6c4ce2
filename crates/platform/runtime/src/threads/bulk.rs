//! The threads for bulk work. They have a low priority, so requests get the cores first.
//!
//! They are only niced. `SCHED_IDLE` would yield more, but a thread without privileges cannot leave
//! it, and would almost stop on a busy host.

use std::cell::Cell;
use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use rustix::process::{getpid, getpriority_process, setpriority_process};
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;

/// With this nice value, a bulk thread gets a tenth of a core that it shares with a busy thread of normal
/// priority.
pub const NICENESS: i32 = 10;
/// Work on fewer bytes than this is not worth handing to another thread.
pub const BULK_BYTES: usize = 128 << 10;
const SAMPLE_EVERY: Duration = Duration::from_millis(100);

static WAITED_NS: AtomicU64 = AtomicU64::new(0);

/// Runs a function on a bulk thread. The function must not hold anything that urgent work waits for, which
/// would cause a priority inversion.
pub fn spawn_bulk<T: Send + 'static>(
    function: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    let work: Box<dyn FnOnce() -> T + Send> = Box::new(move || {
        let result = function();
        sample_waits();
        result
    });
    pool().spawn_blocking(work)
}

/// Only the runtime's blocking threads are used.
fn pool() -> &'static Runtime {
    static POOL: OnceLock<Runtime> = OnceLock::new();
    POOL.get_or_init(|| {
        let mut builder = Builder::new_current_thread();
        builder.thread_name("bulk").on_thread_start(lower_priority);
        builder.build().expect("a runtime without drivers needs nothing of the system")
    })
}

fn lower_priority() {
    // On Linux, this changes the calling thread only. Some containers forbid it.
    let usual = getpriority_process(Some(getpid())).unwrap_or(0);
    _ = setpriority_process(None, usual + NICENESS);
    quorate_bulk::mark_bulk_thread();
}

/// Adds the time that this thread has spent in the kernel's run queue to the total.
fn sample_waits() {
    thread_local!(static LAST: Cell<Option<(Instant, u64)>> = const { Cell::new(None) });
    if LAST.get().is_some_and(|(at, _)| at.elapsed() < SAMPLE_EVERY) {
        return;
    }
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    let before = LAST.get().map_or(0, |(_, waited_ns)| waited_ns);
    let waited_ns = text.split(' ').nth(1).and_then(|it| it.parse().ok()).unwrap_or(before);
    LAST.set(Some((Instant::now(), waited_ns)));
    WAITED_NS.fetch_add(waited_ns.saturating_sub(before), Relaxed);
}

/// The total time that the bulk threads have spent waiting for a core.
pub(crate) fn waited_for_cores() -> Duration {
    Duration::from_nanos(WAITED_NS.load(Relaxed))
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_bulk_thread_has_a_lower_priority_than_its_caller() {
        let usual = getpriority_process(None).unwrap();
        let mut work = spawn_bulk(|| getpriority_process(None).unwrap());
        while !work.is_finished() {
            std::thread::yield_now();
        }
        assert_eq!((&mut work).now_or_never().unwrap().unwrap(), (usual + NICENESS).min(19));
        assert_eq!(getpriority_process(None).unwrap(), usual);
    }
}
