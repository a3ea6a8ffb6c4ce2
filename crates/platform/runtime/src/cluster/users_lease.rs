//! Prevents a node from authorizing requests with a stale copy of the users, from before a revocation.
//!
//! A node trusts its copy of the users for two seconds after enough voters have confirmed it. A revocation is
//! acknowledged once every node has it, or after [`ACCESS_MAX`]. A request that begins after that
//! acknowledgement is therefore either authorized against the new users, or waits for them. Requests renew
//! the lease before it expires, and an idle node lets it lapse. A chain's replica has its own process and its
//! own lease, which the node renews only while it holds this one.
//!
//! A node that reaches too few voters may have missed a revocation, but it has also missed the data written
//! since then. It therefore serves [local](Reach::Local) requests until its copy of the users is
//! `stale_users_max_ms` old.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use quorate_contracts::Time;
pub use quorate_roster::users::lease::ACCESS_MAX;
use quorate_roster::users::lease::{LEASE, Verdict};
use thiserror::Error;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use crate::os::boot_clock;

const RENEW_AFTER: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// What a request needs from the cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reach {
    /// This node answers the request at once from its own state.
    Local,
    /// The request waits for a majority. Its user could be revoked during that wait.
    Majority,
}

/// The node could not confirm that its users are current, so the request has not been executed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("this node cannot confirm its users with a majority of the voters; try another node")]
pub struct Unconfirmed;

/// This node's lease on its users. Any thread can use it.
#[derive(Debug)]
pub struct UsersLease {
    /// When the lease ends, in nanoseconds of the boot clock.
    ends_ns: AtomicU64,
    /// When a request should next ask for a renewal.
    renew_ns: AtomicU64,
    started: Time,
    stale_max: Duration,
    wanted: Notify,
    /// When the latest finished check began, and its result.
    checked: watch::Sender<(Time, Verdict)>,
}

impl UsersLease {
    /// Creates a lease that has not been confirmed yet. The age of the users loaded from disk counts from
    /// this call.
    pub(super) fn new(stale_max: Duration) -> Self {
        Self {
            ends_ns: AtomicU64::new(0),
            renew_ns: AtomicU64::new(0),
            started: boot_clock(),
            stale_max,
            wanted: Notify::new(),
            checked: watch::Sender::new((Time::ZERO, Verdict::Isolated)),
        }
    }

    /// Whether requests can be authorized without waiting. In the second half of the lease, this also
    /// requests a renewal.
    pub fn is_valid(&self) -> bool {
        let now = boot_clock();
        if now.as_nanos() >= self.renew_ns.load(Relaxed) {
            self.renew_ns.store((now + RETRY_DELAY).as_nanos(), Relaxed);
            self.wanted.notify_one();
        }
        now.as_nanos() < self.ends_ns.load(Relaxed)
    }

    /// Waits, for at most `limit`, until this node's users are recent enough to authorize a request.
    pub async fn confirm(&self, reach: Reach, limit: Duration) -> Result<(), Unconfirmed> {
        if self.is_valid() {
            return Ok(());
        }
        // Box the slow path, so that it does not enlarge the future of every request.
        Box::pin(timeout(limit, self.wait(reach))).await.map_err(|_| Unconfirmed)
    }

    async fn wait(&self, reach: Reach) {
        loop {
            match self.check().await {
                Verdict::Current => return,
                Verdict::Isolated if reach == Reach::Local && !self.is_stale() => return,
                _ => sleep(RETRY_DELAY).await,
            }
        }
    }

    /// Requests a check of the users, and waits for its result. A check that began before this call counts
    /// only if it renewed the lease. A failed one does not, because connectivity may have returned since.
    async fn check(&self) -> Verdict {
        let asked = boot_clock();
        let mut checks = self.checked.subscribe();
        self.wanted.notify_one();
        let counts = |(began, verdict): &(Time, Verdict)| {
            *began >= asked || (*verdict == Verdict::Current && asked < *began + LEASE)
        };
        checks.wait_for(counts).await.map_or(Verdict::Isolated, |check| check.1)
    }

    fn is_stale(&self) -> bool {
        let confirmed = Time::from_nanos(self.ends_ns.load(Relaxed)).max(self.started);
        boot_clock().since(confirmed) >= self.stale_max
    }

    /// Completes when a request needs the users to be confirmed.
    pub async fn wanted(&self) {
        self.wanted.notified().await;
    }

    /// Records the result of a check that began at `began` on the boot clock.
    pub fn record(&self, began: Time, verdict: Verdict) {
        if verdict == Verdict::Current {
            self.ends_ns.store((began + LEASE).as_nanos(), Relaxed);
            self.renew_ns.store((began + RENEW_AFTER).as_nanos(), Relaxed);
        }
        self.checked.send_replace((began, verdict));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_isolated_node_serves_only_local_requests_and_only_for_a_while() {
        let day = Duration::from_secs(86_400);
        // The verdict, the limit on the users' age, and whether local and other requests are served.
        for (verdict, stale_max, expected) in [
            (Verdict::Current, Duration::ZERO, [true, true]),
            (Verdict::Isolated, day, [true, false]),
            (Verdict::Isolated, Duration::ZERO, [false, false]),
            (Verdict::Behind, day, [false, false]),
        ] {
            for (reach, is_served) in [Reach::Local, Reach::Majority].into_iter().zip(expected) {
                let lease = UsersLease::new(stale_max);
                let voters = async {
                    loop {
                        lease.wanted().await;
                        lease.record(boot_clock(), verdict);
                    }
                };
                let limit = if is_served { day } else { 2 * RETRY_DELAY };
                tokio::select! {
                    result = lease.confirm(reach, limit) => {
                        assert_eq!(result.is_ok(), is_served, "{verdict:?} {reach:?}");
                    }
                    _ = voters => {}
                }
            }
        }
    }

    #[test]
    fn access_ends_with_a_chains_lease() {
        assert!(ACCESS_MAX >= LEASE + quorate_views::LeaseTerms::default().length);
    }

    /// A node that was paused during a check must not begin a lease when it resumes.
    #[test]
    fn a_lease_counts_from_the_beginning_of_its_check() {
        let lease = UsersLease::new(Duration::ZERO);
        lease.record(Time::ZERO, Verdict::Current);
        assert!(!lease.is_valid());
        lease.record(boot_clock() + Duration::from_secs(86_400), Verdict::Current);
        assert!(lease.is_valid());
    }
}
