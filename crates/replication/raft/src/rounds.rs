//! Heartbeat rounds. Each append carries the latest round number, and each response echoes it. A response proves that
//! the follower was in the leader's term after the round began. Reads and leases rely on this (thesis, 6.4).

use std::collections::VecDeque;

use quorate_contracts::Time;

/// The maximum number of rounds for which the start time is recorded. If a lease is based on an
/// older round, it is treated as expired.
const REMEMBERED_MAX: usize = 256;

/// Assigns round numbers and records when each round began.
#[derive(Debug, Default)]
pub(crate) struct Rounds {
    newest: u64,
    /// The number and start time of each recent round, oldest first.
    began: VecDeque<(u64, Time)>,
}

impl Rounds {
    /// The newest round; 0 before the first.
    pub(crate) fn newest(&self) -> u64 {
        self.newest
    }

    /// Starts a new round and returns its number, which all subsequent messages will carry.
    pub(crate) fn begin(&mut self, now: Time) -> u64 {
        self.newest += 1;
        if self.began.len() == REMEMBERED_MAX {
            self.began.pop_front();
        }
        self.began.push_back((self.newest, now));
        self.newest
    }

    /// The start time of `round`, if it is still recorded.
    pub(crate) fn began(&self, round: u64) -> Option<Time> {
        self.began.iter().find(|(number, _)| *number == round).map(|(_, at)| *at)
    }

    /// Forgets the rounds before `round`.
    pub(crate) fn forget_before(&mut self, round: u64) {
        while self.began.get(1).is_some_and(|(number, _)| *number <= round) {
            self.began.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_times_are_kept_for_a_bounded_number_of_rounds() {
        let mut rounds = Rounds::default();
        assert_eq!((rounds.newest(), rounds.began(0)), (0, None));
        for at in 1..=3 {
            rounds.begin(Time::from_millis(at * 10));
        }
        assert_eq!(rounds.began(1), Some(Time::from_millis(10)));
        assert_eq!(rounds.began(3), Some(Time::from_millis(30)));
        rounds.forget_before(3);
        assert_eq!(rounds.began(2), None);
        (0..1_000).for_each(|_| {
            rounds.begin(Time::ZERO);
        });
        assert_eq!(rounds.began(3), None, "no more than a bounded number is remembered");
    }
}
