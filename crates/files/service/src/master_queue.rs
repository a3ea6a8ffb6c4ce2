//! The queue of requests from the data thread to this node's master. It stays bounded while the master's
//! thread is stalled.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use quorate_files::{Error, OutageDisposition, Reply, Request};
use quorate_runtime::groups::{GroupQueue, GroupWaker};
use quorate_runtime::threads::sync::lock;

/// A master that takes no requests for this long counts as stalled.
const STALLED_AFTER: Duration = Duration::from_secs(15);

pub(super) struct MasterQueue {
    batches: GroupQueue<Vec<Request>>,
    /// When the oldest waiting batch was added.
    since: Mutex<Option<Instant>>,
}

impl MasterQueue {
    pub(super) fn new(group_waker: &GroupWaker) -> Self {
        Self { batches: group_waker.queue(), since: Mutex::default() }
    }

    /// Adds requests. While the master is stalled, only those that must wait are added, and the
    /// refusals of the others are returned.
    pub(super) fn offer(&self, batch: Vec<Request>) -> Vec<Reply> {
        let mut refusals = Vec::new();
        if !self.is_stalled() {
            self.push(batch);
            return refusals;
        }
        for request in batch {
            match request.reject_during_outage(Error::Busy, None) {
                OutageDisposition::Refused(reply) => refusals.push(reply),
                OutageDisposition::Dropped => {}
                OutageDisposition::Kept(request) => self.push(vec![request]),
            }
        }
        refusals
    }

    /// Adds requests that must not be lost.
    pub(super) fn push(&self, batch: Vec<Request>) {
        let mut since = lock(&self.since);
        since.get_or_insert_with(Instant::now);
        self.batches.push(batch);
    }

    pub(super) fn take(&self) -> impl Iterator<Item = Request> + use<> {
        let mut since = lock(&self.since);
        *since = None;
        self.batches.take().into_iter().flatten()
    }

    pub(super) fn is_stalled(&self) -> bool {
        lock(&self.since).is_some_and(|since| since.elapsed() >= STALLED_AFTER)
    }
}
