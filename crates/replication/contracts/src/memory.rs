//! Keeps a state machine's real memory use close to the size of its data, by throttling writes during a
//! snapshot and by pacing defragmentation. Neither changes replicated state.

use std::time::Duration;

use crate::Time;

/// The longest time that a write waits for a snapshot. One large copy must not stop writers until the
/// snapshot ends.
const HOLD_MAX: Duration = Duration::from_secs(1);
/// How long writes are let through after such a wait.
const RELEASE: Duration = Duration::from_millis(10);
/// A smaller state wastes too little to defragment it.
const DEFRAGMENTED_BYTES_MIN: u64 = 1 << 20;
/// The maximum number of bytes that are moved after one entry. That takes a fraction of a millisecond.
const MOVED_AT_ONCE_BYTES: u64 = 256 << 10;

/// Larger allocations are never moved. The whole pages around them can be returned to the system.
pub const MOVED_BYTES_MAX: usize = 16 << 10;

/// The memory of a state machine on one replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Memory {
    /// The data, and the old values that a snapshot in progress keeps.
    pub used_bytes: u64,
    /// The limit for `used_bytes`.
    pub limit_bytes: u64,
}

impl Memory {
    /// The memory of a machine that nothing limits.
    pub const UNLIMITED: Self = Self { used_bytes: 0, limit_bytes: u64::MAX };

    /// Sets the limit to the data's limit, plus a fifth of that and 4 MiB for snapshots.
    pub fn with_headroom(used_bytes: u64, data_bytes_max: u64) -> Self {
        let limit_bytes = data_bytes_max.saturating_add(data_bytes_max / 5 + (4 << 20));
        Self { used_bytes, limit_bytes }
    }
}

/// Holds writes back while a snapshot would otherwise exceed the memory. Writes may take half of the
/// free memory at once, and the other half as the snapshot advances. So they are slowed down evenly,
/// and not at all while there is room for twice the data.
#[derive(Clone, Copy, Debug)]
pub struct SnapshotPace {
    used_before: u64,
    snapshot_bytes: u64,
    writes: Writes,
}

#[derive(Clone, Copy, Debug)]
enum Writes {
    HeldUntil(Time),
    FreeUntil(Time),
}

impl SnapshotPace {
    /// Starts pacing for a snapshot of about this size.
    pub fn begin(memory: Memory, snapshot_bytes: u64) -> Self {
        let writes = Writes::FreeUntil(Time::ZERO);
        Self { used_before: memory.used_bytes, snapshot_bytes, writes }
    }

    /// If writes must wait, returns the latest time at which they resume. `written` is the snapshot's length
    /// so far.
    pub fn holds_until(&mut self, now: Time, memory: Memory, written: u64) -> Option<Time> {
        let fits = memory.used_bytes <= self.allowed_bytes(memory, written);
        self.writes = match self.writes {
            _ if fits => Writes::FreeUntil(now),
            Writes::FreeUntil(end) if end <= now => Writes::HeldUntil(now + HOLD_MAX),
            Writes::HeldUntil(end) if end <= now => Writes::FreeUntil(now + RELEASE),
            unchanged => unchanged,
        };
        match self.writes {
            Writes::HeldUntil(end) => Some(end),
            Writes::FreeUntil(_) => None,
        }
    }

    fn allowed_bytes(&self, memory: Memory, written: u64) -> u64 {
        // A state that is already at its limit must still accept some writes.
        let free = memory.limit_bytes.saturating_sub(self.used_before).max(self.used_before / 16);
        let earned =
            u128::from(free / 2) * u128::from(written) / u128::from(self.snapshot_bytes.max(1));
        let earned = u64::try_from(earned).unwrap_or(u64::MAX);
        self.used_before.saturating_add(free / 2).saturating_add(earned)
    }
}

/// Decides how much a state machine defragments after each entry. Deletions leave gaps between the
/// remaining values, into which larger values do not fit. So for each byte that is freed, two bytes
/// are moved into the gaps, slot by slot.
#[derive(Clone, Copy, Debug, Default)]
pub struct Defragmentation {
    used_bytes: u64,
    owed_bytes: u64,
    /// The slot at which the sweep continues.
    pub next_slot: u32,
}

impl Defragmentation {
    /// Records the size of the data after an entry, and returns how many bytes to move.
    pub fn due_bytes(&mut self, used_bytes: u64) -> u64 {
        let before = std::mem::replace(&mut self.used_bytes, used_bytes);
        if before >= DEFRAGMENTED_BYTES_MIN {
            self.owed_bytes += 2 * before.saturating_sub(used_bytes);
        }
        // Move in large steps. With many small ones, each value would just move into the gap that the
        // previous step has left.
        let due = if self.owed_bytes >= MOVED_AT_ONCE_BYTES { MOVED_AT_ONCE_BYTES } else { 0 };
        self.owed_bytes -= due;
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn memory(used_bytes: u64) -> Memory {
        Memory { used_bytes, limit_bytes: 1_200 }
    }

    #[test]
    fn writes_earn_the_free_memory_as_the_snapshot_advances() {
        for (before, written, most) in [
            (1_000, 0, 1_100),
            (1_000, 500, 1_150),
            (1_000, 1_000, 1_200),
            (100, 0, 650),
            (3_200, 1_000, 3_400),
        ] {
            let pace = SnapshotPace::begin(memory(before), 1_000);
            let is_held = |used| { pace }.holds_until(Time::ZERO, memory(used), written).is_some();
            assert_eq!([most, most + 1].map(is_held), [false, true], "{before}, {written}");
        }
    }

    #[test]
    fn a_write_waits_for_at_most_a_second() {
        let mut pace = SnapshotPace::begin(memory(1_000), 1_000);
        let mut hold = |ms| pace.holds_until(Time::from_millis(ms), memory(5_000), 0);
        let until = |ms| Some(Time::from_millis(ms));
        assert_eq!([0, 999].map(&mut hold), [until(1_000); 2]);
        assert_eq!([1_000, 1_009, 1_010].map(hold), [None, None, until(2_010)]);
    }

    #[test]
    fn only_deletions_from_a_large_state_are_followed_by_moves() {
        let moved = |sizes: &[u64]| {
            let mut defragmentation = Defragmentation::default();
            let sizes = sizes.iter().chain(std::iter::repeat_n(&sizes[sizes.len() - 1], 99));
            sizes.map(|kib| defragmentation.due_bytes(kib << 10)).sum::<u64>() >> 10
        };
        assert_eq!(moved(&[1_000, 5_000, 9_000]), 0);
        assert_eq!(moved(&[900, 0, 900, 0]), 0);
        assert_eq!(moved(&[9_024, 8_000]), 2_048);
    }
}
