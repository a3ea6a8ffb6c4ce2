//! The representation of a large sorted set. A hash table stores the members, and a tree keeps
//! their table positions in sorted order.

use std::ops::Range;

use super::Scored;
use super::rank_tree::{Iter, RankTree};
use crate::store::{Keyed, Table};

const OVERHEAD: usize = 400;
const MEMBER_OVERHEAD: usize = 72;

#[derive(Clone, Default)]
pub(super) struct Indexed {
    members: Table<Member>,
    order: RankTree<Link>,
    name_bytes: usize,
}

#[derive(Clone)]
struct Member {
    name: Box<[u8]>,
    score: f64,
}

/// A link holds a copy of the score, so that a search reads the table only to break ties.
#[derive(Clone, Copy)]
pub(super) struct Link {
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

    pub(super) fn links(&self, ranks: Range<usize>) -> Iter<'_, Link> {
        self.order.range(ranks)
    }

    pub(super) fn insert(&mut self, name: &[u8], score: f64) {
        let position = if let Some(position) = self.members.find(name) {
            let old = std::mem::replace(&mut self.members.at_mut(position).score, score);
            self.order.remove(self.rank(name, old));
            position
        } else {
            self.name_bytes += name.len();
            self.members.push(Member { name: name.into(), score })
        };
        self.order.insert(self.rank(name, score), Link { score, position });
    }

    pub(super) fn remove(&mut self, rank: usize) {
        let (position, last) = (self.order.remove(rank).position, self.len() - 1);
        // `swap_remove` will move the table's last member into the gap, so update that member's
        // link first.
        if position != last {
            let (name, score) = self.at(last);
            self.order.replace(self.rank(name, score), Link { score, position });
        }
        self.name_bytes -= self.members.swap_remove(position).name.len();
    }
}
