//! What a master knows about one chunkserver.

use std::collections::BTreeMap;

use quorate_contracts::{NodeId, Time};
use quorate_namespace::{Chunk, ChunkId};

use super::locations::{Locations, Slot};
use crate::config::Config;
use crate::health::{DiskHealth, Liveness, ServerHealth};
use crate::heartbeat::{Fence, Heartbeat, Holding};

pub(super) struct Server {
    pub(super) node: NodeId,
    /// The latest heartbeat, without its changes and leases.
    pub(super) last: Heartbeat,
    /// The session id, or 0 until the first heartbeat arrives.
    pub(super) session: u64,
    pub(super) slot: Slot,
    /// When the session began, or when the master learnt of the server.
    pub(super) since: Time,
    pub(super) heard: Time,
    pub(super) liveness: Liveness,
    /// When `liveness` or `draining` last changed.
    pub(super) changed: Time,
    /// Whether the first report of this session is complete.
    pub(super) loaded: bool,
    pub(super) registered: bool,
    pub(super) draining: bool,
    pub(super) is_voter: bool,
    pub(super) is_worker: bool,
    /// Whether the server is unresponsive and not in the cluster. Such a server is not expected
    /// to return.
    pub(super) has_left: bool,
    /// The number of replicas.
    pub(super) chunks: u64,
    /// The bytes of chunks on the working disks, less the deletions ordered since the last heartbeat.
    pub(super) used: u64,
    pub(super) capacity: u64,
    /// The deletions and copies that the server has been told to perform. Each is tracked until a
    /// heartbeat reflects it.
    pub(super) pending_deletions: BTreeMap<ChunkId, Fence>,
    pub(super) expected: BTreeMap<ChunkId, Fence>,
    /// The replicas that are being written, each with the time at which it last grew.
    pub(super) growing: BTreeMap<ChunkId, Time>,
    /// The chunks that were placed on the server since its last heartbeat.
    pub(super) placed: usize,
    /// The earliest time at which the rate limit allows another move to this server.
    pub(super) balance_at: Time,
    /// The version of the list of primaries that the server was last sent.
    pub(super) primaries_sent: u64,
}

impl Server {
    pub(super) fn new(node: NodeId, now: Time) -> Self {
        Self {
            node,
            last: Heartbeat::default(),
            session: 0,
            slot: Slot::default(),
            since: now,
            heard: now,
            liveness: Liveness::Stale,
            changed: now,
            loaded: false,
            registered: false,
            draining: false,
            is_voter: false,
            is_worker: false,
            has_left: false,
            chunks: 0,
            used: 0,
            capacity: 0,
            pending_deletions: BTreeMap::new(),
            expected: BTreeMap::new(),
            growing: BTreeMap::new(),
            placed: 0,
            balance_at: Time::ZERO,
            primaries_sent: 0,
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

    pub(super) fn stays(&self) -> bool {
        !self.draining
    }

    pub(super) fn is_live_and_stays(&self) -> bool {
        self.is_live() && self.stays()
    }

    /// Whether the server counts as a host for fragments: it is not dead, and it either has a working disk or
    /// has not reported yet.
    pub(super) fn is_present(&self) -> bool {
        self.liveness != Liveness::Dead
            && (!self.is_heard() || self.working_disks().next().is_some())
    }

    /// Whether the server's replica of a chunk is complete and is not being deleted.
    pub(super) fn is_complete(&self, id: ChunkId, chunk: Chunk, replica: Holding) -> bool {
        let has_all = replica.length >= chunk.length || (replica.growing && !chunk.sealed);
        has_all && !self.pending_deletions.contains_key(&id)
    }

    fn working_disks(&self) -> impl Iterator<Item = &DiskHealth> {
        self.last.disks.iter().filter(|disk| !disk.failed)
    }

    /// Whether the server can accept a chunk, provided that it has free space.
    pub(super) fn is_working(&self) -> bool {
        self.is_live() && !self.draining && self.working_disks().next().is_some()
    }

    pub(super) fn takes_chunks(&self) -> bool {
        !self.draining && self.has_room()
    }

    pub(super) fn has_room(&self) -> bool {
        self.is_live() && self.working_disks().any(|disk| !disk.full)
    }

    /// Whether a new chunk would go to a disk that hangs.
    pub(super) fn is_stalled(&self) -> bool {
        self.has_hanging_disk() && self.working_disks().all(|disk| disk.hangs || disk.full)
    }

    pub(super) fn has_hanging_disk(&self) -> bool {
        self.last.disks.iter().any(|disk| disk.hangs)
    }

    /// The fraction of disk capacity that chunks would use after adding `extra` bytes.
    pub(super) fn usage(&self, extra: f64) -> f64 {
        (self.used as f64 + extra) / self.capacity.max(1) as f64
    }

    /// The space that chunks may still take.
    pub(super) fn free(&self) -> u64 {
        self.working_disks().map(|disk| disk.free).fold(0, u64::saturating_add)
    }

    /// The used fraction of the space that is available to chunks. Unlike [`Self::usage`], this accounts for
    /// other files on the disks.
    pub(super) fn fullness(&self) -> f64 {
        self.fullness_with(0)
    }

    /// The fullness once the chunks that the server is receiving have reached this size.
    pub(super) fn fullness_with(&self, chunk_bytes: u32) -> f64 {
        let used = self.used.saturating_add(self.incoming_bytes(chunk_bytes));
        used as f64 / self.used.saturating_add(self.free()).max(1) as f64
    }

    /// The free space once the files that the server is receiving have reached this size.
    pub(super) fn free_with(&self, file_bytes: u32) -> u64 {
        self.free().saturating_sub(self.incoming_bytes(file_bytes))
    }

    fn incoming_bytes(&self, file_bytes: u32) -> u64 {
        (self.placed + self.growing.len()) as u64 * u64::from(file_bytes)
    }

    /// The number of chunks that the server is receiving.
    pub(super) fn load(&self) -> usize {
        self.growing.len() + self.placed + self.last.copying.len()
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
            chunks: self.chunks,
            copying: if self.is_live() { self.last.copying.len() as u64 } else { 0 },
            disks: self.last.disks.clone(),
        }
    }

    pub(super) fn liveness_at(&self, now: Time, config: &Config) -> Liveness {
        match now.since(self.heard) {
            silence if silence >= config.dead_after => Liveness::Dead,
            silence if silence >= config.stale_after || !self.is_heard() => Liveness::Stale,
            _ => Liveness::Live,
        }
    }

    pub(super) fn needs_new_session(&self, heartbeat: &Heartbeat) -> bool {
        let starts_over = heartbeat.session == 0 && self.last.session != 0;
        !self.is_heard() || heartbeat.boot != self.last.boot || starts_over
    }

    pub(super) fn absorb(
        &mut self,
        now: Time,
        mut heartbeat: Heartbeat,
        locations: &mut Locations,
    ) {
        let changes = std::mem::take(&mut heartbeat.changes);
        if heartbeat.session == self.session {
            for (chunk, holding) in changes {
                let was_listed = locations.set(chunk, self.slot, holding);
                self.chunks = self.chunks + u64::from(holding.is_some()) - u64::from(was_listed);
                match holding {
                    Some(Holding { growing: true, .. }) => self.growing.insert(chunk, now),
                    _ => self.growing.remove(&chunk),
                };
            }
        } else {
            heartbeat.complete = false;
        }
        if heartbeat.complete {
            self.loaded = true;
            self.pending_deletions.retain(|_, fence| *fence > heartbeat.obeyed);
            self.expected.retain(|_, fence| *fence > heartbeat.obeyed);
        }
        self.last = Heartbeat { leases: Vec::new(), ..heartbeat };
        self.placed = 0;
        self.used = self.working_disks().map(|disk| disk.used).fold(0, u64::saturating_add);
        self.capacity = self.working_disks().map(|disk| disk.capacity).fold(0, u64::saturating_add);
    }
}
