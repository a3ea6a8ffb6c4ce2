//! How much input one relayed client may send without a turn. It shrinks as clients connect, so that
//! busy clients are slowed down long before all of them together reach a limit.

use crate::frames::WINDOW_BYTES;

/// Ordinary requests fit in this size, and so never wait for a turn.
pub(crate) const ALLOWANCE_MIN: usize = 512;
pub(crate) const ALLOWANCE_MAX: usize = WINDOW_BYTES as usize;

/// A client can hold its allowance several times: unparsed, promised and on its way.
pub(crate) fn allowance(limit_bytes: usize, clients: usize) -> usize {
    (limit_bytes / 8 / clients.next_power_of_two()).clamp(ALLOWANCE_MIN, ALLOWANCE_MAX)
}
