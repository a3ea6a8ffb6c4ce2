//! Counts the memory of messages on their way to or from clients.
//!
//! A [`Held`] travels with a message, from the step that builds it until it has been written to a
//! socket, so the count is right whichever thread has the message.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bytes::Bytes;

/// A memory budget that all clients of a server share for one kind of message. Clones share the same
/// counters.
#[derive(Clone, Debug)]
pub struct Buffers(Arc<Counts>);

#[derive(Debug)]
struct Counts {
    limit: AtomicU64,
    used: AtomicU64,
    refusals: AtomicU64,
}

impl Default for Buffers {
    fn default() -> Self {
        Self::new(1 << 30)
    }
}

impl Buffers {
    /// Creates an empty count with a limit in bytes.
    pub fn new(limit: u64) -> Self {
        Self(Arc::new(Counts {
            limit: limit.into(),
            used: AtomicU64::new(0),
            refusals: AtomicU64::new(0),
        }))
    }

    /// The limit in bytes.
    pub fn limit(&self) -> u64 {
        self.0.limit.load(Relaxed)
    }

    /// Changes the limit. Existing reservations stay valid, even if they exceed the new limit.
    pub fn set_limit(&self, limit: u64) {
        self.0.limit.store(limit, Relaxed);
    }

    /// The bytes that are held.
    pub fn used(&self) -> u64 {
        self.0.used.load(Relaxed)
    }

    /// The bytes that are left.
    pub fn room(&self) -> u64 {
        self.limit().saturating_sub(self.used())
    }

    /// Counts memory that is already in use, even beyond the limit.
    pub fn hold(&self, bytes: usize) -> Held {
        let mut held = Held { buffers: Some(self.clone()), bytes: 0 };
        held.resize(bytes);
        held
    }

    /// Reserves memory, or counts a refusal if there is no room.
    pub fn try_hold(&self, bytes: usize) -> Option<Held> {
        let mut held = self.hold(0);
        held.try_resize(bytes).then_some(held)
    }

    /// Records that a client was refused for lack of this memory.
    pub fn count_refusal(&self) {
        self.0.refusals.fetch_add(1, Relaxed);
    }

    /// The number of refusals so far.
    pub fn refusals(&self) -> u64 {
        self.0.refusals.load(Relaxed)
    }
}

/// A reservation that counts against a [`Buffers`] until it is dropped. The default value belongs to no
/// budget.
#[derive(Debug, Default)]
pub struct Held {
    buffers: Option<Buffers>,
    bytes: usize,
}

impl Held {
    /// The amount in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Changes the amount, even beyond the limit.
    pub fn resize(&mut self, bytes: usize) {
        if let Some(Buffers(counts)) = &self.buffers
            && bytes != self.bytes
        {
            counts.used.fetch_add((bytes as u64).wrapping_sub(self.bytes as u64), Relaxed);
            self.bytes = bytes;
        }
    }

    /// Changes the amount, or counts a refusal and returns false if there is no room.
    pub fn try_resize(&mut self, bytes: usize) -> bool {
        let more = bytes.saturating_sub(self.bytes) as u64;
        if let Some(buffers) = self.buffers.as_ref().filter(|buffers| more > buffers.room()) {
            buffers.count_refusal();
            return false;
        }
        self.resize(bytes);
        true
    }

    /// Ties this reservation to `data`. It is resized to the size of `data` plus a fixed overhead, and is
    /// released when the last slice of the returned buffer is dropped.
    pub fn attach(mut self, data: Bytes) -> Bytes {
        /// The memory overhead of a queued buffer.
        const QUEUED_BYTES: usize = 256;
        struct Owner(Bytes, #[expect(dead_code, reason = "it is only dropped")] Held);
        impl AsRef<[u8]> for Owner {
            fn as_ref(&self) -> &[u8] {
                &self.0
            }
        }
        self.resize(data.len() + QUEUED_BYTES);
        Bytes::from_owner(Owner(data, self))
    }
}

impl Clone for Held {
    fn clone(&self) -> Self {
        self.buffers.as_ref().map_or_else(Self::default, |buffers| buffers.hold(self.bytes))
    }
}

impl PartialEq for Held {
    fn eq(&self, other: &Self) -> bool {
        self.bytes == other.bytes
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.resize(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_counts_until_the_last_slice_of_its_buffer_is_dropped() {
        let buffers = Buffers::new(2_000);
        let mut data = buffers.hold(9_000).attach(vec![0; 1_000].into());
        let end = data.split_off(999);
        drop(data);
        assert!(buffers.try_hold(1_000).is_none());
        drop(end);
        assert_eq!((buffers.used(), buffers.refusals()), (0, 1));
        assert!(buffers.try_hold(2_000).is_some());
    }
}
