//! The access log and the usage counters: a line for each HTTP request and each login, and the load by user.
//!
//! 1. Recording never waits for a disk. If the queue is full, the line is dropped and counted.
//! 2. A line holds no query and no header, and a claimed name only if such a user exists.
//! 3. Repeated failed logins are aggregated, so password guessing cannot displace other lines.
//!
//! | file | what it does |
//! | --- | --- |
//! | `line` | the format of a line |
//! | `queue` | the lines that are not written yet, and the aggregated failed logins |
//! | `files` | appends to the files, and deletes the oldest |
//! | `search` | reads them backwards |
//! | `meters` | the counters by service and user |
//! | `http` | follows an HTTP request to the end of its response |

mod files;
mod http;
mod line;
mod meters;
mod queue;
mod search;
#[cfg(test)]
mod tests;

use std::io;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use files::Files;
pub use http::{HttpAccess, Recorded};
pub use line::{Access, Outcome};
pub use meters::{Clients, Meter, Meters, UserUsage};
use queue::Queue;
pub use search::{Filter, Found, Span};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::config::NodeConfig;
use crate::os::log_rate_limit::LogRateLimit;
use crate::os::unix_ms;
use crate::status::Metrics;
use crate::threads::bulk::spawn_bulk;
use crate::threads::sync::lock;
use crate::threads::tasks::spawn_blocking;

/// The service of the admin port's requests.
pub const ADMIN_SERVICE: &str = "admin";
/// Lines wait this long, so that many are written at once.
const WRITE_DELAY: Duration = Duration::from_millis(100);
/// How often aggregated failed logins are checked for being due, while there are any.
const SUMS_EVERY: Duration = Duration::from_secs(1);
/// How long a shutdown waits for the disk.
const LAST_WRITE_TIME: Duration = Duration::from_millis(500);

/// This node's access log. Any thread can use it.
#[derive(Clone)]
pub struct AccessLog(Arc<Shared>);

struct Shared {
    is_on: bool,
    queue: Mutex<Queue>,
    has_lines: Notify,
    files: Mutex<Files>,
    meters: Meters,
    warnings: Mutex<LogRateLimit<()>>,
}

impl AccessLog {
    /// Creates the log without opening any file.
    pub fn new(config: &NodeConfig) -> Self {
        Self::of(Files::new(config))
    }

    fn of(files: Files) -> Self {
        Self(Arc::new(Shared {
            is_on: files.bytes_max > 0,
            queue: Mutex::default(),
            has_lines: Notify::new(),
            files: Mutex::new(files),
            meters: Meters::default(),
            warnings: Mutex::default(),
        }))
    }

    /// The load by service and user.
    pub fn meters(&self) -> &Meters {
        &self.0.meters
    }

    /// Timestamps a line, and queues it.
    pub fn record(&self, line: &mut Access<'_>) {
        self.enqueue(|queue| queue.push(line, unix_ms()));
    }

    /// Records a failed login. The line's `detail` is the reason, and its `user` must be empty or name an
    /// existing user.
    pub fn record_failed_login(&self, line: Access<'_>) {
        let line = Access { outcome: Outcome::Denied, ..line };
        let Access { service, user, from, detail, count, .. } = &line;
        self.meters().count_failed_logins(service, (*count).max(1));
        let admit = |from| lock(&self.0.warnings).admit(Instant::now(), from, ());
        if let Some((from, more)) = from.and_then(|from| Some((from, admit(from)?))) {
            let (service, user, cause) = (&**service, &**user, &**detail);
            let more = std::num::NonZero::new(more);
            tracing::warn!(service, user, %from, cause, more, "refused a login");
        }
        self.enqueue(|queue| queue.push_failure(line, unix_ms()));
    }

    /// Counts lines that were dropped before they reached this log.
    pub fn count_dropped(&self, lines: u64) {
        self.enqueue(|queue| queue.count_dropped(lines));
    }

    fn enqueue(&self, add: impl FnOnce(&mut Queue)) {
        if self.0.is_on {
            let mut queue = lock(&self.0.queue);
            if queue.is_empty() {
                self.0.has_lines.notify_one();
            }
            add(&mut queue);
        }
    }

    /// Writes the lines as they come. This never completes.
    pub async fn keep_writing(self) {
        loop {
            let has_sums = lock(&self.0.queue).has_sums();
            let wait = if has_sums { SUMS_EVERY } else { Duration::MAX };
            _ = timeout(wait, self.0.has_lines.notified()).await;
            sleep(WRITE_DELAY).await;
            let log = self.clone();
            _ = spawn_bulk(move || log.write(unix_ms())).await;
        }
    }

    /// Flushes the remaining lines when the node stops.
    pub async fn finish(&self) {
        let log = self.clone();
        lock(&self.0.queue).end_sums(u64::MAX, unix_ms());
        _ = timeout(LAST_WRITE_TIME, spawn_bulk(move || log.write(unix_ms()))).await;
    }

    fn write(&self, now_ms: u64) {
        let mut files = lock(&self.0.files);
        let batch = lock(&self.0.queue).take(now_ms);
        if let Err(error) = files.append(&batch.bytes) {
            let is_first = lock(&self.0.queue).give_up(&batch);
            if is_first {
                tracing::warn!(%error, "cannot write the access log; its lines are dropped and counted");
            }
        }
    }

    /// Returns the newest lines of a span that match, including those that are still queued.
    pub async fn search(&self, filter: Filter, span: Span) -> io::Result<Found> {
        let log = self.clone();
        spawn_blocking(move || log.find(&filter, span)).await.map_err(io::Error::other)?
    }

    fn find(&self, filter: &Filter, span: Span) -> io::Result<Found> {
        self.write(unix_ms());
        let segments = lock(&self.0.files).segments()?;
        let dropped = lock(&self.0.queue).dropped;
        Ok(Found { dropped, is_off: !self.0.is_on, ..search::find(&segments, filter, span)? })
    }

    /// Adds the load by user, the failed logins and the dropped lines.
    pub fn add_metrics(&self, metrics: &mut Metrics) {
        self.meters().add_metrics(metrics);
        let help = "lines of the access log that found no room in memory or on the disk";
        metrics.counter("quorate_access_log_dropped_total", help, lock(&self.0.queue).dropped);
    }
}
