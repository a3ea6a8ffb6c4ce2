//! The ids of a log's entries, without their data.
//!
//! Only the head of an epoch creates entries in that epoch, and it never creates an index twice. Two
//! logs that have the same id at an index are therefore equal up to that index, as in Raft.

use quorate_contracts::{EntryId, LogIndex, wire_format};

/// The ids of a contiguous range of entries.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Outline {
    /// The entry that precedes the range.
    pub(crate) base: EntryId,
    /// The first entry of each epoch in the range, in order.
    pub(crate) starts: Vec<EntryId>,
    /// The last entry, or `base` if the range is empty.
    pub(crate) last: EntryId,
}

wire_format!(struct Outline { base, starts, last });

impl Outline {
    pub(crate) fn empty_after(base: EntryId) -> Self {
        Self { base, starts: Vec::new(), last: base }
    }

    pub(crate) fn id_at(&self, index: LogIndex) -> Option<EntryId> {
        let after = self.starts.partition_point(|start| start.index <= index);
        let start = after.checked_sub(1).map(|at| self.starts[at]);
        let start = start.filter(|start| start.index > self.base.index).unwrap_or(self.base);
        let is_inside = (self.base.index..=self.last.index).contains(&index);
        is_inside.then_some(EntryId::new(index, start.term))
    }

    pub(crate) fn holds(&self, id: EntryId) -> bool {
        self.id_at(id.index) == Some(id)
    }

    pub(crate) fn push(&mut self, id: EntryId) {
        if id.term != self.last.term {
            self.starts.push(id);
        }
        self.last = id;
    }

    /// Forgets the entries up to `base`.
    pub(crate) fn begin_after(&mut self, base: EntryId) {
        self.starts.retain(|start| start.index > base.index);
        self.base = base;
    }

    /// Forgets the entries after `last`.
    pub(crate) fn end_with(&mut self, last: EntryId) {
        self.starts.retain(|start| start.index <= last.index);
        self.last = last;
    }

    /// The newest entry that both logs have. It is the last entry of an epoch in one of them.
    pub(crate) fn last_shared(&self, other: &Self) -> Option<EntryId> {
        let ends = self.epoch_ends().chain(other.epoch_ends());
        ends.filter(|id| self.holds(*id) && other.holds(*id)).max_by_key(|id| id.index)
    }

    fn epoch_ends(&self) -> impl Iterator<Item = EntryId> {
        let before_starts = self.starts.iter().filter_map(|start| self.id_at(start.index.prev()?));
        before_starts.chain([self.last])
    }
}

#[cfg(test)]
mod tests {
    use quorate_contracts::Term;

    use super::*;

    /// Creates an outline that begins at index `base`, from the epoch of each index.
    fn outline(base: u64, epochs: &[u64]) -> Outline {
        let mut ids = (base..).zip(epochs).map(|(at, it)| EntryId::new(LogIndex(at), Term(*it)));
        let mut outline = Outline::empty_after(ids.next().unwrap());
        ids.for_each(|id| outline.push(id));
        outline
    }

    #[test]
    fn two_logs_share_the_entries_before_their_first_difference() {
        let own = outline(10, &[2, 2, 2, 5, 5]);
        for (other, shared) in [
            (outline(10, &[2, 2, 2, 5, 5, 5, 7]), Some(14)),
            (outline(10, &[2, 2, 2, 5]), Some(13)),
            (outline(10, &[2, 2, 2, 2, 2, 2]), Some(12)),
            (outline(9, &[2, 2, 2, 3, 6]), Some(11)),
            (outline(14, &[5, 6]), Some(14)),
            (outline(15, &[5, 6]), None),
            (outline(10, &[1, 1, 6]), None),
        ] {
            assert_eq!(own.last_shared(&other).map(|id| id.index.0), shared, "{other:?}");
            assert_eq!(own.last_shared(&other), other.last_shared(&own));
        }
    }
}
