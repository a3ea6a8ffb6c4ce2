//! A single database, which stores entries and their deadlines and tracks their memory usage.

mod journal;

use quorate_contracts::{Malformed, WireFormat, WireReader, WireWriter};

use self::journal::Journal;
pub(crate) use self::journal::Loan;
use super::{Chunks, Entry, Schedule, Table};
use crate::eviction::Usage;
use crate::value::Value;

const DEADLINE_BYTES: usize = 16;

/// The expiry time of the entry at `position`. The entry is live up to and including this
/// millisecond.
#[derive(Clone, Copy)]
pub(crate) struct Deadline {
    pub(crate) at_ms: i64,
    pub(crate) position: usize,
}

#[derive(Default)]
pub(crate) struct Database {
    entries: Table<Entry>,
    /// A binary min-heap of deadlines. Each deadline stores its entry's position, and each entry
    /// stores its deadline's heap slot.
    deadlines: Chunks<Deadline>,
    /// The hashes with expiring fields, by their earliest deadlines. This follows from the entries,
    /// so snapshots omit it.
    hashes: Schedule,
    entry_bytes: usize,
    journal: Option<Box<Journal>>,
}

impl Database {
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn memory(&self) -> usize {
        self.entry_bytes + self.deadlines.len() * DEADLINE_BYTES + self.hashes.memory()
    }

    pub(crate) fn find(&self, key: &[u8]) -> Option<usize> {
        self.entries.find(key)
    }

    pub(crate) fn prefetch(&self, keys: &[&[u8]]) {
        self.entries.prefetch(keys);
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&Entry> {
        self.entries.get(key)
    }

    pub(crate) fn at(&self, position: usize) -> &Entry {
        self.entries.at(position)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter()
    }

    /// Returns copy-on-write clones of the entries and the deadlines.
    pub(crate) fn freeze(&self) -> (Chunks<Entry>, Chunks<Deadline>) {
        (self.entries.items().clone(), self.deadlines.clone())
    }

    /// Returns an entry unless a snapshot shares it. The caller must not change its contents.
    pub(crate) fn unshared(&mut self, position: usize) -> Option<&mut Entry> {
        self.entries.unshared(position)
    }

    /// Adds a new key without a deadline, and returns its position.
    pub(crate) fn push(&mut self, mut entry: Entry) -> usize {
        self.save_entry(self.len());
        entry.set_deadline_slot(None);
        self.entry_bytes += entry.memory();
        if let Some(hash) = entry.expiring_hash() {
            self.hashes.set(entry.key(), hash.first_deadline());
        }
        self.entries.push(entry)
    }

    /// Replaces a key's value and returns the old one. The key keeps its deadline and access
    /// statistics.
    pub(crate) fn replace(&mut self, position: usize, mut entry: Entry) -> Entry {
        self.entry_mut(position).swap_values(&mut entry);
        self.save_removed(&entry);
        self.unschedule(&entry);
        self.account(position, entry.memory());
        entry
    }

    pub(crate) fn remove(&mut self, position: usize) -> Entry {
        self.set_deadline(position, None);
        self.save_entry(position);
        self.save_entry(self.len() - 1);
        let entry = self.entries.swap_remove(position);
        self.save_removed(&entry);
        self.unschedule(&entry);
        if let Some(slot) = self.entries.items().get(position).and_then(Entry::deadline_slot) {
            self.save_deadline(slot);
            self.deadlines[slot].position = position;
        }
        self.entry_bytes -= entry.memory();
        entry
    }

    /// Returns a value for modification. The caller must call [`account`](Self::account) after
    /// changing it, and [`record_value`](Self::record_value) before if there may be a journal.
    pub(crate) fn value_mut(&mut self, position: usize) -> &mut Value {
        self.entries.at_mut(position).value_mut()
    }

    pub(crate) fn account(&mut self, position: usize, memory_before: usize) {
        let entry = self.entries.at(position);
        self.entry_bytes = self.entry_bytes + entry.memory() - memory_before;
        if let Some(hash) = entry.expiring_hash() {
            self.hashes.set(entry.key(), hash.first_deadline());
        }
    }

    fn unschedule(&mut self, removed: &Entry) {
        if removed.expiring_hash().is_some() {
            self.hashes.set(removed.key(), None);
        }
    }

    pub(crate) fn set_usage(&mut self, position: usize, usage: Usage) {
        if self.at(position).usage.0 != usage.0 {
            self.entry_mut(position).usage = usage;
        }
    }

    fn entry_mut(&mut self, position: usize) -> &mut Entry {
        self.save_entry(position);
        self.entries.at_mut(position)
    }
}

/// Deadlines.
impl Database {
    /// The number of keys with a deadline.
    pub(crate) fn volatile_len(&self) -> usize {
        self.deadlines.len()
    }

    /// The deadline in a heap slot, and the position of its key. Slot 0 has the earliest deadline.
    pub(crate) fn volatile(&self, slot: usize) -> Option<(i64, usize)> {
        self.deadlines.get(slot).map(|deadline| (deadline.at_ms, deadline.position))
    }

    pub(crate) fn deadline(&self, entry: &Entry) -> Option<i64> {
        entry.deadline_slot().map(|slot| self.deadlines[slot].at_ms)
    }

    /// The keys of the hashes that have fields with deadlines.
    pub(crate) fn expiring_hashes(&self) -> &Schedule {
        &self.hashes
    }

    pub(crate) fn has_expired_fields(&self, now_ms: i64) -> bool {
        self.hashes.len() > 0 && self.hashes.first().is_some_and(|(at_ms, _)| at_ms < now_ms)
    }

    pub(crate) fn has_expired_keys(&self, now_ms: i64) -> bool {
        self.deadlines.get(0).is_some_and(|first| first.at_ms < now_ms)
    }

    /// Whether the entry has expired. The earliest deadline in the heap is checked first, which
    /// usually avoids a cache miss.
    pub(crate) fn is_expired(&self, entry: &Entry, now_ms: i64) -> bool {
        self.has_expired_keys(now_ms) && self.deadline(entry).is_some_and(|at_ms| at_ms < now_ms)
    }

    pub(crate) fn holds_expired(&self, key: &[u8], now_ms: i64) -> bool {
        self.get(key).is_some_and(|entry| self.is_expired(entry, now_ms))
    }

    pub(crate) fn holds_live(&self, key: &[u8], now_ms: i64) -> bool {
        self.get(key).is_some_and(|entry| !self.is_expired(entry, now_ms))
    }

    /// Sets or clears a key's deadline. Restoring a heap's deadlines in slot order reproduces that
    /// heap exactly.
    pub(crate) fn set_deadline(&mut self, position: usize, at_ms: Option<i64>) {
        match (self.at(position).deadline_slot(), at_ms.map(|at_ms| Deadline { at_ms, position })) {
            (None, None) => {}
            (Some(slot), Some(deadline)) => self.sift(slot, deadline),
            (None, Some(deadline)) => {
                self.deadlines.push(deadline);
                self.sift(self.deadlines.len() - 1, deadline);
            }
            (Some(slot), None) => {
                self.entry_mut(position).set_deadline_slot(None);
                self.save_deadline(slot);
                self.save_deadline(self.deadlines.len() - 1);
                self.deadlines.swap_remove(slot);
                if let Some(moved) = self.deadlines.get(slot) {
                    self.sift(slot, *moved);
                }
            }
        }
    }

    /// Puts `deadline` into the heap, starting from the vacant `slot`.
    fn sift(&mut self, mut slot: usize, deadline: Deadline) {
        while let Some(next) = self
            .later_parent(slot, deadline.at_ms)
            .or_else(|| self.earlier_child(slot, deadline.at_ms))
        {
            self.place(slot, self.deadlines[next]);
            slot = next;
        }
        self.place(slot, deadline);
    }

    fn later_parent(&self, slot: usize, at_ms: i64) -> Option<usize> {
        Some(slot.checked_sub(1)? / 2).filter(|parent| self.deadlines[*parent].at_ms > at_ms)
    }

    fn earlier_child(&self, slot: usize, at_ms: i64) -> Option<usize> {
        let children = 2 * slot + 1..self.deadlines.len().min(2 * slot + 3);
        let deadline = |child: &usize| self.deadlines[*child].at_ms;
        children.min_by_key(deadline).filter(|child| deadline(child) < at_ms)
    }

    fn place(&mut self, slot: usize, deadline: Deadline) {
        self.save_deadline(slot);
        self.deadlines[slot] = deadline;
        self.entry_mut(deadline.position).set_deadline_slot(Some(slot));
    }
}

impl WireFormat for Deadline {
    fn encode(&self, out: &mut WireWriter) {
        out.u64(self.at_ms as u64);
        out.u32(self.position as u32);
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        Ok(Self { at_ms: input.u64()? as i64, position: input.u32()? as usize })
    }
}
