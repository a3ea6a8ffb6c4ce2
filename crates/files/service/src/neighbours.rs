//! Decides whether large transfers leave the data thread. The changes of thread cost a transfer about a
//! sixth of its speed, so they happen only while small requests gain from them.

use std::cell::Cell;
use std::fs::File;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_bulk::has_urgent_neighbour;
use quorate_runtime::threads::bulk::BULK_BYTES;

const REMEMBERED_FOR: Duration = Duration::from_secs(5);

/// The small requests of this node.
pub(super) struct Neighbours {
    /// The gate of its disk knows those of the other services.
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
