//! Packs the start of a key into an integer, so that most comparisons do not need to read the key
//! itself.

use crate::record::first_word;

/// The first seven bytes of a key, followed by its length (capped at 8). Prefixes sort in the same
/// order as their keys.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Prefix(u64);

impl Prefix {
    pub(super) const BYTES: usize = 7;

    /// Sorts after every key.
    pub(super) const END: Self = Self(u64::MAX);

    #[inline]
    pub(super) fn of(key: &[u8]) -> Self {
        Self(first_word(key).swap_bytes() & !0xff | key.len().min(8) as u64)
    }

    /// Whether the prefix covers only part of the key, so that keys with equal prefixes may still
    /// differ.
    #[inline]
    pub(super) fn is_partial(self) -> bool {
        self.0 & 0xff == 8
    }
}
