//! Linearizable reads of the namespace. One read barrier covers all queries that arrived before it. On a page
//! cache miss, the query is suspended, and later runs again from the start on a newer state.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_contracts::{RequestId, Time};
use quorate_namespace::{Namespace, Query};
use quorate_storage::pages::Miss;

use super::io::{Reply, Ticket};
use crate::error::Error;

const WAITING_MAX: usize = 16_384;
/// The time budget for answering the queries of one barrier, in estimated microseconds.
const WORK_US_MAX: u64 = 40_000;
/// The estimated time to ask whether a page has been loaded.
const POLL_US: u64 = 10;
const POLL_EVERY: Duration = Duration::from_micros(250);
/// After this many cache misses or this much time, a query blocks on the disk instead of being suspended.
/// There are two reasons: each attempt repeats the work of the earlier ones, and only a blocking read can
/// report a disk error.
const MISSES_MAX: u32 = 128;
const PATIENCE: Duration = Duration::from_secs(1);

struct Waiting {
    ticket: Ticket,
    query: Query,
    /// The first barrier that was requested after the query arrived.
    barrier: u64,
    expires: Time,
}

/// A query that has passed its read barrier.
struct Running {
    ticket: Ticket,
    query: Query,
    since: Time,
    misses: u32,
}

pub(super) struct Queries {
    first: RequestId,
    next_barrier: u64,
    waiting: VecDeque<Waiting>,
    ask_at: Time,
    /// The queries that wait for a page.
    loading: VecDeque<(Miss, Running)>,
    poll_at: Time,
}

impl Queries {
    pub(super) fn new(first: RequestId) -> Self {
        let (waiting, loading) = Default::default();
        Self { first, next_barrier: 0, waiting, ask_at: Time::ZERO, loading, poll_at: Time::ZERO }
    }

    /// Queues a query. Returns a reply only if the query is refused.
    pub(super) fn submit(&mut self, ticket: Ticket, query: Query, expires: Time) -> Option<Reply> {
        if self.waiting.len() + self.loading.len() >= WAITING_MAX {
            return Some(Reply::Failed(ticket, Error::Busy));
        }
        self.waiting.push_back(Waiting { ticket, query, barrier: self.next_barrier, expires });
        self.ask_by(Time::ZERO);
        None
    }

    pub(super) fn ask_by(&mut self, time: Time) {
        self.ask_at = self.ask_at.min(time);
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        let barrier = self.waiting.front().map(|oldest| oldest.expires.min(self.ask_at));
        barrier.into_iter().chain(self.loading.front().map(|_| self.poll_at)).min()
    }

    pub(super) fn expire(&mut self, now: Time) -> impl Iterator<Item = Reply> {
        let count = self.waiting.partition_point(|waiting| waiting.expires <= now);
        self.waiting.drain(..count).map(|waiting| Reply::Failed(waiting.ticket, Error::NoLeader))
    }

    /// The barrier to request, if one is due.
    pub(super) fn barrier(&mut self, now: Time, retry_at: Time) -> Option<RequestId> {
        (now >= self.ask_at && !self.waiting.is_empty()).then(|| {
            let id = RequestId(self.first.0.wrapping_add(self.next_barrier));
            self.ask_at = retry_at;
            self.next_barrier += 2;
            id
        })
    }

    /// Answers the queries that a barrier covers. If they take too long, the rest wait for the next.
    pub(super) fn ready(&mut self, now: Time, id: RequestId, names: &Namespace) -> Vec<Reply> {
        let passed = id.0.wrapping_sub(self.first.0);
        let next = self.next_barrier;
        let is_covered = |waiting: &mut Waiting| (waiting.barrier..next).contains(&passed);
        let mut replies = Vec::new();
        let mut work_us = 0;
        while let Some(Waiting { ticket, query, .. }) = self.waiting.pop_front_if(is_covered) {
            let running = Running { ticket, query, since: now, misses: 0 };
            work_us += self.run(now, running, names, &mut replies);
            if work_us >= WORK_US_MAX {
                self.ask_by(Time::ZERO);
                break;
            }
        }
        replies
    }

    /// Resumes the queries that were waiting for pages.
    pub(super) fn resume(&mut self, now: Time, names: &Namespace) -> Vec<Reply> {
        let mut replies = Vec::new();
        if now < self.poll_at {
            return replies;
        }
        self.poll_at = now + POLL_EVERY;
        let mut work_us = 0;
        for _ in 0..self.loading.len() {
            let Some((miss, running)) = self.loading.pop_front_if(|_| work_us < WORK_US_MAX) else {
                break;
            };
            if running.may_wait(now) || names.pages().has_loaded(miss) {
                work_us += self.run(now, running, names, &mut replies);
            } else {
                work_us += POLL_US;
                self.loading.push_back((miss, running));
            }
        }
        replies
    }

    /// Answers a query, or suspends it on a cache miss. Returns the estimated time spent, in microseconds.
    fn run(&mut self, now: Time, running: Running, names: &Namespace, out: &mut Vec<Reply>) -> u64 {
        let read = || names.query(&running.query);
        let answer =
            if running.may_wait(now) { Ok(read()) } else { names.pages().without_waiting(read) };
        let work_us = running.query.work_us(answer.as_ref().ok().and_then(|it| it.as_ref().ok()));
        match answer {
            Ok(answer) => out.push(Reply::Answered(running.ticket, answer)),
            Err(miss) => {
                self.loading.push_back((miss, Running { misses: running.misses + 1, ..running }));
            }
        }
        work_us
    }
}

impl Running {
    fn may_wait(&self, now: Time) -> bool {
        self.misses >= MISSES_MAX || now >= self.since + PATIENCE
    }
}

#[cfg(test)]
mod tests {
    use quorate_namespace::{Caller, QueryKind};

    use super::*;

    /// GFS-2
    #[test]
    fn a_barrier_covers_only_the_queries_that_came_before_it() {
        let mut queries = Queries::new(RequestId(100));
        let names = Namespace::default();
        let query = Query { caller: Caller::default(), path: "/".into(), ask: QueryKind::Status };
        let [first, second] = [1, 2].map(|ticket| {
            queries.submit(ticket, query.clone(), Time::ZERO);
            queries.barrier(Time::ZERO, Time::ZERO).unwrap()
        });
        let answered =
            [RequestId(7), first, second].map(|id| queries.ready(Time::ZERO, id, &names).len());
        assert_eq!(answered, [0, 1, 1]);
    }

    #[test]
    fn scans_are_spread_over_barriers() {
        let mut queries = Queries::new(RequestId(100));
        let names = Namespace::default();
        let query = Query { caller: Caller::default(), path: "/".into(), ask: QueryKind::Trash };
        (0..5).for_each(|ticket| drop(queries.submit(ticket, query.clone(), Time::ZERO)));
        let answered = [(); 3].map(|()| {
            let id = queries.barrier(Time::ZERO, Time::from_millis(1_000)).unwrap();
            queries.ready(Time::ZERO, id, &names).len()
        });
        assert_eq!(answered, [2, 2, 1]);
    }
}
