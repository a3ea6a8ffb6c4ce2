//! Raft's lessons. Each is a script for the runner of Raft's own golden tests.
//!
//! | file | what it does |
//! | --- | --- |
//! | `schedule` | runs a script, with a few more commands |
//! | `narrator` | tells what the servers do, and answers their client |
//! | `explanations` | says how a rule has acted |
//! | `defeats` | changes what the servers get and send |
//! | `facts` | the check |

mod defeats;
mod explanations;
mod facts;
mod narrator;
mod schedule;

pub use schedule::{Mistake, SCRIPT_BYTES_MAX};
pub(crate) use schedule::{commands, run};

use crate::{Lesson, Plan, Rule};

/// A rule that a script can defeat or explain.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RaftRule {
    Majority,
    RandomTimeout,
    SavedVote,
    UpToDate,
    PreviousTerm,
    Hint,
    OwnTerm,
    Sync,
}

impl RaftRule {
    fn named(name: &str) -> Option<Self> {
        crate::lessons().find_map(|lesson| match lesson.plan {
            Plan::Script(_, rule) if lesson.rule?.name == name => Some(rule),
            _ => None,
        })
    }
}

pub(crate) const PARTITION: Lesson = Lesson {
    name: "partition",
    question: "Why a majority?",
    rule: Some(Rule {
        name: "majority",
        statement: "a vote or a commit needs most of all voters, not of those in reach.",
        code: ("quorum_value", "crates/replication/raft/src/membership.rs"),
        defeat: "the lesson gives each side of a partition its own list of voters.",
    }),
    plan: Plan::Script(include_str!("../../scripts/partition.txt"), RaftRule::Majority),
};

pub(crate) const SPLIT_VOTE: Lesson = Lesson {
    name: "split-vote",
    question: "Why are election timeouts random?",
    rule: Some(Rule {
        name: "random-timeout",
        statement: "each server draws its own timeout, so one of them campaigns first.",
        code: ("campaign_again_later", "crates/replication/raft/src/candidate.rs"),
        defeat: "the lesson gives every server the same seed.",
    }),
    plan: Plan::Script(include_str!("../../scripts/split-vote.txt"), RaftRule::RandomTimeout),
};

pub(crate) const DOUBLE_VOTE: Lesson = Lesson {
    name: "double-vote",
    question: "Why must a vote be on disk?",
    rule: Some(Rule {
        name: "saved-vote",
        statement: "a server saves its vote before it sends it, and votes once in a term.",
        code: ("handle_vote_request", "crates/replication/raft/src/candidate.rs"),
        defeat: "the lesson erases the vote from what a server recovers.",
    }),
    plan: Plan::Script(include_str!("../../scripts/double-vote.txt"), RaftRule::SavedVote),
};

pub(crate) const ELECTION: Lesson = Lesson {
    name: "election",
    question: "Which server may lead?",
    rule: Some(Rule {
        name: "up-to-date",
        statement: "a server votes only for a log that is at least as new as its own.",
        code: ("is_up_to_date", "crates/replication/raft/src/candidate.rs"),
        defeat: "the lesson raises the last entry in each request for a vote.",
    }),
    plan: Plan::Script(include_str!("../../scripts/election.txt"), RaftRule::UpToDate),
};

pub(crate) const CATCH_UP: Lesson = Lesson {
    name: "catch-up",
    question: "How do logs converge?",
    rule: Some(Rule {
        name: "previous-term",
        statement: "a follower appends only after an entry that matches the leader's.",
        code: ("append_entries", "crates/replication/raft/src/follower.rs"),
        defeat: "the lesson changes the previous entry's term to the one that the follower has.",
    }),
    plan: Plan::Script(include_str!("../../scripts/catch-up.txt"), RaftRule::PreviousTerm),
};

pub(crate) const BACKTRACK: Lesson = Lesson {
    name: "backtrack",
    question: "How does a leader find where a log went wrong?",
    rule: Some(Rule {
        name: "hint",
        statement: "a rejection names an entry that may match, so the leader skips whole terms.",
        code: ("next_after", "crates/replication/raft/src/replication.rs"),
        defeat: "the lesson changes each hint, so that it goes back by one entry.",
    }),
    plan: Plan::Script(include_str!("../../scripts/backtrack.txt"), RaftRule::Hint),
};

pub(crate) const FIGURE_8: Lesson = Lesson {
    name: "figure-8",
    question: "Is an entry safe once a majority has it?",
    rule: Some(Rule {
        name: "own-term",
        statement: "a leader counts replicas only for an entry of its own term.",
        code: ("advance_commit", "crates/replication/raft/src/leader.rs"),
        defeat: "the lesson answers the client once a majority has acknowledged the entry.",
    }),
    plan: Plan::Script(include_str!("../../scripts/figure-8.txt"), RaftRule::OwnTerm),
};

pub(crate) const POWER_LOSS: Lesson = Lesson {
    name: "power-loss",
    question: "Why wait for the disk?",
    rule: Some(Rule {
        name: "sync",
        statement: "a server acknowledges an entry only after its disk has synced it.",
        code: ("pass", "crates/replication/contracts/src/gate.rs"),
        defeat: "the lesson sends every message at once, past the gate that holds it.",
    }),
    plan: Plan::Script(include_str!("../../scripts/power-loss.txt"), RaftRule::Sync),
};
