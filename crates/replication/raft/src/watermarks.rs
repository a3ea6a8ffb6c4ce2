//! Asserts after each step that the server has undone nothing that others may rely on.

use quorate_contracts::{HardState, LogIndex};

use crate::node::Raft;

/// The values that only move forward, as they were before a step.
pub(crate) struct Watermarks {
    hard_state: HardState,
    commit: LogIndex,
    /// The end of the log, if this server was the leader.
    led_up_to: Option<LogIndex>,
}

impl Watermarks {
    pub(crate) fn of(raft: &Raft) -> Self {
        let led_up_to = raft.is_leader().then(|| raft.last().index);
        Self { hard_state: raft.hard_state, commit: raft.commit, led_up_to }
    }

    pub(crate) fn check_step(self, raft: &Raft) {
        let Self { hard_state: HardState { term, voted_for }, commit, led_up_to } = self;
        assert!(raft.term() >= term, "Terms only rise: {} follows {term}", raft.term());
        assert!(raft.commit >= commit, "Commits are final: {} follows {commit}", raft.commit);
        if raft.term() > term {
            return;
        }
        assert!(
            voted_for.is_none() || raft.hard_state.voted_for == voted_for,
            "One vote a term: the vote for {voted_for:?} in term {term} must stay"
        );
        assert!(
            led_up_to.is_none_or(|index| raft.last().index >= index),
            "Leader Append-Only: the log of term {term}'s leader must keep {led_up_to:?}"
        );
    }
}
