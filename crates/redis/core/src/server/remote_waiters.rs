//! The blocked clients of other nodes, as the log shows them.
//!
//! Only a client's own node retries its command. After a connection has added an element, its next
//! command on that key therefore waits until those retries are applied, or the key is gone.
//!
//! This table is not replicated, and only ever delays commands. An entry can be stale, and a node
//! can stall, so the delay has a timeout.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_contracts::{NodeId, Time};
use quorate_keyspace::{Args, Block, ClientId, Command};

use super::blocking::{self, Group, Key, WAITED_KEY_BYTES};
use super::connection::Wait;
use super::executor::{Stop, Turn};
use super::{ConnectionId, Server};
use crate::Store;
use crate::entry::SessionId;
use crate::store::{Ending, Results};

/// How long a command waits for another node's retries.
const DELAY_MAX: Duration = Duration::from_millis(500);

/// The number of batches that this node has applied.
pub(super) type BatchCount = u64;

#[derive(Default)]
pub(super) struct RemoteWaiters {
    pub(super) batches: BatchCount,
    all: BTreeMap<ClientId, RemoteWaiter>,
    by_key: BTreeMap<Key, BTreeMap<Group, Queue>>,
    deadlines: BTreeSet<(Time, ClientId)>,
    bytes: usize,
    /// The connections that wait for a retry.
    delayed: BTreeSet<ConnectionId>,
    /// When the first of them gives up.
    resume_at: Option<Time>,
}

struct RemoteWaiter {
    keys: Vec<Key>,
    group: Group,
    session: SessionId,
    /// The batch with its last attempt.
    tried_in: BatchCount,
    deadline: Option<Time>,
}

#[derive(Default)]
struct Queue {
    /// The clients, in the order of their last attempts.
    clients: BTreeSet<(BatchCount, ClientId)>,
    /// The last batch that added elements to the key. It is reset to 0 once a consumer group has taken all of
    /// them, because the group's other consumers then do not retry.
    fed_in: BatchCount,
}

impl RemoteWaiter {
    fn bytes(&self) -> usize {
        let group = self.group.as_ref().map_or(0, Vec::len);
        self.keys.iter().map(|(_, name)| 2 * (name.len() + group) + WAITED_KEY_BYTES).sum()
    }
}

impl RemoteWaiters {
    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(super) fn awaits(&self, key: &Key) -> bool {
        self.by_key.contains_key(key)
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.deadlines.first().map(|(at, _)| *at).into_iter().chain(self.resume_at).min()
    }

    pub(super) fn note_element(&mut self, db: usize, key: &[u8]) {
        if !self.is_empty()
            && let Some(groups) = self.by_key.get_mut(&(db, key.to_vec()))
        {
            groups.values_mut().for_each(|queue| queue.fed_in = self.batches);
        }
    }

    /// Notes that a consumer of any node has found no entry for its group.
    fn note_drained(&mut self, db: usize, block: &Block) {
        if block.group.is_none() {
            return;
        }
        for key in &block.keys {
            let groups = self.by_key.get_mut(&(db, key.clone()));
            if let Some(queue) = groups.and_then(|groups| groups.get_mut(&block.group)) {
                queue.fed_in = 0;
            }
        }
    }

    fn insert(&mut self, id: ClientId, waiter: RemoteWaiter) {
        for key in &waiter.keys {
            let groups = self.by_key.entry(key.clone()).or_default();
            groups.entry(waiter.group.clone()).or_default().clients.insert((waiter.tried_in, id));
        }
        self.deadlines.extend(waiter.deadline.map(|at| (at, id)));
        self.bytes += waiter.bytes();
        self.all.insert(id, waiter);
    }

    fn remove(&mut self, id: ClientId) {
        let Some(waiter) = self.all.remove(&id) else { return };
        self.bytes -= waiter.bytes();
        if let Some(at) = waiter.deadline {
            self.deadlines.remove(&(at, id));
        }
        for key in &waiter.keys {
            let Some(groups) = self.by_key.get_mut(key) else { continue };
            if let Some(queue) = groups.get_mut(&waiter.group)
                && queue.clients.remove(&(waiter.tried_in, id))
                && queue.clients.is_empty()
            {
                groups.remove(&waiter.group);
            }
            if groups.is_empty() {
                self.by_key.remove(key);
            }
        }
    }

    /// The clients of a key that have not yet retried for the elements that were added up to the batch
    /// `until`.
    fn due(&self, key: &Key, until: BatchCount) -> impl Iterator<Item = ClientId> {
        self.by_key.get(key).into_iter().flat_map(BTreeMap::values).flat_map(move |queue| {
            let fed_in = queue.fed_in.min(until);
            queue.clients.iter().take_while(move |(tried_in, _)| *tried_in < fed_in).map(|it| it.1)
        })
    }
}

impl Server {
    pub(super) fn note_attempts(&mut self, results: &Results, store: &Store) {
        let waiters = &mut self.remote_waiters;
        waiters.batches += 1;
        for attempt in &results.attempts {
            waiters.remove(attempt.client);
            let Some((_, Ending::Blocked(block))) = results.endings.get(attempt.result) else {
                continue;
            };
            waiters.note_drained(attempt.db, block);
            if attempt.client.node == self.config.node.0 {
                continue;
            }
            let waiter = RemoteWaiter {
                keys: block.keys.iter().map(|key| (attempt.db, key.clone())).collect(),
                group: block.group.clone(),
                session: store.newest_session(NodeId(attempt.client.node)),
                tried_in: waiters.batches,
                deadline: blocking::deadline_of(block, self.now),
            };
            if waiters.bytes + waiter.bytes() <= self.config.limits.buffer_bytes / 2 {
                waiters.insert(attempt.client, waiter);
            }
        }
        self.resume_delayed();
    }

    /// Forgets the clients of the sessions that have ended.
    pub(super) fn prune_remote_waiters(&mut self, store: &Store) {
        let has_ended = |(id, waiter): &(&ClientId, &RemoteWaiter)| {
            let session = store.sessions().get(&NodeId(id.node));
            session.is_none_or(|it| it.id != waiter.session || !it.is_open)
        };
        let ended =
            Vec::from_iter(self.remote_waiters.all.iter().filter(has_ended).map(|it| *it.0));
        ended.into_iter().for_each(|id| self.remote_waiters.remove(id));
        self.resume_delayed();
    }

    pub(super) fn time_out_remote_waiters(&mut self) {
        while let Some(&(_, id)) =
            self.remote_waiters.deadlines.first().filter(|it| it.0 <= self.now)
        {
            self.remote_waiters.remove(id);
            self.resume_delayed();
        }
        if self.remote_waiters.resume_at.is_some_and(|at| at <= self.now) {
            self.resume_delayed();
        }
    }

    fn resume_delayed(&mut self) {
        self.remote_waiters.resume_at = None;
        while let Some(id) = self.remote_waiters.delayed.pop_first() {
            self.update(id, |connection| connection.resume(Wait::RemoteWaiters));
        }
    }
}

impl Turn<'_> {
    /// Succeeds unless the command could take or see an element that the connection's answered
    /// commands may have added, and that a client of another node has yet to get.
    pub(super) fn require_remote_retries(
        &mut self,
        command: &Command,
        args: Args<'_>,
    ) -> Result<(), Stop> {
        if self.server.remote_waiters.is_empty()
            || blocking::spared_elements(command, args) > 0
            || self.follows_script(command)
        {
            return Ok(());
        }
        let waiters = &mut self.server.remote_waiters;
        let mut keys = Vec::new();
        match blocking::empties_database(command) {
            true => keys.extend(waiters.by_key.keys().cloned()),
            false => {
                command.for_each_key(args, |key| keys.push((self.connection.db, key.to_vec())))
            }
        }
        let (answered_in, answered_at) = self.connection.last_result;
        keys.retain(|key| {
            waiters.due(key, answered_in).next().is_some() && blocking::exists(self.store, key)
        });
        let give_up_at = answered_at + DELAY_MAX;
        let has_waited = std::mem::take(&mut self.connection.is_delayed);
        if keys.is_empty() || give_up_at <= self.server.now {
            if has_waited {
                let silent =
                    Vec::from_iter(keys.iter().flat_map(|key| waiters.due(key, answered_in)));
                silent.into_iter().for_each(|id| waiters.remove(id));
            }
            return Ok(());
        }
        self.connection.is_delayed = true;
        waiters.delayed.insert(self.connection.id);
        waiters.resume_at = Some(waiters.resume_at.map_or(give_up_at, |at| at.min(give_up_at)));
        Err(Stop::Wait(Wait::RemoteWaiters))
    }
}
