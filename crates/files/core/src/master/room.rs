//! Limits the namespace's growth to the free space on the voters' disks. Each follower reports its *room* to
//! the leader: the number of bytes by which its namespace can still grow. The leader refuses growth early
//! enough that a majority can still write the pages that deletions need.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_contracts::{NodeId, Time};
use quorate_namespace::Namespace;

/// The disk space that one byte of the namespace can take, including garbage in the page files.
pub const DISK_BYTES_PER_BYTE: u64 = 3;
const REPORT_EVERY: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct GrowthLimits {
    /// The room that each other voter last reported, or `u64::MAX` before its first report.
    of_others: BTreeMap<NodeId, u64>,
    /// The leader, if it is another node.
    leader: Option<NodeId>,
    report_at: Time,
}

/// This node's room. An eighth of the namespace's size is reserved for cleaning the page files.
pub(super) fn own_room(names: &Namespace) -> Option<u64> {
    let spare = names.pages().free_bytes()?.saturating_sub(names.memory_bytes() / 8);
    Some(spare / DISK_BYTES_PER_BYTE)
}

impl GrowthLimits {
    pub(super) fn set_other_voters(&mut self, voters: impl Iterator<Item = NodeId>) {
        let known = |node| (node, self.of_others.get(&node).copied().unwrap_or(u64::MAX));
        self.of_others = voters.map(known).collect();
    }

    pub(super) fn follow(&mut self, leader: Option<NodeId>) {
        self.of_others.values_mut().for_each(|room| *room = u64::MAX);
        self.leader = leader;
        self.report_at = Time::ZERO;
    }

    /// Whether the namespace could grow if `voter` were the leader: that voter and enough others to form a
    /// majority without this node have reported room.
    pub(super) fn could_grow_under(&self, voter: NodeId) -> bool {
        let has_room = |room: &&u64| (1..u64::MAX).contains(*room);
        2 * self.of_others.values().filter(has_room).count() > self.of_others.len() + 1
            && self.of_others.get(&voter).filter(has_room).is_some()
    }

    pub(super) fn record(&mut self, node: NodeId, room: u64) {
        self.of_others.entry(node).and_modify(|known| *known = room);
    }

    /// Returns the leader and this node's room, if a report is due. Reports are triggered by applied entries.
    /// A refused edit is an entry too, so the leader gets fresh reports while clients keep trying, and an
    /// idle group sends none.
    pub(super) fn report(&mut self, now: Time, names: &Namespace) -> Option<(NodeId, u64)> {
        let leader = self.leader?;
        if now < self.report_at {
            return None;
        }
        self.report_at = now + REPORT_EVERY;
        Some((leader, own_room(names)?))
    }

    /// The size above which edits are refused.
    pub(super) fn limit(&self, names: &Namespace) -> u64 {
        let limit = |own| (names.memory_bytes() - 1).saturating_add(self.of_majority(own));
        own_room(names).map_or(u64::MAX, limit)
    }

    /// The most room that all nodes of some majority have, among the majorities that include this node.
    fn of_majority(&self, own: u64) -> u64 {
        let mut others = Vec::from_iter(self.of_others.values().copied());
        others.sort_unstable();
        others.get(others.len() / 2).map_or(own, |room| own.min(*room))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_leader_hands_over_only_to_a_majority_with_room() {
        for (others, expected) in [
            (&[9][..], false),
            (&[9, 9], true),
            (&[9, 0], false),
            (&[9, u64::MAX], false),
            (&[9, 9, 9, 0], true),
            (&[0, 9, 9, 9], false),
        ] {
            let of_others = (1..).map(NodeId).zip(others.iter().copied()).collect();
            assert_eq!(
                GrowthLimits { of_others, ..GrowthLimits::default() }.could_grow_under(NodeId(1)),
                expected
            );
        }
    }

    #[test]
    fn growth_needs_room_on_the_leader_and_on_a_majority() {
        for (own, others, expected) in [
            (5, &[][..], 5),
            (5, &[3], 3),
            (5, &[0, 9], 5),
            (5, &[0, 2], 2),
            (0, &[9, 9], 0),
            (9, &[1, 2, 3], 2),
            (9, &[4, 3, 2, 1], 3),
        ] {
            let of_others = (1..).map(NodeId).zip(others.iter().copied()).collect();
            assert_eq!(
                GrowthLimits { of_others, ..GrowthLimits::default() }.of_majority(own),
                expected
            );
        }
    }
}
