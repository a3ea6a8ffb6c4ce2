//! Collects commands into batches, and proposes each batch until it is applied or its callers give up.
//! Slow commands go one at a time, each in a batch of its own, so that other work runs between them.

use std::cell::Cell;
use std::collections::VecDeque;
use std::time::Duration;

use quorate_contracts::{NodeId, Proposal, ProposalQueue, Refusal, RequestId, Time};
use quorate_namespace::{Done, ErrorKind, Outcome};

use super::io::{Reply, Ticket};
use crate::config::Config;
use crate::error::Error;
use crate::link::{FromMaster, Job, Notice};
use crate::state::{Applied, Batch, FORMAT, Item, Proposer, State};

const BATCH_BYTES: usize = 64 << 10;
const COMMAND_BYTES_MAX: usize = 900 << 10;
const QUEUED_BYTES_MAX: usize = 16 << 20;
const BATCHES_MAX: usize = 16;

/// The receiver of a command's outcome.
pub(super) enum Waiter {
    Client(Ticket),
    Drain(Ticket),
    Upload(Job),
    Stream(u64, Vec<NodeId>),
    /// The master collects garbage.
    Collector,
    /// The master issued the command itself. A later sweep reissues it if necessary.
    Nobody,
}

impl Waiter {
    fn reply(self, result: Result<Outcome, Error>) -> Option<Reply> {
        let notice = |notice| Reply::Data(FromMaster(notice));
        Some(match (self, result) {
            (Self::Collector | Self::Nobody, _) => return None,
            (Self::Client(ticket) | Self::Drain(ticket), Err(error)) => {
                Reply::Failed(ticket, error)
            }
            (Self::Client(ticket), Ok(outcome)) => Reply::Changed(ticket, outcome),
            (Self::Drain(ticket), Ok(done)) => {
                Reply::Draining(ticket, done == Ok(Done::Bool(true)))
            }
            (Self::Upload(job), result) => notice(Notice::Committed(job, result)),
            (Self::Stream(id, chain), Ok(Ok(Done::Chunk(chunk)))) => {
                notice(Notice::Allocated(id, Ok((chunk, chain))))
            }
            // An unknown outcome can be reported as a failure, because an unused allocation changes
            // no file.
            (Self::Stream(id, _), Err(Error::Unknown) | Ok(_)) => {
                notice(Notice::Allocated(id, Err(Error::NoLeader)))
            }
            (Self::Stream(id, _), Err(error)) => notice(Notice::Allocated(id, Err(error))),
        })
    }
}

struct InFlight {
    batch: Batch,
    waiters: Vec<Waiter>,
    expires: Time,
    /// The number of times that the batch was proposed and may have reached a log.
    attempts: Cell<u32>,
    is_slow: bool,
}

impl InFlight {
    /// Returns the request id. Proposals use odd offsets from `boot`, and read barriers use even
    /// offsets.
    fn id(&self) -> RequestId {
        RequestId(self.batch.proposer.boot.wrapping_add(2 * self.batch.number + 1))
    }

    fn propose(&mut self, oldest: bool) -> Proposal {
        *self.attempts.get_mut() += 1;
        self.batch.oldest = oldest;
        Proposal::encode(self.batch.proposer.node, self.id(), |out| {
            out.u32(FORMAT);
            out.put(&self.batch);
        })
    }
}

pub(super) struct Proposals {
    proposer: Proposer,
    timeout: Duration,
    retry_after: Duration,
    has_leader: bool,
    /// Commands that have not been proposed yet, each with its deadline.
    queue: VecDeque<(Item, Waiter, Time)>,
    queued_bytes: usize,
    /// Like `queue`, for slow commands.
    slow: VecDeque<(Item, Waiter, Time)>,
    slow_bytes: usize,
    /// The number of commands that were refused because the namespace was full.
    pub(super) refusals: u64,
    flights: ProposalQueue<InFlight>,
    /// Until this time, deletions are proposed in separate batches, because the log has refused a batch for
    /// lack of disk space.
    full_until: Time,
    next_number: u64,
    pub(super) replies: Vec<Reply>,
}

fn size(item: &Item) -> usize {
    64 + if let Item::Namespace { command } = item { command.len() } else { 0 }
}

impl Proposals {
    pub(super) fn new(proposer: Proposer, config: &Config) -> Self {
        Self {
            proposer,
            timeout: config.timeout,
            retry_after: config.heartbeat,
            has_leader: false,
            queue: VecDeque::new(),
            queued_bytes: 0,
            slow: VecDeque::new(),
            slow_bytes: 0,
            refusals: 0,
            flights: ProposalQueue::new(config.heartbeat, config.heartbeat),
            full_until: Time::ZERO,
            next_number: 0,
            replies: Vec::new(),
        }
    }

    pub(super) fn submit(&mut self, now: Time, item: Item, waiter: Waiter) {
        if size(&item) > COMMAND_BYTES_MAX {
            self.fail(waiter, Error::TooLarge);
        } else if self.queued_bytes > QUEUED_BYTES_MAX {
            self.fail(waiter, Error::Busy);
        } else {
            self.queued_bytes += size(&item);
            self.queue.push_back((item, waiter, now + self.timeout));
        }
    }

    pub(super) fn submit_slow(&mut self, now: Time, item: Item, waiter: Waiter) {
        if size(&item) > COMMAND_BYTES_MAX {
            self.fail(waiter, Error::TooLarge);
        } else if self.slow_bytes > QUEUED_BYTES_MAX / 4 {
            self.fail(waiter, Error::Busy);
        } else {
            self.slow_bytes += size(&item);
            self.slow.push_back((item, waiter, now + self.timeout));
        }
    }

    /// Whether a garbage collection is queued or in flight.
    pub(super) fn is_collecting(&self) -> bool {
        let in_flight = self.flights.iter().flat_map(|flight| &flight.waiters);
        let queued = self.queue.iter().map(|(_, waiter, _)| waiter);
        in_flight.chain(queued).any(|waiter| matches!(waiter, Waiter::Collector))
    }

    fn can_launch_slow(&self) -> bool {
        let has_room = self.has_leader && self.flights.len() < BATCHES_MAX;
        has_room && !self.slow.is_empty() && !self.flights.iter().any(|flight| flight.is_slow)
    }

    fn fail(&mut self, waiter: Waiter, error: Error) {
        self.replies.extend(waiter.reply(Err(error)));
    }

    /// Whether a new batch can be proposed. To keep batches large under load, this waits until as
    /// many commands are queued as are in flight.
    fn can_launch(&self) -> bool {
        let in_flight: usize = self.flights.iter().map(|flight| flight.waiters.len()).sum();
        let is_large = self.queue.len() >= in_flight.max(1) || self.queued_bytes >= BATCH_BYTES;
        self.has_leader && is_large && self.flights.len() < BATCHES_MAX
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        let oldest = self.queue.front().into_iter().chain(self.slow.front());
        let queued = oldest.map(|(_, _, expires)| *expires).min();
        let in_flight =
            self.flights.front().map(|flight| flight.expires.min(self.flights.timer.at));
        let can_launch = self.can_launch() || self.can_launch_slow();
        [can_launch.then_some(Time::ZERO), queued, in_flight].into_iter().flatten().min()
    }

    pub(super) fn wake(&mut self, now: Time) -> Vec<Proposal> {
        self.expire(now);
        if self.can_launch_slow()
            && let Some((item, waiter, _)) = self.slow.pop_front()
        {
            self.slow_bytes -= size(&item);
            self.add_flight(now, vec![item], vec![waiter], true);
        }
        while self.can_launch() {
            self.launch(now);
        }
        let due = self.flights.take_due(now);
        due.map(|(position, flight)| flight.propose(position == 0)).collect()
    }

    fn expire(&mut self, now: Time) {
        self.abandon(Error::Unknown, |flight| flight.expires <= now);
        while let Some((item, waiter, _)) = self.queue.pop_front_if(|queued| queued.2 <= now) {
            self.queued_bytes -= size(&item);
            self.fail(waiter, Error::NoLeader);
        }
        while let Some((item, waiter, _)) = self.slow.pop_front_if(|queued| queued.2 <= now) {
            self.slow_bytes -= size(&item);
            self.fail(waiter, if self.has_leader { Error::Busy } else { Error::NoLeader });
        }
    }

    fn launch(&mut self, now: Time) {
        let mut items = Vec::new();
        let mut waiters = Vec::new();
        let mut bytes = 0;
        let is_full = now < self.full_until;
        let may_join = |items: &[Item], next: &Item| {
            !is_full || items.first().is_none_or(|first| first.frees_space() == next.frees_space())
        };
        while let Some((item, waiter, _)) =
            self.queue.pop_front_if(|(next, ..)| bytes < BATCH_BYTES && may_join(&items, next))
        {
            bytes += size(&item);
            items.push(item);
            waiters.push(waiter);
        }
        self.queued_bytes -= bytes;
        assert!(
            self.queue.is_empty() == (self.queued_bytes == 0),
            "Counted queue: {} commands cannot have {} bytes",
            self.queue.len(),
            self.queued_bytes
        );
        self.add_flight(now, items, waiters, false);
    }

    fn add_flight(&mut self, now: Time, items: Vec<Item>, waiters: Vec<Waiter>, is_slow: bool) {
        let batch =
            Batch { proposer: self.proposer, number: self.next_number, oldest: false, items };
        self.next_number += 1;
        self.flights.push(InFlight {
            batch,
            waiters,
            expires: now + self.timeout,
            attempts: Cell::new(0),
            is_slow,
        });
    }

    /// Fails batches from the front of the queue for as long as `condition` holds.
    fn abandon(&mut self, error: Error, condition: impl Fn(&InFlight) -> bool) {
        while let Some(flight) = self.flights.abandon_if(&condition) {
            flight.waiters.into_iter().for_each(|waiter| self.fail(waiter, error));
        }
    }

    pub(super) fn applied(&mut self, now: Time, applied: Applied) {
        let Applied { proposer, number, outcomes } = applied;
        let is_it = |InFlight { batch, .. }: &InFlight| {
            (batch.proposer, batch.number) == (proposer, number)
        };
        if let Some(flight) = self.flights.complete(now, is_it) {
            assert!(
                flight.waiters.len() == outcomes.len(),
                "One outcome each: batch {number} must have one for each of its commands"
            );
            let errors = outcomes.iter().filter_map(|outcome| outcome.as_ref().err());
            self.refusals += errors.filter(|it| it.kind == ErrorKind::MemoryFull).count() as u64;
            let pairs = flight.waiters.into_iter().zip(outcomes);
            self.replies.extend(pairs.filter_map(|(waiter, outcome)| waiter.reply(Ok(outcome))));
        }
    }

    /// Fails the batches covered by a restored snapshot, because the snapshot does not record their
    /// outcomes.
    pub(super) fn restored(&mut self, state: &State) {
        let next = state.next_batch(self.proposer);
        self.abandon(Error::Unknown, |flight| flight.batch.number < next);
    }

    pub(super) fn refused(&mut self, now: Time, id: RequestId, reason: Refusal) {
        if reason == Refusal::NoRoom {
            self.full_until = now + self.timeout;
            if let Some(flight) = self.flights.iter().find(|flight| flight.id() == id) {
                flight.attempts.update(|attempts| attempts.saturating_sub(1));
            }
            self.abandon(Error::NoSpace, |flight| flight.id() == id && flight.attempts.get() == 0);
        }
        self.flights.timer.retry_by(now + self.retry_after / 10);
    }

    pub(super) fn leader_changed(&mut self, has_leader: bool) {
        self.has_leader = has_leader;
        self.flights.timer.at = Time::ZERO;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_log_fails_a_batch_that_has_waited_behind_an_uncertain_one() {
        let config = Config::default();
        let mut proposals = Proposals::new(Proposer { node: NodeId(1), boot: 0 }, &config);
        let item = || Item::Register { node: NodeId(1) };
        proposals.leader_changed(true);
        proposals.submit(Time::ZERO, item(), Waiter::Client(1));
        proposals.wake(Time::ZERO);
        proposals.submit(Time::ZERO, item(), Waiter::Client(2));
        for now in [config.timeout / 2, config.timeout].map(|after| Time::ZERO + after) {
            for proposal in proposals.wake(now) {
                proposals.refused(now, proposal.id(), Refusal::NoRoom);
            }
        }
        assert!(matches!(
            proposals.replies[..],
            [Reply::Failed(1, Error::Unknown), Reply::Failed(2, Error::NoSpace)]
        ));
    }

    #[test]
    fn slow_commands_go_one_at_a_time_and_others_pass_them() {
        let proposer = Proposer { node: NodeId(1), boot: 0 };
        let mut proposals = Proposals::new(proposer, &Config::default());
        let item = || Item::Register { node: NodeId(1) };
        proposals.leader_changed(true);
        (0..2).for_each(|_| proposals.submit_slow(Time::ZERO, item(), Waiter::Nobody));
        proposals.submit(Time::ZERO, item(), Waiter::Nobody);
        assert_eq!((proposals.wake(Time::ZERO).len(), proposals.slow.len()), (2, 1));
        let outcomes = vec![Ok(quorate_namespace::Done::Bool(true))];
        proposals.applied(Time::ZERO, Applied { proposer, number: 0, outcomes });
        proposals.wake(Time::ZERO);
        assert!(proposals.slow.is_empty());
    }
}
