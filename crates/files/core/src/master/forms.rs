//! Evaluates all *forms* of one chunk: its copies, and each of its committed stripes.
//!
//! The *wanted* form is the current stripe, or else the copies. Only that form is repaired and moved. The others stay
//! until it is whole, and readers use the best one meanwhile.

use quorate_contracts::NodeId;
use quorate_namespace::{Chunk, ChunkId, Stripe, StripeState};

use super::chunk_health::{ChunkHealth, Need};
use super::server::Server;
use super::servers::Servers;
use super::stripe_health::StripeHealth;
use crate::health::Replicas;

/// Up to this many servers are all considered as the destination of a move.
const FEW_SERVERS: usize = 8;

pub(super) struct Forms<'a> {
    pub(super) id: ChunkId,
    pub(super) copies: ChunkHealth<'a>,
    pub(super) stripes: Vec<StripeHealth<'a>>,
    servers: &'a Servers,
}

impl<'a> Forms<'a> {
    pub(super) fn of(
        id: ChunkId,
        chunk: Chunk,
        stripes: impl Iterator<Item = Stripe>,
        servers: &'a Servers,
    ) -> Self {
        let committed = stripes.filter(|it| it.state != StripeState::Open);
        let stripes = Vec::from_iter(committed.map(|it| StripeHealth::of(it, servers)));
        let mut copies = ChunkHealth::of(id, chunk, servers);
        let spare = stripes.iter().map(|it| it.spare_hosts(Server::is_live)).max();
        copies.equivalent = spare.map_or(0, |hosts| (hosts + 1).cast_unsigned());
        Self { id, copies, stripes, servers }
    }

    pub(super) fn current(&self) -> Option<&StripeHealth<'a>> {
        self.stripes.iter().find(|it| it.stripe.state == StripeState::Current)
    }

    /// The number of further host failures that the chunk can survive, considering only the servers for which
    /// `counts` is true. The result is -1 if those servers cannot supply the chunk at all. Repair priorities,
    /// `fsck`, health reports and the controller's guard are all based on this number.
    pub(super) fn spare_hosts(&self, counts: impl Fn(&Server) -> bool) -> isize {
        let of_stripes = self.stripes.iter().map(|it| it.spare_hosts(&counts));
        of_stripes.fold(self.spare_copies(&counts), isize::max)
    }

    fn spare_copies(&self, counts: impl Fn(&Server) -> bool) -> isize {
        self.copies.complete().filter(|it| counts(it)).count().cast_signed() - 1
    }

    /// The value of [`Self::spare_hosts`] that the replication factor requires.
    pub(super) fn promised_hosts(&self) -> isize {
        self.copies.wanted.cast_signed() - 1
    }

    pub(super) fn is_readable(&self) -> bool {
        self.spare_hosts(Server::is_live) >= 0
    }

    pub(super) fn is_under_replicated(&self) -> bool {
        self.spare_hosts(Server::is_live_and_stays) < self.promised_hosts()
    }

    /// Whether the current stripe has less parity than the replication factor requires. This happens if the
    /// factor was raised after the chunk was coded.
    pub(super) fn is_weak(&self) -> bool {
        self.current()
            .is_some_and(|it| isize::from(it.stripe.layout.parity) < self.promised_hosts())
    }

    /// Each file of the chunk in any form, with its id. Dead servers and ordered deletions are left out.
    pub(super) fn files(&self) -> impl Iterator<Item = &ChunkHealth<'a>> {
        self.stripes.iter().flat_map(|it| &it.fragments).chain([&self.copies])
    }

    /// Like [`Self::files`], but without the files of the wanted form.
    pub(super) fn old_files(&self) -> impl Iterator<Item = &ChunkHealth<'a>> {
        let replaced = self.stripes.iter().filter(|it| it.stripe.state == StripeState::Replaced);
        replaced.flat_map(|it| &it.fragments).chain(self.current().map(|_| &self.copies))
    }

    /// Whether the wanted form is complete on `trusted` servers, and is as redundant as the replication
    /// factor requires.
    pub(super) fn is_whole(&self, trusted: impl Fn(&Server) -> bool) -> bool {
        let is_sure = |server: &Server| server.stays() && trusted(server);
        match self.current() {
            Some(current) => current.lacking(is_sure) == 0 && !self.is_weak(),
            None => self.spare_copies(is_sure) >= self.promised_hosts(),
        }
    }

    /// Whether the old forms can be deleted. Every voter must have stored the last switch, because a recovery
    /// from one that lags would otherwise forget the only form of old data.
    pub(super) fn is_switch_final(&self, trusted: impl Fn(&Server) -> bool) -> bool {
        let stored = self.servers.conversion.stored_serial();
        self.stripes.iter().all(|it| it.stripe.serial <= stored) && self.is_whole(trusted)
    }

    /// Whether a server can delete its file with this id, which is the chunk's or a fragment's.
    pub(super) fn can_spare(
        &self,
        id: ChunkId,
        node: NodeId,
        trusted: impl Fn(&Server) -> bool,
    ) -> bool {
        if self.old_files().any(|file| file.id == id) {
            return self.is_switch_final(trusted);
        }
        match self.current() {
            Some(current) => {
                current.stripe.index_of(id).is_some_and(|at| current.can_spare(at, node, trusted))
            }
            None => id == self.id && self.copies.can_spare(node, trusted),
        }
    }

    pub(super) fn is_misplaced(&self) -> bool {
        self.current().map_or_else(|| self.copies.is_misplaced(), StripeHealth::is_misplaced)
    }

    pub(super) fn need(&self) -> Need {
        self.current().map_or_else(|| self.copies.need(), StripeHealth::need)
    }

    /// Whether a server is copying or converting any of the chunk. A chunk has one such job at a time.
    pub(super) fn is_busy(&self) -> bool {
        self.files().any(|file| self.servers.summary.copies.contains(file.id))
    }

    /// The id of the file that a server should get, if there is one. `need` is the result of [`Self::need`].
    pub(super) fn file_for(
        &self,
        server: &Server,
        need: Need,
        chunk_bytes: u32,
    ) -> Option<ChunkId> {
        match self.current() {
            Some(current) => Some(current.stripe.fragment(current.fragment_for(
                server,
                need,
                chunk_bytes.into(),
            )?)),
            None => self.copies.benefits_from(server, chunk_bytes).then_some(self.id),
        }
    }

    /// Whether the chunk would benefit from a new file on some server. The search ends after a
    /// few servers, because almost any server can take a missing file, and a move needs an empty one.
    pub(super) fn benefits_from_any(&self, need: Need, chunk_bytes: u32) -> bool {
        let summary = &self.servers.summary;
        let rest = match need {
            _ if !self.files().flat_map(ChunkHealth::holders).any(Server::is_live) => return false,
            Need::Balance if summary.able.len() > FEW_SERVERS => &[],
            _ => &summary.able[..],
        };
        let mut servers = self.servers.able(&summary.emptiest).chain(self.servers.able(rest));
        servers.any(|server| self.file_for(server, need, chunk_bytes).is_some())
    }

    /// Returns the stripe to read, or `None` if the replicas are better. Ties go to the wanted form, because
    /// the other forms will be deleted.
    pub(super) fn best_stripe(&self) -> Option<&StripeHealth<'a>> {
        let rank = |it: &StripeHealth<'_>| {
            let has_files = it.fragments.iter().any(|it| it.holders().next().is_some());
            (it.spare_hosts(Server::is_live), has_files, it.stripe.state == StripeState::Current)
        };
        let has_copies = self.copies.holders().next().is_some();
        let of_copies = (self.spare_copies(Server::is_live), has_copies, self.current().is_none());
        self.stripes.iter().max_by_key(|it| rank(it)).filter(|it| rank(it) > of_copies)
    }

    /// The state of the best form.
    pub(super) fn replicas(&self) -> Replicas {
        let Some(best) = self.best_stripe() else { return self.copies.replicas() };
        let sorted = |mut nodes: Vec<NodeId>| {
            nodes.sort();
            nodes
        };
        let fragments = Vec::from_iter(best.fragments.iter().map(ChunkHealth::replicas));
        Replicas {
            wanted: usize::from(best.stripe.layout.data) + self.promised_hosts().cast_unsigned(),
            length: self.copies.chunk.length,
            intact: sorted(best.hosts(Server::is_live).iter().map(|it| it.node).collect()),
            damaged: sorted(fragments.iter().flat_map(|it| it.damaged.clone()).collect()),
            unreachable: sorted(fragments.iter().flat_map(|it| it.unreachable.clone()).collect()),
            stripe: Some(best.map()),
        }
    }
}
