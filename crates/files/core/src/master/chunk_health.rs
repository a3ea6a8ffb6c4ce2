//! Evaluates the copies of one chunk: whether the chunk needs another copy, where to place it,
//! and which replica is surplus (GFS-7).

use quorate_contracts::NodeId;
use quorate_namespace::{Chunk, ChunkId};

use super::server::Server;
use super::servers::Servers;
use crate::health::{Liveness, Replicas};

/// A chunk is rebalanced only if the source's disk usage exceeds the destination's by this factor.
pub(super) const IMBALANCE: f64 = 1.1;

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

impl Need {
    pub(super) const ALL: [Self; 6] = [
        Self::LastReplica,
        Self::UnderAThird,
        Self::TooFew,
        Self::OneRack,
        Self::Salvage,
        Self::Balance,
    ];
}

/// The replicas of a chunk or of a fragment, excluding any that are on dead servers or are being deleted.
pub(super) struct ChunkHealth<'a> {
    pub(super) id: ChunkId,
    pub(super) chunk: Chunk,
    servers: &'a Servers,
    pub(super) wanted: usize,
    /// The number of intact replicas that would be as safe as the chunk's stripes are.
    pub(super) equivalent: usize,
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

fn sorted<'a>(servers: impl Iterator<Item = &'a Server>) -> Vec<NodeId> {
    let mut nodes: Vec<NodeId> = servers.map(|server| server.node).collect();
    nodes.sort();
    nodes
}

/// Whether the replicas would span racks without one server's.
fn spans_racks_without(holders: &[&Server], node: NodeId) -> bool {
    spans_racks(holders.iter().copied().filter(|other| other.node != node))
}

/// Chooses the replica to delete. Prefers the fullest server that is not needed for rack diversity.
fn victim<'a>(holders: &[&'a Server], usage: impl Fn(&Server) -> f64) -> Option<&'a Server> {
    let rank = |it: &&Server| (spans_racks_without(holders, it.node), usage(it).to_bits(), it.node);
    holders.iter().copied().max_by_key(rank)
}

/// Whether a move would even out disk usage. The margin keeps chunks from moving back and forth.
pub(super) fn is_fuller(donor: &Server, receiver: &Server, margin: f64) -> bool {
    donor.usage(-margin) > receiver.usage(margin) * IMBALANCE
}

impl<'a> ChunkHealth<'a> {
    pub(super) fn of(id: ChunkId, chunk: Chunk, servers: &'a Servers) -> Self {
        let wanted = servers.summary.staying.min(chunk.replication.into()).max(1);
        let mut good = Vec::new();
        let mut leaving = Vec::new();
        let mut short = Vec::new();
        for (server, replica) in servers.holders(id).filter(|(it, _)| it.liveness != Liveness::Dead)
        {
            match (server.is_complete(id, chunk, replica), server.draining) {
                (true, false) => good.push(server),
                (true, true) => leaving.push(server),
                _ if server.pending_deletions.contains_key(&id) => {}
                (false, _) => short.push(server),
            }
        }
        Self { id, chunk, servers, wanted, equivalent: 0, good, leaving, short }
    }

    pub(super) fn holders(&self) -> impl Iterator<Item = &'a Server> {
        self.good.iter().chain(&self.leaving).chain(&self.short).copied()
    }

    pub(super) fn complete(&self) -> impl Iterator<Item = &'a Server> {
        self.good.iter().chain(&self.leaving).copied()
    }

    /// The complete replicas that can be read.
    pub(super) fn intact(&self) -> impl Iterator<Item = &'a Server> {
        self.complete().filter(|server| server.is_live())
    }

    /// Whether an open chunk blocks a drain, and can be sealed without failing an upload. Only a chunk shared
    /// by small uploads has committed bytes while it is open, and small uploads are rewritten if necessary. A
    /// large upload commits only at its end, so sealing its chunk would make it fail.
    pub(super) fn is_open_on_draining_server(&self) -> bool {
        !self.chunk.sealed && self.chunk.length > 0 && self.holders().any(|it| it.draining)
    }

    pub(super) fn is_misplaced(&self) -> bool {
        let able = self.servers.able(&self.servers.summary.emptiest);
        let good = || self.good.iter().copied();
        self.wanted.min(self.good.len()) > 1
            && !spans_racks(good())
            && spans_racks(good().chain(able))
    }

    pub(super) fn need(&self) -> Need {
        match self.intact().count().max(self.equivalent) {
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
        let is_free =
            !includes(&self.good, server.node) && !server.pending_deletions.contains_key(&self.id);
        let is_able = server.takes_chunks() && !server.is_stalled();
        let has_source = self.equivalent > 0 || self.holders().any(Server::is_live);
        if !is_free || !is_able || !has_source {
            return false;
        }
        match self.need() {
            Need::Balance => self.chunk.sealed && self.balances_usage(server, chunk_bytes.into()),
            _ => !self.is_misplaced() || spans_racks(self.good.iter().copied().chain([server])),
        }
    }

    /// Whether moving the chunk to `receiver` would even out disk usage.
    fn balances_usage(&self, receiver: &Server, margin: f64) -> bool {
        let is_fuller = |donor: &Server| is_fuller(donor, receiver, margin);
        self.good.len() == self.wanted
            && receiver.usage(0.0) <= self.servers.summary.usage_mean
            && self.good.iter().any(|server| is_fuller(server))
            && self.good.iter().all(|server| server.is_live())
            && victim(&[&self.good[..], &[receiver]].concat(), |it| it.usage(0.0))
                .is_some_and(is_fuller)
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
        let keeps_racks = |victim: &Server| {
            spans_racks_without(&sure, node) || !spans_racks_without(&sure, victim.node)
        };
        has_surplus && includes(&sure, node) && victim(&sure, |_| 0.0).is_some_and(keeps_racks)
    }

    /// The servers that should delete their replicas. At most one of them has a complete replica.
    pub(super) fn surplus(&self, usage: impl Fn(&Server) -> f64) -> Vec<&'a Server> {
        let mut found = Vec::from_iter(self.leaving.iter().chain(&self.short).copied());
        if self.good.len() > self.chunk.replication.into() {
            let live = Vec::from_iter(self.good.iter().copied().filter(|it| it.is_live()));
            found.extend(victim(&live, usage));
        }
        found.retain(|server| self.can_spare(server.node, Server::is_live));
        found
    }

    pub(super) fn replicas(&self) -> Replicas {
        let silent =
            self.servers.holders(self.id).map(|(server, _)| server).filter(|it| !it.is_live());
        let damaged = self.short.iter().filter(|server| server.is_live());
        Replicas {
            wanted: self.wanted,
            length: self.chunk.length,
            intact: sorted(self.intact()),
            damaged: sorted(damaged.copied()),
            unreachable: sorted(silent),
            stripe: None,
        }
    }
}
