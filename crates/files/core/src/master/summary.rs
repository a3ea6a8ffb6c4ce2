//! Aggregate statistics of all chunkservers. They may be out of date for a moment, so they only guide
//! placement and repair. Whether a deletion is safe is checked against the servers themselves.

use std::collections::BTreeMap;

use quorate_contracts::{NodeId, Random, Time};
use quorate_namespace::ChunkId;

use super::conversion::{CROWDED_FULLNESS, GROWTH_FULLNESS_MAX};
use super::server::Server;
use crate::config::Config;
use crate::layouts::Hosts;

/// The maximum number of nodes that take forwarded records. This bounds the size of the answer to a
/// heartbeat.
const PRIMARIES_MAX: usize = 32;
/// The number of racks whose emptiest server is listed.
const RACKS_LISTED: usize = 4;

#[derive(Default)]
pub(super) struct Summary {
    /// The chunkservers that are not draining, up or down.
    pub(super) staying: usize,
    /// `staying`, plus the nodes that may be chunkservers but have not sent a heartbeat yet.
    pub(super) possible: usize,
    /// The racks of the staying servers, and of those of them that are not dead.
    pub(super) staying_hosts: Hosts,
    pub(super) present_hosts: Hosts,
    /// Whether a voter sends no heartbeats.
    pub(super) lacks_voter: bool,
    /// The servers that could accept a chunk if they had space.
    pub(super) working: usize,
    /// The servers that accept chunks.
    pub(super) able: Vec<NodeId>,
    /// The emptiest server of `able` in each of a few racks, sorted with the emptiest first.
    pub(super) emptiest: Vec<NodeId>,
    /// The mean and the highest usage of the working servers.
    pub(super) usage_mean: f64,
    pub(super) usage_max: f64,
    /// The fullness of the working servers together, and of the fullest.
    pub(super) fullness: f64,
    pub(super) fullness_max: f64,
    /// The bytes that conversions may still add.
    pub(super) room_to_grow: f64,
    /// The servers that accept chunks but are nearly full, the fullest last.
    pub(super) crowded: Vec<NodeId>,
    /// The new nodes whose first heartbeat may still be on its way.
    pub(super) awaited: usize,
    /// Whether one of the awaited nodes would add a second rack.
    pub(super) awaits_rack: bool,
    /// The time until which a report may still be missing because its server is restarting.
    pub(super) loading_until: Time,
    /// The nodes that take forwarded records, sorted by id, and a version number that changes whenever the
    /// list does.
    pub(super) primaries: Vec<NodeId>,
    pub(super) primaries_version: u64,
    pub(super) copies: RunningCopies,
}

impl Summary {
    pub(super) fn update(
        &mut self,
        now: Time,
        servers: &BTreeMap<NodeId, Server>,
        config: &Config,
    ) {
        let all = || servers.values();
        let staying = || all().filter(|server| !server.draining && !server.has_left);
        self.staying = staying().filter(|server| server.is_chunkserver()).count();
        self.possible = staying().filter(|it| it.is_chunkserver() || !it.is_heard()).count();

        let chunkservers = || staying().filter(|server| server.is_chunkserver());
        self.staying_hosts = chunkservers().map(|it| it.last.rack.as_str()).collect();
        self.present_hosts =
            chunkservers().filter(|it| it.is_present()).map(|it| it.last.rack.as_str()).collect();
        self.lacks_voter = all().any(|server| server.is_voter && !server.is_live());

        let working = || all().filter(|server| server.is_working());
        let used: f64 = working().map(|server| server.used as f64).sum();
        let free: f64 = working().map(|server| server.free() as f64).sum();
        self.fullness = used / (used + free).max(1.0);
        self.room_to_grow = (used + free) * GROWTH_FULLNESS_MAX - used;
        self.fullness_max = working().map(Server::fullness).fold(0.0, f64::max);

        let usages = || working().map(|server| server.usage(0.0));
        self.working = usages().count();
        self.usage_mean = usages().sum::<f64>() / self.working.max(1) as f64;
        self.usage_max = usages().fold(0.0, f64::max);

        let able: Vec<&Server> = all().filter(|server| server.takes_chunks()).collect();
        let emptiest = emptiest_by_rack(&able);
        self.able = able.iter().map(|server| server.node).collect();
        let mut crowded = Vec::from_iter(able.iter().filter(|it| it.fullness() > CROWDED_FULLNESS));
        crowded.sort_by_key(|server| server.fullness().to_bits());
        self.crowded = crowded.iter().map(|server| server.node).collect();
        self.emptiest = emptiest.iter().map(|server| server.node).collect();

        let awaited =
            || staying().filter(|it| !it.is_heard() && now.since(it.since) < config.slow_after);
        self.awaited = awaited().count();
        let is_elsewhere =
            |it: &Server| !it.last.rack.is_empty() && it.last.rack != emptiest[0].last.rack;
        self.awaits_rack = emptiest.len() == 1 && awaited().any(is_elsewhere);

        let loading = all().filter(|server| server.is_chunkserver() && !server.loaded);
        self.loading_until =
            loading.map(|it| it.since + config.dead_after).max().unwrap_or_default();

        let primaries = primaries(all().filter(|server| server.is_live()).collect());
        if primaries != self.primaries {
            self.primaries = primaries;
            self.primaries_version += 1;
        }
        self.copies.keep_only(|node| servers.get(&node).is_some_and(Server::is_live));
    }
}

fn emptiest_by_rack<'a>(able: &[&'a Server]) -> Vec<&'a Server> {
    let mut found: Vec<&Server> = Vec::new();
    while found.len() < RACKS_LISTED {
        let rest =
            able.iter().filter(|it| found.iter().all(|other| other.last.rack != it.last.rack));
        let Some(next) = rest.min_by_key(|server| server.usage(0.0).to_bits()) else { break };
        found.push(next);
    }
    found
}

/// If there are workers, records are forwarded only to workers, so they do not pass through a voter.
fn primaries(mut live: Vec<&Server>) -> Vec<NodeId> {
    let is_preferred = |server: &&Server| server.is_worker && !server.draining;
    if live.iter().any(is_preferred) {
        live.retain(is_preferred);
    }
    let mut nodes: Vec<NodeId> = live.iter().map(|server| server.node).collect();
    if nodes.len() > PRIMARIES_MAX {
        nodes.select_nth_unstable_by_key(PRIMARIES_MAX, |node| Random::new(node.0).next_u64());
        nodes.truncate(PRIMARIES_MAX);
        nodes.sort();
    }
    nodes
}

/// The copies that live servers are making.
#[derive(Default)]
pub(super) struct RunningCopies {
    /// The source of each chunk and destination, if this master chose it.
    all: BTreeMap<(ChunkId, NodeId), Option<NodeId>>,
    sending: BTreeMap<NodeId, usize>,
}

impl RunningCopies {
    pub(super) fn count(&self) -> usize {
        self.all.len()
    }

    pub(super) fn contains(&self, chunk: ChunkId) -> bool {
        self.all.range((chunk, NodeId(0))..).next().is_some_and(|((found, _), _)| *found == chunk)
    }

    /// The number of copies that read from a server.
    pub(super) fn sent_by(&self, node: NodeId) -> usize {
        self.sending.get(&node).copied().unwrap_or(0)
    }

    pub(super) fn add(&mut self, chunk: ChunkId, to: NodeId, source: Option<NodeId>) {
        self.remove(chunk, to);
        self.all.insert((chunk, to), source);
        source.into_iter().for_each(|source| *self.sending.entry(source).or_default() += 1);
    }

    fn remove(&mut self, chunk: ChunkId, to: NodeId) {
        if let Some(Some(source)) = self.all.remove(&(chunk, to))
            && let Some(count @ 2..) = self.sending.remove(&source)
        {
            self.sending.insert(source, count - 1);
        }
    }

    /// Replaces a server's `old` copies with its `new` ones.
    pub(super) fn update<'a>(
        &mut self,
        to: NodeId,
        old: &[ChunkId],
        new: impl Iterator<Item = &'a ChunkId>,
    ) {
        let new: Vec<ChunkId> = new.copied().collect();
        old.iter().filter(|chunk| !new.contains(chunk)).for_each(|chunk| self.remove(*chunk, to));
        new.into_iter().for_each(|chunk| _ = self.all.entry((chunk, to)).or_default());
    }

    fn keep_only(&mut self, is_live: impl Fn(NodeId) -> bool) {
        let stopped = self.all.keys().copied().filter(|(_, to)| !is_live(*to));
        stopped.collect::<Vec<_>>().into_iter().for_each(|(chunk, to)| self.remove(chunk, to));
    }
}
