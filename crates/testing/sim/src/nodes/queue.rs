//! The event queue, ordered by virtual time and then by insertion.
//!
//! Most events are due immediately, so they bypass the heap and go into a FIFO queue. The heap
//! stores only keys, because the events themselves are large.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};

use quorate_contracts::Time;

/// An event's due time and sequence number.
type EventKey = (Time, u64);

#[derive(Debug)]
pub(crate) struct Queue<E> {
    /// Events that were already due when they were scheduled. They need no sorting.
    soon: VecDeque<(EventKey, E)>,
    /// The keys of all other events, each with its index in `events`.
    later: BinaryHeap<Reverse<(EventKey, usize)>>,
    events: Vec<Option<E>>,
    free: Vec<usize>,
    scheduled: u64,
    /// The time of the last event popped.
    now: Time,
}

impl<E> Queue<E> {
    pub(crate) fn new() -> Self {
        Self {
            soon: VecDeque::new(),
            later: BinaryHeap::new(),
            events: Vec::new(),
            free: Vec::new(),
            scheduled: 0,
            now: Time::ZERO,
        }
    }

    /// Schedules an event. `at` must not be in the past.
    pub(crate) fn push(&mut self, at: Time, event: E) {
        assert!(at >= self.now, "{at} is over: it is {}", self.now);
        self.scheduled += 1;
        let turn = (at, self.scheduled);
        if at == self.now {
            self.soon.push_back((turn, event));
            return;
        }
        let place = self.free.pop().unwrap_or_else(|| {
            self.events.push(None);
            self.events.len() - 1
        });
        self.events[place] = Some(event);
        self.later.push(Reverse((turn, place)));
    }

    /// The next event, if it is due by `until`.
    pub(crate) fn pop_until(&mut self, until: Time) -> Option<(Time, E)> {
        let later = self.later.peek().map(|Reverse((turn, _))| *turn);
        let soon = self.soon.front().map(|(turn, _)| *turn);
        let (at, _) = [soon, later].into_iter().flatten().min().filter(|(at, _)| *at <= until)?;
        self.now = at;
        let is_soon = soon.is_some_and(|soon| later.is_none_or(|later| soon < later));
        let event =
            if is_soon { self.soon.pop_front().map(|(_, event)| event) } else { self.pop() };
        event.map(|event| (at, event))
    }

    fn pop(&mut self) -> Option<E> {
        let Reverse((_, place)) = self.later.pop()?;
        self.free.push(place);
        self.events[place].take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_contracts::Random;

    /// Checks the queue against a simple reference implementation that uses linear search.
    #[test]
    fn events_are_ordered_by_time_and_then_by_insertion() {
        let mut random = Random::new(1);
        let mut queue = Queue::new();
        let mut naive: Vec<(Time, u64)> = Vec::new();
        let mut now = Time::ZERO;
        for event in 0..10_000 {
            let at = Time::from_nanos(now.as_nanos() + random.below(4));
            queue.push(at, event);
            naive.push((at, event));
            if random.chance_ppm(600_000) {
                let until = Time::from_nanos(now.as_nanos() + random.below(3));
                let due = naive.iter().copied().min().filter(|(at, _)| *at <= until);
                naive.retain(|item| Some(*item) != due);
                assert_eq!(queue.pop_until(until), due);
                now = if let Some((at, _)) = due { at } else { until };
            }
        }
    }
}
