//! The chunkserver state that a master learns from heartbeats. This state is not stored in the log
//! (GFS-2).
//!
//! The work for one heartbeat, allocation or chunk does not grow with the number of servers. Facts
//! about all servers are in a [`Summary`], which is computed a limited number of times per second.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use quorate_contracts::{NodeId, Time};
use quorate_namespace::ChunkId;
use rustc_hash::FxHashMap;

use super::conversion::Conversion;
use super::locations::{Locations, Slot};
use super::server::Server;
use super::summary::Summary;
use crate::config::Config;
use crate::health::Liveness;
use crate::heartbeat::{Heartbeat, Holding};
use crate::state::State;
use crate::topology::{Role, Topology};

/// After a change, the summary may stay out of date for this long per server.
const REFRESH_PAUSE: Duration = Duration::from_micros(20);

/// The nodes of the cluster, the registered chunkservers, and every other node that has sent a
/// heartbeat.
pub(super) struct Servers {
    pub(super) by_id: BTreeMap<NodeId, Server>,
    /// The voters and learners of the masters' group.
    members: Vec<NodeId>,
    topology: Arc<Topology>,
    locations: Locations,
    slots: FxHashMap<Slot, NodeId>,
    last_slot: Slot,
    pub(super) summary: Summary,
    pub(super) conversion: Conversion,
    /// When the summary was computed, and whether a server's status has changed since.
    refreshed: Option<Time>,
    is_outdated: bool,
    /// Whether anything has changed that could require the repair of any chunk.
    pub(super) changed: bool,
    last_session: u64,
}

impl Servers {
    pub(super) fn new(boot: u64) -> Self {
        Self {
            by_id: BTreeMap::new(),
            members: Vec::new(),
            topology: Arc::default(),
            locations: Locations::default(),
            slots: FxHashMap::default(),
            last_slot: Slot::default(),
            summary: Summary::default(),
            conversion: Conversion::default(),
            refreshed: None,
            is_outdated: false,
            changed: true,
            last_session: boot >> 1,
        }
    }

    /// Forgets all that the servers have reported.
    pub(super) fn clear(&mut self) {
        let members = std::mem::take(&mut self.members);
        let topology = self.topology.clone();
        *self = Self { members, topology, last_session: self.last_session, ..Self::new(0) };
    }

    pub(super) fn knows_members(&self) -> bool {
        !self.members.is_empty()
    }

    pub(super) fn is_in_cluster(&self, node: NodeId) -> bool {
        self.members.contains(&node) || self.topology.role(node) == Some(Role::Worker)
    }

    pub(super) fn set_members(&mut self, members: Vec<NodeId>) {
        self.members = members;
        self.refreshed = None;
        self.changed = true;
    }

    pub(super) fn set_topology(&mut self, topology: Arc<Topology>) {
        self.topology = topology;
        self.is_outdated = true;
        self.changed = true;
    }

    pub(super) fn topology(&self) -> &Topology {
        &self.topology
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Server> {
        self.by_id.values()
    }

    /// The servers of a list that can still accept a chunk.
    pub(super) fn able<'a>(&'a self, nodes: &'a [NodeId]) -> impl Iterator<Item = &'a Server> {
        nodes.iter().filter_map(|node| self.by_id.get(node)).filter(|server| server.takes_chunks())
    }

    /// Makes servers that have just been given a file less likely to get the next one.
    pub(super) fn count_placement(&mut self, nodes: &[NodeId]) {
        for node in nodes {
            self.by_id.entry(*node).and_modify(|server| server.placed += 1);
        }
    }

    /// The servers that have reported a replica of a chunk.
    pub(super) fn holders(&self, chunk: ChunkId) -> impl Iterator<Item = (&Server, Holding)> {
        let server = |slot| self.by_id.get(self.slots.get(&slot)?);
        self.locations.of(chunk).filter_map(move |(slot, holding)| Some((server(slot)?, holding)))
    }

    pub(super) fn locations(&self) -> &Locations {
        &self.locations
    }

    /// Frees the location entries of ended sessions in a range of chunks.
    pub(super) fn purge(&mut self, chunks: Range<ChunkId>) {
        self.locations.purge(chunks, |slot| self.slots.contains_key(&slot));
    }

    /// Updates each server's status from the time, the topology and the replicated server list,
    /// unless that was done a moment ago.
    pub(super) fn refresh(&mut self, now: Time, state: &State, config: &Config) {
        let pause = match self.is_outdated {
            true => REFRESH_PAUSE * self.by_id.len().saturating_sub(16) as u32,
            false => config.heartbeat / 10,
        };
        if self.refreshed.is_some_and(|at| now < at + pause) {
            return;
        }
        self.refreshed = Some(now);
        self.is_outdated = false;
        let rows: BTreeMap<NodeId, bool> = state.servers().iter().copied().collect();
        let workers = self.topology.nodes.iter().filter(|(_, info)| info.role == Role::Worker);
        let cluster: BTreeSet<NodeId> =
            workers.map(|(node, _)| node).chain(&self.members).copied().collect();
        let knows_cluster = self.knows_members() && self.topology.knows_workers;
        for node in rows.keys().chain(&cluster) {
            self.by_id.entry(*node).or_insert_with(|| Server::new(*node, now));
        }
        self.by_id.retain(|node, server| {
            let row = rows.get(node);
            let info = self.topology.nodes.get(node);
            let draining = row == Some(&true) || info.is_some_and(|info| info.is_draining);
            let status = (server.liveness_at(now, config), draining);
            if status != (server.liveness, server.draining) {
                (server.liveness, server.draining) = status;
                server.changed = now;
                self.changed = true;
            }
            let role = info.map(|info| info.role);
            server.is_voter = role == Some(Role::Voter);
            server.is_worker = role == Some(Role::Worker);
            if let Some(info) = info
                && !server.is_heard()
            {
                server.last.rack.clone_from(&info.rack);
            }
            server.growing.retain(|_, grew| now.since(*grew) < config.heartbeat * 2);
            server.registered = row.is_some();
            server.has_left = knows_cluster && !cluster.contains(node) && !server.is_live();
            let stays = server.registered || !server.has_left;
            if !stays {
                self.slots.remove(&server.slot);
                self.changed = true;
            }
            stays
        });
        let staying = self.summary.staying;
        self.summary.update(now, &self.by_id, config);
        self.changed |= self.summary.staying != staying;
        self.changed |= self.conversion.refresh(now, state.namespace(), &self.summary, config);
    }

    /// Records a heartbeat. Returns false if a newer one has already arrived.
    pub(super) fn receive(&mut self, now: Time, from: NodeId, heartbeat: Heartbeat) -> bool {
        let server = self.by_id.entry(from).or_insert_with(|| Server::new(from, now));
        if heartbeat.boot == server.last.boot && heartbeat.sequence <= server.last.sequence {
            return false;
        }
        let status = |server: &Server| {
            [server.is_live(), server.takes_chunks(), server.is_stalled(), server.loaded]
        };
        let before = status(server);
        if server.needs_new_session(&heartbeat) {
            self.last_session += 1;
            server.session = self.last_session;
            server.since = now;
            server.loaded = false;
            self.slots.remove(&server.slot);
            self.last_slot = self.last_slot.next();
            server.slot = self.last_slot;
            server.chunks = 0;
            server.primaries_sent = 0;
            self.slots.insert(server.slot, from);
        }
        server.heard = now;
        server.liveness = Liveness::Live;
        let copies: Vec<ChunkId> = server.copies().copied().collect();
        server.absorb(now, heartbeat, &mut self.locations);
        self.summary.copies.update(from, &copies, server.copies());
        let is_new = before != status(server);
        self.changed |= is_new;
        self.is_outdated |= is_new;
        true
    }

    /// Whether the master is still waiting for a chunk report from a server that may be restarting.
    pub(super) fn are_loading(&self, now: Time) -> bool {
        now < self.summary.loading_until
    }
}
