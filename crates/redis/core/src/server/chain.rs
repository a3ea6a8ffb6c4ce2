//! The server's role in the chain. Each node maintains its own session, and the head also expires
//! keys and closes sessions.

use std::time::Duration;

use quorate_contracts::{NodeId, Time};
use quorate_keyspace::Dialect;

use super::{Outputs, Port, Server};
use crate::entry::{Entry, SessionId};
use crate::{Phase, Store};

/// How long to wait before resending a session or expiry proposal that has not been applied.
const REPEAT_AFTER: Duration = Duration::from_millis(200);
/// The minimum interval between expiry entries. They are rate-limited because every read must query
/// the tail while an expiry entry is in flight.
const EXPIRE_EVERY: Duration = Duration::from_millis(20);

#[derive(Default)]
pub(super) struct Chain {
    /// The value from which this node derives each entry's random seed while it is the head.
    pub(super) seed: u64,
    pub(super) head: Option<NodeId>,
    /// The head that was last announced to Sentinel subscribers.
    pub(super) announced_head: Option<NodeId>,
    /// The serving replicas, sorted by id.
    pub(super) serving: Vec<NodeId>,
    /// Whether the head has refused a write for lack of disk space, and has logged none since.
    pub(super) is_head_full: bool,
    /// The session that this node is trying to open, and when to propose it again.
    opening: Option<(SessionId, Time)>,
    /// The newest dialect that every member knows.
    pub(super) known_dialect: Dialect,
    /// When to propose that dialect, an operator's policy or the next phase, while the store lacks it.
    upgrade_at: Option<Time>,
    expire_at: Option<Time>,
    expire_not_before: Time,
}

impl Chain {
    pub(super) fn new(seed: u64) -> Self {
        Self { seed, known_dialect: Dialect::Redis74, ..Self::default() }
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.opening
            .map(|(_, at)| at)
            .into_iter()
            .chain(self.expire_at)
            .chain(self.upgrade_at)
            .min()
    }

    /// Allows another expiry entry, once the previous one has been applied.
    pub(super) fn allow_expiry(&mut self, now: Time) {
        self.expire_not_before = now + EXPIRE_EVERY;
    }
}

impl Server {
    fn is_serving(&self) -> bool {
        self.chain.head.is_some() && self.chain.serving.contains(&self.config.node)
    }

    pub(super) fn accepts_writes(&self) -> bool {
        let has_replicas = self.chain.serving.len() >= self.config.replicas_min;
        self.is_serving() && has_replicas && self.pipeline.has_room() && !self.is_upgrading()
    }

    /// Whether the dialect, the policy or the phase is about to change. Writes wait for that, so that the
    /// first clients of a new chain get the newest dialect and policy.
    fn is_upgrading(&self) -> bool {
        self.chain.upgrade_at.is_some()
    }

    fn lacks_dialect(&self, store: &Store) -> bool {
        store.keyspace().dialect() < self.chain.known_dialect
    }

    pub(super) fn schedule_upgrade(&mut self, store: &Store) {
        let is_behind = self.lacks_dialect(store)
            || self.missing_policy(store).is_some()
            || self.missing_transition(store).is_some();
        let is_due = is_behind && self.is_serving();
        self.chain.upgrade_at = is_due.then(|| self.chain.upgrade_at.unwrap_or(self.now));
    }

    /// Says why this node's clients cannot write, if they cannot.
    pub fn writes_refused(&self, store: &Store) -> Option<&'static str> {
        if !self.is_serving() {
            Some("this node is not in the chain")
        } else if self.chain.serving.len() < self.config.replicas_min {
            Some("fewer than `min_replicas` replicas are serving")
        } else if self.chain.is_head_full {
            Some("the disk of the chain's head is full")
        } else {
            store.keyspace().is_out_of_memory().then_some("the data has reached `maxmemory`")
        }
    }

    pub(super) fn change_head(&mut self, head: Option<NodeId>, store: &Store) {
        self.chain.head = head;
        self.pipeline.repeat_now();
        self.announce_head(store);
        self.schedule_expiry(store);
    }

    pub(super) fn change_members(
        &mut self,
        serving: Vec<NodeId>,
        store: &Store,
        out: &mut Outputs,
    ) {
        self.chain.serving = serving;
        if !self.is_serving() {
            self.drop_held_replies(out);
            self.abandon_reading();
        }
        if !self.is_serving() || self.pipeline.session().is_none() {
            self.end_session(out);
        }
        if self.chain.head != Some(self.config.node) {
            return;
        }
        for (node, session) in store.sessions() {
            if session.is_open && !self.chain.serving.contains(node) {
                self.pipeline
                    .propose_entry(&Entry::Close { node: *node, session: session.id }, out);
            }
        }
    }

    /// Ends this node's session. This is necessary when the node misses entries, because it no
    /// longer knows the state of its clients' writes, watches and subscriptions.
    pub(super) fn end_session(&mut self, out: &mut Outputs) {
        self.close_links(out);
        self.close_where(|it| it.peer.port != Port::Sentinel && it.depends_on_session());
        self.pipeline.restart(None);
        self.free_stage();
        let next = SessionId(self.random.next_u64() | 1);
        self.chain.opening = self.is_serving().then_some((next, self.now));
    }

    /// Checks whether this node's session has opened or ended.
    pub(super) fn check_session(&mut self, store: &Store, out: &mut Outputs) {
        let Some(newest) = store.sessions().get(&self.config.node) else { return };
        let has_opened = self.chain.opening.take_if(|(id, _)| *id == newest.id).is_some();
        if has_opened {
            self.pipeline.restart(Some(newest.id));
        }
        if self.pipeline.session().is_some_and(|id| id != newest.id || !newest.is_open) {
            self.end_session(out);
        }
    }

    pub(super) fn schedule_expiry(&mut self, store: &Store) {
        const HORIZON_MS: i64 = 3_600_000;
        let is_head = self.chain.head == Some(self.config.node);
        let next_ms = (is_head && store.phase() != Phase::Filling)
            .then(|| store.keyspace().next_expiry_ms())
            .flatten();
        self.chain.expire_at = next_ms.map(|at_ms| {
            let delay_ms = at_ms.saturating_sub(self.unix_ms(self.now)).clamp(0, HORIZON_MS) + 1;
            let at = self.now + Duration::from_millis(delay_ms.cast_unsigned());
            // If a key is already overdue, keep the earlier timer. Otherwise each applied entry
            // would postpone the expiry again.
            let at = match self.chain.expire_at {
                Some(old) if delay_ms == 1 => old.min(at),
                _ => at,
            };
            at.max(self.chain.expire_not_before)
        });
    }

    pub(super) fn run_chain_timers(&mut self, store: &Store, out: &mut Outputs) {
        let now = self.now;
        let node = self.config.node;
        if let Some((session, _)) = self.chain.opening.filter(|(_, at)| *at <= now) {
            self.chain.opening = Some((session, now + REPEAT_AFTER));
            let replaces = store.newest_session(node);
            let addresses = self.config.addresses.clone();
            self.pipeline.propose_entry(&Entry::Open { node, session, replaces, addresses }, out);
        }
        if self.chain.upgrade_at.is_some_and(|at| at <= now) {
            self.chain.upgrade_at = Some(now + REPEAT_AFTER);
            if self.lacks_dialect(store) {
                self.pipeline.propose_entry(&Entry::Upgrade(self.chain.known_dialect), out);
            }
            self.propose_policy(store, out);
            if let Some(transition) = self.missing_transition(store) {
                self.pipeline.propose_entry(&Entry::Transition(transition), out);
            }
        }
        if self.chain.expire_at.take_if(|at| *at <= now).is_some() {
            self.pipeline.propose_entry(&Entry::Expire, out);
            self.chain.expire_not_before = now + REPEAT_AFTER;
            self.schedule_expiry(store);
        }
    }
}
