//! Watches the real memory of a replica's process: limits it, and decides when to compact it.
//!
//! The limit is `RLIMIT_DATA`. It kills only a process that takes much memory within one round, such as for a
//! single command. It is lifted while the replica loads or copies its data, and it moves with the memory that
//! is in use. So a replica is never killed for data that the chain has accepted.

use std::time::Duration;

use quorate_chain::Status;
use quorate_contracts::{self as contracts, LogIndex, Time};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use quorate_runtime::os::{MemoryUse, release_free_memory};

/// The memory that the process needs without any data, apart from its program.
const EMPTY_BYTES: u64 = 16 << 20;
/// The least waste that is worth returning to the system.
const WASTE_BYTES_MIN: u64 = 16 << 20;
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(3_600);
/// Once this percentage of the share is used, compactions follow each other without long pauses.
const TIGHT_PERCENT: u64 = 75;
/// The part of the share that a snapshot may fill. Above it, the head would begin to evict keys.
const SNAPSHOT_PERCENT: u64 = 88;

pub(super) struct Memory {
    share: u64,
    inherited: Rlimit,
    limit: Option<u64>,
    /// The end of the log at the time when the replica began to serve.
    loaded_at: Option<LogIndex>,
    used: MemoryUse,
    pacing: Pacing,
    /// When the running defragmentation began.
    defragmenting: Option<Time>,
}

impl Memory {
    pub(super) fn new(share: u64) -> Self {
        let inherited = getrlimit(Resource::Data);
        let (limit, loaded_at, used, pacing, defragmenting) = Default::default();
        Self { share, inherited, limit, loaded_at, used, pacing, defragmenting }
    }

    pub(super) fn share(&self) -> u64 {
        self.share
    }

    /// Changes the share. The next update adapts the limit.
    pub(super) fn set_share(&mut self, share: u64) {
        self.share = share;
    }

    /// The resident memory as a percentage of the share, or the mapped memory as a percentage of an inherited
    /// limit, whichever is higher. It is 0 while the replica loads.
    pub(super) fn percent_used(&self) -> u64 {
        let resident = self.used.anonymous.saturating_sub(EMPTY_BYTES);
        let mapped = self.inherited.current.map_or(0, |most| self.used.mapped * 100 / most.max(1));
        if self.limit.is_some() { mapped.max(resident * 100 / self.share.max(1)) } else { 0 }
    }

    /// The resident memory, and the limit up to which a snapshot may raise it.
    pub(super) fn for_snapshots(&self) -> contracts::Memory {
        let limit_bytes = self.share / 100 * SNAPSHOT_PERCENT + EMPTY_BYTES;
        contracts::Memory { used_bytes: self.used.anonymous, limit_bytes }
    }

    /// Measures the process, adapts the limit to it, and returns the limit.
    pub(super) fn update(&mut self, replica: &Status, data_bytes: u64) -> Option<u64> {
        self.loaded_at = replica.serving.then(|| self.loaded_at.unwrap_or(replica.last.index));
        let is_loaded = self.loaded_at.is_some_and(|at| replica.applied.index >= at);
        if is_loaded && self.limit.is_none() {
            // Loading has read the log and the snapshot into buffers.
            release_free_memory();
        }
        self.measure();
        let limit = is_loaded.then(|| self.wanted(data_bytes));
        if std::mem::replace(&mut self.limit, limit) != limit {
            let current = limit.into_iter().chain(self.inherited.current).min();
            if let Err(error) = setrlimit(Resource::Data, Rlimit { current, ..self.inherited }) {
                tracing::warn!(%error, "cannot limit the memory of the replica's process");
            }
        }
        limit
    }

    /// Returns free pages to the system if that is due. If much is still wasted then, the service
    /// must defragment its data. Returns whether it must do so at present.
    pub(super) fn compact(&mut self, now: Time, data_bytes: u64) -> bool {
        let least = WASTE_BYTES_MIN.max(data_bytes / 4);
        let is_tight = self.is_tight();
        if self.limit.is_some()
            && self.defragmenting.is_none()
            && self.pacing.is_due(now, self.waste(data_bytes), least, is_tight)
        {
            release_free_memory();
            self.measure();
            self.defragmenting = Some(now);
            if self.waste(data_bytes) < least + WASTE_BYTES_MIN {
                self.end(now, data_bytes);
            }
        }
        self.defragmenting.is_some()
    }

    /// Must be called when a defragmentation is complete.
    pub(super) fn has_defragmented(&mut self, now: Time, data_bytes: u64) {
        release_free_memory();
        self.measure();
        self.end(now, data_bytes);
    }

    fn end(&mut self, now: Time, data_bytes: u64) {
        let took = now.since(self.defragmenting.take().unwrap_or(now));
        self.pacing.end(now, took, self.waste(data_bytes));
    }

    /// A process that has run out of descriptors keeps its last measurement.
    fn measure(&mut self) {
        self.used = Some(MemoryUse::of("self")).filter(|it| it.mapped > 0).unwrap_or(self.used);
    }

    fn is_tight(&self) -> bool {
        self.percent_used() >= TIGHT_PERCENT
    }

    fn waste(&self, data_bytes: u64) -> u64 {
        self.used.anonymous.saturating_sub(data_bytes)
    }

    /// Memory stays mapped after it has been returned, so the limit begins at what is mapped. It
    /// moves in steps.
    fn wanted(&self, data_bytes: u64) -> u64 {
        let allowed = self.share.max(2 * data_bytes).saturating_add(EMPTY_BYTES);
        let room = allowed.saturating_sub(self.used.anonymous).max(self.share / 4 + EMPTY_BYTES);
        let least = self.used.mapped.saturating_add(room);
        let step = self.share / 16;
        let is_near = |limit: &u64| limit.checked_sub(least).is_some_and(|more| more <= 2 * step);
        self.limit.filter(is_near).unwrap_or(least.saturating_add(step))
    }
}

/// Decides when to compact. It backs off while compactions fail to remove the waste.
#[derive(Default)]
struct Pacing {
    /// The least waste since the last compaction.
    waste_min: u64,
    ended: Time,
    took: Duration,
    pause: Duration,
}

impl Pacing {
    /// `least` is the waste that is worth a compaction.
    fn is_due(&mut self, now: Time, waste: u64, least: u64, is_tight: bool) -> bool {
        self.waste_min = self.waste_min.min(waste);
        if waste < least {
            self.pause = PAUSE_MIN;
            return false;
        }
        let pause = match is_tight {
            true => self.took,
            false if waste >= self.waste_min + least => 10 * self.took,
            false => self.pause.max(10 * self.took),
        };
        now >= self.ended + pause.max(PAUSE_MIN)
    }

    fn end(&mut self, now: Time, took: Duration, waste: u64) {
        let pause = (2 * self.pause).clamp(PAUSE_MIN, PAUSE_MAX);
        *self = Self { waste_min: waste, ended: now, took, pause };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn the_limit_leaves_room_whatever_is_mapped() {
        for (state, mapped, anonymous, data, room) in [
            ("nearly empty", 60, 16, 0, 160),
            ("full", 120, 80, 64, 96),
            ("returned pages are still mapped", 900, 80, 64, 96),
            ("fragmented beyond the share", 400, 300, 64, 56),
            ("more data than the share allows", 600, 516, 500, 500),
        ] {
            let mut used = MemoryUse::default();
            (used.anonymous, used.mapped) = (anonymous * MIB, mapped * MIB);
            let memory = Memory { used, ..Memory::new(160 * MIB) };
            assert_eq!(memory.wanted(data * MIB) / MIB, mapped + room + 10, "{state}");
        }
    }

    /// The seconds at which compactions happen, if they take no time and the waste follows `waste`.
    fn compactions(waste: impl Fn(u64) -> u64, is_tight: bool) -> Vec<u64> {
        let mut pacing = Pacing::default();
        let compacts = |second: &u64| {
            let now = Time::ZERO + Duration::from_secs(*second);
            let is_due = pacing.is_due(now, waste(*second), 10, is_tight);
            if is_due {
                pacing.end(now, Duration::ZERO, waste(*second));
            }
            is_due
        };
        (1..20).filter(compacts).collect()
    }

    #[test]
    fn lasting_waste_is_tried_less_often_and_new_waste_at_once() {
        assert_eq!(compactions(|_| 9, true), [0; 0]);
        assert_eq!(compactions(|_| 50, false), [1, 2, 3, 5, 9, 17]);
        assert_eq!(compactions(|at| if at < 12 { 50 } else { 60 }, false), [1, 2, 3, 5, 9, 12]);
        assert_eq!(compactions(|_| 50, true).len(), 19);
    }
}
