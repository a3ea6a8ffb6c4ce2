//! The parts of a simulated server that survive a process crash: its disks, clock and incarnation.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_contracts::{EntryId, GroupId, Incarnation, NodeId, Random, Time};
use quorate_node::Detector;
use quorate_raft::Skips;
use quorate_roster::{Placement, Records, Roster};

use crate::nodes::cluster::WorldOptions;
use crate::nodes::disk_store::DiskStore;
use crate::{Clock, MemoryStore};

/// A simulated server, which may be running or stopped.
pub(crate) struct Machine {
    /// Each group's store, in group order. When the real storage is in use, these stores hold a
    /// copy of every record that it has reported as durable.
    pub(crate) stores: Vec<MemoryStore>,
    /// The real storage, shared by all groups.
    pub(crate) disk: Option<DiskStore>,
    /// Why the server refused to start.
    pub(crate) refusal: Option<String>,
    pub(crate) clock: Clock,
    pub(crate) reboots: u64,
    /// Distinguishes this server from earlier and later servers with the same id. A founding server
    /// starts as a member, while any other server waits to be added.
    pub(crate) incarnation: Incarnation,
    /// The stores of earlier incarnations. Entries that they acknowledged still count as durable.
    before: BTreeMap<Incarnation, Vec<MemoryStore>>,
    /// The latest member list that the server received.
    pub(crate) roster: Option<Roster>,
    /// The member list and the placement table, as the running process knows them.
    pub(crate) placement: Placement,
    /// The records that the running process knows.
    pub(crate) records: Arc<Records>,
    pub(crate) are_records_usable: bool,
    /// Whether the server runs without Raft groups.
    pub(crate) is_worker: bool,
    /// Whether the server is switched off, so that it ignores restarts.
    pub(crate) is_off: bool,
    /// The skips that the server has stored.
    pub(crate) skips: BTreeMap<GroupId, Skips>,
    /// Whether the server has been upgraded to a build that can host newly introduced groups.
    pub(crate) is_upgraded: bool,
    /// The incarnation of the data directory. It changes only when all files are lost, not when just the log
    /// is discarded.
    pub(crate) directory: Incarnation,
    pub(crate) is_up: bool,
    /// The process generation. Events scheduled for an earlier generation are dropped.
    pub(crate) generation: u64,
    /// The next deadline, in local time.
    pub(crate) due: Option<Time>,
    /// The time of the scheduled wake-up.
    pub(crate) wake_at: Option<Time>,
    /// For each member that this server has heard from, the number of consecutive checks that found
    /// the member silent.
    pub(crate) missed_checks: BTreeMap<NodeId, u32>,
    /// The adaptive failure detector for each member that this server has heard from.
    pub(crate) detectors: BTreeMap<NodeId, Detector>,
    /// The end of the current pause (SIGSTOP).
    pub(crate) paused_until: Time,
    /// Whether the server will crash during its next write.
    pub(crate) doomed: bool,
    /// The time at which the mid-write crash will happen. It is set once the write starts.
    pub(crate) crash_in_write_at: Option<Time>,
}

impl Machine {
    /// Creates an unstarted server with an empty store for each group.
    pub(crate) fn new(
        id: NodeId,
        groups: usize,
        options: &WorldOptions,
        random: &Random,
        clock: Clock,
    ) -> Self {
        let store = |nth| {
            let name = if nth == 0 { format!("disk {id}") } else { format!("disk {id} {nth}") };
            MemoryStore::new(options.store, random.derive(&name))
        };
        let real = |disk| DiskStore::new(id, disk, random.derive(&format!("sectors {id}")));
        Self {
            stores: (0..groups).map(store).collect(),
            disk: options.disk.map(real),
            refusal: None,
            clock,
            reboots: 0,
            incarnation: Incarnation(u64::from(id.0 > options.founder_count())),
            before: BTreeMap::new(),
            roster: None,
            placement: Placement::default(),
            records: Arc::default(),
            are_records_usable: false,
            directory: Incarnation::FOUNDER,
            is_worker: id.0 > options.nodes - options.workers,
            is_off: false,
            skips: BTreeMap::new(),
            is_upgraded: options.is_upgraded,
            is_up: false,
            generation: 0,
            due: None,
            wake_at: None,
            missed_checks: BTreeMap::new(),
            detectors: BTreeMap::new(),
            paused_until: Time::ZERO,
            doomed: false,
            crash_in_write_at: None,
        }
    }

    /// Whether the given incarnation of this server can be counted as holding a durable copy of the
    /// entry.
    pub(crate) fn counts_as_holding(
        &self,
        group: usize,
        incarnation: Option<Incarnation>,
        entry: EntryId,
    ) -> bool {
        let known = incarnation.and_then(|incarnation| self.before.get(&incarnation));
        known.unwrap_or(&self.stores)[group].counts_as_holding(entry)
    }

    /// Replaces the server with a new incarnation, which has empty disks and waits to be added.
    pub(crate) fn replace(&mut self) {
        let empty = self.stores.iter().map(MemoryStore::emptied).collect();
        self.before.insert(self.incarnation, std::mem::replace(&mut self.stores, empty));
        self.disk.iter_mut().for_each(DiskStore::replace);
        self.incarnation.0 += 1;
        self.roster = None;
    }

    /// Whether the server is up and not paused.
    pub(crate) fn is_awake(&self, now: Time) -> bool {
        self.is_up && self.paused_until <= now
    }
}
