//! Decides whether large transfers are offloaded from the data thread to bulk threads. Switching threads
//! costs a transfer about a sixth of its speed, so it is done only while there are small requests that
//! benefit.

use std::cell::Cell;
use std::fs::File;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_bulk::has_urgent_neighbour;
use quorate_runtime::threads::bulk::BULK_BYTES;

const REMEMBERED_FOR: Duration = Duration::from_secs(5);

/// Tracks whether this node has recently served small, latency-sensitive requests.
pub(super) struct Neighbours {
    /// The data directory. Its disk's gate shows whether other services have such requests.
    data_dir: Arc<File>,
    last_request: Cell<Option<Instant>>,
}

impl Neighbours {
    pub(super) fn new(data_dir: Arc<File>) -> Self {
        Self { data_dir, last_request: Cell::new(None) }
    }

    pub(super) fn note_small_request(&self) {
        self.last_request.set(Some(Instant::now()));
    }

    /// Whether a bulk thread should move so many bytes.
    pub(super) fn should_offload(&self, bytes: usize) -> bool {
        bytes >= BULK_BYTES
            && (self.last_request.get().is_some_and(|at| at.elapsed() < REMEMBERED_FOR)
                || has_urgent_neighbour(&self.data_dir))
    }
}
