//! Sizes the buffers of the consensus log and of member connections, so that they fit into the
//! node's reserve. A node with about 4 GiB or more uses the defaults.

use quorate_raft::Limits;
use quorate_storage::StorageOptions;

/// Each buffer holds at least one entry of the largest default size.
const BYTES_MIN: usize = 2 << 20;
/// A shorter queue would overflow while a healthy member is merely busy.
const BACKLOG_BYTES_MIN: usize = 16 << 20;

/// The memory budget, in bytes, that the buffers share.
#[derive(Clone, Copy, Debug)]
pub struct Buffers(pub(super) u64);

impl Buffers {
    /// Caps `bytes` at the fraction `1 / one_in` of the budget, but never below `BYTES_MIN`.
    fn fit(self, bytes: &mut usize, one_in: u64) {
        *bytes = (*bytes).min(((self.0 / one_in) as usize).max(BYTES_MIN));
    }

    /// Caps the buffers of one Raft group. The fractions assume that at most three groups carry large
    /// entries.
    pub(crate) fn fit_raft(self, limits: &mut Limits) {
        self.fit(&mut limits.memory_bytes, 16);
        self.fit(&mut limits.uncommitted_bytes, 8);
        self.fit(&mut limits.window_bytes, 32);
    }

    /// Caps the size of a log's write batches, and of the log tail that is loaded at startup.
    pub fn fit_storage(self, options: &mut StorageOptions) {
        self.fit(&mut options.batch_bytes, 32);
        self.fit(&mut options.tail_bytes, 8);
    }

    /// Limits the send queue for one member.
    pub(crate) fn backlog_bytes(self, most: usize) -> usize {
        most.min(((self.0 / 4) as usize).max(BACKLOG_BYTES_MIN))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_buffers_fit_a_small_reserve_and_keep_their_defaults_in_a_large_one() {
        let mut small = Limits::default();
        let mut large = Limits::default();
        let reserve = 75_000_000;
        Buffers(reserve as u64).fit_raft(&mut small);
        assert!(3 * (small.memory_bytes + small.uncommitted_bytes) < reserve * 2 / 3);
        assert!(3 * small.window_bytes < Buffers(reserve as u64).backlog_bytes(usize::MAX) / 2);
        Buffers(600 << 20).fit_raft(&mut large);
        assert_eq!(format!("{large:?}"), format!("{:?}", Limits::default()));
    }
}
