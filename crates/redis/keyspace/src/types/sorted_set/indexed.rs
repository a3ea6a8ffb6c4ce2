//! The representation of a large sorted set. A hash table stores the members, and a tree keeps
//! their table positions in sorted order.

use std::ops::Range;

use super::Scored;
use crate::heap::Heap;
use crate::store::{Images, Keyed, Table};
use crate::types::rank_tree::{Iter, RankTree};
use crate::undo::Undoable;

const OVERHEAD: usize = 400;
const MEMBER_OVERHEAD: usize = 72;

#[derive(Clone, Default)]
pub(super) struct Indexed {
    members: Table<Member>,
    order: RankTree<ScoredEntry>,
    name_bytes: usize,
    journal: Option<Box<Journal>>,
}

/// Only the table has before-images, because the tree can be derived from it.
#[derive(Clone)]
struct Journal {
    members: Images<Member>,
    /// The original value of `name_bytes`.
    name_bytes: usize,
    saved_bytes: usize,
}

#[derive(Clone)]
struct Member {
    name: Box<[u8]>,
    score: f64,
}

/// A link holds a copy of the score, so that a search reads the table only to break ties.
#[derive(Clone, Copy)]
pub(super) struct ScoredEntry {
    score: f64,
    pub(super) position: usize,
}

impl Keyed for Member {
    fn key(&self) -> &[u8] {
        &self.name
    }
}

impl Indexed {
    pub(super) fn len(&self) -> usize {
        self.members.len()
    }

    pub(super) fn memory(&self) -> usize {
        OVERHEAD + self.len() * MEMBER_OVERHEAD + self.name_bytes
    }

    pub(super) fn score(&self, name: &[u8]) -> Option<f64> {
        self.members.get(name).map(|member| member.score)
    }

    pub(super) fn at(&self, position: usize) -> Scored<'_> {
        let member = self.members.at(position);
        (&member.name, member.score)
    }

    pub(super) fn rank(&self, name: &[u8], score: f64) -> usize {
        self.order.partition_point(|link| {
            link.score < score || (link.score == score && self.at(link.position).0 < name)
        })
    }

    pub(super) fn partition_by_score(&self, is_before: impl Fn(f64) -> bool) -> usize {
        self.order.partition_point(|link| is_before(link.score))
    }

    pub(super) fn links(&self, ranks: Range<usize>) -> Iter<'_, ScoredEntry> {
        self.order.range(ranks)
    }

    pub(super) fn insert(&mut self, name: &[u8], score: f64) {
        let position = if let Some(position) = self.members.find(name) {
            self.save(position);
            let old = std::mem::replace(&mut self.members.at_mut(position).score, score);
            self.order.remove(self.rank(name, old));
            position
        } else {
            self.name_bytes += name.len();
            self.members.push(Member { name: name.into(), score })
        };
        self.order.insert(self.rank(name, score), ScoredEntry { score, position });
    }

    pub(super) fn remove(&mut self, rank: usize) {
        let position = self.order.remove(rank).position;
        let last = self.len() - 1;
        // `swap_remove` will move the table's last member into the gap, so update that member's
        // link first.
        if position != last {
            let (name, score) = self.at(last);
            self.order.replace(self.rank(name, score), ScoredEntry { score, position });
        }
        self.save(position);
        self.save(last);
        self.name_bytes -= self.members.swap_remove(position).name.len();
    }

    pub(super) fn is_recording(&self) -> bool {
        self.journal.is_some()
    }

    fn save(&mut self, position: usize) {
        let Some(journal) = &mut self.journal else { return };
        journal.members.save(position, || {
            journal.saved_bytes += self.members.at(position).name.len();
            self.members.at(position).clone()
        });
    }
}

impl Heap for Indexed {
    fn shed(&mut self) -> bool {
        self.order.shed() || self.members.shed()
    }

    fn relocate(&mut self, part: usize) -> bool {
        self.members.relocate(part, |member| member.name.len())
    }
}

impl Undoable for Indexed {
    fn record(&mut self) {
        let members = Images::new(self.len());
        let name_bytes = self.name_bytes;
        self.journal = Some(Box::new(Journal { members, name_bytes, saved_bytes: 0 }));
    }

    fn keep_changes(&mut self) {
        self.journal = None;
    }

    fn undo(&mut self) {
        let Some(journal) = self.journal.take() else { return };
        let saved = Vec::from_iter(journal.members.positions());
        let length = self.len();
        let changed = saved.iter().copied().filter(|position| *position < length);
        for position in changed.chain(journal.members.length()..length) {
            let (name, score) = self.at(position);
            self.order.remove(self.rank(name, score));
        }
        self.members.undo(journal.members);
        for position in saved {
            let (name, score) = self.at(position);
            self.order.insert(self.rank(name, score), ScoredEntry { score, position });
        }
        self.name_bytes = journal.name_bytes;
    }

    fn journal_bytes(&self) -> usize {
        self.journal.as_ref().map_or(0, |journal| journal.members.bytes() + journal.saved_bytes)
    }
}
