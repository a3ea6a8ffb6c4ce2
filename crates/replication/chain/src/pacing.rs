//! Applies backpressure to writes while the copy-on-write data of a snapshot or a copy would otherwise exceed
//! this replica's memory. The head then executes nothing, and any other replica stops reporting progress
//! (`busy`).

use std::time::Duration;

use quorate_contracts::{ChainService, Memory, SnapshotPace, Snapshottable, Time};

use crate::Replica;

/// If a newcomer's copy throttles writes and does not advance for this long, the newcomer is removed.
const STUCK_AFTER: Duration = Duration::from_secs(10);

pub(crate) struct Pacing {
    /// The latest measurement of the process's memory.
    memory: Memory,
    /// The pacing state of the most recent snapshot or copy.
    pace: Option<SnapshotPace>,
    /// If writes are paused, the latest time at which they resume.
    pub(crate) holds_until: Option<Time>,
}

impl Default for Pacing {
    fn default() -> Self {
        Self { memory: Memory::UNLIMITED, pace: None, holds_until: None }
    }
}

impl<S: ChainService> Replica<S> {
    /// Records the process's memory use and limit, which apply from the next step on.
    pub(crate) fn set_memory(&mut self, memory: Memory) {
        self.pacing.memory = memory;
    }

    /// Freezes the state for a snapshot or a copy.
    pub(crate) fn freeze(&mut self) {
        let snapshot_bytes = self.machine.snapshot_bytes_estimate();
        self.pacing.pace = Some(SnapshotPace::begin(self.pacing.memory, snapshot_bytes));
        self.machine.begin_snapshot();
    }

    /// Decides whether writes must pause.
    pub(crate) fn keep_pace(&mut self, now: Time) {
        let written = self.files.frozen_at().or(self.copy_stream.frozen_at());
        let Pacing { memory, pace, holds_until } = &mut self.pacing;
        *holds_until =
            written.and_then(|written| pace.as_mut()?.holds_until(now, *memory, written));
    }

    /// Whether writes are paused for a newcomer whose copy has stalled.
    pub(crate) fn is_copy_stuck(&self, now: Time) -> bool {
        self.pacing.holds_until.is_some()
            && self.copy_stream.advanced_at().is_some_and(|at| at + STUCK_AFTER <= now)
    }
}
