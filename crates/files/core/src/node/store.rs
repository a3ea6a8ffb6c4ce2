//! A chunkserver's disks, and its table of replicas.
//!
//! A damaged replica is kept and reported as short. Its other blocks stay readable, because they
//! may be the only remaining copies.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;

use quorate_contracts::{NodeId, Time};
use quorate_namespace::{ChunkId, Extent};

use super::context::Context;
use super::disk::Disk;
use crate::config::PIECE_BYTES_MAX;
use crate::disk::{DiskDone, DiskJob, Done, Purpose, Verified, Work, file_name};
use crate::health::DiskHealth;
use crate::heartbeat::Holding;
use crate::message::Head;

/// A disk with this many unfinished jobs refuses reads.
const JOBS_MAX: usize = 4096;

#[derive(Clone, Copy)]
pub(super) struct Replica {
    pub(super) disk: usize,
    pub(super) serial: u64,
    pub(super) size: u32,
    /// The length of the prefix that has no known damage.
    pub(super) intact: u32,
    pub(super) growing: bool,
    /// Whether the bytes after `intact` are the remains of an append that was never acknowledged.
    pub(super) is_torn: bool,
}

impl Replica {
    pub(super) fn new(cx: &mut Context, disk: usize, size: u32) -> Self {
        Self { disk, serial: cx.serial(), size, intact: size, growing: false, is_torn: false }
    }
}

#[derive(Default)]
pub(super) struct Store {
    disks: Vec<Disk>,
    pub(super) replicas: BTreeMap<ChunkId, Replica>,
    /// The chunks that are being written, copied, scrubbed or deleted. Only one of these operations
    /// can run on a chunk at a time.
    pub(super) locked: BTreeSet<ChunkId>,
    /// The changed replicas that must be reported to the masters.
    pub(super) changed: Vec<ChunkId>,
    /// Whether the next heartbeat should be sent early.
    pub(super) has_changes: bool,
    /// The jobs that count as failed without an answer from their disk.
    pub(super) abandoned: VecDeque<DiskJob>,
    last_job: u64,
}

impl Store {
    pub(super) fn new(disks: usize) -> Self {
        Self { disks: (0..disks).map(|_| Disk::default()).collect(), ..Self::default() }
    }

    pub(super) fn is_ready(&self) -> bool {
        self.disks.iter().all(|disk| disk.scanned || disk.health.failed)
    }

    /// The reserve does not count as free, because chunks may not take it.
    pub(super) fn health(&self, cx: &Context) -> Vec<DiskHealth> {
        let free = |disk: &Disk| disk.health.free.saturating_sub(cx.config.reserve_bytes);
        self.disks.iter().map(|disk| DiskHealth { free: free(disk), ..disk.health }).collect()
    }

    pub(super) fn is_idle(&self, disk: usize) -> bool {
        self.disks[disk].jobs() == 0
    }

    pub(super) fn is_readable(&self, disk: usize) -> bool {
        self.disks[disk].is_readable()
    }

    /// Whether all disks have been listed or have failed, and a replica can be read.
    pub(super) fn can_scrub(&self) -> bool {
        let has_replicas = |disk: &Disk| disk.is_readable() && disk.health.used > 0;
        self.is_ready() && self.disks.iter().any(has_replicas)
    }

    pub(super) fn hangs(&self, disk: usize) -> bool {
        self.disks[disk].health.hangs
    }

    /// Describes the problem of each disk that has failed or hangs.
    pub(super) fn problems(&self, cx: &Context) -> Vec<String> {
        let describe = |(index, disk): (usize, &Disk)| match disk.health {
            DiskHealth { failed: true, .. } => {
                Some(format!("{} has failed: {}", cx.disk_name(index), disk.failure))
            }
            DiskHealth { hangs: true, .. } => Some(format!("{} hangs", cx.disk_name(index))),
            _ => None,
        };
        self.disks.iter().enumerate().filter_map(describe).collect()
    }

    /// Returns the replica state to report. A replica on a failed disk is reported as having no
    /// intact bytes.
    pub(super) fn holding(&self, chunk: ChunkId) -> Option<Holding> {
        let replica = self.replicas.get(&chunk)?;
        let works = !self.disks[replica.disk].health.failed;
        let length = if works { replica.intact } else { 0 };
        Some(Holding { length, growing: works && replica.growing })
    }

    pub(super) fn has(&self, chunk: ChunkId, length: u32) -> bool {
        self.holding(chunk).is_some_and(|holding| holding.length >= length)
    }

    /// Whether a disk that does not hang has the range.
    pub(super) fn reads_quickly(&self, range: Extent) -> bool {
        self.has(range.chunk, range.end()) && !self.hangs(self.replicas[&range.chunk].disk)
    }

    pub(super) fn has_room(&self, disk: usize) -> bool {
        !self.disks[disk].health.failed && !self.disks[disk].health.full
    }

    /// Chooses the least busy disk for a new replica, and breaks ties by choosing the emptiest. A
    /// disk that hangs is the last resort.
    pub(super) fn choose_disk(&self) -> Option<usize> {
        let usable = (0..self.disks.len()).filter(|disk| self.is_ready() && self.has_room(*disk));
        usable.min_by_key(|index| {
            let disk = &self.disks[*index];
            (disk.health.hangs, disk.jobs(), disk.health.used)
        })
    }

    pub(super) fn submit(&mut self, cx: &mut Context, disk: usize, work: Work) {
        self.check_change(disk, &work);
        self.last_job += 1;
        let job = DiskJob { id: self.last_job, disk, work };
        self.abandoned.extend(self.disks[disk].submit(cx, job));
    }

    /// Jobs run concurrently, so a job that changes a chunk's files needs the chunk's lock. A
    /// replica must leave the table before its file is removed, because the masters count it.
    fn check_change(&self, disk: usize, work: &Work) {
        if let Work::Append { chunk, .. }
        | Work::Stage { chunk, .. }
        | Work::Truncate { chunk, .. }
        | Work::Remove { chunk, .. } = work
        {
            assert!(
                self.locked.contains(chunk),
                "One writer: a job on disk {disk} needs the lock of {chunk}"
            );
        }
        if let Work::Remove { chunk, name } = work {
            assert!(
                !self.is_replica(disk, *chunk, name),
                "Safe deletion: {name} on disk {disk} must leave the replica table first"
            );
        }
    }

    /// Whether the replica table refers to this file.
    fn is_replica(&self, disk: usize, chunk: ChunkId, name: &str) -> bool {
        name == file_name(chunk) && self.replicas.get(&chunk).is_some_and(|it| it.disk == disk)
    }

    /// Adds, updates or removes an entry in the replica table.
    pub(super) fn set(&mut self, chunk: ChunkId, new: Option<Replica>) {
        if let Some(old) = self.replicas.remove(&chunk) {
            self.disks[old.disk].health.used -= u64::from(old.size);
        }
        if let Some(new) = new {
            self.disks[new.disk].health.used += u64::from(new.size);
            self.replicas.insert(chunk, new);
        }
        self.changed.push(chunk);
    }

    pub(super) fn stop_growth(&mut self, chunk: ChunkId) {
        if let Some(replica) = self.replicas.get(&chunk).filter(|replica| replica.growing) {
            self.set(chunk, Some(Replica { growing: false, ..*replica }));
            self.has_changes = true;
        }
    }

    /// Deletes a replica unless it is busy. If it is busy, the leader will request the deletion
    /// again.
    pub(super) fn delete(&mut self, cx: &mut Context, chunk: ChunkId) {
        let Some(replica) = self.replicas.get(&chunk).copied() else { return };
        if self.locked.insert(chunk) {
            self.set(chunk, None);
            self.has_changes = true;
            let health = &mut self.disks[replica.disk].health;
            health.free = health.free.saturating_add(replica.size.into());
            self.submit(cx, replica.disk, Work::Remove { chunk, name: file_name(chunk) });
        }
    }

    pub(super) fn serve(&mut self, cx: &mut Context, to: NodeId, id: u64, range: Extent) {
        let can_serve = |replica: &&Replica| range.offset < replica.size;
        let Some(&Replica { disk, serial, size, .. }) =
            self.replicas.get(&range.chunk).filter(can_serve)
        else {
            return cx.send_head(to, Head::Fetched { id });
        };
        if self.disks[disk].jobs() >= JOBS_MAX {
            return decline(cx, to, id);
        }
        // The reader turns to another replica at once. The read still runs if it can, because this
        // replica may be the only one.
        if self.disks[disk].do_reads_hang(cx) {
            decline(cx, to, id);
            if !self.disks[disk].can_start_read() {
                return;
            }
        }
        let length = range.length.min(size - range.offset).min(PIECE_BYTES_MAX);
        let purpose = Purpose::Serve { to, id };
        let range = Extent { length, ..range };
        // A reader repeats a slow request. Reading twice would make a long queue longer.
        let is_same = |work: &Work| match work {
            Work::Read { range: queued, purpose: reader, .. } => {
                *reader == purpose && *queued == range
            }
            _ => false,
        };
        if !self.disks[disk].waiting_reads().any(is_same) {
            self.submit(cx, disk, Work::Read { range, serial, purpose });
        }
    }

    /// Records the damage that a read has found, if any (GFS-3).
    pub(super) fn check_read(
        &mut self,
        cx: &mut Context,
        range: Extent,
        serial: u64,
        result: io::Result<Done>,
    ) -> Verified {
        let cause = result.as_ref().err().map(io::Error::to_string);
        let read = if let Ok(Done::Read(read)) = result { read } else { Verified::default() };
        let is_new = |it: &&Replica| it.serial == serial && read.end < range.end().min(it.intact);
        if let Some(&replica) = self.replicas.get(&range.chunk).filter(is_new) {
            self.set(
                range.chunk,
                Some(Replica {
                    intact: read.end,
                    growing: false,
                    is_torn: read.at_tail,
                    ..replica
                }),
            );
            self.has_changes = true;
            if !read.at_tail {
                let cause =
                    cause.unwrap_or_else(|| format!("wrong checksum after byte {}", read.end));
                let name = file_name(range.chunk);
                let disk = cx.disk_name(replica.disk);
                cx.warn(format!(
                    "{name} on disk {disk} is damaged, and will be repaired if needed: {cause}"
                ));
                cx.counters.damaged_replicas += 1;
            }
        }
        read
    }

    /// Lists the chunks of new disks, measures free space, and tests the disks that have failed or
    /// hang.
    pub(super) fn probe(&mut self, cx: &mut Context) {
        for index in 0..self.disks.len() {
            if let Some(work) = self.disks[index].next_probe() {
                self.submit(cx, index, work);
            }
            if !self.disks[index].health.failed {
                self.delete_strays(cx, index);
            }
        }
    }

    fn delete_strays(&mut self, cx: &mut Context, disk: usize) {
        for (chunk, name) in std::mem::take(&mut self.disks[disk].strays) {
            if self.is_replica(disk, chunk, &name) {
                continue;
            }
            if self.locked.insert(chunk) {
                self.submit(cx, disk, Work::Remove { chunk, name });
            } else {
                self.disks[disk].strays.push((chunk, name));
            }
        }
    }

    /// When a running job becomes overdue.
    pub(super) fn deadline(&self, cx: &Context) -> Option<Time> {
        self.disks.iter().filter_map(|disk| disk.deadline(&cx.config)).min()
    }

    /// Acts on the jobs that are overdue. Returns the disks that have begun to hang.
    pub(super) fn watch(&mut self, cx: &mut Context) -> Vec<usize> {
        let mut hanging = Vec::new();
        for index in 0..self.disks.len() {
            let disk = &mut self.disks[index];
            let before = disk.health;
            self.abandoned.extend(disk.watch(cx));
            if disk.health.failed && !before.failed {
                disk.failure = format!("it has not answered for {:?}", cx.config.dead_after);
            }
            hanging.extend((disk.health.hangs && !before.hangs).then_some(index));
            self.report_disk(cx, index, before);
        }
        // If even the best disk hangs, make this node's own uploads avoid it. This works even if the masters
        // do not learn of the hang.
        if self.choose_disk().is_some_and(|disk| self.hangs(disk)) {
            cx.blame(cx.node);
        }
        hanging
    }

    /// Removes a finished job from its queue. Returns false if the job had been abandoned.
    pub(super) fn finish(&mut self, cx: &mut Context, done: &DiskDone) -> bool {
        let disk = done.job.disk;
        let before = self.disks[disk].health;
        let was_awaited = self.disks[disk].finish(cx, done);
        self.report_disk(cx, disk, before);
        was_awaited
    }

    /// Updates the state of a disk after any job.
    pub(super) fn account(&mut self, cx: &mut Context, job: &DiskJob, result: &io::Result<Done>) {
        let disk = &mut self.disks[job.disk];
        let before = disk.health;
        let was_scanned = disk.scanned;
        disk.account(job, result);
        disk.health.full = disk.health.free <= cx.config.reserve_bytes;
        if let Err(error) = result
            && (!before.failed || error.kind() == io::ErrorKind::NotConnected)
        {
            disk.failure = error.to_string();
        }
        // The disk that returns after an absence may have other chunks than before.
        if disk.scanned != was_scanned {
            self.chunks_on(job.disk).into_iter().for_each(|chunk| self.set(chunk, None));
        }
        self.report_disk(cx, job.disk, before);
        if let (Work::Scan, Ok(Done::Measured { listing, .. })) = (&job.work, result) {
            self.adopt(cx, job.disk, &listing.chunks);
            self.disks[job.disk].strays.extend_from_slice(&listing.staged);
        }
    }

    fn chunks_on(&self, disk: usize) -> Vec<ChunkId> {
        let on_disk = self.replicas.iter().filter(|(_, replica)| replica.disk == disk);
        on_disk.map(|(chunk, _)| *chunk).collect()
    }

    /// Tells the masters and the operator if the state of a disk has changed.
    fn report_disk(&mut self, cx: &mut Context, index: usize, before: DiskHealth) {
        let DiskHealth { full, failed, hangs, .. } = self.disks[index].health;
        self.has_changes |= full != before.full;
        if failed != before.failed {
            self.changed.extend(self.chunks_on(index));
        } else if hangs == before.hangs || failed {
            return;
        }
        self.has_changes = true;
        let name = cx.disk_name(index);
        let failure = &self.disks[index].failure;
        cx.warn(match (failed, hangs) {
            (true, _) => {
                format!("disk {name} has failed, and its chunks will be copied: {failure}")
            }
            (_, true) => format!("disk {name} hangs, and is avoided until it is quick again"),
            _ => format!("disk {name} works again"),
        });
    }

    /// Registers the chunks found on a disk. If two disks have the same chunk, the longer file is
    /// kept.
    fn adopt(&mut self, cx: &mut Context, disk: usize, chunks: &[(ChunkId, u32)]) {
        for &(chunk, size) in chunks {
            let known = self.replicas.get(&chunk).copied();
            let mut loser = Some(disk);
            if known.is_none_or(|known| known.size < size && !self.locked.contains(&chunk)) {
                self.set(chunk, Some(Replica::new(cx, disk, size)));
                loser = known.map(|known| known.disk);
            }
            loser
                .into_iter()
                .for_each(|disk| self.disks[disk].strays.push((chunk, file_name(chunk))));
        }
        self.has_changes = true;
    }
}

/// Answers a fetch that cannot be served at the moment, although the replica may be intact.
pub(super) fn decline(cx: &mut Context, to: NodeId, id: u64) {
    cx.send_head(to, Head::Fetched { id: !id });
    cx.send_head(to, Head::Fetched { id });
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHUNK: ChunkId = ChunkId(7);

    fn removal() -> Work {
        Work::Remove { chunk: CHUNK, name: file_name(CHUNK) }
    }

    #[test]
    #[should_panic(expected = "One writer: a job on disk 0 needs the lock of c7")]
    fn a_change_without_the_lock_panics() {
        Store::new(1).submit(&mut Context::default(), 0, removal());
    }

    #[test]
    #[should_panic(expected = "Safe deletion: 0000000000000007.chunk on disk 1")]
    fn removing_the_file_of_a_listed_replica_panics() {
        let mut cx = Context::default();
        let mut store = Store::new(2);
        store.set(CHUNK, Some(Replica::new(&mut cx, 1, 100)));
        store.locked.insert(CHUNK);
        store.submit(&mut cx, 0, removal());
        store.submit(&mut cx, 1, removal());
    }
}
