//! The size and the digest of a table, which are known without reading a page.

use quorate_contracts::wire_format;

use crate::pages::packed::Pair;

/// Sums over all rows. They do not depend on the order of changes or on page boundaries.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Totals {
    /// The number of rows.
    pub rows: u64,
    /// The length of all keys and values.
    pub bytes: u64,
    /// A hash of all rows.
    pub digest: u64,
}
wire_format!(struct Totals { rows, bytes, digest });

impl Totals {
    pub(crate) fn add(&mut self, (key, value): Pair<'_>) {
        self.rows += 1;
        self.bytes += (key.len() + value.len()) as u64;
        self.digest ^= hash(hash(0, key), value);
    }

    pub(crate) fn replace(&mut self, (key, old): Pair<'_>, new: &[u8]) {
        let seed = hash(0, key);
        self.bytes = self.bytes - old.len() as u64 + new.len() as u64;
        self.digest ^= hash(seed, old) ^ hash(seed, new);
    }

    pub(crate) fn subtract(&mut self, (key, value): Pair<'_>) {
        self.rows -= 1;
        self.bytes -= (key.len() + value.len()) as u64;
        self.digest ^= hash(hash(0, key), value);
    }
}

/// A fast hash with the same result on every platform. Its values are stored in snapshots, so the
/// algorithm must never change.
pub fn hash(seed: u64, bytes: &[u8]) -> u64 {
    let mix = |state: u64, word: u64| {
        let product = u128::from(state ^ word ^ 0x2d35_8dcc_aa6c_78a5) * 0x9e37_79b9_7f4a_7c15;
        product as u64 ^ (product >> 64) as u64
    };
    let (words, tail) = bytes.as_chunks();
    let state = words.iter().copied().map(u64::from_le_bytes).fold(seed, mix);
    let tail = tail.iter().fold(0, |word, &byte| word << 8 | u64::from(byte));
    mix(mix(state, tail), bytes.len() as u64)
}
