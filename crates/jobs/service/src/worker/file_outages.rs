//! Makes attempts wait for the file service. An attempt starts only while that service works. If it
//! fails after the service has been down, it ends as stopped once the service is back, so that its
//! task runs again without counting a failure.

use std::time::Duration;

use quorate_files::webhdfs::FileAccess;
use quorate_jobs::limits::ATTEMPTS_MAX;
use quorate_jobs::{AttemptId, Ending};
use tokio::time::{Instant, sleep};

const PROBE_PAUSE: Duration = Duration::from_millis(500);
/// If the service takes this long to answer, it was stalled.
const SLOW: Duration = Duration::from_secs(2);
/// From this attempt number on, failures count even after an outage, because the task itself may be causing
/// the outages.
const EXCUSED_MAX: usize = ATTEMPTS_MAX / 2;

/// Watches the file service during one attempt.
pub(super) struct OutageWatch<'a> {
    files: &'a dyn FileAccess,
    count: u64,
}

impl<'a> OutageWatch<'a> {
    /// Waits until the service works.
    pub(super) async fn begin(files: &'a dyn FileAccess) -> Self {
        wait_for_service(files).await;
        Self { files, count: files.outage_count() }
    }

    /// Returns the ending to report. After a failure, it first waits until the service works.
    pub(super) async fn judge(self, id: AttemptId, ending: Ending) -> Ending {
        let Ending::Failed(failure) = &ending else { return ending };
        let was_down = wait_for_service(self.files).await || self.files.outage_count() > self.count;
        if !was_down || id.number as usize >= EXCUSED_MAX {
            return ending;
        }
        let attempt = id;
        let cause = &failure.message;
        tracing::info!(%attempt, cause, "a task runs again, because the file service was down");
        Ending::Stopped
    }
}

/// Returns whether the service was down.
async fn wait_for_service(files: &dyn FileAccess) -> bool {
    let began = Instant::now();
    let mut was_down = false;
    while !files.is_serving().await {
        was_down = true;
        sleep(PROBE_PAUSE).await;
    }
    was_down || began.elapsed() >= SLOW
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::pin::Pin;
    use std::sync::atomic::AtomicU64;
    use std::sync::atomic::Ordering::Relaxed;

    use quorate_files::webhdfs::Grant;
    use quorate_jobs::Kind;
    use quorate_jobs::api::TaskFailure;

    use super::*;

    struct Files {
        /// How many of the next probes fail.
        refusals: AtomicU64,
        outages: AtomicU64,
    }

    impl FileAccess for Files {
        fn grant(&self, _: &str) -> Pin<Box<dyn Future<Output = io::Result<Grant>> + '_>> {
            unreachable!("no process is started")
        }

        fn is_serving(&self) -> Pin<Box<dyn Future<Output = bool> + '_>> {
            let left = self.refusals.load(Relaxed);
            self.refusals.store(left.saturating_sub(1), Relaxed);
            Box::pin(async move { left == 0 })
        }

        fn outage_count(&self) -> u64 {
            self.outages.load(Relaxed)
        }
    }

    #[tokio::test]
    async fn a_failure_counts_only_if_the_files_were_served_throughout() {
        let failed = Ending::Failed(TaskFailure::new("cannot read /input"));
        for (what, number, refusals, outages, expected) in [
            ("no outage", 0, 0, 0, &failed),
            ("an outage that lasts", 0, 2, 0, &Ending::Stopped),
            ("an outage that has ended", 0, 0, 1, &Ending::Stopped),
            ("an outage in every attempt", EXCUSED_MAX as u32, 0, 1, &failed),
        ] {
            let files = Files { refusals: 1.into(), outages: 7.into() };
            let watch = OutageWatch::begin(&files).await;
            assert_eq!(files.refusals.swap(refusals, Relaxed), 0, "{what}: the start waits");
            files.outages.fetch_add(outages, Relaxed);
            let id = AttemptId { job: 1, kind: Kind::Map, task: 0, number };
            assert_eq!(watch.judge(id, failed.clone()).await, *expected, "{what}");
            assert_eq!(files.refusals.load(Relaxed), 0, "{what}: the report waits");
        }
    }
}
