//! Linearizable reads of the namespace. One read barrier covers all queries that arrived before it.

use std::collections::VecDeque;

use quorate_contracts::{RequestId, Time};
use quorate_namespace::{Namespace, Query};

use super::io::{Reply, Ticket};
use crate::error::Error;

const WAITING_MAX: usize = 16_384;
/// The estimated time that the answers at one barrier may take.
const WORK_US_MAX: u64 = 40_000;

struct Waiting {
    ticket: Ticket,
    query: Query,
    /// The first barrier that was requested after the query arrived.
    barrier: u64,
    expires: Time,
}

pub(super) struct Queries {
    first: RequestId,
    next_barrier: u64,
    waiting: VecDeque<Waiting>,
    ask_at: Time,
}

impl Queries {
    pub(super) fn new(first: RequestId) -> Self {
        Self { first, next_barrier: 0, waiting: VecDeque::new(), ask_at: Time::ZERO }
    }

    /// Queues a query. Returns a reply only if the query is refused.
    pub(super) fn submit(&mut self, ticket: Ticket, query: Query, expires: Time) -> Option<Reply> {
        if self.waiting.len() >= WAITING_MAX {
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
        self.waiting.front().map(|oldest| oldest.expires.min(self.ask_at))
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
    pub(super) fn ready(&mut self, id: RequestId, names: &Namespace) -> Vec<Reply> {
        let passed = id.0.wrapping_sub(self.first.0);
        let next = self.next_barrier;
        let is_covered = |waiting: &mut Waiting| (waiting.barrier..next).contains(&passed);
        let mut replies = Vec::new();
        let mut work_us = 0;
        while let Some(Waiting { ticket, query, .. }) = self.waiting.pop_front_if(is_covered) {
            let answer = names.query(&query);
            work_us += query.work_us(answer.as_ref().ok());
            replies.push(Reply::Answered(ticket, answer));
            if work_us >= WORK_US_MAX {
                self.ask_by(Time::ZERO);
                break;
            }
        }
        replies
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
        let answered = [RequestId(7), first, second].map(|id| queries.ready(id, &names).len());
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
            queries.ready(id, &names).len()
        });
        assert_eq!(answered, [2, 2, 1]);
    }
}
