//! Remembers which pieces of chunks were written past the page cache, and have not been read since.
//!
//! The first read of such a piece bypasses the cache too. Filling new pages would halve its speed,
//! and much data is read only once, for example by a job, a backup or erasure coding. The second
//! read fills the cache. A piece that is forgotten or mistaken only costs time.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use quorate_files::PIECE_BYTES_MAX;

/// Covers roughly the last 8 GiB that were written.
const SLOTS: usize = 8192;

/// The hashes of the unread pieces.
static PIECES: [AtomicU64; SLOTS] = [const { AtomicU64::new(0) }; SLOTS];

pub(super) fn insert(name: &str, offset: u64) {
    let (slot, hash) = slot(name, offset);
    slot.store(hash, Relaxed);
}

/// Returns whether the piece was unread.
pub(super) fn remove(name: &str, offset: u64) -> bool {
    let (slot, hash) = slot(name, offset);
    slot.compare_exchange(hash, 0, Relaxed, Relaxed).is_ok()
}

fn slot(name: &str, offset: u64) -> (&'static AtomicU64, u64) {
    let piece = offset / u64::from(PIECE_BYTES_MAX);
    let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one((name, piece));
    (&PIECES[hash as usize % SLOTS], hash)
}
