//! Runs the production storage engine on a simulated disk that all of a server's groups share. Each
//! disk operation completes after a simulated delay.
//!
//! Each group also has a `MemoryStore`, which serves as a test oracle. It receives every record
//! that the storage reports as durable. Recovery must find all of these records, and may also find
//! some that were still queued.

use std::collections::{BTreeMap, BTreeSet};

use quorate_contracts::{
    ClusterId, DiskSpace, GroupId, Incarnation, NodeId, Random, Recovered, SnapshotInput, Time,
};
use quorate_storage::{Identity, OpenError, Storage, StorageEvent, StorageOptions};

use crate::nodes::cluster::Cluster;
use crate::nodes::disk_damage::DiskDamage;
use crate::nodes::drive::{Checked, Event};
use crate::nodes::environment::SimEnvironment;
use crate::{CoveragePoint, DiskFaults, Lane, SECTOR_BYTES, SimDisk, Violation};

/// Settings for the real storage and its simulated disk.
#[derive(Clone, Copy, Debug)]
pub struct DiskOptions {
    /// The disk's faults.
    pub faults: DiskFaults,
    /// How the log is laid out.
    pub storage: StorageOptions,
}

impl Default for DiskOptions {
    /// Uses small segments, so that even a short run creates many of them.
    fn default() -> Self {
        let storage = StorageOptions {
            segment_bytes: 16 << 10,
            batch_bytes: 64 << 10,
            tail_bytes: 16 << 10,
            reserve_bytes: 8 << 10,
            sector_bytes: Some(SECTOR_BYTES as u64),
            ..StorageOptions::default()
        };
        Self { faults: DiskFaults::default(), storage }
    }
}

/// A server's disk, together with the storage engine that is open while the server runs.
#[derive(Debug)]
pub(crate) struct DiskStore {
    pub(crate) disk: SimDisk,
    pub(crate) identity: Identity,
    options: DiskOptions,
    random: Random,
    pub(crate) storage: Option<Storage<SimDisk>>,
    /// The lanes with an operation in progress.
    busy: BTreeSet<Lane>,
    wake_at: Option<Time>,
    pub(crate) events: Vec<StorageEvent>,
    /// The damage injected so far. Only the server knows whether it has been repaired.
    pub(crate) damages: Vec<DiskDamage>,
}

impl DiskStore {
    /// An empty disk.
    pub(crate) fn new(node: NodeId, options: DiskOptions, random: Random) -> Self {
        let incarnation = Incarnation(node.0);
        Self {
            disk: SimDisk::new(options.faults, random.clone()),
            identity: Identity { cluster: ClusterId(1), node, incarnation },
            options,
            random,
            storage: None,
            busy: BTreeSet::new(),
            wake_at: None,
            events: Vec::new(),
            damages: Vec::new(),
        }
    }

    /// Replaces the disk with an empty one that has a new incarnation.
    pub(crate) fn replace(&mut self) {
        let node = self.identity.node;
        let Incarnation(incarnation) = self.identity.incarnation;
        *self = Self::new(node, self.options, self.random.derive("replaced"));
        self.identity.incarnation = Incarnation(incarnation + 1_000);
    }

    /// Opens the storage and returns each group's recovered state.
    pub(crate) fn open(&mut self) -> Result<BTreeMap<GroupId, Recovered>, OpenError> {
        let options = self.options.storage;
        let (storage, found) = Storage::open(self.disk.clone(), self.identity, options)?;
        self.storage = Some(storage);
        Ok(found)
    }

    /// Simulates a power loss.
    pub(crate) fn crash(&mut self) {
        self.storage = None;
        self.disk.crash();
        self.busy.clear();
        self.wake_at = None;
        self.events.clear();
    }
}

impl SimEnvironment {
    /// At the end of a step, flushes the storage and starts the next operation on each idle lane.
    pub(crate) fn flush_disk(&mut self, id: NodeId) {
        let Self { now, queue, machines, .. } = self;
        let now = *now;
        let Some(machine) = machines.get_mut(id) else { return };
        let Some(disk) = &mut machine.disk else { return };
        let Some(storage) = &mut disk.storage else { return };
        storage.flush(now, &mut disk.events);
        let deadline = storage.deadline();
        let generation = machine.generation;
        let mut waits_for = None;
        for lane in [Lane::Log, Lane::Background] {
            let Some(next) = disk.disk.next(lane) else { continue };
            if disk.busy.insert(lane) {
                let is_in_the_way = lane == Lane::Log && next.file().starts_with("snapshot-");
                waits_for = waits_for.or(is_in_the_way.then(|| next.file().to_string()));
                let latency = machine.stores[0].draw_latency();
                let event = Event::Disk { node: id, generation, lane: Some(lane) };
                queue.push(now + latency, event);
                if lane == Lane::Log && std::mem::take(&mut machine.doomed) {
                    let at = now + latency / 2;
                    machine.crash_in_write_at = Some(at);
                    queue.push(at, Event::Die { node: id, generation });
                }
            }
        }
        if let Some(at) = deadline.map(|at| at.max(now))
            && disk.wake_at.is_none_or(|wake_at| at < wake_at)
        {
            disk.wake_at = Some(at);
            queue.push(at, Event::Disk { node: id, generation, lane: None });
        }
        if !disk.events.is_empty() {
            queue.push(now, Event::Disk { node: id, generation, lane: None });
        }
        if let Some(file) = waits_for {
            let what = format!("the log of {id} waits for {file}, and every group's vote with it");
            self.checked(Err(Violation { property: "No vote waits for a snapshot", what }));
        }
    }

    /// Records a storage event before it is delivered to the server.
    fn note_storage(&mut self, id: NodeId, event: &StorageEvent) {
        match event {
            StorageEvent::Persisted { group, mark } => {
                let place = self.place(*group);
                if let Some(machine) = self.machines.get_mut(id) {
                    machine.stores[place].mark_durable(*mark);
                }
            }
            StorageEvent::Snapshot { group, result: SnapshotInput::Finished { meta, .. } } => {
                let place = self.place(*group);
                if let Some(machine) = self.machines.get_mut(id) {
                    machine.stores[place].snapshot_is(meta.clone());
                }
                self.groups[place].1.finished_snapshot(id);
            }
            StorageEvent::DiskSpace { room, .. } if *room < DiskSpace::Enough => {
                self.reach(CoveragePoint::DiskFull);
            }
            StorageEvent::Failed { .. } => self.reach(CoveragePoint::DiskFailed),
            _ => {}
        }
    }
}

impl Cluster {
    /// A server's simulated disk, if the cluster uses the real storage.
    pub fn disk(&self, id: NodeId) -> Option<&SimDisk> {
        Some(&self.env.machines.get(id)?.disk.as_ref()?.disk)
    }

    /// Returns the reason why a server refused to start, if it did.
    pub fn refusal(&self, id: NodeId) -> Option<&str> {
        self.env.machines.get(id)?.refusal.as_deref()
    }

    /// Changes the fault settings of the real storage's disks, and of those that later replace them.
    pub fn make_disks_fail(&mut self, faults: DiskFaults) {
        for store in self.env.machines.values_mut().filter_map(|machine| machine.disk.as_mut()) {
            store.disk.set_faults(faults);
            store.options.faults = faults;
        }
    }

    /// Handles a completed disk operation or a storage timer.
    pub(crate) fn disk_event(&mut self, id: NodeId, lane: Option<Lane>) -> Checked {
        let now = self.env.now;
        let machine = self.env.machines.get_mut(id);
        let Some(disk) = machine.and_then(|machine| machine.disk.as_mut()) else { return Ok(()) };
        let Some(storage) = &mut disk.storage else { return Ok(()) };
        match lane {
            Some(lane) => {
                disk.busy.remove(&lane);
                if let Some(completion) = disk.disk.execute(lane) {
                    storage.complete(completion, &mut disk.events);
                }
            }
            None => disk.wake_at = disk.wake_at.filter(|at| *at > now),
        }
        for event in std::mem::take(&mut disk.events) {
            self.env.note_storage(id, &event);
            if let StorageEvent::Failed { .. } = event {
                // The process exits, as it does in `runtime`.
                self.crash(id, true);
            } else {
                self.deliver_storage_event(id, event)?;
            }
        }
        self.env.flush_disk(id);
        Ok(())
    }

    /// Starts a server on the real storage. Recovery must either find each durable record or report
    /// it as damaged.
    pub(crate) fn start_from_disk(&mut self, id: NodeId) {
        let Some(machine) = self.env.machines.get_mut(id) else { return };
        let Some(disk) = &mut machine.disk else { return };
        let mut found = match disk.open() {
            Ok(found) => found,
            Err(error) => {
                machine.refusal = Some(error.to_string());
                self.annotate(Some(id), || format!("refuses to start: {error}"));
                return self.env.reach(CoveragePoint::RefusedToStart);
            }
        };
        machine.refusal = None;
        let groups = self.env.groups.iter().map(|(group, _)| found.remove(group));
        let recovered: Vec<Recovered> = groups.map(Option::unwrap_or_default).collect();
        for (store, recovered) in machine.stores.iter_mut().zip(&recovered) {
            store.check_recovered(recovered);
        }
        if recovered.iter().any(|recovered| !recovered.damaged.is_empty()) {
            self.env.reach(CoveragePoint::StartedDamaged);
        }
        if recovered.iter().any(|recovered| recovered.lost.is_some()) {
            self.env.reach(CoveragePoint::StartedWithLoss);
        }
        self.start_from(id, recovered);
    }
}
