//! Evaluates the replicas of one chunk: whether the chunk needs another copy, where to place it,
//! and which replica is surplus (GFS-7).

use quorate_contracts::NodeId;
use quorate_namespace::{Chunk, ChunkId};

use super::servers::{Server, Servers};
use crate::health::{Liveness, Replicas};

/// A chunk is rebalanced only if the source's disk usage exceeds the destination's by this factor.
const IMBALANCE: f64 = 1.1;

/// The reasons to copy a chunk, from most to least urgent.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Need {
    LastReplica,
    UnderAThird,
    TooFew,
    OneRack,
    /// All replicas are damaged. Together, their intact blocks may still cover the whole chunk.
    Salvage,
    Balance,
}

/// The replicas of a chunk, excluding any that are on dead servers or are being deleted.
pub(super) struct ChunkHealth<'a> {
    id: ChunkId,
    pub(super) chunk: Chunk,
    servers: &'a Servers,
    pub(super) wanted: usize,
    /// Complete replicas on servers that are not draining.
    pub(super) good: Vec<&'a Server>,
    /// Complete replicas on draining servers.
    pub(super) leaving: Vec<&'a Server>,
    /// Stale or damaged replicas (GFS-6).
    pub(super) short: Vec<&'a Server>,
}

fn spans_racks<'a>(mut servers: impl Iterator<Item = &'a Server>) -> bool {
    servers.next().is_some_and(|first| servers.any(|other| other.last.rack != first.last.rack))
}

fn includes(servers: &[&Server], node: NodeId) -> bool {
    servers.iter().any(|server| server.node == node)
}

/// Chooses the replica to delete. Prefers the fullest server that is not needed for rack diversity.
fn victim<'a>(holders: &[&'a Server]) -> Option<&'a Server> {
    let others = |node| holders.iter().copied().filter(move |other| other.node != node);
    let rank = |server: &&Server| (spans_racks(others(server.node)), server.usage(0.0).to_bits());
    holders.iter().copied().max_by_key(rank)
}

impl<'a> ChunkHealth<'a> {
    pub(super) fn of(id: ChunkId, chunk: Chunk, servers: &'a Servers) -> Self {
        let staying = servers.all().filter(|server| server.is_chunkserver() && !server.draining);
        let wanted = staying.count().min(chunk.replication.into()).max(1);
        let (mut good, mut leaving, mut short) = (Vec::new(), Vec::new(), Vec::new());
        for server in servers.all().filter(|server| server.liveness != Liveness::Dead) {
            match (server.has_complete(id, chunk), server.draining) {
                (true, false) => good.push(server),
                (true, true) => leaving.push(server),
                _ if server.replica_table.get(id).is_none() || server.doomed.contains_key(&id) => {}
                (false, _) => short.push(server),
            }
        }
        Self { id, chunk, servers, wanted, good, leaving, short }
    }

    pub(super) fn holders(&self) -> impl Iterator<Item = &'a Server> {
        self.good.iter().chain(&self.leaving).chain(&self.short).copied()
    }

    /// The complete replicas that can be read.
    pub(super) fn intact(&self) -> impl Iterator<Item = &'a Server> {
        self.good.iter().chain(&self.leaving).copied().filter(|server| server.is_live())
    }

    pub(super) fn is_misplaced(&self) -> bool {
        let able = self.servers.all().filter(|server| server.takes_chunks());
        let good = || self.good.iter().copied();
        self.wanted.min(self.good.len()) > 1
            && !spans_racks(good())
            && spans_racks(good().chain(able))
    }

    pub(super) fn need(&self) -> Need {
        match self.intact().count() {
            _ if self.good.len() >= self.wanted && self.is_misplaced() => Need::OneRack,
            _ if self.good.len() >= self.wanted => Need::Balance,
            0 => Need::Salvage,
            1 => Need::LastReplica,
            count if count * 3 < self.wanted => Need::UnderAThird,
            _ => Need::TooFew,
        }
    }

    /// Whether the chunk would benefit from a new replica on this server.
    pub(super) fn benefits_from(&self, server: &Server, chunk_bytes: u32) -> bool {
        let is_free = !includes(&self.good, server.node) && !server.doomed.contains_key(&self.id);
        if !is_free || !server.takes_chunks() || !self.holders().any(Server::is_live) {
            return false;
        }
        match self.need() {
            Need::Balance => self.chunk.sealed && self.balances_usage(server, chunk_bytes.into()),
            _ => !self.is_misplaced() || spans_racks(self.good.iter().copied().chain([server])),
        }
    }

    /// Whether moving the chunk to `receiver` would even out disk usage. The margin keeps chunks
    /// from moving back and forth.
    fn balances_usage(&self, receiver: &Server, margin: f64) -> bool {
        let is_fuller = |giver: &Server| giver.usage(-margin) > receiver.usage(margin) * IMBALANCE;
        self.good.len() == self.wanted
            && self.good.iter().all(|server| server.is_live())
            && victim(&[&self.good[..], &[receiver]].concat()).is_some_and(is_fuller)
    }

    /// Whether a server's replica can be deleted. Only replicas on `trusted` servers count towards
    /// the replication target.
    pub(super) fn can_spare(&self, node: NodeId, trusted: impl Fn(&Server) -> bool) -> bool {
        let sure: Vec<&Server> =
            self.good.iter().copied().filter(|server| trusted(server)).collect();
        if !includes(&self.good, node) {
            return self.chunk.sealed && sure.len() >= self.wanted;
        }
        let has_surplus = self.chunk.sealed && sure.len() > self.chunk.replication.max(1).into();
        has_surplus && victim(&sure).is_some_and(|victim| victim.node == node)
    }

    pub(super) fn replicas(&self) -> Replicas {
        let silent = self.servers.all().filter(|server| !server.is_live());
        let silent = silent.filter(|server| server.replica_table.get(self.id).is_some());
        let damaged = self.short.iter().filter(|server| server.is_live());
        Replicas {
            wanted: self.wanted,
            intact: self.intact().map(|server| server.node).collect(),
            damaged: damaged.map(|server| server.node).collect(),
            unreachable: silent.map(|server| server.node).collect(),
        }
    }
}
