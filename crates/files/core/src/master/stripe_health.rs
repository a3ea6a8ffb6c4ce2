//! Evaluates the fragments of one stripe: which one needs a copy, where to place it, and which file is surplus.
//!
//! After a move or a server's return, a fragment can be on several servers, and races can leave two fragments
//! on one server. So a stripe counts only its *keepers*: a different server for each fragment, and as many of
//! them as possible.

use quorate_contracts::NodeId;
use quorate_namespace::{Chunk, Stripe};

use super::chunk_health::{ChunkHealth, Need, is_fuller};
use super::server::Server;
use super::servers::Servers;
use crate::places::{Holder, StripeMap};

pub(super) struct StripeHealth<'a> {
    pub(super) stripe: Stripe,
    pub(super) fragments: Vec<ChunkHealth<'a>>,
    servers: &'a Servers,
}

type Keepers<'a> = Vec<Option<&'a Server>>;

impl<'a> StripeHealth<'a> {
    pub(super) fn of(stripe: Stripe, servers: &'a Servers) -> Self {
        let length = stripe.fragment_bytes();
        let row = Chunk { length, live_bytes: length.into(), replication: 1, sealed: true };
        let fragments = stripe.fragments().map(|id| ChunkHealth::of(id, row, servers)).collect();
        Self { stripe, fragments, servers }
    }

    /// Finds a maximum matching between the fragments and the servers that hold complete copies of them. Only
    /// holders for which `counts` is true are considered.
    fn keepers(&self, counts: &impl Fn(usize, &Server) -> bool) -> Keepers<'a> {
        let mut keepers = vec![None; self.fragments.len()];
        let mut visited = Vec::new();
        for index in 0..keepers.len() {
            visited.clear();
            self.assign(index, counts, &mut keepers, &mut visited);
        }
        keepers
    }

    /// Finds an augmenting path: gives a fragment a keeper, and if necessary reassigns other fragments to
    /// other servers that hold them.
    fn assign(
        &self,
        index: usize,
        counts: &impl Fn(usize, &Server) -> bool,
        keepers: &mut Keepers<'a>,
        visited: &mut Vec<NodeId>,
    ) -> bool {
        for server in self.fragments[index].complete() {
            if !counts(index, server) || visited.contains(&server.node) {
                continue;
            }
            visited.push(server.node);
            let rival = keepers.iter().position(|it| it.is_some_and(|it| it.node == server.node));
            if rival.is_none_or(|rival| self.assign(rival, counts, keepers, visited)) {
                keepers[index] = Some(server);
                return true;
            }
        }
        false
    }

    /// The keepers among the servers for which `counts` is true.
    pub(super) fn hosts(&self, counts: impl Fn(&Server) -> bool) -> Vec<&'a Server> {
        self.keepers(&|_, server| counts(server)).into_iter().flatten().collect()
    }

    /// See [`Forms::spare_hosts`](super::forms::Forms::spare_hosts).
    pub(super) fn spare_hosts(&self, counts: impl Fn(&Server) -> bool) -> isize {
        (self.hosts(counts).len().cast_signed() - isize::from(self.stripe.layout.data)).max(-1)
    }

    /// The number of fragments without a keeper among the servers for which `counts` is true.
    pub(super) fn lacking(&self, counts: impl Fn(&Server) -> bool) -> usize {
        self.fragments.len() - self.hosts(counts).len()
    }

    /// The number of fragments in a server's rack, besides the one at `index`.
    fn rack_neighbours(&self, server: &Server, index: usize) -> usize {
        let is_there =
            |it: &ChunkHealth<'_>| it.good.iter().any(|it| it.last.rack == server.last.rack);
        self.fragments.iter().enumerate().filter(|(at, it)| *at != index && is_there(it)).count()
    }

    /// Whether the stripe would survive the loss of a server's rack, if that server had the fragment at `index`.
    fn fits_rack(&self, server: &Server, index: usize) -> bool {
        !self.servers.summary.present_hosts.has_racks()
            || self.rack_neighbours(server, index) < self.stripe.layout.parity.into()
    }

    fn is_in_full_rack(&self, index: usize) -> bool {
        self.fragments[index].good.iter().any(|holder| !self.fits_rack(holder, index))
    }

    pub(super) fn is_misplaced(&self) -> bool {
        (0..self.fragments.len()).any(|index| self.is_in_full_rack(index))
    }

    pub(super) fn need(&self) -> Need {
        if self.lacking(Server::stays) == 0 {
            return if self.is_misplaced() { Need::OneRack } else { Need::Balance };
        }
        match self.spare_hosts(Server::is_live) {
            ..0 => Need::Salvage,
            0 => Need::LastReplica,
            _ => Need::TooFew,
        }
    }

    /// Whether a server has no file of this stripe, except perhaps a damaged one of this fragment.
    fn is_free(&self, server: &Server, index: usize) -> bool {
        self.stripe.fragments().enumerate().all(|(at, id)| {
            let is_damaged = || self.fragments[at].short.iter().any(|it| it.node == server.node);
            self.servers.holders(id).all(|(it, _)| it.node != server.node)
                || (at == index && is_damaged())
        })
    }

    /// Whether live servers have the fragment or enough others. Damaged files count, because of their intact blocks.
    fn can_read(&self, index: usize) -> bool {
        let is_there = |it: &&ChunkHealth<'_>| it.holders().any(Server::is_live);
        self.fragments[index].intact().next().is_some()
            || self.fragments.iter().filter(is_there).count() >= self.stripe.layout.data.into()
    }

    /// The fragment that a server should get, if there is one. `need` is the result of [`Self::need`].
    pub(super) fn fragment_for(&self, server: &Server, need: Need, margin: f64) -> Option<usize> {
        if !server.takes_chunks() || server.is_stalled() {
            return None;
        }
        let suits = |it: &Server, index| self.fits_rack(it, index) && self.is_free(it, index);
        let all = 0..self.fragments.len();
        let donor = |index: &usize| self.fragments[*index].good[0];
        // An optional move waits until the previous one has been cleaned up.
        let is_tidy =
            || self.fragments.iter().all(|it| matches!(it.good[..], [only] if only.is_live()));
        match need {
            Need::OneRack if is_tidy() => {
                all.into_iter().find(|it| self.is_in_full_rack(*it) && suits(server, *it))
            }
            Need::Balance if server.usage(0.0) <= self.servers.summary.usage_mean && is_tidy() => {
                let fuller =
                    all.filter(|it| is_fuller(donor(it), server, margin) && suits(server, *it));
                fuller.max_by_key(|it| donor(it).usage(0.0).to_bits())
            }
            Need::OneRack | Need::Balance => None,
            _ => {
                // Exceeding the limit per rack is better than leaving the fragment missing.
                let able = || self.servers.able(&self.servers.summary.able);
                let has_better =
                    |index| able().any(|other| !other.is_stalled() && suits(other, index));
                let keepers = self.keepers(&|_, it| it.stays());
                all.filter(|index| keepers[*index].is_none()).find(|&index| {
                    self.is_free(server, index)
                        && self.can_read(index)
                        && (self.fits_rack(server, index) || !has_better(index))
                })
            }
        }
    }

    /// Whether a server's copy of a fragment is redundant, given the fragments on `trusted` servers.
    pub(super) fn can_spare(
        &self,
        index: usize,
        node: NodeId,
        trusted: impl Fn(&Server) -> bool,
    ) -> bool {
        let is_file = |at: usize, server: &Server| at == index && server.node == node;
        let is_sure =
            |at: usize, server: &Server| server.stays() && trusted(server) && !is_file(at, server);
        let without = self.keepers(&is_sure).into_iter().flatten().count();
        let with = self
            .keepers(&|at, it| is_sure(at, it) || is_file(at, it))
            .into_iter()
            .flatten()
            .count();
        self.fragments[index].good.iter().any(|other| is_sure(index, other)) && without >= with
    }

    /// The servers that should delete their copy of a fragment. Among several complete copies, this prefers
    /// one in a rack that has too many fragments, and then the one on the fullest server.
    pub(super) fn surplus(&self, index: usize, usage: impl Fn(&Server) -> f64) -> Vec<&'a Server> {
        let fragment = &self.fragments[index];
        if fragment.holders().nth(1).is_none() {
            return Vec::new();
        }
        let is_spare = |server: &&Server| self.can_spare(index, server.node, Server::is_live);
        let rank = |it: &&Server| (!self.fits_rack(it, index), usage(it).to_bits(), it.node);
        let victim = fragment.good.iter().copied().filter(is_spare).max_by_key(rank);
        fragment
            .leaving
            .iter()
            .chain(&fragment.short)
            .copied()
            .filter(is_spare)
            .chain(victim)
            .collect()
    }

    /// The servers that have reported a file of this stripe, even dead ones.
    pub(super) fn reporters(&self) -> impl Iterator<Item = &'a Server> + use<'a> {
        let servers = self.servers;
        self.stripe.fragments().flat_map(move |id| servers.holders(id)).map(|(server, _)| server)
    }

    pub(super) fn map(&self) -> StripeMap {
        let length = self.stripe.fragment_bytes();
        let best = |id| {
            let (server, file) = self.servers.holders(id).min_by_key(|(it, file)| {
                (
                    it.liveness,
                    file.length < length,
                    it.pending_deletions.contains_key(&id),
                    it.has_hanging_disk(),
                )
            })?;
            Some(Holder { node: server.node, is_ready: server.is_live() && file.length > 0 })
        };
        StripeMap { stripe: self.stripe, holders: self.stripe.fragments().map(best).collect() }
    }
}
