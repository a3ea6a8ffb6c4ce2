//! Moves small versions into the gaps that deleted ones have left.

use quorate_contracts::MOVED_BYTES_MAX;

use super::{Data, Versions};

/// What looking at a slot counts for.
const SLOT_VISIT_BYTES: u64 = 16;

impl Versions {
    /// Does the work that is due after a command. `memory_bytes` is the estimate for the store. It
    /// falls when keys are deleted, and again when a compaction frees their tombstones.
    pub(crate) fn defragment(&mut self, memory_bytes: u64) {
        let bytes = self.defragmentation.due_bytes(memory_bytes);
        if bytes == 0 {
            return;
        }
        // These are freed last, or the allocator would hand out their places again.
        let mut old_versions = Vec::new();
        let mut next = self.defragmentation.next_slot;
        let mut cost = 0;
        while cost < bytes && next < self.slots() {
            if let Data::Memory(data) = &mut self.slot_mut(next).data
                && (1..=MOVED_BYTES_MAX).contains(&data.len())
            {
                cost += data.len() as u64;
                let copy = data.clone();
                old_versions.push(std::mem::replace(data, copy));
            }
            cost += SLOT_VISIT_BYTES;
            next += 1;
        }
        self.defragmentation.next_slot = if next < self.slots() { next } else { 0 };
    }
}
