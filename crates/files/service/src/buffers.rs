//! A pool of large buffers. Without the pool, the allocator would return freed buffers to the
//! kernel, and the resulting page faults would cost more than copying the data. Pooled buffers
//! are aligned for direct writes.

use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use quorate_bulk::direct::ALIGNMENT;
use quorate_files::{BLOCK_BYTES, PIECE_BYTES_MAX};
use quorate_runtime::threads::sync::lock;

/// The size of a pooled buffer. It is large enough for a whole piece of a chunk, even if the piece
/// does not start on a block boundary.
const POOLED_BYTES: usize = (PIECE_BYTES_MAX + BLOCK_BYTES) as usize;
/// Buffers smaller than this are allocated directly instead of being pooled.
const POOLED_BYTES_MIN: usize = POOLED_BYTES / 4;
const SPARE_MAX: usize = 32;

#[derive(Clone, Default)]
pub(super) struct Buffers(Arc<Mutex<Vec<Vec<u8>>>>);

/// A buffer that returns to its pool when it is dropped.
pub(super) struct Buffer {
    memory: Vec<u8>,
    start: usize,
    length: usize,
    pool: Option<Buffers>,
}

impl Buffers {
    /// The memory that a buffer of this length takes.
    pub(super) fn memory_for(length: usize) -> usize {
        if length < POOLED_BYTES_MIN { length } else { length.max(POOLED_BYTES) }
    }

    /// Returns a buffer with arbitrary content, which the caller must overwrite.
    pub(super) fn take(&self, length: usize) -> Buffer {
        if !(POOLED_BYTES_MIN..=POOLED_BYTES).contains(&length) {
            return Buffer { memory: vec![0; length], start: 0, length, pool: None };
        }
        let spare = self.spare().pop();
        let memory = spare.unwrap_or_else(|| vec![0; POOLED_BYTES + ALIGNMENT]);
        let start = memory.as_ptr().align_offset(ALIGNMENT);
        Buffer { memory, start, length, pool: Some(self.clone()) }
    }

    /// Frees some of the spare buffers, so that the pool eventually becomes empty on an idle node.
    pub(super) fn shrink(&self) {
        let mut spare = self.spare();
        let kept = spare.len() * 3 / 4;
        spare.truncate(kept);
    }

    fn spare(&self) -> MutexGuard<'_, Vec<Vec<u8>>> {
        lock(&self.0)
    }
}

impl Buffer {
    pub(super) fn freeze(self) -> Bytes {
        Bytes::from_owner(self)
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.memory[self.start..][..self.length]
    }
}

impl AsMut<[u8]> for Buffer {
    fn as_mut(&mut self) -> &mut [u8] {
        &mut self.memory[self.start..][..self.length]
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        let Some(mut spare) = self.pool.as_ref().map(Buffers::spare) else { return };
        if spare.len() < SPARE_MAX {
            spare.push(std::mem::take(&mut self.memory));
        }
    }
}
