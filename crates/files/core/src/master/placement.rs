//! Chooses the servers that store a new chunk, and the order in which a reader tries servers
//! (GFS-3, GFS-7).

use quorate_contracts::{NodeId, Random, Time};
use quorate_namespace::ChunkId;

use super::servers::{Server, Servers};
use crate::config::Config;
use crate::error::Error;

/// If the cluster has at least this many more servers than the replication factor, a write must be
/// fully replicated before it is acknowledged (GFS-11).
const SPARE_SERVERS: usize = 2;

/// The cluster as seen from one node.
pub(super) struct Placement<'a> {
    pub(super) now: Time,
    pub(super) node: NodeId,
    pub(super) servers: &'a Servers,
    pub(super) config: &'a Config,
}

impl Placement<'_> {
    /// Chooses the replication chain for a new chunk. The servers in `avoid` are used only if the
    /// chain would otherwise be too short.
    pub(super) fn chain(
        &self,
        replication: usize,
        avoid: &[NodeId],
        random: &mut Random,
    ) -> Result<Vec<NodeId>, Error> {
        // A master that is still loading its snapshot does not know the other members yet, and
        // would assume that it is the only node.
        if self.servers.masters.is_empty() {
            return Err(Error::Busy);
        }
        let able = || self.servers.all().filter(|server| server.takes_chunks());
        if able().count() < replication && self.expects_more_servers() {
            return Err(Error::Busy);
        }
        let trusted = able().filter(|server| !avoid.contains(&server.node));
        let mut chain = spread(self.ranked(trusted, random), replication);
        let needed = self.needed(replication);
        let suspects = avoid.iter().filter(|node| able().any(|server| server.node == **node));
        chain.extend(suspects.take(needed.saturating_sub(chain.len())));
        if chain.len() < needed { Err(self.shortage(needed, chain.len())) } else { Ok(chain) }
    }

    /// The minimum number of replicas needed to acknowledge a write. A master that has not sent a
    /// heartbeat yet counts as a chunkserver, because it may have disks.
    fn needed(&self, replication: usize) -> usize {
        let counts =
            |server: &&Server| server.is_chunkserver() || !(server.is_heard() || server.has_left);
        let servers = self.servers.all().filter(counts).filter(|server| !server.draining).count();
        let floor = servers.saturating_sub(SPARE_SERVERS).max(self.config.min_replicas.into());
        floor.min(servers).min(replication).max(1)
    }

    /// Whether a server's first heartbeat may still be on its way, as happens just after startup.
    fn expects_more_servers(&self) -> bool {
        let is_new = |server: &Server| self.now.since(server.since) < self.config.slow_after;
        self.servers.all().any(|server| is_new(server) && !server.is_heard())
    }

    fn shortage(&self, needed: usize, found: usize) -> Error {
        if self.servers.all().filter(|server| server.is_working()).count() >= needed {
            return Error::NoSpace;
        }
        Error::TooFewServers { needed: needed as u8, found: found as u8 }
    }

    /// Orders the servers by preference, starting with this node. Servers with emptier disks tend
    /// to rank higher, but the order is randomized so that a new server is not flooded.
    fn ranked<'s>(
        &self,
        servers: impl Iterator<Item = &'s Server>,
        random: &mut Random,
    ) -> Vec<&'s Server> {
        let mut servers: Vec<&Server> = servers.collect();
        servers.sort_by_cached_key(|server| {
            (
                server.node != self.node,
                (server.usage(0.0).min(1.0) * 1e3) as u64 + random.below(1000),
            )
        });
        servers
    }

    /// Returns all chunkservers, starting with the nearest one known to hold the chunk. Servers
    /// without a known replica are included because their reports may be delayed.
    pub(super) fn sources(&self, chunk: ChunkId, random: &mut Random) -> Vec<NodeId> {
        let mut servers: Vec<&Server> =
            self.servers.all().filter(|server| server.is_chunkserver()).collect();
        servers.sort_by_cached_key(|server| {
            let distance = (server.node != self.node, server.last.rack != self.config.rack);
            (
                server.liveness,
                server.replica_table.get(chunk).is_none(),
                distance,
                random.next_u64(),
            )
        });
        servers.iter().map(|server| server.node).collect()
    }
}

/// Builds a chain from the highest-ranked servers, including one from a second rack if possible.
/// Servers in the same rack are adjacent in the chain.
fn spread(mut ranked: Vec<&Server>, count: usize) -> Vec<NodeId> {
    let Some(home) = ranked.first().copied().map(|first| &first.last.rack) else {
        return Vec::new();
    };
    if let Some(other) = ranked.iter().position(|server| server.last.rack != *home) {
        ranked[1..=other].rotate_right(1);
    }
    ranked.truncate(count);
    ranked.sort_by_key(|&server| (server.last.rack != *home, &server.last.rack));
    ranked.iter().map(|server| server.node).collect()
}
