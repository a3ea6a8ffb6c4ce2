//! Logs and counts every panic, whether or not something catches it.

use std::any::Any;
use std::backtrace::Backtrace;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, PanicHookInfo, catch_unwind};
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::spawn_temporary_thread;
use crate::threads::sync::lock;

/// Each location is logged at most once in this time, so that a client cannot flood the log.
const SUPPRESS_FOR: Duration = Duration::from_secs(60);
const MESSAGE_BYTES_MAX: usize = 4_096;

static PANICS: AtomicU64 = AtomicU64::new(0);
/// The threads that write backtraces to the log.
static WRITERS: Mutex<Vec<JoinHandle<()>>> = Mutex::new(Vec::new());
static LOGGED: Mutex<Locations> = Mutex::new(Locations(BTreeMap::new()));

/// Sends the process's panics to the log, with their backtraces. The hook ignores a panic in a
/// source file for which `is_expected` returns true.
pub fn install_panic_hook(is_expected: fn(&str) -> bool) {
    std::panic::set_hook(Box::new(move |panic| {
        if !panic.location().is_some_and(|location| is_expected(location.file())) {
            log(panic);
        }
    }));
}

/// The number of panics in this process.
pub fn panic_count() -> u64 {
    PANICS.load(Ordering::Relaxed)
}

/// Whether a panic reports damaged data on disk rather than a bug. A state machine cannot return an error, so
/// it panics with one of these phrases.
fn is_failed_read(message: &str) -> bool {
    message.contains("cannot be read") || message.contains("cannot read")
}

fn log(panic: &PanicHookInfo<'_>) {
    let message = panic_message(panic.payload());
    let is_bug = !is_failed_read(&message);
    PANICS.fetch_add(is_bug.into(), Ordering::Relaxed);
    let location = panic.location().map(ToString::to_string).unwrap_or_default();
    let Some(suppressed) = lock(&LOGGED).admit(Instant::now(), &location) else { return };
    if !is_bug {
        return tracing::error!(%location, "{message}; check this host's disk");
    }
    let thread = std::thread::current();
    tracing::error!(
        thread = thread.name().unwrap_or("unnamed"),
        %location,
        suppressed = (suppressed > 0).then_some(suppressed),
        "{message}; this is a bug, please report it",
    );
    log_backtrace(location);
}

/// Logs a backtrace. Resolving symbols can take half a second, so another thread does that if possible.
fn log_backtrace(location: String) {
    let backtrace = Arc::new(Backtrace::force_capture());
    let write = move || tracing::error!(%location, "the backtrace of the panic:\n{backtrace}");
    let Ok(writer) = spawn_temporary_thread("backtrace", write.clone()) else { return write() };
    let mut writers = lock(&WRITERS);
    writers.retain(|it| !it.is_finished());
    writers.push(writer);
}

/// Waits until the backtraces of all panics are in the log. Call this before the process ends.
pub fn flush_backtraces() {
    let writers = std::mem::take(&mut *lock(&WRITERS));
    writers.into_iter().for_each(|writer| _ = writer.join());
}

/// Describes the payload of a panic, as `catch_unwind` returns it.
pub fn panic_message(payload: &(dyn Any + Send)) -> String {
    let text = payload.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| payload.downcast_ref::<&str>().copied()).unwrap_or("no message");
    format!("panic: {}", &text[..text.floor_char_boundary(MESSAGE_BYTES_MAX)])
}

/// Runs a future. If it panics, returns the [`panic_message`].
pub async fn catch_panic<T>(future: impl Future<Output = T>) -> Result<T, String> {
    let mut future = pin!(future);
    poll_fn(|context| match catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(context))) {
        Ok(poll) => poll.map(Ok),
        Err(payload) => Poll::Ready(Err(panic_message(&*payload))),
    })
    .await
}

/// For each source location, when a panic there was last logged, and the number of panics since. The map is
/// bounded by the number of locations in the program.
struct Locations(BTreeMap<String, (Instant, u64)>);

impl Locations {
    /// Records a panic. If it should be logged, returns the number of suppressed repeats.
    fn admit(&mut self, now: Instant, location: &str) -> Option<u64> {
        if let Some((_, suppressed)) =
            self.0.get_mut(location).filter(|it| now < it.0 + SUPPRESS_FOR)
        {
            *suppressed += 1;
            return None;
        }
        Some(self.0.insert(location.to_owned(), (now, 0)).map_or(0, |(_, suppressed)| suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_location_is_logged_once_a_minute() {
        let mut locations = Locations(BTreeMap::new());
        let began = Instant::now();
        let at = |seconds| began + Duration::from_secs(seconds);
        assert_eq!(locations.admit(at(0), "a.rs:1:1"), Some(0));
        assert_eq!(locations.admit(at(1), "a.rs:1:1"), None);
        assert_eq!(locations.admit(at(59), "a.rs:1:1"), None);
        assert_eq!(locations.admit(at(59), "a.rs:2:1"), Some(0));
        assert_eq!(locations.admit(at(60), "a.rs:1:1"), Some(2));
    }
}
