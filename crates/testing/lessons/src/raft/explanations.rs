//! Recognises the moments at which one of Raft's rules decides something, and says so in a line.
//! It sees only the servers' states and messages, so it is silent about a rule that has been defeated.

use std::collections::{BTreeMap, BTreeSet};

use quorate_contracts::{EntryId, LogIndex, NodeId};
use quorate_raft::{Body, Raft, RoleName};
use quorate_sim::golden::InFlight;

use super::RaftRule;

#[derive(Default)]
pub(super) struct Explanations {
    /// The rule that the script's `explain` has chosen.
    pub(super) rule: Option<RaftRule>,
    /// The servers whose votes or pre-votes have reached each candidate since it last asked.
    votes: BTreeMap<NodeId, BTreeSet<NodeId>>,
    /// The index that each follower has rejected last.
    rejected: BTreeMap<NodeId, LogIndex>,
}

impl Explanations {
    pub(super) fn at_sending(&mut self, sent: &InFlight) -> Option<String> {
        let InFlight { from, to, .. } = sent;
        match (self.rule?, &sent.message.body) {
            (RaftRule::Majority, Body::RequestVote { .. }) => {
                self.votes.remove(from);
                None
            }
            (RaftRule::RandomTimeout, Body::Vote { pre_vote: false, granted: true }) => {
                Some(format!(
                    "{from}'s timeout is longer than {to}'s, so {from} has not voted for itself."
                ))
            }
            (RaftRule::Hint, Body::AppendEntries { prev, .. }) => {
                let rejected = self.rejected.remove(to)?;
                let index = prev.index;
                if index.0 + 1 >= rejected.0 {
                    return None;
                }
                Some(format!(
                    "The hint lets {from} go back from index {rejected} to {index} at once."
                ))
            }
            _ => None,
        }
    }

    pub(super) fn at_arrival(&mut self, sent: &InFlight, receiver: &Raft) -> Option<String> {
        let InFlight { from, to, .. } = sent;
        let term = sent.message.term;
        match (self.rule?, &sent.message.body) {
            (RaftRule::Majority, Body::Vote { granted: true, .. }) => {
                self.votes.entry(*to).or_default().insert(*from);
                None
            }
            (RaftRule::SavedVote, Body::RequestVote { pre_vote: false, .. }) => {
                let vote = receiver.hard_state().voted_for?;
                if term != receiver.term() || vote == *from {
                    return None;
                }
                Some(format!(
                    "{to} has saved its vote for {vote}, and votes only once in term {term}."
                ))
            }
            (RaftRule::UpToDate, Body::RequestVote { last, .. }) if *last < receiver.last() => {
                let own = receiver.last();
                Some(format!("{to}'s log ends with {own}, which is newer than {from}'s {last}."))
            }
            (RaftRule::PreviousTerm, Body::AppendEntries { prev, .. }) => {
                let own = EntryId::new(prev.index, receiver.term_at(prev.index)?);
                if own == *prev {
                    return None;
                }
                Some(format!("{to} has {own} where {from} has {prev}, so it must not append."))
            }
            (RaftRule::Hint, Body::Rejected { prev, .. }) => {
                self.rejected.insert(*from, *prev);
                None
            }
            _ => None,
        }
    }

    /// Explains why a leader does not answer, although `holders` are a majority.
    pub(super) fn at_waiting(
        &self,
        leader: &Raft,
        entry: EntryId,
        holders: &str,
    ) -> Option<String> {
        if self.rule != Some(RaftRule::OwnTerm) || entry.term >= leader.term() {
            return None;
        }
        let node = leader.node();
        Some(format!(
            "{node} does not answer: {entry} is on {holders}, but it is from an old term."
        ))
    }

    /// Explains why a server is stuck when no message is left to deliver.
    pub(super) fn at_rest(&self, raft: &Raft, leader: Option<&Raft>) -> Option<String> {
        let node = raft.node();
        match (self.rule?, raft.role()) {
            (RaftRule::Majority, RoleName::PreCandidate | RoleName::Candidate) => {
                let votes = 1 + self.votes.get(&node).map_or(0, BTreeSet::len);
                let voters = raft.membership().voters.len();
                Some(format!(
                    "{node} has {votes} of {voters} servers behind it, which is no majority."
                ))
            }
            (RaftRule::Sync, RoleName::Follower) => {
                let last = raft.last();
                let acknowledged = *leader?.matched().get(&node)?;
                if raft.durable_index() >= last.index || acknowledged >= last.index {
                    return None;
                }
                Some(format!("{node} does not acknowledge {last}: its disk has not synced it."))
            }
            _ => None,
        }
    }
}
