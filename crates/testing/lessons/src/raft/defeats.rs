//! How a lesson defeats Raft's rules. Each function returns a line of narration if it has changed
//! something.

use quorate_contracts::{EntryId, LogIndex, NodeId, When};
use quorate_raft::{Body, Raft};
use quorate_sim::golden::{InFlight, Start};

use super::RaftRule;

impl RaftRule {
    /// `side` has the voters that the server reaches, if the network is partitioned.
    pub(super) fn at_start(self, start: &mut Start, side: Option<&[NodeId]>) -> Option<String> {
        match self {
            Self::Majority => {
                start.config.voters = side?.into();
                Some("The lesson restarts each server with only its own side as the voters.".into())
            }
            Self::RandomTimeout => {
                start.seed = 1;
                Some("The lesson gives every server the same seed.".into())
            }
            Self::SavedVote => {
                let vote = start.recovered.hard_state.voted_for.take()?;
                Some(format!("The lesson erases the vote for {vote} from the recovered state."))
            }
            _ => None,
        }
    }

    pub(super) fn at_gate(self, when: &mut When) -> Option<String> {
        let waits = self == Self::Sync && std::mem::replace(when, When::Now) != When::Now;
        waits.then(|| "The lesson sends each message before its server's disk has synced.".into())
    }

    pub(super) fn at_arrival(self, sent: &mut InFlight, receiver: &Raft) -> Option<String> {
        let term = sent.message.term;
        match (self, &mut sent.message.body) {
            (Self::UpToDate, Body::RequestVote { last, .. }) if *last < receiver.last() => {
                let real = std::mem::replace(last, receiver.last());
                Some(format!(
                    "The lesson says that {}'s log ends with {last}, not {real}.",
                    sent.from
                ))
            }
            (Self::PreviousTerm, Body::AppendEntries { prev, .. }) => {
                let real = *prev;
                prev.term = receiver.term_at(prev.index).filter(|own| *own != real.term)?;
                Some(format!("The lesson changes \"after {real}\" to \"after {prev}\"."))
            }
            (Self::Hint, Body::Rejected { prev, hint, .. }) => {
                *hint = EntryId::new(LogIndex(prev.0.checked_sub(1)?), term);
                Some("The lesson changes each hint to the entry before the rejected one.".into())
            }
            _ => None,
        }
    }
}
