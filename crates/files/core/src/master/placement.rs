//! Chooses the servers that store a new chunk or stripe, and the order in which a reader tries servers
//! (GFS-3, GFS-7).

use std::collections::BTreeSet;

use quorate_contracts::{NodeId, Random};
use quorate_namespace::{ChunkId, Layout};

use super::conversion::CROWDED_FULLNESS;
use super::server::Server;
use super::servers::Servers;
use crate::config::Config;
use crate::error::Error;
use crate::health::CodingCensus;

/// If the cluster has at least this many more servers than the replication factor, a write must be
/// fully replicated before it is acknowledged (GFS-11).
const SPARE_SERVERS: usize = 2;
/// A chain is chosen among this many more servers than it needs, drawn at random.
const SAMPLE: usize = 32;
/// In a cluster up to this size, a reader also tries the servers without a known replica.
const SEARCHED_MAX: usize = 8;

/// The cluster as seen from the node that writes or reads.
pub(super) struct Placement<'a> {
    pub(super) node: NodeId,
    pub(super) servers: &'a Servers,
    pub(super) config: &'a Config,
}

impl Placement<'_> {
    /// Chooses the replication chain for a new chunk. If the chain would otherwise be too short, it falls
    /// back first to the servers in `avoid`, then to those whose disks hang, and finally to draining servers.
    pub(super) fn chain(
        &self,
        replication: usize,
        avoid: &[NodeId],
        random: &mut Random,
    ) -> Result<Vec<NodeId>, Error> {
        // A master that is still loading its snapshot does not know the other members yet, and
        // would assume that it is the only node.
        if !self.servers.knows_members() {
            return Err(Error::Busy);
        }
        if self.expects_more_servers(replication) {
            return Err(Error::Busy);
        }
        let sample = self.sample(replication + avoid.len(), random);
        let others = self.servers.able(&sample).filter(|server| !avoid.contains(&server.node));
        let (stalled, trusted): (Vec<&Server>, Vec<&Server>) =
            others.partition(|server| server.is_stalled());
        let mut chain = self.spread(self.ranked(trusted, random), replication);
        let needed = self.needed(replication);
        let mut suspects: Vec<&Server> = self.servers.able(avoid).chain(stalled).collect();
        suspects.sort_by_key(|server| server.is_stalled());
        if self.servers.summary.working < needed {
            suspects.extend(self.servers.all().filter(|it| it.draining && it.has_room()));
        }
        suspects.truncate(needed.saturating_sub(chain.len()));
        chain.extend(suspects.iter().map(|server| server.node));
        if chain.len() < needed { Err(self.shortage(needed, chain.len())) } else { Ok(chain) }
    }

    /// Chooses a server for each fragment of a new stripe. No rack gets more fragments than the stripe has
    /// parity fragments. Each server must have space for its fragment in addition to the files that it is
    /// already receiving. Otherwise concurrent conversions could keep making each other fail.
    pub(super) fn stripe(
        &self,
        layout: Layout,
        chunk_bytes: u32,
        random: &mut Random,
    ) -> Option<Vec<NodeId>> {
        let bytes = layout.fragment_bytes(chunk_bytes);
        let fits = |it: &&Server| !it.is_stalled() && it.free_with(bytes) >= bytes.into();
        let summary = &self.servers.summary;
        let rack_max =
            if summary.present_hosts.has_racks() { layout.parity.into() } else { usize::MAX };
        let choose = |nodes: &[NodeId], random: &mut Random| {
            let mut ranked = self.ranked(self.servers.able(nodes).filter(fits).collect(), random);
            ranked.sort_by_key(|server| server.fullness() > CROWDED_FULLNESS);
            let mut chosen: Vec<&Server> = Vec::new();
            for server in ranked {
                let neighbours =
                    chosen.iter().filter(|it| it.last.rack == server.last.rack).count();
                if chosen.len() < layout.width() && neighbours < rack_max {
                    chosen.push(server);
                }
            }
            (chosen.len() == layout.width()).then(|| chosen.iter().map(|it| it.node).collect())
        };
        choose(&self.sample(layout.width(), random), random)
            .or_else(|| choose(&summary.able, random))
    }

    /// Whether the servers could take the stripe of an average chunk of the backlog.
    pub(super) fn can_place(&self, layout: Layout, census: &CodingCensus) -> bool {
        let chunk_bytes = census.backlog_bytes / census.backlog.max(1);
        self.stripe(layout, chunk_bytes as u32, &mut Random::new(0)).is_some()
    }

    /// The number of servers that accept chunks, minus the number that a write needs. Returns `None` while
    /// the members are unknown or first heartbeats are still expected.
    pub(super) fn spare(&self, replication: usize) -> Option<isize> {
        let is_known = self.servers.knows_members() && !self.expects_more_servers(replication);
        let able = self.servers.summary.able.len();
        is_known.then(|| able.cast_signed() - self.needed(replication).cast_signed())
    }

    /// The minimum number of replicas needed to acknowledge a write. A node that has not sent a
    /// heartbeat yet counts as a chunkserver, because it may have disks.
    fn needed(&self, replication: usize) -> usize {
        let servers = self.servers.summary.possible;
        let floor = servers.saturating_sub(SPARE_SERVERS).max(self.config.min_replicas.into());
        floor.min(servers).min(replication).max(1)
    }

    /// Whether waiting for the first heartbeats of more servers would give a better chain. This happens just
    /// after startup.
    fn expects_more_servers(&self, replication: usize) -> bool {
        let summary = &self.servers.summary;
        let lacks_servers = summary.able.len() < replication.max(summary.awaited);
        summary.awaited > 0 && (lacks_servers || (summary.awaits_rack && replication > 1))
    }

    fn shortage(&self, needed: usize, found: usize) -> Error {
        if self.servers.summary.working >= needed {
            return Error::NoSpace;
        }
        Error::TooFewServers { needed: needed as u8, found: found as u8 }
    }

    /// Draws the candidates. They include the writer and several racks.
    fn sample(&self, count: usize, random: &mut Random) -> Vec<NodeId> {
        let able = &self.servers.summary.able;
        let count = count + SAMPLE;
        let mut drawn: BTreeSet<NodeId> = match able.len() <= 2 * count {
            true => able.iter().copied().collect(),
            false => {
                (0..2 * count).map(|_| able[random.below(able.len() as u64) as usize]).collect()
            }
        };
        drawn.insert(self.node);
        let nodes = Vec::from_iter(drawn.iter().copied());
        let mut racks = self.servers.able(&nodes).map(|server| &server.last.rack);
        if racks.next().is_none_or(|first| racks.all(|rack| rack == first)) {
            drawn.extend(&self.servers.summary.emptiest);
        }
        Vec::from_iter(drawn)
    }

    /// Orders the servers by preference, starting with the writer. Servers that receive fewer chunks rank
    /// higher. Emptier servers also tend to rank higher, but the order is randomized so that a new server is
    /// not flooded.
    fn ranked<'s>(&self, mut servers: Vec<&'s Server>, random: &mut Random) -> Vec<&'s Server> {
        servers.sort_by_cached_key(|server| {
            let usage = (server.usage(0.0).min(1.0) * 1e3) as u64;
            (server.node != self.node, server.load() as u64 * 1000 + usage + random.below(1000))
        });
        servers
    }

    /// Builds a chain from the highest-ranked servers, including one from a second rack if possible.
    /// Voters come last, so that they forward nothing to a worker. Otherwise, servers in the same rack
    /// are adjacent.
    fn spread(&self, mut ranked: Vec<&Server>, count: usize) -> Vec<NodeId> {
        let Some(home) = ranked.first().copied().map(|first| &first.last.rack) else {
            return Vec::new();
        };
        if let Some(other) = ranked.iter().position(|server| server.last.rack != *home) {
            ranked[1..=other].rotate_right(1);
        }
        ranked.truncate(count);
        ranked.sort_by_key(|&it| {
            (it.node != self.node, it.is_voter, it.last.rack != *home, &it.last.rack)
        });
        ranked.iter().map(|server| server.node).collect()
    }

    /// Returns the servers that are known to hold a chunk, starting with the nearest one. In a small
    /// cluster the other servers follow, because their reports may be delayed.
    pub(super) fn sources(&self, chunk: ChunkId, random: &mut Random) -> Vec<NodeId> {
        let holders: Vec<&Server> = self.servers.holders(chunk).map(|(server, _)| server).collect();
        let holds = |server: &Server| holders.iter().any(|holder| holder.node == server.node);
        let mut servers = match self.servers.by_id.len() <= SEARCHED_MAX {
            true => self.servers.all().filter(|server| server.is_chunkserver()).collect(),
            false => holders.clone(),
        };
        let rack = self.servers.by_id.get(&self.node).map(|reader| &reader.last.rack);
        servers.sort_by_cached_key(|server| {
            let distance = (server.node != self.node, Some(&server.last.rack) != rack);
            (
                server.liveness,
                !holds(server),
                server.has_hanging_disk(),
                distance,
                random.next_u64(),
            )
        });
        servers.iter().map(|server| server.node).collect()
    }
}
