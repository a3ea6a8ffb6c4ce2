//! The index of one group's entries and their locations on disk.
//!
//! ```text
//!    base        anchor                 last
//!  ...|.............|......known..........|
//!  snapshot     not indexed
//! ```
//!
//! Invariants: `base <= anchor <= last`, and `term_starts` covers every index in `(anchor, last]`.
//! `base` and `anchor` differ only during recovery, when the segments being read start in the
//! middle of a group's log.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};

use bytes::Bytes;
use quorate_contracts::{
    Entry, EntryId, EntryKind, GroupId, HardState, LogIndex, Record, WriteMark,
};

use crate::batch::GroupRecord;

/// The location of a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Location {
    pub(crate) segment: u64,
    pub(crate) offset: u64,
    /// An upper bound on the batch's size.
    pub(crate) bytes: u64,
}

/// A group's state in the shared log.
#[derive(Clone, Debug, Default)]
pub(crate) struct GroupIndex {
    pub(crate) hard_state: HardState,
    pub(crate) mark: WriteMark,
    pub(crate) base: EntryId,
    anchor: EntryId,
    pub(crate) last: EntryId,
    /// The first entry of each term.
    pub(crate) term_starts: Vec<EntryId>,
    /// The last valid index and the location of each run of consecutive entries, keyed by the run's
    /// first index.
    runs: BTreeMap<LogIndex, (LogIndex, Location)>,
    /// Membership entries.
    pub(crate) memberships: BTreeMap<LogIndex, Bytes>,
    /// Entries with a valid header and a corrupt payload.
    pub(crate) damaged: BTreeSet<LogIndex>,
    /// The highest index of any entry that may have been lost along with its header.
    pub(crate) lost: Option<LogIndex>,
}

impl GroupIndex {
    /// Converts a Raft record to its on-disk form, which also includes the term, the vote and the
    /// id of the preceding entry.
    pub(crate) fn describe(&self, group: GroupId, mark: WriteMark, record: Record) -> GroupRecord {
        let Record { hard_state, base, truncate_from, entries, confirmed, lost } = record;
        let first = entries.first().map(|entry| entry.id.index);
        let appended = first.filter(|first| *first > self.last.index);
        let after = truncate_from.or(appended).map(|from| self.before(from, base));
        let hard_state = hard_state.unwrap_or(self.hard_state);
        // Include the loss marker in every record. Otherwise, recovery could find a record that
        // continues the shortened log and wrongly conclude that nothing is missing.
        let lost = if confirmed { Some(None) } else { self.lost.max(lost).map(Some) };
        GroupRecord { group, mark, hard_state, base, after, lost, entries }
    }

    /// The entry that precedes `from`, taking the new `base` into account.
    fn before(&self, from: LogIndex, base: Option<EntryId>) -> EntryId {
        let index = from.prev().unwrap_or_default();
        match base {
            Some(base) if base.index >= index => base,
            _ => self.id_at(index).unwrap_or_else(|| {
                panic!("entries from {from} on do not follow the log {}..{}", self.base, self.last)
            }),
        }
    }

    /// Returns a record of the group's state. Such records are written in idle marks and at the
    /// start of each segment.
    pub(crate) fn state(&self, group: GroupId) -> GroupRecord {
        GroupRecord {
            group,
            mark: self.mark,
            hard_state: self.hard_state,
            base: Some(self.base),
            after: Some(self.last),
            lost: self.lost.map(Some),
            entries: Vec::new(),
        }
    }

    /// Indexes a record from the batch at `location`.
    pub(crate) fn take(&mut self, record: &GroupRecord, location: Location) {
        self.take_state(record);
        if let Some(base) = record.base {
            self.rebase(base);
        }
        if let Some(after) = record.after {
            self.cut_after(after);
        }
        let (Some(first), Some(last)) = (record.entries.first(), record.entries.last()) else {
            return;
        };
        if record.after.is_none() {
            self.make_room(first.id.index, last.id.index);
        }
        self.runs.insert(first.id.index, (last.id.index, location));
        for entry in &record.entries {
            self.take_entry(entry);
        }
    }

    /// Asserts the invariants that hold outside of recovery.
    pub(crate) fn check(&self, group: GroupId) {
        let Self { base, anchor, last, .. } = self;
        assert!(
            base.index == anchor.index && anchor.index <= last.index,
            "Whole index: {group} must be indexed from {base} to {last}, and is from {anchor}"
        );
        let first = (anchor.index < last.index).then(|| anchor.index.next());
        assert!(
            self.term_starts.first().map(|start| start.index) == first,
            "Whole index: the terms {:?} of {group} must cover {anchor}..{last}",
            self.term_starts
        );
        debug_assert!(self.is_sorted(), "Sorted index: {group} has {self:?}");
    }

    /// Whether the terms and the runs ascend without overlap, and end within the log.
    fn is_sorted(&self) -> bool {
        let starts = self.term_starts.iter().map(|start| (start.index, start.index));
        let runs = self.runs.iter().map(|(first, (last, _))| (*first, *last));
        let end = (self.last.index.next(), self.last.index.next());
        starts.chain([end]).is_sorted_by(|a, b| a.1 < b.0)
            && runs.chain([end]).is_sorted_by(|a, b| a.0 <= a.1 && a.1 < b.0)
    }

    /// Applies a record's mark, hard state and loss marker, but not its entries.
    pub(crate) fn take_state(&mut self, record: &GroupRecord) {
        self.mark = self.mark.max(record.mark);
        self.hard_state = record.hard_state;
        self.lost = record.lost.unwrap_or(self.lost);
    }

    /// Whether the record continues the indexed log without a gap.
    pub(crate) fn is_followed_by(&self, record: &GroupRecord) -> bool {
        record.after.is_some_and(|after| record.base == Some(after) || self.holds(after))
    }

    /// Handles a record that follows a lost batch. The record's entries are treated as lost,
    /// because there is a gap between them and the indexed log.
    pub(crate) fn fall_behind(&mut self, record: &GroupRecord) {
        self.take_state(record);
        if let Some(base) = record.base {
            if self.holds(base) {
                self.rebase(base);
            } else {
                self.restart_after(base);
            }
        }
        // Ignore a record that only repairs existing entries, because it does not indicate where
        // the log ended.
        let last = record.after.map(|after| record.entries.last().map_or(after, |entry| entry.id));
        self.lost = self.lost.max(last.map(|id| id.index));
    }

    fn take_entry(&mut self, entry: &Entry) {
        self.damaged.remove(&entry.id.index);
        if entry.kind == EntryKind::Membership {
            // Copy the data so that it does not keep the whole read buffer alive.
            self.memberships.insert(entry.id.index, Bytes::copy_from_slice(&entry.data));
        }
        if entry.id.index > self.last.index {
            if self.last == self.anchor || entry.id.term != self.last.term {
                self.term_starts.push(entry.id);
            }
            self.last = entry.id;
        }
    }

    /// Discards the entries up to `base` and keeps the rest.
    pub(crate) fn rebase(&mut self, base: EntryId) {
        let next = base.index.next();
        if self.last.index <= base.index {
            return self.restart_after(base);
        }
        if base.index > self.anchor.index {
            let after = self.term_starts.partition_point(|start| start.index <= base.index);
            let current = after.checked_sub(1).map(|i| self.term_starts[i].term);
            self.term_starts.drain(..after);
            if let Some(term) = current
                && self.term_starts.first().is_none_or(|start| start.index != next)
            {
                self.term_starts.insert(0, EntryId::new(next, term));
            }
            self.anchor = base;
        }
        self.base = base;
        self.runs.retain(|_, (last, _)| *last > base.index);
        self.memberships = self.memberships.split_off(&next);
        self.damaged = self.damaged.split_off(&next);
    }

    /// Discards all entries and restarts the log after `base`.
    pub(crate) fn restart_after(&mut self, base: EntryId) {
        self.base = base;
        self.reset_to_anchor(base);
    }

    /// Removes all entries from the index and treats `anchor` as the log's last entry.
    pub(crate) fn reset_to_anchor(&mut self, anchor: EntryId) {
        self.runs.clear();
        self.term_starts.clear();
        self.memberships.clear();
        self.damaged.clear();
        self.anchor = anchor;
        self.last = anchor;
    }

    /// Removes the entries after `last`.
    fn cut_after(&mut self, last: EntryId) {
        if last.index > self.last.index || last.index <= self.anchor.index {
            return self.reset_to_anchor(last);
        }
        let next = last.index.next();
        self.runs.split_off(&next);
        if let Some((_, (end, _))) = self.runs.iter_mut().next_back() {
            *end = (*end).min(last.index);
        }
        let keep = self.term_starts.partition_point(|start| start.index <= last.index);
        self.term_starts.truncate(keep);
        self.memberships.split_off(&next);
        self.damaged.split_off(&next);
        self.last = last;
    }

    /// Forgets the old locations of the entries `[from, to]`, which have been rewritten.
    fn make_room(&mut self, from: LogIndex, to: LogIndex) {
        let overlap =
            |(first, (last, _)): &(LogIndex, (LogIndex, Location))| *first <= to && *last >= from;
        let old: Vec<_> = self.runs.iter().map(|(f, r)| (*f, *r)).filter(overlap).collect();
        for (first, (last, location)) in old {
            self.runs.remove(&first);
            if let Some(end) = from.prev().filter(|end| *end >= first) {
                self.runs.insert(first, (end, location));
            }
            if last > to {
                self.runs.insert(to.next(), (last, location));
            }
        }
    }

    /// The id of the entry at `index`, if it is known.
    pub(crate) fn id_at(&self, index: LogIndex) -> Option<EntryId> {
        if let Some(id) =
            [self.base, self.anchor, self.last].into_iter().find(|id| id.index == index)
        {
            return Some(id);
        }
        if index < self.anchor.index || index > self.last.index {
            return None;
        }
        let after = self.term_starts.partition_point(|start| start.index <= index);
        Some(EntryId::new(index, self.term_starts[after - 1].term))
    }

    /// Whether no entry is damaged or lost.
    pub(crate) fn is_whole(&self) -> bool {
        self.damaged.is_empty() && self.lost.is_none()
    }

    /// Whether `id` identifies an entry in the log or the log's base.
    pub(crate) fn holds(&self, id: EntryId) -> bool {
        self.id_at(id.index) == Some(id)
    }

    /// The entry that precedes the first indexed entry. If it is later than the base, a segment is
    /// missing.
    pub(crate) fn anchor(&self) -> EntryId {
        self.anchor
    }

    /// Finds the batches that hold the entries from `index` onwards, limited to those that fit in a
    /// single read of `bytes_max` bytes. Returns the last valid index and the location of each
    /// batch. If the entry at `index` exists, at least one batch is returned.
    pub(crate) fn find(&self, index: LogIndex, bytes_max: u64) -> Vec<(LogIndex, Location)> {
        let run = self.runs.range(..=index).next_back().map(|(_, run)| *run);
        let Some(first) = run.filter(|(last, _)| *last >= index && index > self.base.index) else {
            return Vec::new();
        };
        let mut found = vec![first];
        let (mut end, mut previous) = first;
        for (start, (last, location)) in self.runs.range((Excluded(index), Unbounded)) {
            let follows = *start == end.next()
                && location.segment == previous.segment
                && location.offset >= previous.offset;
            if !follows || location.offset + location.bytes - first.1.offset > bytes_max {
                break;
            }
            found.push((*last, *location));
            end = *last;
            previous = *location;
        }
        found
    }

    /// The first index and location of the last run that starts at or before `index`.
    pub(crate) fn run_before(&self, index: LogIndex) -> Option<(LogIndex, Location)> {
        let (first, (_, location)) = self.runs.range(..=index).next_back()?;
        Some(((*first).max(self.base.index.next()), *location))
    }

    /// The index of the last entry that is still needed and is stored in a segment older than
    /// `segment`.
    pub(crate) fn last_before(&self, segment: u64) -> Option<LogIndex> {
        let older = self.runs.values().filter(|(_, location)| location.segment < segment);
        older.map(|(last, _)| *last).max()
    }

    /// The oldest segment that this group still needs.
    pub(crate) fn oldest_segment(&self) -> Option<u64> {
        self.runs.values().map(|(_, location)| location.segment).min()
    }
}

/// Returns the contiguous entries in `[from, to]`, up to a total size of `bytes_max`. The first
/// entry is returned even if it exceeds the limit.
pub(crate) fn select(
    entries: Vec<Entry>,
    from: LogIndex,
    to: LogIndex,
    bytes_max: usize,
) -> Vec<Entry> {
    let mut bytes = 0;
    let mut next = from;
    let wanted = entries.into_iter().filter(|entry| (from..=to).contains(&entry.id.index));
    let fitting = wanted.take_while(|entry| {
        let first = bytes == 0;
        let follows = entry.id.index == next;
        bytes += entry.data.len() + 1;
        next = next.next();
        follows && (first || bytes <= bytes_max)
    });
    fitting.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_contracts::Term;

    const GROUP: GroupId = GroupId(1);
    const SOMEWHERE: Location = Location { segment: 1, offset: 64, bytes: 64 };

    fn entries(range: std::ops::RangeInclusive<u64>) -> Vec<Entry> {
        let entry = |index| {
            let id = EntryId::new(LogIndex(index), Term(1));
            Entry::new(id, EntryKind::Command, Bytes::from_static(b"x"))
        };
        range.map(entry).collect()
    }

    fn append(index: &GroupIndex, range: std::ops::RangeInclusive<u64>) -> GroupRecord {
        let record = Record { entries: entries(range), ..Record::default() };
        index.describe(GROUP, WriteMark(1), record)
    }

    /// RAFT-16: after a lost batch, a record that only repairs existing entries does not indicate
    /// where the log ended.
    #[test]
    fn copied_entries_do_not_set_the_lost_index() {
        let mut index = GroupIndex::default();
        index.take(&append(&index, 1..=3), SOMEWHERE);
        let mut ahead = index.clone();
        ahead.take(&append(&ahead, 4..=9), SOMEWHERE);
        let copies = append(&ahead, 2..=3);
        assert_eq!(copies.after, None);
        index.fall_behind(&copies);
        assert_eq!((index.last.index, index.lost), (LogIndex(3), None), "not told");
        index.fall_behind(&append(&ahead, 10..=12));
        assert_eq!(index.lost, Some(LogIndex(12)));
    }

    /// RAFT-16: every record carries the loss marker until a leader repairs the log. The marker
    /// therefore survives a crash as long as any one of those records does.
    #[test]
    fn the_lost_index_is_recorded_until_recovery_is_confirmed() {
        let mut index = GroupIndex::default();
        index.take(&append(&index, 1..=3), SOMEWHERE);
        index.lost = Some(LogIndex(9));
        let first = append(&index, 4..=5);
        let mut found = GroupIndex::default();
        found.take(&append(&found, 1..=3), SOMEWHERE);
        found.take(&first, SOMEWHERE);
        assert_eq!(found.lost, Some(LogIndex(9)));
        let confirmed = Record { confirmed: true, ..Record::default() };
        found.take(&index.describe(GROUP, WriteMark(2), confirmed), SOMEWHERE);
        assert_eq!(found.lost, None);
    }
}
