//! The allowance: how much input one relayed client may send without waiting for admission (its *turn*; see
//! `server/backpressure.rs`). It shrinks as clients connect, so that busy clients are slowed down long before
//! their total input reaches a limit.

use crate::frames::WINDOW_BYTES;

/// Ordinary requests fit in this size, and so never wait for a turn.
pub(crate) const ALLOWANCE_MIN: usize = 512;
pub(crate) const ALLOWANCE_MAX: usize = WINDOW_BYTES as usize;

/// Each client's allowance. It is at most an eighth of an even share of `limit_bytes`, because a client can
/// hold it several times over: as unparsed input, as granted window, and in transit.
pub(crate) fn allowance(limit_bytes: usize, clients: usize) -> usize {
    (limit_bytes / 8 / clients.next_power_of_two()).clamp(ALLOWANCE_MIN, ALLOWANCE_MAX)
}
