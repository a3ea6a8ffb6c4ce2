//! The chunkserver state that a master learns from heartbeats. This state is not stored in the log
//! (GFS-2).

use std::collections::BTreeMap;

use quorate_contracts::{NodeId, Time};
use quorate_namespace::{Chunk, ChunkId};

use super::replica_table::ReplicaTable;
use crate::config::Config;
use crate::health::{DiskHealth, Liveness, ServerHealth};
use crate::heartbeat::{Fence, Heartbeat};
use crate::state::State;

pub(super) struct Server {
    pub(super) node: NodeId,
    /// The latest heartbeat, without its changes.
    pub(super) last: Heartbeat,
    /// The session id, or 0 until the first heartbeat arrives.
    pub(super) session: u64,
    /// When the session began, or when the master learnt of the server.
    pub(super) since: Time,
    heard: Time,
    pub(super) liveness: Liveness,
    /// Whether the first report of this session is complete.
    pub(super) loaded: bool,
    pub(super) registered: bool,
    pub(super) draining: bool,
    /// Whether the server is unresponsive and not a cluster member. Such a server is not expected
    /// to return.
    pub(super) has_left: bool,
    pub(super) replica_table: ReplicaTable,
    /// The deletions and copies that the server has been told to perform. Each is tracked until a
    /// heartbeat reflects it.
    pub(super) doomed: BTreeMap<ChunkId, Fence>,
    pub(super) expected: BTreeMap<ChunkId, Fence>,
}

impl Server {
    fn new(node: NodeId, now: Time) -> Self {
        Self {
            node,
            last: Heartbeat::default(),
            session: 0,
            since: now,
            heard: now,
            liveness: Liveness::Stale,
            loaded: false,
            registered: false,
            draining: false,
            has_left: false,
            replica_table: ReplicaTable::default(),
            doomed: BTreeMap::new(),
            expected: BTreeMap::new(),
        }
    }

    pub(super) fn is_heard(&self) -> bool {
        self.session != 0
    }

    pub(super) fn is_chunkserver(&self) -> bool {
        !self.has_left
            && if self.is_heard() { !self.last.disks.is_empty() } else { self.registered }
    }

    pub(super) fn is_live(&self) -> bool {
        self.liveness == Liveness::Live
    }

    /// Whether the server has a complete replica of the chunk that is not being deleted.
    pub(super) fn has_complete(&self, id: ChunkId, chunk: Chunk) -> bool {
        let holding = self.replica_table.get(id).filter(|_| !self.doomed.contains_key(&id));
        holding.is_some_and(|it| it.length >= chunk.length || (it.growing && !chunk.sealed))
    }

    fn working_disks(&self) -> impl Iterator<Item = &DiskHealth> {
        self.last.disks.iter().filter(|disk| !disk.failed)
    }

    /// Whether the server can accept a chunk, provided that it has free space.
    pub(super) fn is_working(&self) -> bool {
        self.is_live() && !self.draining && self.working_disks().next().is_some()
    }

    pub(super) fn takes_chunks(&self) -> bool {
        self.is_working() && self.working_disks().any(|disk| !disk.full)
    }

    /// The fraction of disk capacity that chunks would use after adding `extra` bytes.
    pub(super) fn usage(&self, extra: f64) -> f64 {
        let used: f64 = self.working_disks().map(|disk| disk.used as f64).sum();
        (used + extra) / self.working_disks().map(|disk| disk.capacity as f64).sum::<f64>().max(1.0)
    }

    pub(super) fn copies(&self) -> impl Iterator<Item = &ChunkId> {
        self.last.copying.iter().chain(self.expected.keys())
    }

    pub(super) fn health(&self) -> ServerHealth {
        ServerHealth {
            node: self.node,
            rack: self.last.rack.clone(),
            liveness: self.liveness,
            draining: self.draining,
            chunks: self.replica_table.count(),
            copying: if self.is_live() { self.last.copying.len() } else { 0 },
            disks: self.last.disks.clone(),
        }
    }

    fn liveness_at(&self, now: Time, config: &Config) -> Liveness {
        match now.since(self.heard) {
            silence if silence >= config.dead_after => Liveness::Dead,
            silence if silence >= config.stale_after || !self.is_heard() => Liveness::Stale,
            _ => Liveness::Live,
        }
    }

    fn needs_new_session(&self, heartbeat: &Heartbeat) -> bool {
        let starts_over = heartbeat.session == 0 && self.last.session != 0;
        !self.is_heard() || heartbeat.boot != self.last.boot || starts_over
    }

    fn absorb(&mut self, mut heartbeat: Heartbeat) {
        let changes = std::mem::take(&mut heartbeat.changes);
        if heartbeat.session == self.session {
            changes.into_iter().for_each(|(chunk, holding)| self.replica_table.set(chunk, holding));
        } else {
            heartbeat.complete = false;
        }
        if heartbeat.complete {
            self.loaded = true;
            self.doomed.retain(|_, fence| *fence > heartbeat.obeyed);
            self.expected.retain(|_, fence| *fence > heartbeat.obeyed);
        }
        self.last = heartbeat;
    }
}

/// The masters, the registered chunkservers, and every other node that has sent a heartbeat.
pub(super) struct Servers {
    pub(super) by_id: BTreeMap<NodeId, Server>,
    pub(super) masters: Vec<NodeId>,
    /// Whether anything has changed that could require a repair.
    pub(super) changed: bool,
    last_session: u64,
}

impl Servers {
    pub(super) fn new(boot: u64) -> Self {
        Self { by_id: BTreeMap::new(), masters: Vec::new(), changed: true, last_session: boot >> 1 }
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Server> {
        self.by_id.values()
    }

    /// Updates each server's status based on the current time and the replicated server list.
    pub(super) fn refresh(&mut self, now: Time, state: &State, config: &Config) {
        for node in state.servers().iter().map(|(node, _)| node).chain(&self.masters) {
            self.by_id.entry(*node).or_insert_with(|| Server::new(*node, now));
        }
        self.by_id.retain(|node, server| {
            let row = state.servers().iter().find(|(known, _)| known == node);
            (server.registered, server.draining) = (row.is_some(), row.is_some_and(|row| row.1));
            let liveness = server.liveness_at(now, config);
            self.changed |= std::mem::replace(&mut server.liveness, liveness) != liveness;
            let is_member = self.masters.is_empty() || self.masters.contains(node);
            server.has_left = !is_member && !server.is_live();
            server.registered || !server.has_left
        });
    }

    /// Records a heartbeat. Returns false if a newer one has already arrived.
    pub(super) fn receive(&mut self, now: Time, from: NodeId, heartbeat: Heartbeat) -> bool {
        let server = self.by_id.entry(from).or_insert_with(|| Server::new(from, now));
        if heartbeat.boot == server.last.boot && heartbeat.sequence <= server.last.sequence {
            return false;
        }
        if server.needs_new_session(&heartbeat) {
            self.last_session += 1;
            (server.session, server.since, server.loaded) = (self.last_session, now, false);
            server.replica_table = ReplicaTable::default();
        }
        let took_chunks = server.takes_chunks();
        self.changed |= !heartbeat.changes.is_empty() || !server.loaded || !server.is_live();
        self.changed |= !server.doomed.is_empty();
        (server.heard, server.liveness) = (now, Liveness::Live);
        server.absorb(heartbeat);
        self.changed |= took_chunks != server.takes_chunks();
        true
    }

    /// Whether the master is still waiting for a chunk report from a server that may be restarting.
    pub(super) fn are_loading(&self, now: Time, config: &Config) -> bool {
        let is_recent = |server: &Server| now.since(server.since) < config.dead_after;
        self.all().any(|server| server.is_chunkserver() && !server.loaded && is_recent(server))
    }
}
