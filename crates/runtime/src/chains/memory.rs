//! Limits the memory of a replica's process, and returns freed memory to the system.
//!
//! The limit is `RLIMIT_DATA`. It is lifted while the replica loads or copies its data, and grows
//! with data that exceeds the share, so a replica can always hold what the chain has accepted.

use std::time::Duration;

use quorate_chain::Status;
use quorate_contracts::{LogIndex, Time};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::budget::Trimming;
use crate::os::{MemoryUse, release_free_memory};

/// Threads' stacks count towards the limit, although they are hardly touched.
const STACKS_BYTES: u64 = 32 << 20;
/// How often the size of the data is sampled, to see whether it has shrunk.
const SAMPLE_EVERY: Duration = Duration::from_secs(1);

pub(super) struct MemoryLimit {
    share: u64,
    inherited: Rlimit,
    limit: Option<u64>,
    /// The end of the log at the time when the replica began to serve.
    loaded_at: Option<LogIndex>,
    trimming: Trimming,
    sample_at: Time,
}

impl MemoryLimit {
    pub(super) fn new(share: u64) -> Self {
        let inherited = getrlimit(Resource::Data);
        let (limit, loaded_at, trimming, sample_at) = Default::default();
        Self { share, inherited, limit, loaded_at, trimming, sample_at }
    }

    /// Changes the share. The next update raises the limit if that is necessary.
    pub(super) fn set_share(&mut self, share: u64) {
        self.share = share;
    }

    /// Adapts the limit to the replica's state, and returns it.
    pub(super) fn update(&mut self, now: Time, replica: &Status, data_bytes: u64) -> Option<u64> {
        if self.sample_at <= now {
            self.sample_at = now + SAMPLE_EVERY;
            if self.trimming.is_due(data_bytes) {
                release_free_memory();
            }
        }
        self.loaded_at = replica.serving.then(|| self.loaded_at.unwrap_or(replica.last.index));
        let is_loaded = self.loaded_at.is_some_and(|at| replica.applied.index >= at);
        let mut mapped = 0;
        if is_loaded && self.limit.is_none() {
            // Loading has read the log and the snapshot into buffers.
            release_free_memory();
            mapped = MemoryUse::of("self").mapped;
        }
        let limit = is_loaded.then(|| self.wanted(mapped, data_bytes));
        if std::mem::replace(&mut self.limit, limit) != limit {
            let current = limit.into_iter().chain(self.inherited.current).min();
            if let Err(error) = setrlimit(Resource::Data, Rlimit { current, ..self.inherited }) {
                tracing::warn!(%error, "cannot limit the memory of the replica's process");
            }
        }
        limit
    }

    /// The limit never falls, because memory stays mapped after it has been returned.
    fn wanted(&self, mapped: u64, data_bytes: u64) -> u64 {
        let least = self.limit.unwrap_or(mapped + self.share / 4);
        least.max(self.share.max(2 * data_bytes).saturating_add(STACKS_BYTES))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn the_limit_is_the_share_unless_the_data_needs_more() {
        let mut memory = MemoryLimit::new(200 * MIB);
        assert_eq!(memory.wanted(20 * MIB, 80 * MIB), 200 * MIB + STACKS_BYTES);
        assert_eq!(memory.wanted(600 * MIB, 500 * MIB), 1_000 * MIB + STACKS_BYTES);
        assert_eq!(memory.wanted(600 * MIB, 0), 650 * MIB);
        memory.limit = Some(650 * MIB);
        assert_eq!(memory.wanted(649 * MIB, 0), 650 * MIB);
    }
}
