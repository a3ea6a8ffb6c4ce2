//! Proposing until applied. A proposal can be lost without notice, for example in an election, so a
//! service proposes it again until it sees the outcome. Its state machine must ignore duplicates.

use std::collections::VecDeque;
use std::ops::Deref;
use std::time::Duration;

use crate::Time;

/// Decides when to propose again. The delay doubles after each attempt, up to a maximum.
#[derive(Clone, Copy, Debug)]
pub struct RetryTimer {
    /// When the next attempt is due. A service moves it after a refusal or a change of leader.
    pub at: Time,
    /// The delay after the next attempt.
    pub delay: Duration,
    delay_first: Duration,
    delay_max: Duration,
}

impl RetryTimer {
    /// Creates a timer whose first attempt is due at `at`.
    pub fn new(at: Time, delay_first: Duration, delay_max: Duration) -> Self {
        Self { at, delay: delay_first, delay_first, delay_max }
    }

    /// If an attempt is due, schedules the one after it and returns true.
    #[inline]
    pub fn fire(&mut self, now: Time) -> bool {
        let is_due = self.at <= now;
        if is_due {
            self.at = now + self.delay;
            self.delay = self.delay_max.min(2 * self.delay);
        }
        is_due
    }

    /// Makes the next attempt due no later than `at`.
    pub fn retry_by(&mut self, at: Time) {
        self.at = self.at.min(at);
    }
}

/// Proposals that must be applied in order, oldest first. They share one timer, because the loss of
/// one invalidates all that follow it.
#[derive(Debug)]
pub struct ProposalQueue<T> {
    items: VecDeque<T>,
    /// How many items at the front have been proposed at least once.
    proposed: usize,
    /// When to propose all items again.
    pub timer: RetryTimer,
}

impl<T> ProposalQueue<T> {
    /// Creates an empty queue with the given range of retry delays.
    pub fn new(delay_first: Duration, delay_max: Duration) -> Self {
        let timer = RetryTimer::new(Time::ZERO, delay_first, delay_max);
        Self { items: VecDeque::new(), proposed: 0, timer }
    }

    /// Adds an item, which is due at once.
    pub fn push(&mut self, item: T) {
        self.items.push_back(item);
    }

    /// When [`Self::take_due`] must be called next.
    pub fn deadline(&self) -> Option<Time> {
        let has_new = self.proposed < self.items.len();
        self.items.front().map(|_| if has_new { Time::ZERO } else { self.timer.at })
    }

    /// Returns the items to propose, with their positions: the new ones, or all if the timer has
    /// expired. They stay in the queue.
    pub fn take_due(&mut self, now: Time) -> impl Iterator<Item = (usize, &mut T)> {
        if self.proposed == 0 {
            self.timer.at = now;
        }
        let is_retry = !self.items.is_empty() && self.timer.fire(now);
        let first = if is_retry { 0 } else { self.proposed };
        self.proposed = self.items.len();
        (first..).zip(self.items.range_mut(first..))
    }

    /// Removes the oldest item if it is the one that was applied. Progress restarts the timer.
    pub fn complete(&mut self, now: Time, is_applied: impl FnOnce(&T) -> bool) -> Option<T> {
        let item = self.abandon_if(is_applied)?;
        self.timer.at = now + self.timer.delay_first;
        self.timer.delay = self.timer.delay_first;
        Some(item)
    }

    /// Removes the oldest item if `condition` holds. It may still be applied.
    pub fn abandon_if(&mut self, condition: impl FnOnce(&T) -> bool) -> Option<T> {
        let item = self.items.pop_front_if(|item| condition(item))?;
        self.proposed = self.proposed.saturating_sub(1);
        Some(item)
    }

    /// Removes all items.
    pub fn clear(&mut self) {
        self.items.clear();
        self.proposed = 0;
    }
}

impl<T> Deref for ProposalQueue<T> {
    type Target = VecDeque<T>;

    fn deref(&self) -> &Self::Target {
        &self.items
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn due(queue: &mut ProposalQueue<char>, now_ms: u64) -> String {
        queue.take_due(Time::from_millis(now_ms)).map(|(_, item)| *item).collect()
    }

    #[test]
    fn all_items_are_proposed_again_with_backoff_until_the_oldest_is_applied() {
        let mut queue = ProposalQueue::new(Duration::from_millis(10), Duration::from_millis(30));
        queue.push('a');
        assert_eq!(due(&mut queue, 0), "a");
        queue.push('b');
        assert_eq!(queue.deadline(), Some(Time::ZERO));
        let rounds = [5, 9, 10, 29, 30, 59, 60].map(|now_ms| due(&mut queue, now_ms));
        assert_eq!(rounds, ["b", "", "ab", "", "ab", "", "ab"]);

        assert_eq!(queue.complete(Time::from_millis(61), |item| *item == 'b'), None);
        assert_eq!(queue.complete(Time::from_millis(62), |item| *item == 'a'), Some('a'));
        assert_eq!(queue.deadline(), Some(Time::from_millis(72)));
        queue.timer.retry_by(Time::from_millis(65));
        assert_eq!(due(&mut queue, 65), "b");
        assert_eq!(queue.abandon_if(|_| true), Some('b'));
        assert_eq!(queue.deadline(), None);
    }
}
