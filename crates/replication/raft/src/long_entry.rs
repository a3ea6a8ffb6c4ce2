//! Entries that take several steps to apply, so that heartbeats and votes continue meanwhile.
//!
//! Invariant: neither the service, nor a snapshot, nor a digest sees a half-applied entry. The
//! service's inputs wait until the entry is complete, or until a snapshot has replaced the state.

use quorate_contracts::{Entry, NodeId, RaftService, Refusal, RequestId, ServiceInput, Time};

use crate::Replica;

/// An entry that is partly applied.
pub(crate) struct LongEntry<S: RaftService> {
    pub(crate) entry: Entry,
    /// When the next slice is due.
    pub(crate) resume_at: Time,
    deferred: Vec<Deferred<S>>,
}

/// The inputs of a service that can arrive in the middle of an entry.
enum Deferred<S: RaftService> {
    Requested(S::Request),
    Received(NodeId, S::Message),
    Refused(RequestId, Refusal),
    ReadRefused(RequestId, Refusal),
    WallClock(i64, Time),
}

impl<S: RaftService> LongEntry<S> {
    pub(crate) fn new(entry: Entry) -> Self {
        Self { entry, resume_at: Time::ZERO, deferred: Vec::new() }
    }

    /// Gives up the entry, and returns the requests that have waited for it.
    pub(crate) fn into_requests(self) -> impl Iterator<Item = S::Request> {
        self.deferred.into_iter().filter_map(|deferred| match deferred {
            Deferred::Requested(request) => Some(request),
            _ => None,
        })
    }

    pub(crate) fn defer(&mut self, now: Time, input: ServiceInput<'_, S>) {
        self.deferred.push(match input {
            ServiceInput::Requested(request) => Deferred::Requested(request),
            ServiceInput::Received { from, message } => Deferred::Received(from, message),
            ServiceInput::Refused { id, reason } => Deferred::Refused(id, reason),
            ServiceInput::ReadRefused { id, reason } => Deferred::ReadRefused(id, reason),
            ServiceInput::WallClock { unix_ms } => Deferred::WallClock(unix_ms, now),
            // A wake-up need not be queued, because the service's deadline remains due.
            ServiceInput::Wake => return,
            ServiceInput::Applied { .. }
            | ServiceInput::Restored
            | ServiceInput::ReadReady { .. }
            | ServiceInput::Leader { .. }
            | ServiceInput::Members { .. } => unreachable!("this is reported between entries"),
        });
    }
}

impl<S: RaftService> Replica<S> {
    /// Passes the inputs that have waited for an entry to the service. A new leader is reported
    /// first, so that the service repeats its old proposals before it makes new ones.
    pub(crate) fn serve_deferred(&mut self, now: Time, long_entry: LongEntry<S>) {
        self.announce_leader(now);
        for deferred in long_entry.deferred {
            let input = match deferred {
                Deferred::Requested(request) => ServiceInput::Requested(request),
                Deferred::Received(from, message) => ServiceInput::Received { from, message },
                Deferred::Refused(id, reason) => ServiceInput::Refused { id, reason },
                Deferred::ReadRefused(id, reason) => ServiceInput::ReadRefused { id, reason },
                Deferred::WallClock(unix_ms, at) => {
                    ServiceInput::WallClock { unix_ms: unix_ms + now.since(at).as_millis() as i64 }
                }
            };
            self.serve(now, input);
        }
    }
}
