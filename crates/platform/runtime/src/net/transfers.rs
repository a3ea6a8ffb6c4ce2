//! The connections that a graceful shutdown waits for, while the node still runs as usual.
//!
//! The ports stay open meanwhile, so that one slow client cannot cause a long outage for the others.

use std::collections::BTreeMap;
use std::sync::{LazyLock, Mutex};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::progress::{Progress, STALL_MAX, StallDetector};
use crate::threads::sync::lock;

const POLL: Duration = Duration::from_millis(10);
/// How many polls pass between two samples of the clients' progress.
const POLLS_PER_SAMPLE: u32 = 50;

/// All transfers of this process. It is global because a shutdown signal applies to the whole process.
pub static TRANSFERS: LazyLock<Transfers> = LazyLock::new(Transfers::default);

/// The connections that carry uploads and downloads.
#[derive(Default)]
pub struct Transfers {
    open: Mutex<Open>,
    is_stopping: watch::Sender<bool>,
}

#[derive(Default)]
struct Open {
    last_id: u64,
    connections: BTreeMap<u64, Progress>,
}

/// Delays a graceful shutdown until it is dropped, or until its client stalls.
pub struct Transfer<'a> {
    all: &'a Transfers,
    id: u64,
}

impl Transfers {
    /// Registers a connection. Returns `None` if the shutdown has begun, because new clients must not
    /// prolong it.
    pub fn register(&self, progress: Progress) -> Option<Transfer<'_>> {
        let mut open = lock(&self.open);
        if self.is_stopping() {
            return None;
        }
        open.last_id += 1;
        let id = open.last_id;
        open.connections.insert(id, progress);
        Some(Transfer { all: self, id })
    }

    /// Whether the shutdown has begun.
    pub fn is_stopping(&self) -> bool {
        *self.is_stopping.borrow()
    }

    /// Waits until the shutdown begins. A registered connection must then close after its current
    /// request.
    pub async fn stopping(&self) {
        _ = self.is_stopping.subscribe().wait_for(|is_stopping| *is_stopping).await;
    }

    /// Begins the shutdown, and returns the number of registered connections.
    pub fn stop(&self) -> usize {
        self.is_stopping.send_replace(true);
        lock(&self.open).connections.len()
    }

    /// Waits until each connection has closed or stalled, for at most `time_max`. Returns the number
    /// of those that are still open.
    pub async fn finish(&self, time_max: Duration) -> usize {
        self.finish_unless_stalled(time_max, STALL_MAX).await
    }

    async fn finish_unless_stalled(&self, time_max: Duration, stall_max: Duration) -> usize {
        let began = Instant::now();
        let watch =
            |(id, progress): (&u64, &Progress)| (*id, StallDetector::new(*progress, stall_max));
        let mut awaited: BTreeMap<_, _> = lock(&self.open).connections.iter().map(watch).collect();
        let mut polls = 0;
        while !awaited.is_empty() && began.elapsed() < time_max {
            sleep(POLL).await;
            polls = (polls + 1) % POLLS_PER_SAMPLE;
            let open = lock(&self.open);
            awaited.retain(|id, _| open.connections.contains_key(id));
            if polls == 0 && have_all_stalled(awaited.values_mut()) {
                break;
            }
        }
        lock(&self.open).connections.len()
    }
}

/// Samples every client, and returns whether all have stalled. A stalled client is waited for again if it
/// resumes before the others finish.
fn have_all_stalled<'a>(clients: impl Iterator<Item = &'a mut StallDetector>) -> bool {
    clients.map(StallDetector::sample_shows_stall).filter(|has_stalled| !has_stalled).count() == 0
}

impl Drop for Transfer<'_> {
    fn drop(&mut self) {
        lock(&self.all.open).connections.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEVER: Duration = Duration::from_secs(1_000_000);

    #[tokio::test]
    async fn a_shutdown_waits_only_for_transfers_that_began_before_it() {
        let all = Transfers::default();
        let earlier = all.register(Progress::default());
        assert_eq!(all.stop(), 1);
        assert!(all.register(Progress::default()).is_none());
        let close = async {
            all.stopping().await;
            sleep(3 * POLL).await;
            drop(earlier);
        };
        assert_eq!(tokio::join!(all.finish_unless_stalled(NEVER, NEVER), close).0, 0);
    }

    #[tokio::test]
    async fn a_shutdown_goes_on_after_its_time_or_if_the_clients_stall() {
        let all = Transfers::default();
        let _open = all.register(Progress::default());
        assert_eq!(all.finish_unless_stalled(POLL, NEVER).await, 1);
        assert_eq!(all.finish_unless_stalled(NEVER, Duration::ZERO).await, 1);
    }
}
