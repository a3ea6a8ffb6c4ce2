//! Defragments the heap by copying small versions to new allocations, which fill the gaps that freed
//! versions have left.

use quorate_contracts::MOVED_BYTES_MAX;

use super::{Data, Versions};

/// The cost of visiting one slot, in bytes of the defragmentation budget.
const SLOT_VISIT_BYTES: u64 = 16;

impl Versions {
    /// Does the defragmentation work that is due after a command. `memory_bytes` is the store's estimated
    /// memory. It falls when keys are deleted, and again when a compaction frees their tombstones.
    pub(crate) fn defragment(&mut self, memory_bytes: u64) {
        let bytes = self.defragmentation.due_bytes(memory_bytes);
        if bytes == 0 {
            return;
        }
        // Free the old allocations only at the end. Otherwise, the allocator would reuse them for the next
        // copies.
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
