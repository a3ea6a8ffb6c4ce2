//! A timer queue for many groups. The cost of polling depends on the number of expired timers, not the number of
//! groups.
//!
//! Deadlines are often postponed. For example, every heartbeat postpones an election timeout.
//! Postponing a deadline does not modify the queue: the old alarm stays in place and is rescheduled
//! when it fires.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use quorate_contracts::Time;

/// A group's index within its node.
pub(crate) type Slot = usize;

/// The deadlines of a node's groups.
///
/// Invariant: if a group has a deadline, its alarm fires no later than that deadline. An entry in
/// `queue` is stale if its time differs from the group's `alarm`.
#[derive(Debug, Default)]
pub(crate) struct Deadlines {
    groups: Vec<Deadline>,
    queue: BinaryHeap<Reverse<(Time, Slot)>>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Deadline {
    wanted: Option<Time>,
    alarm: Option<Time>,
}

impl Deadlines {
    /// Sets or clears a group's deadline.
    pub(crate) fn set(&mut self, slot: Slot, wanted: Option<Time>) {
        if self.groups.len() <= slot {
            self.groups.resize(slot + 1, Deadline::default());
        }
        let group = &mut self.groups[slot];
        group.wanted = wanted;
        if let Some(at) = wanted
            && group.alarm.is_none_or(|alarm| at < alarm)
        {
            group.alarm = Some(at);
            self.queue.push(Reverse((at, slot)));
        }
    }

    /// Drops stale alarms and returns the time of the earliest remaining one.
    pub(crate) fn next(&mut self) -> Option<Time> {
        while let Some(Reverse((at, slot))) = self.queue.peek().copied() {
            if self.groups[slot].alarm == Some(at) {
                return Some(at);
            }
            self.queue.pop();
        }
        None
    }

    /// Collects the groups whose deadlines have passed, earliest first, and clears those deadlines.
    pub(crate) fn take_due(&mut self, now: Time, due: &mut Vec<Slot>) {
        while let Some(Reverse((at, slot))) = self.queue.peek().copied()
            && at <= now
        {
            self.queue.pop();
            let group = &mut self.groups[slot];
            if group.alarm != Some(at) {
                continue;
            }
            group.alarm = None;
            match group.wanted {
                Some(wanted) if wanted <= now => {
                    group.wanted = None;
                    due.push(slot);
                }
                later => self.set(slot, later),
            }
        }
        debug_assert!(self.has_timely_alarms(now), "Timely alarms: at {now:?}, {self:?}");
    }

    /// Whether each deadline has an alarm in the queue that fires after `now`, and not too late.
    fn has_timely_alarms(&self, now: Time) -> bool {
        let mut is_covered = vec![false; self.groups.len()];
        for Reverse((at, slot)) in &self.queue {
            let Deadline { wanted, alarm } = self.groups[*slot];
            is_covered[*slot] |= alarm == Some(*at) && now < *at && alarm <= wanted;
        }
        self.groups
            .iter()
            .zip(is_covered)
            .all(|(group, is_covered)| is_covered || group.wanted.is_none())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn due(deadlines: &mut Deadlines, now: u64) -> Vec<Slot> {
        let mut due = Vec::new();
        deadlines.take_due(Time::from_millis(now), &mut due);
        due
    }

    fn at(millis: u64) -> Option<Time> {
        Some(Time::from_millis(millis))
    }

    /// RAFT-23: all groups in a process share one timer queue.
    #[test]
    fn groups_are_due_in_the_order_of_their_deadlines_and_once() {
        let mut deadlines = Deadlines::default();
        for (slot, millis) in [(0, 30), (1, 10), (2, 20)] {
            deadlines.set(slot, at(millis));
        }
        assert_eq!(deadlines.next(), at(10));
        assert_eq!(due(&mut deadlines, 20), [1, 2]);
        assert_eq!(due(&mut deadlines, 20), [0; 0]);
        assert_eq!(due(&mut deadlines, 99), [0]);
        assert_eq!(deadlines.next(), None);
    }

    #[test]
    fn a_repeatedly_postponed_deadline_keeps_one_queue_entry() {
        let mut deadlines = Deadlines::default();
        for millis in 100..1_000 {
            deadlines.set(0, at(millis));
        }
        assert_eq!(deadlines.queue.len(), 1);
        assert_eq!(due(&mut deadlines, 500), [0; 0]);
        assert_eq!(deadlines.next(), at(999));
        assert_eq!(due(&mut deadlines, 999), [0]);
    }

    #[test]
    fn a_deadline_can_be_moved_earlier_or_cancelled() {
        let mut deadlines = Deadlines::default();
        deadlines.set(0, at(100));
        deadlines.set(0, at(50));
        deadlines.set(1, at(60));
        deadlines.set(1, None);
        assert_eq!(due(&mut deadlines, 50), [0]);
        deadlines.set(0, at(100));
        assert_eq!(due(&mut deadlines, 99), [0; 0]);
        assert_eq!(due(&mut deadlines, 200), [0]);
    }
}
