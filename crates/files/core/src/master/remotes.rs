//! Answers the questions of workers and learners. Each question becomes an ordinary request with a
//! ticket of its own, and the reply to that ticket goes back to the node that asked.

use std::collections::BTreeMap;

use quorate_contracts::{NodeId, Time};
use quorate_namespace::Answer;

use super::Master;
use super::io::{Reply, Request, Ticket};
use crate::error::Error;
use crate::link::{Call, FromMaster, Notice};
use crate::remote::{Down, FromVoter, Question, Response, Up};
use crate::state::State;

/// The maximum number of unanswered questions from one node. It is higher than the node's own limit, because
/// retries count too.
const QUESTIONS_MAX: usize = 256;
/// A longer answer could overflow a link.
const ANSWER_BYTES_MAX: usize = 12 << 20;
/// The tickets and streams of this node's own data path stay below this number.
const FIRST_TICKET: Ticket = 3 << 62;

/// A node without a master.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Remote {
    Worker(NodeId),
    Learner(NodeId),
}

impl Remote {
    pub(super) fn node(self) -> NodeId {
        let (Self::Worker(node) | Self::Learner(node)) = self;
        node
    }

    pub(super) fn send(self, message: Down) -> Reply {
        match self {
            Self::Worker(node) => Reply::Worker(node, FromVoter(message)),
            Self::Learner(node) => {
                Reply::Data(FromMaster(Notice::Learner(node, FromVoter(message))))
            }
        }
    }

    pub(super) fn answer(self, id: u64, result: Result<Response, Error>) -> Reply {
        self.send(Down::Answer(id, result))
    }
}

#[derive(Default)]
pub(super) struct Remotes {
    /// The node and the id of each unanswered question.
    waiting: BTreeMap<Ticket, (Remote, u64)>,
    counts: BTreeMap<Remote, usize>,
    issued: u64,
}

impl Remotes {
    /// Returns the ticket for a question, or `None` if the node has too many questions.
    fn admit(&mut self, from: Remote, id: u64) -> Option<Ticket> {
        let ticket = FIRST_TICKET + self.issued;
        let count = self.counts.entry(from).or_default();
        (*count < QUESTIONS_MAX).then(|| {
            *count += 1;
            self.issued += 1;
            self.waiting.insert(ticket, (from, id));
            ticket
        })
    }

    pub(super) fn were_used(&self) -> bool {
        self.issued > 0
    }

    /// Forgets a node's questions. They may still take effect.
    pub(super) fn forget(&mut self, node: Remote) {
        if self.counts.remove(&node).is_some() {
            self.waiting.retain(|_, (from, _)| *from != node);
        }
    }

    /// Addresses a reply to the node that asked. Returns `None` if that node's link was lost.
    pub(super) fn route(&mut self, reply: Reply) -> Option<Reply> {
        let ticket = match &reply {
            Reply::Data(FromMaster(Notice::Allocated(stream, _))) => Some(*stream),
            other => other.ticket(),
        };
        let Some(ticket) = ticket.filter(|ticket| *ticket >= FIRST_TICKET) else {
            return Some(reply);
        };
        let (to, id) = self.take(ticket)?;
        Some(to.answer(id, response(reply)))
    }

    fn take(&mut self, ticket: Ticket) -> Option<(Remote, u64)> {
        let (to, id) = self.waiting.remove(&ticket)?;
        if let Some(count @ 2..) = self.counts.remove(&to) {
            self.counts.insert(to, count - 1);
        }
        Some((to, id))
    }
}

impl Master {
    /// Handles a message, and returns the reply if one is available immediately.
    pub(super) fn serve(
        &mut self,
        now: Time,
        from: Remote,
        message: Up,
        state: &State,
    ) -> Option<Reply> {
        let node = from.node();
        let call = match message {
            Up::Ask(id, question) => return self.answer(now, from, id, question, state),
            Up::Heartbeat(heartbeat) => Call::Heartbeat(node, heartbeat),
            Up::Seal(chunk) => Call::Seal(chunk),
            Up::Compacted(moved) => Call::Compacted { moved },
        };
        match self.call(now, node, call, state)? {
            Reply::Data(FromMaster(Notice::Orders(_, orders))) => {
                Some(from.send(Down::Orders(orders)))
            }
            other => Some(other),
        }
    }

    fn answer(
        &mut self,
        now: Time,
        from: Remote,
        id: u64,
        question: Question,
        state: &State,
    ) -> Option<Reply> {
        let Some(ticket) = self.remotes.admit(from, id) else {
            return Some(from.answer(id, Err(Error::Busy)));
        };
        let request = match question {
            Question::Change(command) => Request::Change(ticket, command.0),
            Question::Query(query) => Request::Query(ticket, query.0),
            // This node was a voter a moment ago, or is about to become one.
            _ if self.chunk_manager.is_passive() => {
                return Some(Reply::Failed(ticket, Error::NoLeader));
            }
            Question::Locate(chunks) => Request::Locate(ticket, chunks),
            Question::Health => Request::Health(ticket),
            Question::Drain(node, draining) => Request::Drain(ticket, node, draining),
            Question::WouldLoseData(removal) => Request::WouldLoseData(ticket, removal),
            Question::Allocate { replication, avoid } => {
                let call = Call::Allocate { stream: ticket, replication, avoid };
                return self.call(now, from.node(), call, state);
            }
            Question::Sources(chunk) => {
                self.remotes.take(ticket);
                self.chunk_manager.refresh(now, state);
                let places = self.chunk_manager.places(state, from.node(), chunk);
                return Some(from.answer(id, Ok(Response::places(places))));
            }
        };
        self.request(now, request, state)
    }
}

fn response(reply: Reply) -> Result<Response, Error> {
    let is_long = |answer: &Answer| answer.memory_bytes() > ANSWER_BYTES_MAX;
    Ok(match reply {
        Reply::Changed(_, outcome) => Response::changed(outcome),
        Reply::Answered(_, Ok(answer)) if is_long(&answer) => return Err(Error::TooLarge),
        Reply::Answered(_, answer) => Response::answered(answer),
        Reply::Located(_, replicas) => Response::located(replicas),
        Reply::Health(_, health) => Response::health(health),
        Reply::Draining(_, is_known) => Response::Draining(is_known),
        Reply::WouldLoseData(_, loses) => Response::WouldLoseData(loses),
        Reply::Data(FromMaster(Notice::Allocated(_, result))) => {
            return result.map(|(chunk, chain)| Response::Allocated(chunk, chain));
        }
        Reply::Failed(_, error) => return Err(error),
        Reply::Data(_) | Reply::Worker(..) => unreachable!("these replies have no ticket"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_workers_questions_are_limited_and_are_freed_with_its_link() {
        let mut remotes = Remotes::default();
        let worker = Remote::Worker(NodeId(7));
        let admitted = (0..1_000).filter_map(|id| remotes.admit(worker, id));
        assert_eq!(admitted.count(), QUESTIONS_MAX);
        remotes.forget(worker);
        assert!(remotes.waiting.is_empty() && remotes.counts.is_empty());
        assert!(remotes.route(Reply::Failed(FIRST_TICKET, Error::Busy)).is_none());
    }
}
