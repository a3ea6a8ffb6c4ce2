//! The deadlines of a hash's fields. They are stored by the fields' positions, so no name is stored
//! twice, and a copy shares all that has not changed.

use super::Hash;
use crate::store::{Chunks, Images, SCHEDULED_BYTES};
use crate::types::rank_tree::RankTree;
use crate::undo::Undoable;

const NO_DEADLINE: i64 = i64::MIN;

/// A field is live up to and including the millisecond of its deadline. The functions take the hash
/// that holds the `fields`.
#[derive(Clone)]
pub(crate) struct Deadlines {
    /// One item for each field.
    by_position: Chunks<i64>,
    /// The positions of the fields that have a deadline, by deadline and then by name.
    order: RankTree<u32>,
    len: usize,
    memory: usize,
    /// The before-images of `by_position`. The order can be derived from it.
    journal: Option<Box<Images<i64>>>,
}

impl Deadlines {
    /// Starts without any deadline.
    pub(super) fn new(fields: usize) -> Self {
        let by_position = Chunks::filled(fields, NO_DEADLINE);
        Self { by_position, order: RankTree::default(), len: 0, memory: 0, journal: None }
    }

    /// The number of fields that have a deadline.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn memory(&self) -> usize {
        self.memory
    }

    pub(super) fn at(&self, position: usize) -> Option<i64> {
        Some(self.by_position[position]).filter(|at_ms| *at_ms != NO_DEADLINE)
    }

    /// The earliest deadline, and the position of its field.
    pub(super) fn first(&self) -> Option<(i64, usize)> {
        let position = self.order.range(0..self.len).next()? as usize;
        Some((self.by_position[position], position))
    }

    /// The number of fields that have expired.
    pub(super) fn overdue(&self, now_ms: i64) -> usize {
        self.order.partition_point(|position| self.by_position[*position as usize] < now_ms)
    }

    /// Must be called after a field has been added.
    pub(super) fn push(&mut self) {
        self.by_position.push(NO_DEADLINE);
    }

    pub(super) fn set(&mut self, fields: &Hash, position: usize, at_ms: Option<i64>) {
        if self.at(position) != at_ms {
            self.save(position);
            self.unlink(fields, position);
            self.by_position[position] = at_ms.unwrap_or(NO_DEADLINE);
            self.link(fields, position);
        }
    }

    /// Removes a field with its deadline.
    pub(super) fn remove(&mut self, fields: &mut Hash, position: usize) {
        self.unlink(fields, position);
        let last = fields.len() - 1;
        if fields.is_compact() {
            self.close_gap(position);
        } else {
            if position != last && self.at(last).is_some() {
                self.order.replace(self.rank(fields, last), position as u32);
            }
            self.save(position);
            self.save(last);
            self.by_position.swap_remove(position);
        }
        fields.remove_at(position);
    }

    /// In a packed hash, all later fields move down by one.
    fn close_gap(&mut self, gap: usize) {
        let last = self.by_position.len() - 1;
        (gap..last).for_each(|at| self.by_position[at] = self.by_position[at + 1]);
        self.by_position.swap_remove(last);
        let old = std::mem::take(&mut self.order);
        for (rank, position) in old.range(0..self.len).enumerate() {
            self.order.insert(rank, position - u32::from(position as usize > gap));
        }
    }

    fn rank(&self, fields: &Hash, position: usize) -> usize {
        let at_ms = self.by_position[position];
        let name = fields.at(position).0;
        self.order.partition_point(|&other| {
            let by_name = || fields.at(other as usize).0.cmp(name);
            self.by_position[other as usize].cmp(&at_ms).then_with(by_name).is_lt()
        })
    }

    fn link(&mut self, fields: &Hash, position: usize) {
        if self.at(position).is_some() {
            self.order.insert(self.rank(fields, position), position as u32);
            self.len += 1;
            self.memory += SCHEDULED_BYTES + fields.at(position).0.len();
        }
    }

    fn unlink(&mut self, fields: &Hash, position: usize) {
        if self.at(position).is_some() {
            self.order.remove(self.rank(fields, position));
            self.len -= 1;
            self.memory -= SCHEDULED_BYTES + fields.at(position).0.len();
        }
    }

    fn save(&mut self, position: usize) {
        if let Some(journal) = &mut self.journal {
            journal.save(position, || self.by_position[position]);
        }
    }

    pub(super) fn shed(&mut self) -> bool {
        self.order.shed() || self.by_position.shed()
    }
}

/// Undo. Only a hash in the form of a table keeps a journal.
impl Deadlines {
    pub(super) fn record(&mut self) {
        self.journal = Some(Box::new(Images::new(self.by_position.len())));
    }

    pub(super) fn keep_changes(&mut self) {
        self.journal = None;
    }

    /// Undoes the changes to the deadlines and to the fields.
    pub(super) fn undo(&mut self, fields: &mut Hash) {
        let Some(journal) = self.journal.take() else { return fields.undo() };
        let saved = Vec::from_iter(journal.positions());
        let length = fields.len();
        let changed = saved.iter().copied().filter(|position| *position < length);
        changed.chain(journal.length()..length).for_each(|it| self.unlink(fields, it));
        fields.undo();
        self.by_position.undo(*journal);
        saved.into_iter().for_each(|position| self.link(fields, position));
    }

    pub(super) fn journal_bytes(&self) -> usize {
        self.journal.as_ref().map_or(0, |journal| journal.bytes())
    }
}
