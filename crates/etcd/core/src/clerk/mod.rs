//! The Clerk routes and retries requests on behalf of a client of the key/value service (KV-3).
//!
//! [`Clerk`] determines the outcome of a write, provided that the caller waits long enough. It
//! registers a client id with the cluster and gives every write a sequence number. It then sends
//! the write to each server in turn until one answers. These retries are safe, because they reuse
//! the sequence number and the store applies each number only once ([`crate::store`]). The
//! outcome is unknown if the request times out or the client id expires while the write is in
//! flight, or if a retry fails authentication.
//!
//! ```text
//! Ask ──▶ Clerk ──Call──▶ server, another one after silence, a lost connection or "unavailable"
//! Told ◀── Done | Refused (nothing happened) | Unknown (it may have happened)
//! ```
//!
//! Connections, gRPC and watches are handled by the driver.
//!
//! Out of scope: connections, watches.

mod in_flight;

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::time::Duration;

use crate::command::Tag;
use crate::server::{Request, Response};
use crate::{ClientId, Refusal, Sequence, store};
use quorate_contracts::{Input, NodeId, Output, Process, Random, Time, When};

use in_flight::{InFlight, Verdict};

/// Identifies a request. The caller assigns ids and must not reuse them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ClerkRequestId(pub u64);

/// Identifies a single attempt to send a request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Attempt(pub u64);

/// A request from the caller.
#[derive(Clone, PartialEq, Debug)]
pub struct ClerkRequest {
    /// The request's id.
    pub id: ClerkRequestId,
    /// The operation to perform.
    pub request: Request,
    /// The timeout for the request, including retries.
    pub timeout: Duration,
}

/// The reply to the caller. Each request gets exactly one reply.
#[derive(Clone, PartialEq, Debug)]
pub struct ClerkReply {
    /// The request's id.
    pub id: ClerkRequestId,
    /// The outcome.
    pub answer: Answer,
}

/// The outcome of a request.
#[derive(Clone, PartialEq, Debug)]
pub enum Answer {
    /// The request was executed exactly once.
    Done(Box<Response>),
    /// The request was not executed and never will be.
    Refused(Refusal),
    /// The outcome is unknown. The request may already have been executed or may still be executed
    /// later, but it is never executed twice.
    Unknown,
}

/// A message between a Clerk and a server.
#[derive(Clone, PartialEq, Debug)]
pub enum ClerkMessage {
    /// A request to a server.
    Call {
        /// Echoed in the response.
        attempt: Attempt,
        /// Identifies a write for deduplication. Reads have no tag.
        tag: Option<Tag>,
        /// The operation to perform.
        request: Box<Request>,
    },
    /// A response from a server.
    Answer {
        /// The attempt that this message answers.
        attempt: Attempt,
        /// The result of the attempt.
        result: Result<Box<Response>, Refusal>,
    },
}

/// The timeout for a single attempt.
pub const SILENCE: Duration = Duration::from_millis(1_500);
/// The delay before trying the next server after an "unavailable" error.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// The maximum number of in-flight writes. It is only half the size of the store's deduplication
/// window, because the oldest write may be the last to complete.
const WRITES_MAX: u64 = store::WINDOW / 2;

type Outputs = Vec<Output<Clerk>>;

/// A client of the key/value service.
#[derive(Debug)]
pub struct Clerk {
    members: Vec<NodeId>,
    /// The index of the member to try next. This is normally the member that answered most
    /// recently.
    preferred: usize,
    client: ClientId,
    /// Whether the client id is known to be registered with the cluster.
    open: bool,
    next_sequence: Sequence,
    next_attempt: Attempt,
    /// The writes that have not been sent yet.
    waiting: VecDeque<InFlight>,
    flights: BTreeMap<Attempt, InFlight>,
}

impl Clerk {
    /// Creates a Clerk for these members. `client` must come from a secure random source, because anyone who knows it
    /// can impersonate this client.
    ///
    /// # Panics
    /// Panics if `members` is empty.
    pub fn new(members: Vec<NodeId>, client: ClientId) -> Self {
        assert!(!members.is_empty(), "a Clerk must know at least one member");
        Self {
            members,
            preferred: 0,
            client,
            open: false,
            next_sequence: Sequence(1),
            next_attempt: Attempt(1),
            waiting: VecDeque::new(),
            flights: BTreeMap::new(),
        }
    }

    /// The current client id.
    pub fn client(&self) -> ClientId {
        self.client
    }

    /// The number of unanswered requests.
    pub fn pending_requests(&self) -> usize {
        self.waiting.len() + self.flights.values().filter(|flight| flight.ask.is_some()).count()
    }

    fn ask(&mut self, now: Time, ask: ClerkRequest, out: &mut Outputs) {
        let flight = InFlight::new(Some(ask.id), ask.request, now + ask.timeout);
        if flight.is_write() {
            self.waiting.push_back(flight);
        } else {
            self.send(now, flight, out);
        }
    }

    /// Registers the client id if necessary, and then sends queued writes until the limit on
    /// in-flight writes is reached.
    fn pump(&mut self, now: Time, out: &mut Outputs) {
        if self.waiting.is_empty() {
            return;
        }
        if !self.open {
            if !self.flights.values().any(|flight| flight.ask.is_none()) {
                let until = Time::from_nanos(u64::MAX);
                self.send(now, InFlight::new(None, Request::OpenClient(self.client), until), out);
            }
            return;
        }
        while self.next_sequence.0 - self.unacknowledged().0 < WRITES_MAX {
            let Some(mut flight) = self.waiting.pop_front() else { return };
            flight.number = Some((self.client, self.next_sequence));
            self.next_sequence.0 += 1;
            self.send(now, flight, out);
        }
    }

    /// Returns the lowest sequence number that is still awaiting a response under the current
    /// client id.
    fn unacknowledged(&self) -> Sequence {
        let numbers = self.flights.values().filter_map(|flight| flight.number);
        let own =
            numbers.filter(|(client, _)| *client == self.client).map(|(_, sequence)| sequence);
        own.min().unwrap_or(self.next_sequence)
    }

    fn send(&mut self, now: Time, mut flight: InFlight, out: &mut Outputs) {
        let attempt = self.next_attempt;
        self.next_attempt.0 += 1;
        let to = self.members[self.preferred];
        flight.sent(to, now + SILENCE);
        let request = Box::new(flight.request.clone());
        let number = flight.number;
        self.flights.insert(attempt, flight);
        let unacknowledged = self.unacknowledged();
        let tag = number.map(|(client, sequence)| Tag {
            client,
            sequence,
            unacknowledged: if client == self.client { unacknowledged } else { Sequence(1) },
        });
        let message = ClerkMessage::Call { attempt, tag, request };
        out.push(Output::Send { when: When::Now, to, message });
    }

    /// Switches to the next member if `member` is the preferred one.
    fn rotate_away_from(&mut self, member: NodeId) {
        if self.members[self.preferred] == member {
            self.preferred = (self.preferred + 1) % self.members.len();
        }
    }

    fn answered(
        &mut self,
        now: Time,
        from: NodeId,
        attempt: Attempt,
        result: Result<Box<Response>, Refusal>,
        out: &mut Outputs,
    ) {
        // Ignore a response to an abandoned attempt, because the retry will return the same
        // information.
        let Some(flight) = self.flights.remove(&attempt) else { return };
        match flight.verdict(result) {
            Verdict::Report(answer) => {
                self.remember(from);
                self.report(flight, answer, out);
            }
            Verdict::Opened => self.open = true,
            // The queued writes can safely be reported as refused, because they were never sent.
            // The next write triggers another attempt to register the client id.
            Verdict::NotOpened(refusal) => {
                for flight in std::mem::take(&mut self.waiting) {
                    self.report(flight, Answer::Refused(refusal), out);
                }
            }
            Verdict::TryAnother => {
                self.rotate_away_from(from);
                self.flights.insert(attempt, InFlight { retry_at: now + RETRY_DELAY, ..flight });
            }
            Verdict::Renumber => self.waiting.push_back(flight.reset()),
            Verdict::ClientGone { done } => {
                self.replace_client_id(&flight);
                if flight.ask.is_some() && !done {
                    // The write was sent only once and was rejected, so it can safely be retried
                    // under a new client id.
                    self.waiting.push_back(flight.reset());
                } else {
                    self.report(flight, Answer::Unknown, out);
                }
            }
        }
    }

    fn remember(&mut self, member: NodeId) {
        if let Some(known) = self.members.iter().position(|known| *known == member) {
            self.preferred = known;
        }
    }

    /// Replaces an expired client id. The new id is generated from the old one, which is secret.
    fn replace_client_id(&mut self, flight: &InFlight) {
        let is_current = flight.number.is_none_or(|(client, _)| client == self.client);
        if is_current {
            let mut random =
                Random::new((self.client.0 >> 64) as u64 ^ (self.client.0 as u64).rotate_left(32));
            self.client =
                ClientId(u128::from(random.next_u64()) << 64 | u128::from(random.next_u64()));
            self.open = false;
            self.next_sequence = Sequence(1);
        }
    }

    fn report(&self, flight: InFlight, answer: Answer, out: &mut Outputs) {
        if let Some(id) = flight.ask {
            out.push(Output::Reply { when: When::Now, reply: ClerkReply { id, answer } });
        }
    }

    fn lost(&mut self, now: Time, member: NodeId) {
        self.rotate_away_from(member);
        for flight in self.flights.values_mut().filter(|flight| flight.to == member) {
            flight.retry_at = now;
        }
    }

    /// Times out the requests that are past their deadline, and retries those that are still
    /// unanswered.
    fn wake(&mut self, now: Time, out: &mut Outputs) {
        let waiting = std::mem::take(&mut self.waiting);
        let (late, patient) = waiting.into_iter().partition(|flight| flight.until <= now);
        self.waiting = patient;
        for flight in Vec::from(late) {
            self.report(flight, Answer::Refused(Refusal::Timeout), out);
        }
        let due: Vec<Attempt> = self
            .flights
            .iter()
            .filter(|(_, flight)| flight.due() <= now)
            .map(|(attempt, _)| *attempt)
            .collect();
        for attempt in due {
            let Some(flight) = self.flights.remove(&attempt) else { continue };
            if flight.until <= now {
                let answer = if flight.is_write() {
                    Answer::Unknown
                } else {
                    Answer::Refused(Refusal::Timeout)
                };
                self.report(flight, answer, out);
            } else {
                self.rotate_away_from(flight.to);
                self.send(now, flight, out);
            }
        }
    }
}

impl Process for Clerk {
    type Message = ClerkMessage;
    type Request = ClerkRequest;
    type Reply = ClerkReply;
    /// The Clerk never writes anything to disk.
    type Record = Infallible;

    fn deadline(&self) -> Option<(Time, &'static str)> {
        let waiting = self.waiting.iter().map(|flight| flight.until);
        let in_flight = self.flights.values().map(InFlight::due);
        waiting.chain(in_flight).min().map(|at| (at, "an answer that does not come"))
    }

    fn step(&mut self, now: Time, input: Input<Self>, out: &mut Outputs) {
        match input {
            Input::Wake => self.wake(now, out),
            Input::Requested(ask) => self.ask(now, ask, out),
            Input::Received { from, message: ClerkMessage::Answer { attempt, result } } => {
                self.answered(now, from, attempt, result, out);
            }
            Input::MemberLost { member } => self.lost(now, member),
            _ => {}
        }
        self.pump(now, out);
    }
}

#[cfg(test)]
mod tests;
