//! Read barriers for linearizable reads (KV-2, KV-5).
//!
//! A read waits until the local state includes every write acknowledged before the read arrived
//! ([`ServiceOutput::ReadBarrier`](quorate_contracts::ServiceOutput)). Reads that arrive while a
//! barrier is in flight share the next barrier.

use std::collections::BTreeMap;

use quorate_contracts::{NodeId, RequestId, Time};

use super::call::{CallId, Context, Request};
use crate::LeaseId;
use crate::command::Caller;

/// The maximum number of in-flight barriers.
const IN_FLIGHT_MAX: usize = 2;

/// Work that waits for a barrier.
#[derive(Debug)]
pub(super) enum Work {
    /// A client's read.
    Read { call: CallId, caller: Option<Caller>, request: Box<Request> },
    /// A call whose permission depends on the store.
    Call { call: CallId, context: Box<Context>, request: Box<Request> },
    /// A lease query from a server. Only the leader handles such queries.
    Lease { from: NodeId, ticket: u64, lease: LeaseId, renew: bool },
}

/// Pending work and its deadline.
#[derive(Debug)]
pub(super) struct Waiting {
    pub(super) until: Time,
    pub(super) work: Work,
}

/// Pending work, grouped by barrier.
#[derive(Debug, Default)]
pub(super) struct Barriers {
    next: Vec<Waiting>,
    in_flight: BTreeMap<RequestId, Vec<Waiting>>,
    /// Work that will be retried after a short delay because its barrier was refused.
    refused: Vec<Waiting>,
}

impl Barriers {
    pub(super) fn wait(&mut self, waiting: Waiting) {
        self.next.push(waiting);
    }

    /// Whether to request a new barrier.
    pub(super) fn wants_one(&self) -> bool {
        !self.next.is_empty() && self.in_flight.len() < IN_FLIGHT_MAX
    }

    /// Assigns the queued work to a newly requested barrier.
    pub(super) fn sent(&mut self, id: RequestId) {
        self.in_flight.insert(id, std::mem::take(&mut self.next));
    }

    /// Marks a barrier as completed and returns the work that was waiting for it.
    pub(super) fn passed(&mut self, id: RequestId) -> Vec<Waiting> {
        self.in_flight.remove(&id).unwrap_or_default()
    }

    /// Handles a barrier that no leader confirmed. The work that was waiting for it is saved for a
    /// retry.
    pub(super) fn refused(&mut self, id: RequestId) {
        let waiting = self.passed(id);
        self.refused.extend(waiting);
    }

    /// Moves the work of refused barriers to the next barrier. This is called after a delay or an
    /// election.
    pub(super) fn try_again(&mut self) {
        self.next.append(&mut self.refused);
    }

    /// Removes and returns the work that has timed out.
    pub(super) fn overdue(&mut self, now: Time) -> Vec<Waiting> {
        let all = self.in_flight.values_mut().chain([&mut self.next, &mut self.refused]);
        all.flat_map(|waiting| waiting.extract_if(.., |waiting| waiting.until <= now)).collect()
    }
}
