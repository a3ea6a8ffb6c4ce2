//! A replica's log. The newest entries are kept in memory, and the older ones only on disk.
//!
//! ```text
//!   outline.base       snapshot            base             last
//!        |....covered.....|....released......|....in memory....|
//! ```
//!
//! Invariants: entries are contiguous. `durable` counts only writes made since the log was last
//! replaced or truncated.

use std::collections::VecDeque;

use quorate_contracts::{
    Entry, EntryId, HardState, LogIndex, Record, Recovered, Term, Time, WriteMark,
};

use crate::outline::Outline;

#[derive(Debug)]
pub(crate) struct Log {
    outline: Outline,
    /// The last entry that an offline command may have written, here or on the sender of a copy. Up to this
    /// index, equal ids do not imply equal entries.
    written_offline: LogIndex,
    base: EntryId,
    entries: VecDeque<Entry>,
    bytes: usize,
    /// The size of the entries evicted from memory since the newest snapshot.
    released_bytes: usize,
    /// The size of the entries on disk that the newest snapshot covers.
    covered_bytes: usize,
    /// The size of all entries appended since the start.
    appended_bytes: u64,
    mark: WriteMark,
    writing: VecDeque<Write>,
    durable: LogIndex,
}

/// A write that is not synced yet.
#[derive(Debug)]
struct Write {
    mark: WriteMark,
    last: LogIndex,
    since: Time,
}

/// A record to persist, and the mark that identifies the write.
pub(crate) type Writing = (WriteMark, Record);

impl Log {
    /// Rebuilds the log after a restart. A chain has no terms or votes, so the stored term
    /// holds `written_offline`.
    pub(crate) fn recover(recovered: Recovered) -> Self {
        let Recovered { base, term_starts: starts, last, hard_state, mark, .. } = recovered;
        let covered = recovered.snapshot.map_or(base, |(meta, _)| meta.last);
        let outline = Outline { base, starts, last };
        let mut entries = VecDeque::from(recovered.tail);
        entries.retain(|entry| entry.id.index > covered.index);
        let base = outline.id_at(LogIndex(last.index.0 - entries.len() as u64));
        Self {
            base: base.expect("the entries in memory are the end of the log"),
            outline,
            written_offline: LogIndex(hard_state.term.0),
            bytes: entries.iter().map(cost).sum(),
            entries,
            released_bytes: 0,
            covered_bytes: 0,
            appended_bytes: 0,
            mark,
            writing: VecDeque::new(),
            durable: last.index,
        }
    }

    /// The ids of all entries, including those that are only on disk.
    pub(crate) fn outline(&self) -> &Outline {
        &self.outline
    }

    pub(crate) fn written_offline(&self) -> LogIndex {
        self.written_offline
    }

    /// The id of the entry that precedes the first entry in memory.
    pub(crate) fn base(&self) -> EntryId {
        self.base
    }

    pub(crate) fn last(&self) -> EntryId {
        self.outline.last
    }

    /// The highest index that has been synced to disk.
    pub(crate) fn durable(&self) -> LogIndex {
        self.durable
    }

    /// The total size of the entries after the newest snapshot.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes + self.released_bytes
    }

    /// The size of all entries, including those that the newest snapshot covers.
    pub(crate) fn stored_bytes(&self) -> usize {
        self.bytes() + self.covered_bytes
    }

    pub(crate) fn appended_bytes(&self) -> u64 {
        self.appended_bytes
    }

    /// Adds a replayed entry, which recovery did not load into memory, to the log's size.
    pub(crate) fn count_replayed(&mut self, entry: &Entry) {
        self.released_bytes += cost(entry);
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.bytes
    }

    /// When the oldest unsynced write started.
    pub(crate) fn waits_since(&self) -> Option<Time> {
        self.writing.front().map(|write| write.since)
    }

    /// Counts the unsynced writes as having started now.
    pub(crate) fn restart_timers(&mut self, now: Time) {
        self.writing.iter_mut().for_each(|write| write.since = now);
    }

    pub(crate) fn entry(&self, index: LogIndex) -> Option<&Entry> {
        self.entries.get(index.distance_from(self.base.index).checked_sub(1)? as usize)
    }

    /// Returns the id of the entry at `index`, if that entry is in memory or is the log's base.
    pub(crate) fn id_at(&self, index: LogIndex) -> Option<EntryId> {
        if index == self.base.index {
            return Some(self.base);
        }
        self.entry(index).map(|entry| entry.id)
    }

    /// Returns as many entries after `index` as fit in `bytes_max`. The first entry is included
    /// regardless of its size.
    pub(crate) fn after(&self, index: LogIndex, bytes_max: usize) -> Vec<Entry> {
        let skipped = index.distance_from(self.base.index) as usize;
        let mut bytes = 0;
        let fitting = self.entries.iter().skip(skipped).take_while(|entry| {
            let is_first = bytes == 0;
            bytes += cost(entry);
            is_first || bytes <= bytes_max
        });
        fitting.cloned().collect()
    }

    /// Appends entries, which must directly follow the current last entry.
    pub(crate) fn append(&mut self, now: Time, entries: Vec<Entry>) -> Writing {
        for entry in &entries {
            assert_eq!(entry.id.index, self.last().index.next(), "entries are contiguous");
            self.bytes += cost(entry);
            self.appended_bytes += cost(entry) as u64;
            self.outline.push(entry.id);
            self.entries.push_back(entry.clone());
        }
        let record = Record { entries, ..Record::default() };
        self.write(now, record)
    }

    /// Evicts the oldest entries from memory until at most `kept_bytes` remain, but never an entry
    /// after `through`. Evicted entries remain on disk.
    pub(crate) fn release(&mut self, through: LogIndex, kept_bytes: usize) {
        while self.bytes > kept_bytes
            && let Some(entry) = self.entries.pop_front_if(|entry| entry.id.index <= through)
        {
            self.bytes -= cost(&entry);
            self.released_bytes += cost(&entry);
            self.base = entry.id;
        }
    }

    /// Records that a durable snapshot covers everything up to `last`.
    pub(crate) fn cover(&mut self, last: EntryId) {
        self.release(last.index, 0);
        self.covered_bytes += std::mem::take(&mut self.released_bytes);
    }

    /// Removes the entries up to `base`, which a snapshot covers, from the disk.
    pub(crate) fn cut(&mut self, now: Time, base: EntryId) -> Writing {
        self.outline.begin_after(base);
        self.covered_bytes = 0;
        self.write(now, Record { base: Some(base), ..Record::default() })
    }

    /// Removes the entries after `last`, and returns those that were in memory. Nothing counts as
    /// durable until the removal is, because a restart would bring the entries back.
    pub(crate) fn truncate(&mut self, now: Time, last: EntryId) -> (VecDeque<Entry>, Writing) {
        let removed = self.entries.split_off(last.index.distance_from(self.base.index) as usize);
        self.bytes -= removed.iter().map(cost).sum::<usize>();
        if last.index < self.base.index {
            self.base = last;
        }
        self.outline.end_with(last);
        self.writing.clear();
        self.durable = LogIndex::ZERO;
        let record = Record { truncate_from: Some(last.index.next()), ..Record::default() };
        (removed, self.write(now, record))
    }

    /// Replaces the whole log with another replica's snapshot.
    pub(crate) fn replace(&mut self, now: Time, base: EntryId) -> Writing {
        self.base = base;
        self.bytes = 0;
        self.durable = LogIndex::ZERO;
        self.released_bytes = 0;
        self.covered_bytes = 0;
        self.outline = Outline::empty_after(base);
        self.entries.clear();
        // Stop tracking the pending writes, because they belong to the old log.
        self.writing.clear();
        let truncate_from = Some(base.index.next());
        self.written_offline = base.index;
        let hard_state = Some(HardState { term: Term(base.index.0), voted_for: None });
        self.write(now, Record { hard_state, base: Some(base), truncate_from, ..Record::default() })
    }

    fn write(&mut self, now: Time, record: Record) -> Writing {
        let end = self.base.index.0 + self.entries.len() as u64;
        assert_eq!(end, self.last().index.0, "the entries in memory are the end of the log");
        self.mark = self.mark.next();
        self.writing.push_back(Write { mark: self.mark, last: self.last().index, since: now });
        (self.mark, record)
    }

    pub(crate) fn persisted(&mut self, mark: WriteMark) {
        while let Some(write) = self.writing.pop_front_if(|write| write.mark <= mark) {
            self.durable = write.last;
        }
        let durable = self.durable;
        let last = self.last().index;
        assert!(durable <= last, "entry {durable} is durable, and the log ends at {last}");
    }
}

fn cost(entry: &Entry) -> usize {
    const OVERHEAD: usize = 64;
    entry.data.len() + OVERHEAD
}

#[cfg(test)]
mod tests {
    use quorate_contracts::EntryKind;

    use super::*;

    fn entry(index: u64) -> Entry {
        let id = EntryId::new(LogIndex(index), Term(1));
        Entry::new(id, EntryKind::Command, vec![0; 100].into())
    }

    #[test]
    fn a_write_completion_for_a_replaced_log_does_not_advance_the_durable_index() {
        let mut log = Log::recover(Recovered::default());
        let (old, _) = log.append(Time::ZERO, (1..=9).map(entry).collect());
        let base = EntryId::new(LogIndex(3), Term(2));
        let (new, _) = log.replace(Time::ZERO, base);
        log.persisted(old);
        assert_eq!((log.durable(), log.last()), (LogIndex::ZERO, base));
        log.persisted(new);
        assert_eq!(log.durable(), LogIndex(3));
    }

    #[test]
    fn a_truncated_log_is_not_durable_until_the_truncation_is() {
        let mut log = Log::recover(Recovered::default());
        let (old, _) = log.append(Time::ZERO, (1..=9).map(entry).collect());
        log.release(LogIndex(6), 0);
        let (removed, (new, _)) = log.truncate(Time::ZERO, entry(4).id);
        log.persisted(old);
        assert_eq!((removed.len(), log.durable(), log.base()), (3, LogIndex::ZERO, entry(4).id));
        log.persisted(new);
        assert_eq!((log.durable(), log.last()), (LogIndex(4), entry(4).id));
    }

    #[test]
    fn entries_after_a_snapshot_stay_readable() {
        let mut log = Log::recover(Recovered::default());
        let (mark, _) = log.append(Time::ZERO, (1..=9).map(entry).collect());
        log.cover(entry(4).id);
        log.cut(Time::ZERO, entry(4).id);
        log.persisted(mark);
        assert_eq!(log.durable(), LogIndex(9));
        let ids = |entries: Vec<Entry>| entries.iter().map(|e| e.id.index.0).collect::<Vec<_>>();
        assert_eq!(ids(log.after(LogIndex(4), 400)), [5, 6]);
        assert_eq!(ids(log.after(LogIndex(8), 1)), [9]);
        assert_eq!((log.id_at(LogIndex(4)), log.id_at(LogIndex(3))), (Some(entry(4).id), None));
        assert_eq!(log.bytes(), 5 * 164);
    }
}
