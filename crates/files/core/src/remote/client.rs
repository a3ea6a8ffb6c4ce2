//! Sends a node's requests to the masters on the voters.
//!
//! A question moves to another voter if its link is lost, if the voter has no leader, or if the
//! answer is late. That is safe, because every question can be repeated. An edit carries a
//! [`CallId`], so the namespace applies it once and returns the first outcome. A query passes a read
//! barrier on whichever voter answers it. A second allocation only leaves an empty chunk, whose
//! lease expires.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use quorate_contracts::{NodeId, Random, Time};
use quorate_namespace::{CallId, ChunkId, Command, ErrorKind, QueryKind};

use super::wire::{Question, Response, ToVoter, Up, Versioned};
use crate::config::Config;
use crate::error::Error;
use crate::link::{Call, FromMaster, Job, Notice, ToMaster};
use crate::master::{Reply, Request, Ticket};
use crate::places::Places;

/// The maximum number of questions in flight. This also limits the ids that the namespace must remember for
/// one node.
const FLIGHTS_MAX: usize = 64;
/// The limit on the estimated bytes of the questions in flight and their answers. A link can buffer four
/// times as much.
const BYTES_MAX: usize = 4 << 20;
const LONG_ANSWER_BYTES: usize = 256 << 10;
const QUEUED_MAX: usize = 16_384;

/// The receiver of an answer.
enum Requester {
    Client(Ticket),
    Upload(Job),
    Stream(u64),
    Reader(ChunkId),
}

struct InFlight {
    requester: Requester,
    question: Question,
    expires: Time,
    bytes: usize,
    /// The voter that has the question.
    voter: Option<NodeId>,
    retry_at: Time,
    /// Whether an earlier attempt may still take effect.
    in_doubt: bool,
    /// The call id that was taken from `spare_ids` for this edit.
    lent: Option<CallId>,
}

pub(crate) struct RemoteMaster {
    node: NodeId,
    config: Config,
    random: Random,
    /// The reachable voters, each with the time until which it is avoided in favour of the others.
    voters: BTreeMap<NodeId, Time>,
    /// Whether the transport is reliable: a message is lost only if its voter is reported as lost.
    is_lossless: bool,
    pub(crate) leader: Option<NodeId>,
    /// The explanation why the masters' group is parked, and the time at which it expires unless a voter
    /// repeats it.
    pub(crate) parked: Option<(String, Time)>,
    queue: VecDeque<InFlight>,
    flights: BTreeMap<u64, InFlight>,
    bytes: usize,
    last_id: u64,
    /// The ids that no edit in flight uses, each with its last sequence number.
    spare_ids: Vec<CallId>,
    pub(crate) messages: Vec<(NodeId, ToVoter)>,
    pub(crate) replies: Vec<Reply>,
}

impl RemoteMaster {
    pub(crate) fn new(node: NodeId, config: Config, seed: u64, is_lossless: bool) -> Self {
        let mut random = Random::new(seed).derive("remote master");
        Self {
            node,
            config,
            last_id: random.next_u64() >> 1,
            random,
            voters: BTreeMap::new(),
            is_lossless,
            leader: None,
            parked: None,
            queue: VecDeque::new(),
            flights: BTreeMap::new(),
            bytes: 0,
            spare_ids: Vec::new(),
            messages: Vec::new(),
            replies: Vec::new(),
        }
    }

    pub(crate) fn is_connected(&self, voter: NodeId) -> bool {
        self.voters.contains_key(&voter)
    }

    pub(crate) fn connected(&mut self, voter: NodeId) {
        self.voters.entry(voter).or_default();
        let unsent = self.flights.values_mut().filter(|flight| flight.voter.is_none());
        unsent.for_each(|flight| flight.retry_at = Time::ZERO);
    }

    pub(crate) fn lost(&mut self, voter: NodeId) {
        self.voters.remove(&voter);
        self.leader.take_if(|leader| *leader == voter);
        self.recall(voter, Time::ZERO);
    }

    /// Moves the questions off a voter whose connection has failed, and will be opened again.
    pub(crate) fn interrupted(&mut self, now: Time, voter: NodeId) {
        self.suspect(now, voter);
        self.recall(voter, now + self.pause());
    }

    /// Fails all questions, because one of them may be the log entry that made the masters' group park. An
    /// operator may skip that entry, so it must not be sent again.
    pub(crate) fn park(&mut self, now: Time, explanation: String) {
        self.parked = Some((explanation, now + self.config.stale_after));
        while let Some(mut first) = self.flights.first_entry() {
            let id = *first.key();
            let flight = first.get_mut();
            flight.in_doubt |= flight.voter.is_some();
            self.finish(id, Err(Error::NoLeader));
        }
        self.replies.extend(self.queue.drain(..).map(|flight| flight.reply(Err(Error::NoLeader))));
    }

    fn recall(&mut self, voter: NodeId, retry_at: Time) {
        for flight in self.flights.values_mut().filter(|flight| flight.voter == Some(voter)) {
            flight.voter = None;
            flight.retry_at = retry_at;
            flight.in_doubt = true;
        }
    }

    fn suspect(&mut self, now: Time, voter: NodeId) {
        self.voters.entry(voter).and_modify(|until| *until = now + self.config.stale_after);
    }

    fn pause(&self) -> Duration {
        self.config.heartbeat / 20
    }

    /// Chooses the voter for a question. Changes go to the leader, which saves a hop. For other questions,
    /// each node prefers a different voter, which spreads the load.
    fn choose(&self, now: Time, is_change: bool) -> Option<NodeId> {
        let rank = |(voter, suspected): &(&NodeId, &Time)| {
            let order = Random::new(self.node.0 << 32 ^ voter.0).next_u64();
            (now.max(**suspected), is_change && self.leader != Some(**voter), order)
        };
        self.voters.iter().min_by_key(rank).map(|(voter, _)| *voter)
    }

    pub(crate) fn request(&mut self, now: Time, request: Request) {
        let (requester, question) = match request {
            Request::Change(id, command) => {
                (Requester::Client(id), Question::Change(Versioned(command)))
            }
            Request::Query(id, query) => {
                (Requester::Client(id), Question::Query(Box::new(Versioned(query))))
            }
            Request::Locate(id, chunks) => (Requester::Client(id), Question::Locate(chunks)),
            Request::Health(id) => (Requester::Client(id), Question::Health),
            Request::Drain(id, node, draining) => {
                (Requester::Client(id), Question::Drain(node, draining))
            }
            Request::WouldLoseData(id, removal) => {
                (Requester::Client(id), Question::WouldLoseData(removal))
            }
            Request::Data(ToMaster(call)) => match call {
                Call::Commit(job, command) => {
                    (Requester::Upload(job), Question::Change(Versioned(command)))
                }
                Call::Allocate { stream, replication, avoid } => {
                    (Requester::Stream(stream), Question::Allocate { replication, avoid })
                }
                Call::Locate(chunk) => (Requester::Reader(chunk), Question::Sources(chunk)),
                // If this message is lost, the leader seals the chunk when its lease expires.
                Call::Seal(chunk) => {
                    return self.send_to_voter(self.choose(now, true), Up::Seal(chunk));
                }
                Call::Compacted { moved } => {
                    return self.send_to_voter(self.leader, Up::Compacted(moved));
                }
                Call::Heartbeat(..) | Call::Learner(..) => return,
            },
            Request::Limit(_)
            | Request::Tune(_)
            | Request::ExpiryTime(_)
            | Request::VoterProgress(_)
            | Request::Topology(_)
            | Request::Worker(..)
            | Request::WorkerLost(_) => return,
        };
        let flight = InFlight {
            requester,
            expires: now + self.config.timeout,
            bytes: estimate(&question),
            question,
            voter: None,
            retry_at: Time::ZERO,
            in_doubt: false,
            lent: None,
        };
        match () {
            () if self.parked.is_some() => self.replies.push(flight.reply(Err(Error::NoLeader))),
            () if flight.bytes > BYTES_MAX => self.replies.push(flight.reply(Err(Error::TooLarge))),
            () if self.queue.len() >= QUEUED_MAX => {
                self.replies.push(flight.reply(Err(Error::Busy)))
            }
            () => self.queue.push_back(flight),
        }
    }

    fn send_to_voter(&mut self, voter: Option<NodeId>, message: Up) {
        self.messages.extend(voter.map(|voter| (voter, ToVoter(message))));
    }

    fn can_launch(&self) -> bool {
        let fits = |next: &InFlight| self.bytes + next.bytes <= BYTES_MAX;
        self.flights.len() < FLIGHTS_MAX && self.queue.front().is_some_and(fits)
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        let flying = self.flights.values().map(|flight| flight.retry_at.min(flight.expires));
        let queued =
            self.queue.front().map(|it| if self.can_launch() { Time::ZERO } else { it.expires });
        flying.chain(queued).min()
    }

    /// Sends the questions that are due, and fails those that have expired.
    pub(crate) fn wake(&mut self, now: Time) {
        self.parked.take_if(|(_, until)| *until <= now);
        while let Some(flight) = self.queue.pop_front_if(|flight| flight.expires <= now) {
            let error = if self.voters.is_empty() { Error::NoLeader } else { Error::Busy };
            self.replies.push(flight.reply(Err(error)));
        }
        while self.can_launch() {
            self.launch();
        }
        let due = self.flights.iter().filter(|(_, it)| it.retry_at.min(it.expires) <= now);
        for id in due.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.attempt(now, id);
        }
    }

    fn launch(&mut self) {
        let Some(mut flight) = self.queue.pop_front() else { return };
        if let Question::Change(Versioned(Command::Edit(edit) | Command::Step(edit))) =
            &mut flight.question
            && edit.id.is_none()
        {
            let fresh = || CallId { client: self.random.next_u64(), sequence: 0 };
            let last = self.spare_ids.pop().unwrap_or_else(fresh);
            flight.lent = Some(CallId { sequence: last.sequence + 1, ..last });
            edit.id = flight.lent;
        }
        self.bytes += flight.bytes;
        self.last_id += 1;
        self.flights.insert(self.last_id, flight);
    }

    fn attempt(&mut self, now: Time, id: u64) {
        let InFlight { voter: silent, expires, ref question, .. } = self.flights[&id];
        let is_change = matches!(question, Question::Change(_) | Question::Allocate { .. });
        silent.into_iter().for_each(|voter| self.suspect(now, voter));
        let voter = self.choose(now, is_change);
        let Some(flight) = self.flights.get_mut(&id) else { return };
        flight.in_doubt |= silent.is_some();
        if expires <= now {
            return self.finish(id, Err(Error::NoLeader));
        }
        flight.voter = voter;
        flight.retry_at = now + self.config.slow_after;
        if voter != silent || !self.is_lossless {
            let message = Up::Ask(id, flight.question.clone());
            self.send_to_voter(voter, message);
        }
    }

    pub(crate) fn answered(
        &mut self,
        now: Time,
        from: NodeId,
        id: u64,
        result: Result<Response, Error>,
    ) {
        let retry_at = now + self.pause();
        let Some(flight) = self.flights.get_mut(&id) else { return };
        match result {
            // An earlier, unanswered attempt may still execute the last step. The following steps therefore
            // reuse its call id, so that the edit is applied only once.
            Ok(Response::Changed(Err(Versioned(ref refusal))))
                if refusal.kind == ErrorKind::Unfinished && flight.in_doubt =>
            {
                flight.voter = None;
                flight.retry_at = now;
            }
            Ok(_) => self.finish(id, result),
            Err(_) if flight.voter != Some(from) => {}
            Err(error @ (Error::NoLeader | Error::Unknown)) => {
                flight.in_doubt |= error == Error::Unknown;
                flight.voter = None;
                flight.retry_at = retry_at;
                self.suspect(now, from);
            }
            Err(Error::Busy) if flight.is_unknown() => {
                flight.voter = None;
                flight.retry_at = retry_at;
            }
            Err(_) => self.finish(id, result),
        }
    }

    fn finish(&mut self, id: u64, result: Result<Response, Error>) {
        let Some(flight) = self.flights.remove(&id) else { return };
        self.bytes -= flight.bytes;
        self.spare_ids.extend(flight.lent);
        let result =
            result.map_err(|error| if flight.is_unknown() { Error::Unknown } else { error });
        self.replies.push(flight.reply(result));
    }
}

impl InFlight {
    /// Whether a failure must be reported as an unknown outcome.
    fn is_unknown(&self) -> bool {
        self.in_doubt && matches!(self.question, Question::Change(_) | Question::Drain(..))
    }

    fn reply(self, result: Result<Response, Error>) -> Reply {
        let notice = |notice| Reply::Data(FromMaster(notice));
        let error = result.as_ref().err().copied().unwrap_or(Error::Unknown);
        match (self.requester, self.question, result.ok().map(Response::joined)) {
            (Requester::Client(id), Question::Change(_), Some(Response::Changed(outcome))) => {
                Reply::Changed(id, outcome.map(|it| it.0).map_err(|it| it.0))
            }
            (Requester::Client(id), Question::Query(_), Some(Response::Answered(answer))) => {
                Reply::Answered(id, answer.map(|it| it.0).map_err(|it| it.0))
            }
            (Requester::Client(id), Question::Locate(_), Some(Response::Located(all))) => {
                Reply::Located(id, all)
            }
            (Requester::Client(id), Question::Health, Some(Response::Health(it))) => {
                Reply::Health(id, *it)
            }
            (Requester::Client(id), Question::Drain(..), Some(Response::Draining(it))) => {
                Reply::Draining(id, it)
            }
            (
                Requester::Client(id),
                Question::WouldLoseData(_),
                Some(Response::WouldLoseData(it)),
            ) => Reply::WouldLoseData(id, it),
            (Requester::Client(id), ..) => Reply::Failed(id, error),
            (Requester::Upload(job), _, Some(Response::Changed(outcome))) => {
                notice(Notice::Committed(job, Ok(outcome.map(|it| it.0).map_err(|it| it.0))))
            }
            (Requester::Upload(job), ..) => notice(Notice::Committed(job, Err(error))),
            (Requester::Stream(id), _, Some(Response::Allocated(chunk, chain))) => {
                notice(Notice::Allocated(id, Ok((chunk, chain))))
            }
            (Requester::Stream(id), ..) => notice(Notice::Allocated(id, Err(error))),
            (Requester::Reader(chunk), _, Some(Response::Sources(all))) => {
                notice(Notice::Located(chunk, Ok(Places::Replicas(all))))
            }
            (Requester::Reader(chunk), _, Some(Response::Stripe(map))) => {
                notice(Notice::Located(chunk, Ok(Places::Stripe(map))))
            }
            (Requester::Reader(chunk), ..) => notice(Notice::Located(chunk, Err(error))),
        }
    }
}

/// The bytes that a question or its answer may take on a link.
fn estimate(question: &Question) -> usize {
    match question {
        Question::Change(command) => command.0.to_versioned().len(),
        Question::Query(query)
            if matches!(query.0.ask, QueryKind::Status | QueryKind::Admit { .. }) =>
        {
            4_096
        }
        Question::Query(_) | Question::Locate(_) | Question::Health => LONG_ANSWER_BYTES,
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use quorate_namespace::{Caller, Change, Done, Edit};

    use super::*;

    const LATE: Time = Time::from_millis(60_000);

    /// A client with two voters, and with one edit in its queue.
    fn client() -> RemoteMaster {
        let mut client = RemoteMaster::new(NodeId(9), Config::default(), 1, true);
        [1, 2].into_iter().for_each(|voter| client.connected(NodeId(voter)));
        client.request(Time::ZERO, edit());
        client
    }

    fn edit() -> Request {
        let caller = Caller::default();
        let change = Change::Expunge;
        Request::Change(0, Edit { id: None, unix_ms: 0, caller, path: "/".into(), change }.into())
    }

    fn sent(client: &mut RemoteMaster, now: Time) -> (NodeId, u64, CallId) {
        client.wake(now);
        match client.messages.remove(0) {
            (voter, ToVoter(Up::Ask(id, Question::Change(Versioned(Command::Edit(edit)))))) => {
                (voter, id, edit.id.unwrap())
            }
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn an_edit_keeps_its_id_at_another_voter_and_the_next_edit_gets_a_new_one() {
        let mut client = client();
        let (first, id, call) = sent(&mut client, Time::ZERO);
        client.lost(first);
        let (second, _, retried) = sent(&mut client, Time::ZERO);
        assert!(second != first && retried == call);
        client.answered(Time::ZERO, second, id, Ok(Response::changed(Ok(Done::Bool(true)))));
        client.request(Time::ZERO, edit());
        assert_eq!(sent(&mut client, Time::ZERO).2, CallId { sequence: 2, ..call });
    }

    #[test]
    fn a_refusal_is_certain_only_if_no_attempt_is_unanswered() {
        for (loses_link, expected) in [(false, Error::NoSpace), (true, Error::Unknown)] {
            let mut client = client();
            let (mut voter, id, _) = sent(&mut client, Time::ZERO);
            if loses_link {
                client.lost(voter);
                voter = sent(&mut client, Time::ZERO).0;
            }
            client.answered(Time::ZERO, voter, id, Err(Error::NoSpace));
            assert!(matches!(client.replies[..], [Reply::Failed(0, error)] if error == expected));
        }
    }

    #[test]
    fn the_steps_after_an_unanswered_attempt_keep_its_id() {
        let mut client = client();
        let (first, id, call) = sent(&mut client, Time::ZERO);
        client.lost(first);
        let (second, ..) = sent(&mut client, Time::ZERO);
        let more = quorate_namespace::Error { kind: ErrorKind::Unfinished, message: String::new() };
        client.answered(Time::ZERO, second, id, Ok(Response::changed(Err(more))));
        assert_eq!(sent(&mut client, Time::ZERO).2, call);
    }

    #[test]
    fn an_edit_that_was_never_sent_is_refused() {
        let mut client = client();
        [1, 2].into_iter().for_each(|voter| client.lost(NodeId(voter)));
        [Time::ZERO, LATE].into_iter().for_each(|now| client.wake(now));
        assert!(matches!(client.replies[..], [Reply::Failed(0, Error::NoLeader)]));
    }

    #[test]
    fn an_edit_is_not_repeated_once_the_masters_are_parked() {
        let mut client = client();
        sent(&mut client, Time::ZERO);
        client.park(Time::ZERO, "parked".into());
        client.request(Time::ZERO, edit());
        client.wake(LATE);
        assert!(matches!(
            client.replies[..],
            [Reply::Failed(0, Error::Unknown), Reply::Failed(0, Error::NoLeader)]
        ));
        assert!(client.messages.is_empty() && client.parked.is_none());
    }

    #[test]
    fn the_questions_in_flight_are_limited() {
        let mut client = client();
        (0..200).for_each(|_| client.request(Time::ZERO, edit()));
        client.wake(Time::ZERO);
        assert_eq!(client.messages.len(), FLIGHTS_MAX);
    }
}
