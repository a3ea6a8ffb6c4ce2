//! Raft's view of the log. It tracks the term of every entry and keeps the newest entries in
//! memory.
//!
//! ```text
//!        base             first_in_memory            last
//!   ......|..... on disk only ....|...... in memory ...|
//!         in the snapshot
//! ```
//!
//! Invariants: `base <= last`; `term_starts` determines the term of every index in `(base, last]`;
//! the entries in memory are contiguous and end at `last`.
//!
//! This module does no I/O. Entries that are not in memory are requested with `Output::ReadLog`.

use std::collections::VecDeque;

use quorate_contracts::{Entry, EntryId, LogIndex, Term};

/// The approximate memory overhead of an entry.
const ENTRY_OVERHEAD_BYTES: usize = 64;
/// The in-memory buffer never shrinks below this capacity.
const SPARE_ENTRIES: usize = 4_096;

/// A server's log.
#[derive(Debug)]
pub(crate) struct Log {
    base: EntryId,
    last: EntryId,
    /// The first entry of each term.
    term_starts: VecDeque<EntryId>,
    memory: VecDeque<Entry>,
    memory_bytes: usize,
}

/// The result of looking up a range of entries.
pub(crate) enum Slice {
    /// The entries in the range, if any.
    Entries(Vec<Entry>),
    /// The first entry of the range is not in memory and must be read from disk.
    OnDisk,
    /// The first entry has been compacted into the snapshot.
    Compacted,
}

impl Log {
    /// Creates a log from recovered state.
    pub(crate) fn new(
        base: EntryId,
        last: EntryId,
        term_starts: Vec<EntryId>,
        tail: Vec<Entry>,
    ) -> Self {
        if let Some(end) = tail.last() {
            assert_eq!(end.id, last, "the recovered tail must end where the log does");
        }
        let memory_bytes = tail.iter().map(cost).sum();
        Self { base, last, term_starts: term_starts.into(), memory: tail.into(), memory_bytes }
    }

    /// The log begins after this entry.
    pub(crate) fn base(&self) -> EntryId {
        self.base
    }

    /// The last entry; `base` if there is none.
    pub(crate) fn last(&self) -> EntryId {
        self.last
    }

    /// The approximate size of the in-memory entries.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// Returns an upper bound on the memory used by the entries after `index`. It does not scan the
    /// entries.
    pub(crate) fn bytes_after(&self, index: LogIndex) -> usize {
        if index == self.last.index { 0 } else { self.memory_bytes() }
    }

    /// Returns the term at `index`, provided that `index` refers to an entry in the log or to the
    /// log's base.
    pub(crate) fn term_at(&self, index: LogIndex) -> Option<Term> {
        if index == self.base.index {
            return Some(self.base.term);
        }
        if index < self.base.index || index > self.last.index {
            return None;
        }
        let after = self.term_starts.partition_point(|start| start.index <= index);
        Some(self.term_starts[after - 1].term)
    }

    /// The first entry of each term, oldest first.
    pub(crate) fn term_starts(&self) -> &VecDeque<EntryId> {
        &self.term_starts
    }

    /// Whether `id` identifies an entry in the log or the log's base.
    pub(crate) fn holds(&self, id: EntryId) -> bool {
        self.term_at(id.index) == Some(id.term)
    }

    /// Returns the last entry with an index of at most `index` and a term of at most `term`, or the
    /// base if there is no such entry. When logs conflict, both the leader and the follower use
    /// this to skip a whole term per round trip (RAFT-10).
    pub(crate) fn last_not_above(&self, index: LogIndex, term: Term) -> EntryId {
        let mut candidate = self.last.index.min(index);
        for start in self.term_starts.iter().rev() {
            if start.index > candidate {
                continue;
            }
            if start.term <= term {
                return EntryId::new(candidate, start.term);
            }
            candidate = LogIndex(start.index.0 - 1);
        }
        self.base
    }

    /// Adds an entry right after the last one.
    pub(crate) fn append(&mut self, entry: Entry) {
        assert_eq!(entry.id.index, self.last.index.next(), "entries are appended without a gap");
        assert!(
            entry.id.term >= self.last.term,
            "terms never decrease along a log: {} after {}",
            entry.id,
            self.last
        );
        if self.last == self.base || entry.id.term != self.last.term {
            self.term_starts.push_back(entry.id);
        }
        self.last = entry.id;
        self.memory_bytes += cost(&entry);
        self.memory.push_back(entry);
    }

    /// Removes the entries from `index` on.
    pub(crate) fn truncate_from(&mut self, index: LogIndex) {
        assert!(index > self.base.index, "{index} is in the snapshot, up to {}", self.base);
        while self.last.index >= index {
            let Some(entry) = self.memory.pop_back() else { break };
            self.memory_bytes -= cost(&entry);
            self.last.index = LogIndex(entry.id.index.0 - 1);
        }
        let keep = self.term_starts.partition_point(|start| start.index < index);
        self.term_starts.truncate(keep);
        let end = LogIndex(index.0 - 1);
        self.last = match self.term_starts.back() {
            Some(start) => EntryId::new(end, start.term),
            None => self.base,
        };
    }

    /// Discards the entries up to `base`, which must be in the log.
    pub(crate) fn compact(&mut self, base: EntryId) {
        assert!(self.holds(base), "the log {}..{} lacks {base}", self.base, self.last);
        while self.memory.front().is_some_and(|entry| entry.id.index <= base.index) {
            self.pop_memory_front();
        }
        let after = self.term_starts.partition_point(|start| start.index <= base.index);
        let current = after.checked_sub(1).map(|i| self.term_starts[i].term);
        self.term_starts.drain(..after);
        let next_starts_a_run =
            self.term_starts.front().is_some_and(|start| start.index == base.index.next());
        if let (Some(term), true, false) =
            (current, self.last.index > base.index, next_starts_a_run)
        {
            self.term_starts.push_front(EntryId::new(base.index.next(), term));
        }
        self.base = base;
        if self.last.index <= base.index {
            self.last = base;
        }
    }

    /// Replaces the log up to `base` with a snapshot. Later entries are kept only if the log contains `base` (Figure
    /// 13, step 6).
    pub(crate) fn install(&mut self, base: EntryId) {
        if self.holds(base) {
            self.compact(base);
        } else {
            *self = Self::new(base, base, Vec::new(), Vec::new());
        }
    }

    /// Returns the entries in `from..=to`, up to a total size of `bytes_max`. The first entry is
    /// returned even if it exceeds the limit.
    pub(crate) fn slice(&self, from: LogIndex, to: LogIndex, bytes_max: usize) -> Slice {
        if from <= self.base.index {
            return Slice::Compacted;
        }
        let first = self.first_in_memory();
        if from > self.last.index || from > to {
            return Slice::Entries(Vec::new());
        }
        if from < first {
            return Slice::OnDisk;
        }
        let skip = (from.0 - first.0) as usize;
        let take = (to.0 - from.0 + 1) as usize;
        let mut bytes = 0;
        let fitting = self.memory.iter().skip(skip).take(take).take_while(|entry| {
            let first = bytes == 0;
            bytes += cost(entry);
            first || bytes <= bytes_max
        });
        Slice::Entries(fitting.cloned().collect())
    }

    /// The entry at `index`, if it is in memory.
    pub(crate) fn in_memory(&self, index: LogIndex) -> Option<&Entry> {
        let offset = index.0.checked_sub(self.first_in_memory().0)?;
        self.memory.get(usize::try_from(offset).ok()?)
    }

    /// Evicts the oldest entries until memory use is at most `bytes_max`. Entries after `up_to` are
    /// never evicted, because they have yet to become durable or be applied.
    pub(crate) fn shed(&mut self, bytes_max: usize, up_to: LogIndex) {
        while self.memory_bytes > bytes_max
            && self.memory.front().is_some_and(|entry| entry.id.index <= up_to)
        {
            self.pop_memory_front();
        }
        // Shrink the buffer after a burst of entries, but not after small fluctuations.
        if self.memory.capacity() > SPARE_ENTRIES.max(4 * self.memory.len()) {
            self.memory.shrink_to(SPARE_ENTRIES.max(2 * self.memory.len()));
        }
    }

    /// The first index in memory, or `last + 1` if memory is empty.
    pub(crate) fn first_in_memory(&self) -> LogIndex {
        LogIndex(self.last.index.0 + 1 - self.memory.len() as u64)
    }

    /// Puts evicted entries back into memory. They must be contiguous with the entries that are still there.
    pub(crate) fn restore_front(&mut self, entries: Vec<Entry>) {
        let first = self.first_in_memory();
        for entry in entries.into_iter().rev().filter(|entry| entry.id.index < first) {
            assert_eq!(entry.id.index.next(), self.first_in_memory(), "memory has no gap");
            self.memory_bytes += cost(&entry);
            self.memory.push_front(entry);
        }
    }

    fn pop_memory_front(&mut self) {
        if let Some(entry) = self.memory.pop_front() {
            self.memory_bytes -= cost(&entry);
        }
    }
}

/// The approximate memory size of an entry.
pub(crate) fn cost(entry: &Entry) -> usize {
    entry.data.len() + ENTRY_OVERHEAD_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use quorate_contracts::EntryKind;

    /// Builds a log with one entry for each of the given terms.
    fn log(terms: &[u64]) -> Log {
        let mut log = Log::new(EntryId::ZERO, EntryId::ZERO, Vec::new(), Vec::new());
        extend(&mut log, terms);
        log
    }

    fn extend(log: &mut Log, terms: &[u64]) {
        for term in terms {
            let id = EntryId::new(log.last().index.next(), Term(*term));
            log.append(Entry::new(id, EntryKind::Command, Bytes::from_static(b"x")));
        }
    }

    fn terms(log: &Log) -> Vec<u64> {
        (log.base().index.0 + 1..=log.last().index.0)
            .map(|i| log.term_at(LogIndex(i)).expect("inside the log").0)
            .collect()
    }

    #[test]
    fn term_lookups_stay_correct_after_truncation_and_compaction() {
        let mut log = log(&[1, 1, 2, 4, 4]);
        assert_eq!(terms(&log), [1, 1, 2, 4, 4]);
        assert_eq!(log.term_at(LogIndex(6)), None);
        log.truncate_from(LogIndex(4));
        assert_eq!((terms(&log), log.last().to_string()), (vec![1, 1, 2], "3@2".into()));
        extend(&mut log, &[5]);
        log.compact(EntryId::new(LogIndex(1), Term(1)));
        assert_eq!(terms(&log), [1, 2, 5]);
        log.truncate_from(LogIndex(2));
        assert_eq!((log.last(), log.base()), (log.base(), log.last()));
        extend(&mut log, &[6]);
        assert_eq!(terms(&log), [6]);
    }

    /// Figure 13, step 6: later entries are kept only if the log matches the snapshot.
    #[test]
    fn a_snapshot_keeps_the_suffix_that_follows_it_and_nothing_else() {
        let mut matching = log(&[1, 1, 2, 2]);
        matching.install(EntryId::new(LogIndex(3), Term(2)));
        assert_eq!(terms(&matching), [2]);
        let mut conflicting = log(&[1, 1, 1, 1]);
        conflicting.install(EntryId::new(LogIndex(3), Term(2)));
        assert_eq!(
            (conflicting.last(), conflicting.base().to_string()),
            (conflicting.base(), "3@2".into())
        );
    }

    /// Memory use drops again after a burst.
    #[test]
    fn memory_allocated_for_a_burst_is_released() {
        let mut log = log(&[1; 100_000]);
        assert!(log.memory.capacity() >= 100_000);
        log.shed(0, LogIndex(99_999));
        assert_eq!((log.memory.len(), log.memory.capacity()), (1, SPARE_ENTRIES));
    }

    #[test]
    fn evicted_entries_are_reported_as_on_disk() {
        let mut log = log(&[1, 1, 1, 2]);
        log.shed(2 * cost(log.in_memory(LogIndex(1)).expect("in memory")), LogIndex(4));
        assert!(matches!(log.slice(LogIndex(2), LogIndex(4), 1_000), Slice::OnDisk));
        let Slice::Entries(entries) = log.slice(LogIndex(3), LogIndex(4), 1) else { panic!() };
        assert_eq!(entries.len(), 1, "at least one entry, however small the limit");
        assert_eq!(terms(&log), [1, 1, 1, 2]);
        log.truncate_from(LogIndex(2));
        assert_eq!((terms(&log), log.memory_bytes()), (vec![1], 0));
    }

    /// RAFT-10: the search for a matching entry skips one term at a time.
    #[test]
    fn the_conflict_hint_skips_whole_terms() {
        let log = log(&[1, 1, 2, 2, 2, 5]);
        let hint = |index, term| log.last_not_above(LogIndex(index), Term(term)).to_string();
        assert_eq!(hint(9, 4), "5@2");
        assert_eq!(hint(4, 2), "4@2");
        assert_eq!(hint(4, 1), "2@1");
        assert_eq!(hint(4, 0), "0@0");
    }
}
