//! The Clerk (KV-3): request routing and retries for clients of the key/value service.
//!
//! A caller of [`Clerk`] learns the outcome of a write if it waits long enough. The Clerk opens a client id through the
//! log and gives every write a sequence number. It retries the write with that number on one server after another until
//! one answers, and the store applies each number only once ([`quorate_etcd::store`]). The outcome is unknown only if
//! the caller's timeout or the client id expires while the write is in flight.
//!
//! ```text
//! Ask ──▶ Clerk ──Call──▶ server, another one after silence, a lost connection or "unavailable"
//! Told ◀── Done | Refused (nothing happened) | Unknown (it may have happened)
//! ```
//!
//! Connections, gRPC and watches are handled by the driver.

mod flight;

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::time::Duration;

use quorate_contracts::{Input, NodeId, Output, Process, Random, Time, When};
use quorate_etcd::command::Tag;
use quorate_etcd::server::{Request, Response};
use quorate_etcd::{ClientId, Refusal, Sequence, store};

use flight::{Flight, Verdict};

/// Identifies a request. The caller assigns ids and must not reuse them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct AskId(pub u64);

/// Identifies one attempt at a request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Attempt(pub u64);

/// A request from the caller.
#[derive(Clone, PartialEq, Debug)]
pub struct Ask {
    /// The request's id.
    pub id: AskId,
    /// The operation to perform.
    pub request: Request,
    /// The timeout for the request, including retries.
    pub patience: Duration,
}

/// The reply to the caller. Each request gets exactly one.
#[derive(Clone, PartialEq, Debug)]
pub struct Told {
    /// The request's id.
    pub id: AskId,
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
    /// The outcome is unknown. The request may have been executed or may be executed later, but at
    /// most once.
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
        /// The attempt.
        attempt: Attempt,
        /// The result of the attempt.
        result: Result<Box<Response>, Refusal>,
    },
}

/// The timeout for a single attempt.
pub const SILENCE: Duration = Duration::from_millis(1_500);
/// The delay before trying the next server after an "unavailable" error.
const PAUSE: Duration = Duration::from_millis(50);
/// The maximum number of in-flight writes. This is half the store's window, because the oldest write may be the
/// slowest.
const WRITES_MAX: u64 = store::WINDOW / 2;

type Outputs = Vec<Output<Clerk>>;

/// A client of the key/value service.
#[derive(Debug)]
pub struct Clerk {
    members: Vec<NodeId>,
    /// The member that answered last, or the one to try next.
    preferred: usize,
    client: ClientId,
    /// Whether the id is known to be open.
    open: bool,
    next_sequence: Sequence,
    next_attempt: Attempt,
    /// Writes waiting to be sent.
    waiting: VecDeque<Flight>,
    flights: BTreeMap<Attempt, Flight>,
}

impl Clerk {
    /// Creates a Clerk for these members. `client` must come from a secure random source, because anyone who knows it
    /// can impersonate this client.
    ///
    /// # Panics
    /// If there are no members.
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
    pub fn open_questions(&self) -> usize {
        self.waiting.len() + self.flights.values().filter(|flight| flight.ask.is_some()).count()
    }

    fn ask(&mut self, now: Time, ask: Ask, out: &mut Outputs) {
        let flight = Flight::new(Some(ask.id), ask.request, now + ask.patience);
        if flight.is_write() {
            self.waiting.push_back(flight);
        } else {
            self.send(now, flight, out);
        }
    }

    /// Opens the client id if necessary, then sends as many queued writes as the window allows.
    fn pump(&mut self, now: Time, out: &mut Outputs) {
        if self.waiting.is_empty() {
            return;
        }
        if !self.open {
            if !self.flights.values().any(|flight| flight.ask.is_none()) {
                let until = Time::from_nanos(u64::MAX);
                self.send(now, Flight::new(None, Request::OpenClient(self.client), until), out);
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

    /// The lowest sequence number of this client id that has no response yet.
    fn unacknowledged(&self) -> Sequence {
        let numbers = self.flights.values().filter_map(|flight| flight.number);
        let own =
            numbers.filter(|(client, _)| *client == self.client).map(|(_, sequence)| sequence);
        own.min().unwrap_or(self.next_sequence)
    }

    fn send(&mut self, now: Time, mut flight: Flight, out: &mut Outputs) {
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
    fn turn_from(&mut self, member: NodeId) {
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
        // Ignore responses to abandoned attempts; the retry will get the same information.
        let Some(flight) = self.flights.remove(&attempt) else { return };
        match flight.verdict(result) {
            Verdict::Tell(answer) => {
                self.remember(from);
                self.tell(flight, answer, out);
            }
            Verdict::Opened => self.open = true,
            // The queued writes were never sent. The next write will try to open the id again.
            Verdict::NotOpened(refusal) => {
                for flight in std::mem::take(&mut self.waiting) {
                    self.tell(flight, Answer::Refused(refusal), out);
                }
            }
            Verdict::TryAnother => {
                self.turn_from(from);
                self.flights.insert(attempt, Flight { retry_at: now + PAUSE, ..flight });
            }
            Verdict::Anew => self.waiting.push_back(flight.anew()),
            Verdict::ClientGone { done } => {
                self.begin_again(&flight);
                if flight.ask.is_some() && !done {
                    // The only attempt was rejected, so the write can safely be retried under a new id.
                    self.waiting.push_back(flight.anew());
                } else {
                    self.tell(flight, Answer::Unknown, out);
                }
            }
        }
    }

    fn remember(&mut self, member: NodeId) {
        if let Some(known) = self.members.iter().position(|known| *known == member) {
            self.preferred = known;
        }
    }

    /// Replaces an expired client id with a new one, derived from the old secret id.
    fn begin_again(&mut self, flight: &Flight) {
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

    fn tell(&self, flight: Flight, answer: Answer, out: &mut Outputs) {
        if let Some(id) = flight.ask {
            out.push(Output::Reply { when: When::Now, reply: Told { id, answer } });
        }
    }

    fn lost(&mut self, now: Time, member: NodeId) {
        self.turn_from(member);
        for flight in self.flights.values_mut().filter(|flight| flight.to == member) {
            flight.retry_at = now;
        }
    }

    /// Fails requests that are past their deadline and retries unanswered ones.
    fn wake(&mut self, now: Time, out: &mut Outputs) {
        let waiting = std::mem::take(&mut self.waiting);
        let (late, patient) = waiting.into_iter().partition(|flight| flight.until <= now);
        self.waiting = patient;
        for flight in Vec::from(late) {
            self.tell(flight, Answer::Refused(Refusal::Timeout), out);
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
                self.tell(flight, answer, out);
            } else {
                self.turn_from(flight.to);
                self.send(now, flight, out);
            }
        }
    }
}

impl Process for Clerk {
    type Message = ClerkMessage;
    type Request = Ask;
    type Reply = Told;
    /// A client has no disk.
    type Record = Infallible;

    fn deadline(&self) -> Option<(Time, &'static str)> {
        let waiting = self.waiting.iter().map(|flight| flight.until);
        let flying = self.flights.values().map(Flight::due);
        waiting.chain(flying).min().map(|at| (at, "an answer that does not come"))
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
