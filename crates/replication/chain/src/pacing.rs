//! Slows writers down while a snapshot or a copy would otherwise exceed this replica's memory. The
//! head then executes nothing, and any other replica stops reporting progress (`busy`).

use std::time::Duration;

use quorate_contracts::{ChainService, Memory, SnapshotPace, Snapshottable, Time};

use crate::Replica;

/// A newcomer that holds writers back is removed if its copy does not advance for this long.
const STUCK_AFTER: Duration = Duration::from_secs(10);

pub(crate) struct Pacing {
    /// The last measurement.
    memory: Memory,
    /// The pace of the last snapshot or copy that has begun.
    pace: Option<SnapshotPace>,
    /// While writes wait, when they go on at the latest.
    pub(crate) holds_until: Option<Time>,
}

impl Default for Pacing {
    fn default() -> Self {
        Self { memory: Memory::UNLIMITED, pace: None, holds_until: None }
    }
}

impl<S: ChainService> Replica<S> {
    /// Takes a measurement, which applies from the next step on.
    pub(crate) fn set_memory(&mut self, memory: Memory) {
        self.pacing.memory = memory;
    }

    /// Freezes the state for a snapshot or a copy.
    pub(crate) fn freeze(&mut self) {
        let snapshot_bytes = self.machine.snapshot_bytes_estimate();
        self.pacing.pace = Some(SnapshotPace::begin(self.pacing.memory, snapshot_bytes));
        self.machine.begin_snapshot();
    }

    /// Decides whether writes wait.
    pub(crate) fn keep_pace(&mut self, now: Time) {
        let written = self.files.frozen_at().or(self.copy_stream.frozen_at());
        let Pacing { memory, pace, holds_until } = &mut self.pacing;
        *holds_until =
            written.and_then(|written| pace.as_mut()?.holds_until(now, *memory, written));
    }

    /// Whether writers wait for a newcomer that takes no more of its copy.
    pub(crate) fn is_copy_stuck(&self, now: Time) -> bool {
        self.pacing.holds_until.is_some()
            && self.copy_stream.advanced_at().is_some_and(|at| at + STUCK_AFTER <= now)
    }
}
