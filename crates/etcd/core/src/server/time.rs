//! The leader's expiry timers for leases and clients (KV-1, KV-4).
//!
//! A leader starts the timers once its [`Body::TakeOverExpiry`] command has been applied. Every lease and
//! client starts with a full timeout. When a timer fires, the leader proposes an expiry command.
//! The store ignores that command if a newer leader has taken over.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_contracts::{ServiceOutput, Term, Time};

use super::callers::ANY_AUTH_REVISION;
use super::history::RevisionSamples;
use super::{Outputs, Server, Step};
use crate::command::{Body, Caller, Command, Event};
use crate::store::{ROOT, Store};
use crate::{ClientId, LeaseId};

/// The maximum amount by which the clock advances in one step. If the process was paused, this
/// limit gives the server time to handle queued keep-alives before leases expire.
const STEP_MAX: Duration = Duration::from_secs(1);
/// How long to wait before proposing an expiry again, in case the proposal was lost.
const REPROPOSE_AFTER: Duration = Duration::from_secs(1);
/// The extra time that a new leader adds to each lease, so that clients can reconnect before their
/// leases expire.
const GRACE: Duration = Duration::from_secs(2);

/// The maximum number of leases, and of clients, that expire in one tick. The rest expire in later ticks.
const EXPIRIES_MAX: usize = 10_000;

/// A set of deadlines. Extending a deadline updates only `at`. The entry in `due` is corrected
/// later, when the old deadline is reached.
#[derive(Debug)]
pub(super) struct Deadlines<K> {
    at: BTreeMap<K, Time>,
    due: BTreeSet<(Time, K)>,
}

impl<K> Default for Deadlines<K> {
    fn default() -> Self {
        Self { at: BTreeMap::new(), due: BTreeSet::new() }
    }
}

impl<K: Ord + Copy> Deadlines<K> {
    pub(super) fn set(&mut self, key: K, at: Time) {
        if self.at.insert(key, at).is_none() {
            self.due.insert((at, key));
        }
    }

    pub(super) fn get(&self, key: K) -> Option<Time> {
        self.at.get(&key).copied()
    }

    pub(super) fn remove(&mut self, key: K) {
        self.at.remove(&key);
        // Purge stale entries. Otherwise, leases with long TTLs would use memory long after they were
        // revoked.
        if self.due.len() > 2 * self.at.len() + 1024 {
            self.due = self.at.iter().map(|(key, at)| (*at, *key)).collect();
        }
    }

    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }

    /// Returns the keys that have expired. Each of them is returned again after a delay, unless it
    /// is removed first.
    fn expired(&mut self, now: Time) -> Vec<K> {
        let mut expired = Vec::new();
        while expired.len() < EXPIRIES_MAX
            && let Some((due, key)) = self.due.first().copied().filter(|(due, _)| *due <= now)
        {
            self.due.remove(&(due, key));
            match self.at.get(&key) {
                Some(at) if *at > now => drop(self.due.insert((*at, key))),
                Some(_) => {
                    self.due.insert((now + REPROPOSE_AFTER, key));
                    expired.push(key);
                }
                None => {}
            }
        }
        expired
    }
}

/// The leader's clock and expiry timers.
#[derive(Debug, Default)]
pub(super) struct Clock {
    /// The clock used for lease deadlines. Long process pauses are not counted.
    steady: Time,
    last: Time,
    /// The term in which this server is responsible for expiry, if any.
    expiry_term: Option<Term>,
    pub(super) leases: Deadlines<LeaseId>,
    clients: Deadlines<ClientId>,
    pub(super) past: RevisionSamples,
}

impl Clock {
    pub(super) fn advance(&mut self, now: Time) {
        self.steady += now.since(self.last).min(STEP_MAX);
        self.last = now;
    }

    /// Clears all timers after a leader change.
    pub(super) fn stop(&mut self) {
        self.expiry_term = None;
        self.leases.clear();
        self.clients.clear();
        self.past = RevisionSamples::default();
    }

    /// The current time on the expiry clock.
    pub(super) fn steady(&self) -> Time {
        self.steady
    }

    pub(super) fn owns_expiry(&self) -> bool {
        self.expiry_term.is_some()
    }

    /// A lease's remaining TTL in whole seconds, or `None` if this server does not track the lease.
    pub(super) fn remaining(&self, lease: LeaseId) -> Option<i64> {
        let left = self.leases.get(lease)?.since(self.steady);
        Some(i64::try_from(left.as_secs()).unwrap_or(i64::MAX))
    }

    /// Resets a lease to its full TTL, unless it has already expired.
    pub(super) fn renew(&mut self, lease: LeaseId, ttl: i64) -> bool {
        let alive = self.leases.get(lease).is_some_and(|at| at > self.steady);
        if alive {
            self.leases.set(lease, self.steady + seconds(ttl));
        }
        alive
    }
}

fn seconds(ttl: i64) -> Duration {
    Duration::from_secs(u64::try_from(ttl).unwrap_or(0))
}

impl Server {
    /// Updates the timers for an applied event.
    pub(super) fn update_timers(&mut self, event: &Event, store: &Store) {
        match event {
            Event::TakeOverExpiry(term) if self.leads() && *term == self.term => {
                self.take_over_expiry(*term, store)
            }
            Event::TakeOverExpiry(_) => self.clock.stop(),
            _ if !self.clock.owns_expiry() => {}
            Event::LeaseGranted(lease) => {
                if let Some(granted) = store.lease(*lease) {
                    self.clock.leases.set(*lease, self.clock.steady + seconds(granted.ttl));
                }
            }
            Event::LeaseEnded(lease) => self.clock.leases.remove(*lease),
            Event::ClientUsed(client) => {
                self.clock.clients.set(*client, self.clock.steady + self.client_idle());
            }
            Event::ClientEnded(client) => self.clock.clients.remove(*client),
            _ => {}
        }
    }

    fn take_over_expiry(&mut self, term: Term, store: &Store) {
        self.clock.stop();
        self.clock.expiry_term = Some(term);
        let steady = self.clock.steady;
        for (lease, ttl) in store.leases() {
            self.clock.leases.set(lease, steady + seconds(ttl) + GRACE);
        }
        let idle = steady + self.client_idle();
        store.clients().ids().for_each(|client| self.clock.clients.set(client, idle));
    }

    fn client_idle(&self) -> Duration {
        Duration::from_millis(self.config.client_idle_ms)
    }

    /// If this server is the leader, proposes an expiry command for each lease or client that has
    /// timed out. A new leader first proposes the command that makes it responsible for expiry.
    pub(super) fn propose_expiries(&mut self, step: &mut Step<'_>) {
        if !self.leads() {
            return;
        }
        let expiry_term = match self.clock.expiry_term {
            Some(term) if step.store.expiry_term() == self.term => term,
            _ => {
                self.propose_own(Body::TakeOverExpiry(self.term), step.out);
                return;
            }
        };
        let expired = self.clock.leases.expired(self.clock.steady).into_iter();
        for lease in expired.filter(|lease| !step.store.is_lease_fenced(*lease)) {
            self.propose_own(Body::ExpireLease { lease, expiry_term }, step.out);
        }
        for client in self.clock.clients.expired(self.clock.steady) {
            if let Some(last_used) = step.store.clients().last_used(client) {
                self.propose_own(Body::ExpireClient { client, last_used, expiry_term }, step.out);
            }
        }
        if step.store.mvcc().has_garbage() {
            self.propose_own(Body::CollectGarbage, step.out);
        }
        self.finish_compaction(step);
        self.forget_history(step);
        self.propose_prefixes(step);
    }

    pub(super) fn propose_own(&mut self, body: Body, out: &mut Outputs) {
        let (_, proposal) = self.proposal(None, &Command::of_server(body));
        out.push(ServiceOutput::Propose(proposal));
    }

    /// Proposes an internal command as the root user, so that it is permitted when authentication
    /// is enabled.
    pub(super) fn propose_as_root(&mut self, body: Body, step: &mut Step<'_>) {
        let root = Caller { user: ROOT.to_string(), auth_revision: ANY_AUTH_REVISION };
        let caller = step.store.auth().is_enabled().then_some(root);
        let (_, proposal) = self.proposal(None, &Command { caller, ..Command::of_server(body) });
        step.out.push(ServiceOutput::Propose(proposal));
    }
}
