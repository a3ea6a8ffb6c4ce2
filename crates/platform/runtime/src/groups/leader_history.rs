//! The recent leaders of a group, as this node saw them.

use std::collections::VecDeque;

use quorate_contracts::{NodeId, Term, Time};
use quorate_raft::Raft;

use crate::os::wall_ms;

/// A group's recent leaders, and the time at which its replica last processed an input.
#[derive(Debug, Default)]
pub(crate) struct LeaderHistory {
    /// The recent leaders, oldest first. Each tuple holds the term, the leader's id, and the Unix
    /// time in milliseconds at which this node learned of that leader.
    last: VecDeque<(u64, NodeId, u64)>,
    /// The number of leaders seen since startup, including those dropped from `last`.
    pub(crate) count: u64,
    /// The time at which the replica last processed an input.
    pub(crate) seen: Time,
}

impl LeaderHistory {
    /// The number of leaders to keep.
    const LEADERS_MAX: usize = 8;

    /// Records the current leader after the replica has processed an input.
    pub(crate) fn note(&mut self, now: Time, raft: &Raft) {
        self.seen = now;
        if let Some(leader) = raft.leader() {
            self.record_leader(raft.term(), leader);
        }
    }

    fn record_leader(&mut self, Term(term): Term, leader: NodeId) {
        if self.last.back().is_some_and(|last| (last.0, last.1) == (term, leader)) {
            return;
        }
        self.count += 1;
        self.last.push_back((term, leader, wall_ms()));
        if self.last.len() > Self::LEADERS_MAX {
            self.last.pop_front();
        }
    }

    /// The recent leaders, oldest first.
    pub(crate) fn recent(&self) -> Vec<(u64, NodeId, u64)> {
        self.last.iter().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leader_history_keeps_one_entry_per_term_and_drops_the_oldest() {
        let mut leaders = LeaderHistory::default();
        for term in 1..=10 {
            leaders.record_leader(Term(term), NodeId(term % 3 + 1));
            leaders.record_leader(Term(term), NodeId(term % 3 + 1));
        }
        let terms: Vec<u64> = leaders.recent().iter().map(|leader| leader.0).collect();
        assert_eq!(terms, (3..=10).collect::<Vec<_>>());
        assert_eq!(leaders.count, 10);
    }
}
