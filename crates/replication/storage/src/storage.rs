//! The write path of the log: queues records, writes them in batches, rotates segments and releases obsolete ones.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{
    ClusterId, DiskSpace, Entry, GroupId, Incarnation, LogIndex, NodeId, Record, SnapshotInput,
    Time, WriteMark,
};

use crate::batch::{self, GroupRecord, Kind};
use crate::index::{GroupIndex, Location, select};
use crate::log_scan::{Damage, Extent};
use crate::recovery::entries_in;
use crate::retention::{Footprint, Held};
use crate::reuse::Spare;
use crate::snapshot::Snapshots;
use crate::space::{NextSegment, RESERVE, Space};
use crate::{Completion, Disk, Operation, Ticket, segment};

/// The owner of a data directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Identity {
    /// The cluster.
    pub cluster: ClusterId,
    /// The node.
    pub node: NodeId,
    /// The incarnation of the data directory.
    pub incarnation: Incarnation,
}

/// Storage sizes, timeouts and rate limits.
#[derive(Clone, Copy, Debug)]
pub struct StorageOptions {
    /// The segment size. If a batch does not fit in the current segment, it is written to the next
    /// one, which is enlarged if necessary.
    pub segment_bytes: u64,
    /// The approximate maximum batch size. Further records wait for the next batch, and an
    /// oversized record gets a batch of its own.
    pub batch_bytes: usize,
    /// [`Storage::open`] returns each group's newest entries. This option limits their total size
    /// across all groups.
    pub tail_bytes: usize,
    /// How long the log must be idle before it writes a mark to record that its last batch is
    /// durable.
    pub idle: Duration,
    /// The unit in which the disk loses data, as a multiple of 64. If set, every batch is followed by
    /// a mark in the next sector, so that the loss of the log's last sector is noticed.
    pub sector_bytes: Option<u64>,
    /// The maximum rate at which snapshots are written. The limit leaves disk bandwidth for the
    /// log.
    pub snapshot_bytes_per_second: u64,
    /// The size of the reserve file, which holds terms, votes and other vital writes when no
    /// segment can be allocated. A size of 0 disables the reserve. A larger reserve makes the node
    /// stop accepting entries earlier.
    pub reserve_bytes: u64,
    /// The free space that must remain after allocating a segment. If less would remain, the disk
    /// is treated as full.
    pub free_bytes_min: u64,
    /// The free space that belongs to another log on the same disk. Neither segments nor snapshots
    /// take it, and `free_bytes_min` is counted on top of it.
    pub free_bytes_of_others: u64,
    /// The maximum size of the log that a group may pin for a follower that is catching up.
    pub catch_up_bytes_max: u64,
    /// Whether this node is the cluster's only member. If so, a damaged log cannot be repaired, so
    /// opening it fails and leaves all files unchanged.
    pub alone: bool,
}

impl Default for StorageOptions {
    fn default() -> Self {
        Self {
            segment_bytes: 64 << 20,
            batch_bytes: 8 << 20,
            tail_bytes: 32 << 20,
            idle: Duration::from_millis(100),
            sector_bytes: None,
            snapshot_bytes_per_second: 64 << 20,
            reserve_bytes: 8 << 20,
            free_bytes_min: 0,
            free_bytes_of_others: 0,
            catch_up_bytes_max: u64::MAX,
            alone: false,
        }
    }
}

/// A notification from storage.
#[derive(Debug)]
pub enum StorageEvent {
    /// The group's writes are durable up to the mark.
    Persisted {
        /// The group.
        group: GroupId,
        /// The newest durable mark.
        mark: WriteMark,
    },
    /// Answer to [`Storage::read_log`].
    Read {
        /// The group.
        group: GroupId,
        /// The first index requested.
        from: LogIndex,
        /// The entries that were read. Empty if the first requested entry has been removed from the
        /// log.
        entries: Vec<Entry>,
    },
    /// A snapshot operation has completed.
    Snapshot {
        /// The group.
        group: GroupId,
        /// The operation's result.
        result: SnapshotInput,
    },
    /// The available space has changed. While space is low, the storage layer keeps retrying the
    /// allocation with backoff.
    DiskSpace {
        /// The new level.
        room: DiskSpace,
        /// The reason why the next segment cannot be allocated. The current one may still have space.
        lack: Option<String>,
    },
    /// The group pins too many old segments and should release entries, taking a snapshot if
    /// necessary. This event is repeated whenever a new segment is started, until the group has
    /// released the entries.
    CompactionRequest {
        /// The group.
        group: GroupId,
        /// The last entry to release.
        through: LogIndex,
        /// If the group's state is smaller than this many bytes, it must not keep these entries for a
        /// follower that is catching up. Storage does not know the state's size, because a checkpoint's file
        /// holds only a manifest.
        urgent_below: u64,
    },
    /// The disk failed. No further write becomes durable until the node restarts and recovers.
    Failed {
        /// A description of the failure.
        reason: String,
    },
}

/// Cumulative I/O counters.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counters {
    /// The number of `fdatasync` calls on the log.
    pub syncs: u64,
    /// Batches written.
    pub batches: u64,
    /// Records written.
    pub records: u64,
    /// Entries written.
    pub entries: u64,
    /// Bytes written to the log.
    pub bytes: u64,
}

/// The log and the snapshots of one node.
#[derive(Debug)]
pub struct Storage<D> {
    pub(crate) disk: D,
    pub(crate) identity: Identity,
    pub(crate) options: StorageOptions,
    groups: BTreeMap<GroupId, GroupIndex>,
    queue: VecDeque<(GroupId, WriteMark, Record)>,
    /// The number of the current segment.
    pub(crate) segment: u64,
    /// Where the next batch begins.
    pub(crate) offset: u64,
    /// The first batch at or after this offset includes every group's state.
    overview_at: u64,
    pub(crate) segment_bytes: u64,
    /// The offset at which the written data ends. It is greater than `offset` if a mark follows
    /// the last batch.
    written: u64,
    /// Earlier segments that are still needed.
    pub(crate) held: Held,
    /// Obsolete segments kept for reuse.
    pub(crate) spares: Vec<Spare>,
    /// The oldest retained segment. It advances to `oldest_segment_needed` once the current
    /// segment's header is durable.
    oldest_segment: u64,
    oldest_segment_needed: u64,
    pub(crate) next_batch: u64,
    next_ticket: u64,
    writing: Writing,
    pub(crate) next_segment: NextSegment,
    pub(crate) space: Space,
    /// When to write an idle mark. `None` if no mark is needed.
    pub(crate) mark_at: Option<Time>,
    reads: BTreeMap<Ticket, PendingRead>,
    pub(crate) snapshots: Snapshots,
    /// The time of the last flush.
    pub(crate) now: Time,
    failed: bool,
    /// The damage found at startup.
    damage: Vec<Damage>,
    /// The incomplete write that the log ended with at startup.
    pub(crate) torn: Option<Damage>,
    /// Whether the first write to the newest segment was unreadable at startup. That write has no mark.
    pub(crate) had_blank_segment: bool,
    counters: Counters,
}

/// The log write that is currently in progress.
#[derive(Debug)]
enum Writing {
    Nothing,
    /// A batch is being written, and `marks` become durable when the write completes. If this is
    /// the first batch of a segment, obsolete segments are released at that point too.
    Batch {
        ticket: Ticket,
        marks: BTreeMap<GroupId, WriteMark>,
        begins_segment: bool,
    },
    /// The next segment is being renamed before its first batch is written.
    Segment {
        ticket: Ticket,
    },
}

#[derive(Debug)]
struct PendingRead {
    group: GroupId,
    from: LogIndex,
    to: LogIndex,
    bytes_max: usize,
    /// The last valid index and location of each batch being read.
    batches: Vec<(LogIndex, Location)>,
}

impl<D: Disk> Storage<D> {
    /// Creates the storage from recovered state. Writing continues in a new segment. If a torn
    /// write were overwritten instead, its remaining bytes could be mistaken for newer data.
    pub(crate) fn new(
        disk: D,
        identity: Identity,
        options: StorageOptions,
        groups: BTreeMap<GroupId, GroupIndex>,
        extent: Extent,
        snapshots: Snapshots,
        damage: Vec<Damage>,
    ) -> Self {
        groups.iter().for_each(|(group, index)| index.check(*group));
        let mut storage = Self {
            disk,
            identity,
            options,
            groups,
            queue: VecDeque::new(),
            segment: extent.newest,
            offset: 0,
            overview_at: 0,
            segment_bytes: 0,
            written: 0,
            held: Held::new(extent.footprints),
            spares: Vec::new(),
            oldest_segment: extent.oldest,
            oldest_segment_needed: extent.oldest,
            next_batch: extent.next_batch,
            next_ticket: 0,
            writing: Writing::Nothing,
            next_segment: NextSegment::Missing,
            space: Space::new(extent.reserve_bytes, &options),
            mark_at: None,
            reads: BTreeMap::new(),
            snapshots,
            now: Time::ZERO,
            failed: false,
            damage,
            torn: None,
            had_blank_segment: false,
            counters: Counters::default(),
        };
        let next = segment::prepared_name(extent.newest + 1);
        for name in extent.leftovers.into_iter().filter(|name| *name != next) {
            storage.submit(Operation::Remove { name });
        }
        // Do this before collecting the spares, so that an already preallocated segment is used
        // first.
        storage.retry_allocations();
        extent.unneeded.into_iter().for_each(|spare| storage.recycle_or_delete(spare));
        storage
    }

    /// Queues a record; it is written with the next batch.
    pub fn persist(&mut self, group: GroupId, mark: WriteMark, record: Record) {
        self.queue.push_back((group, mark, record));
    }

    /// Writes all queued records together (group commit). If a write is already in flight, they are
    /// written as soon as it completes. Records are never delayed by a timer.
    pub fn flush(&mut self, now: Time, out: &mut Vec<StorageEvent>) {
        self.now = self.now.max(now);
        if self.failed {
            return;
        }
        self.release_snapshot_events(out);
        self.retry_allocations();
        self.write();
        self.report_space(out);
    }

    /// When to call [`flush`](Self::flush) even if nothing was queued.
    pub fn deadline(&self) -> Option<Time> {
        if self.failed {
            return None;
        }
        // No idle mark can be written while a write is in flight or waiting for a segment.
        let idle = matches!(self.writing, Writing::Nothing) && self.queue.is_empty();
        let mark = if idle { self.mark_at } else { None };
        [self.room_deadline(), mark, self.snapshots.deadline()].into_iter().flatten().min()
    }

    /// Reads entries from the log. The result is delivered as a [`StorageEvent::Read`]. If there is
    /// nothing to read, the event is emitted immediately.
    pub fn read_log(
        &mut self,
        group: GroupId,
        from: LogIndex,
        to: LogIndex,
        bytes_max: usize,
        out: &mut Vec<StorageEvent>,
    ) {
        let index = self.groups.get(&group);
        let batches = index.map_or(Vec::new(), |index| index.find(from, bytes_max as u64));
        let (Some((_, first)), Some((_, last))) = (batches.first(), batches.last()) else {
            out.push(StorageEvent::Read { group, from, entries: Vec::new() });
            return;
        };
        let name = segment::name(first.segment);
        let offset = first.offset;
        let length = (last.offset + last.bytes - first.offset) as usize;
        let ticket = self.submit(Operation::Read { name, offset, length });
        self.reads.insert(ticket, PendingRead { group, from, to, bytes_max, batches });
    }

    /// Handles a completed disk operation.
    pub fn complete(&mut self, completion: Completion, out: &mut Vec<StorageEvent>) {
        if self.failed {
            return;
        }
        let Completion { ticket, result } = completion;
        if self.is_for_room(ticket) {
            return self.finish_allocation(ticket, result, out);
        }
        match result {
            Ok(bytes) => self.handle_success(ticket, bytes, out),
            Err(error) if self.handle_snapshot_error(ticket, &error, out) => {}
            Err(error) => self.fail(format!("the disk failed: {error}"), out),
        }
    }

    /// The underlying disk.
    pub fn disk(&self) -> &D {
        &self.disk
    }

    /// The damage found at startup. Each group's `Recovered` value describes how the damage affects
    /// that group.
    pub fn damage(&self) -> &[Damage] {
        &self.damage
    }

    /// The incomplete write that recovery found at the end of the log, and discarded.
    pub fn torn_write(&self) -> Option<&Damage> {
        self.torn.as_ref()
    }

    /// Whether recovery has discarded the end of the log: a torn batch, or a segment whose first write
    /// is unreadable. If the log is [alone](StorageOptions::alone), later startups find the same, until a
    /// record is written.
    pub fn has_discarded_write(&self) -> bool {
        self.torn.is_some() || self.had_blank_segment
    }

    /// The cumulative I/O counters.
    pub fn counters(&self) -> Counters {
        self.counters
    }

    /// Whether the disk failed.
    pub fn has_failed(&self) -> bool {
        self.failed
    }

    fn handle_success(&mut self, ticket: Ticket, bytes: Bytes, out: &mut Vec<StorageEvent>) {
        match &mut self.writing {
            Writing::Batch { ticket: batch, marks, begins_segment } if *batch == ticket => {
                let marks = std::mem::take(marks);
                let begins_segment = *begins_segment;
                self.writing = Writing::Nothing;
                out.extend(
                    marks.into_iter().map(|(group, mark)| StorageEvent::Persisted { group, mark }),
                );
                if begins_segment {
                    self.release_old_segments();
                    self.trim_segments();
                    self.request_releases(out);
                }
                self.mark_at = Some(self.now + self.options.idle);
                self.write();
                return self.report_space(out);
            }
            Writing::Segment { ticket: rename } if *rename == ticket => {
                self.writing = Writing::Nothing;
                return self.open_segment();
            }
            _ => {}
        }
        if let Some(read) = self.reads.remove(&ticket) {
            self.finish_read(&read, &bytes, out);
        } else {
            self.advance_snapshot(ticket, &bytes, out);
        }
    }

    /// Puts the storage into a permanent failed state. A failed sync is never retried, because the
    /// kernel may have dropped the dirty pages, and a retry could then report success without
    /// writing them (ATC '20, "Can Applications Recover from fsync Failures?").
    pub(crate) fn fail(&mut self, reason: String, out: &mut Vec<StorageEvent>) {
        self.failed = true;
        out.push(StorageEvent::Failed { reason });
    }

    pub(crate) fn submit(&mut self, operation: Operation) -> Ticket {
        self.next_ticket += 1;
        let ticket = Ticket(self.next_ticket);
        self.disk.submit(ticket, operation);
        ticket
    }

    /// Starts the next write if one is due and none is in flight.
    pub(crate) fn write(&mut self) {
        if self.failed || !matches!(self.writing, Writing::Nothing) {
            return;
        }
        if self.queue.is_empty() {
            // A new segment would hide the discarded write from the next startup.
            let must_stay =
                self.options.alone && self.counters.batches == 0 && self.has_discarded_write();
            return if !must_stay && self.rotation_frees_segments() {
                self.begin_segment(0)
            } else {
                self.write_idle_mark()
            };
        }
        let records = self.queue.iter().take(self.batch_records(u64::MAX));
        let bytes: usize = records.map(|(_, _, record)| bytes_at_most(record)).sum();
        let start = self.offset + self.mark_room();
        let fits = |states| start + batch_bytes_at_most(states, bytes) <= self.segment_bytes;
        if !fits(0) {
            return self.begin_segment(bytes);
        }
        let overview = self.offset >= self.overview_at && fits(self.groups.len());
        let states = if overview { self.states() } else { Vec::new() };
        self.write_batch(None, states);
    }

    /// Returns how many of the queued records fit in the next batch if `room` bytes are available.
    fn batch_records(&self, room: u64) -> usize {
        let mut bytes = 0;
        let fit = self.queue.iter().take_while(|(_, _, record)| {
            let first = bytes == 0;
            bytes += bytes_at_most(record);
            bytes as u64 <= room && (first || bytes <= self.options.batch_bytes)
        });
        fit.count()
    }

    /// Writes the queued records as one batch. If a segment header or group states are given, they
    /// are written first.
    fn write_batch(&mut self, header: Option<Bytes>, states: Vec<GroupRecord>) {
        let begins_segment = header.is_some();
        assert!(
            !begins_segment || states.len() == self.groups.len(),
            "Self-contained segments: segment {} must start with the states of all {} groups",
            self.segment,
            self.groups.len()
        );
        let head = header.unwrap_or_default();
        // More records may have been queued since this segment was chosen. Write only as many as
        // fit in the segment, because the disk may be full.
        let taken = self.offset + head.len() as u64 + self.mark_room();
        let left = self.segment_bytes.saturating_sub(taken);
        let room = (left / BLOCK * BLOCK).saturating_sub(batch_bytes_at_most(states.len(), 0));
        let count = self.batch_records(room);
        let records_bytes: usize =
            self.queue.iter().take(count).map(|(_, _, record)| bytes_at_most(record)).sum();
        let location = Location {
            segment: self.segment,
            offset: self.offset + head.len() as u64,
            bytes: batch_bytes_at_most(states.len(), records_bytes),
        };
        let kind = if states.is_empty() { Kind::Batch } else { Kind::Overview };
        if kind == Kind::Overview {
            // Scale the interval with the number of groups, so that their states remain a small part of the log.
            let every = OVERVIEW_EVERY_BYTES.max(64 * batch_bytes_at_most(states.len(), 0));
            self.overview_at = self.offset + every;
        }
        let mut records = states;
        let mut marks = BTreeMap::new();
        for (group, mark, record) in self.queue.drain(..count) {
            let index = self.groups.entry(group).or_default();
            let record = index.describe(group, mark, record);
            index.take(&record, location);
            index.check(group);
            marks.insert(group, mark);
            self.counters.records += 1;
            self.counters.entries += record.entries.len() as u64;
            records.push(record);
        }
        let seed = segment::seed(&self.identity, self.segment);
        let mut data =
            Vec::with_capacity(head.len() + (location.bytes + self.mark_room()) as usize);
        data.extend_from_slice(&head);
        batch::encode(kind, &records, self.next_batch, self.next_batch - 1, seed, &mut data);
        let bytes = data.len() as u64;
        assert!(
            bytes - head.len() as u64 <= location.bytes,
            "Whole batches: a read of {} bytes must cover batch {}",
            location.bytes,
            self.next_batch
        );
        self.next_batch += 1;
        self.mark_at = None;
        // A segment's first batch gets no mark. If this write were torn, a mark would wrongly claim that the
        // segment's header had been durable.
        if !begins_segment {
            self.append_mark(&mut data);
        }
        let ticket = self.write_at(self.offset, data.into());
        self.offset += bytes;
        self.counters.bytes += bytes;
        self.counters.batches += 1;
        self.writing = Writing::Batch { ticket, marks, begins_segment };
    }

    /// Writes and syncs data in the current segment.
    pub(crate) fn write_at(&mut self, offset: u64, data: Bytes) -> Ticket {
        let end = offset + data.len() as u64;
        self.check_writable();
        assert!(
            end <= self.segment_bytes,
            "Preallocated space: a write up to byte {end} must fit in a segment of {} bytes",
            self.segment_bytes
        );
        assert!(
            offset >= self.offset && offset.is_multiple_of(BLOCK),
            "Append-only log: a write at byte {offset} must be aligned, and not before byte {}",
            self.offset
        );
        self.counters.syncs += 1;
        self.written = self.written.max(end);
        self.submit(Operation::Write {
            name: segment::name(self.segment),
            offset,
            data,
            sync: true,
        })
    }

    /// Asserts that the previous batch is durable, which the next header or mark will claim.
    fn check_writable(&self) {
        assert!(!self.failed, "No retries: the log must not be written after a disk failure");
        assert!(
            matches!(self.writing, Writing::Nothing),
            "One batch at a time: the next write must wait for {:?}",
            self.writing
        );
    }

    /// Rotates to the next segment if it is ready.
    pub(crate) fn begin_segment(&mut self, batch_bytes: usize) {
        let needed = self.segment_bytes_needed(batch_bytes);
        match self.next_segment {
            NextSegment::Ready { bytes } if bytes >= needed => {
                self.name_segment(segment::prepared_name(self.segment + 1), bytes);
            }
            NextSegment::Ready { .. } => self.prepare_segment(needed),
            NextSegment::Missing if self.space.may_use_reserve(needed, &self.options) => {
                self.space.use_reserve();
                self.name_segment(RESERVE.to_string(), self.options.reserve_bytes);
            }
            NextSegment::Preparing { .. } | NextSegment::Missing => {}
        }
    }

    /// The segment size needed for the header, all group states, `batch_bytes` of records and a mark.
    pub(crate) fn segment_bytes_needed(&self, batch_bytes: usize) -> u64 {
        segment::HEADER_BYTES
            + batch_bytes_at_most(self.groups.len(), batch_bytes)
            + self.mark_room()
    }

    /// Renames a file so that it becomes the next segment.
    fn name_segment(&mut self, from: String, bytes: u64) {
        self.check_writable();
        let to = segment::name(self.segment + 1);
        let ticket = self.submit(Operation::Rename { from, to });
        self.next_segment = NextSegment::Missing;
        // There is no current segment before the first write after startup.
        if self.segment_bytes > 0 {
            let left = Footprint { written: self.written, bytes: self.segment_bytes };
            self.held.leave(self.segment, left);
        }
        self.segment += 1;
        self.segment_bytes = bytes;
        self.written = 0;
        self.writing = Writing::Segment { ticket };
    }

    /// Writes the header and every group's state to a segment that has just been renamed. Recovery
    /// can then restore that state without the older segments.
    fn open_segment(&mut self) {
        self.offset = 0;
        let oldest = self.oldest_needed();
        let number = self.segment;
        assert!(oldest <= number, "Needed segments: segment {number} must not release itself");
        let first_batch = self.next_batch;
        let header = segment::Header { number, first_batch, oldest }.encode(&self.identity);
        let states = self.states();
        self.oldest_segment_needed = oldest;
        self.write_batch(Some(header), states);
        self.retry_allocations();
    }

    /// Returns the oldest segment that any group still needs. If a group has lost entries, all
    /// segments are kept in case they are needed for manual recovery.
    fn oldest_needed(&self) -> u64 {
        if self.groups.values().any(|group| group.lost.is_some()) {
            return self.oldest_segment;
        }
        let needed = self.groups.values().filter_map(GroupIndex::oldest_segment).min();
        needed.unwrap_or(self.segment).max(self.oldest_segment)
    }

    /// Whether the next segment is being renamed.
    pub(crate) fn is_naming_segment(&self) -> bool {
        matches!(self.writing, Writing::Segment { .. })
    }

    /// Whether starting a new segment would release old ones.
    pub(crate) fn holds_back_segments(&self) -> bool {
        self.oldest_needed() > self.oldest_segment_needed
    }

    /// The space that will be left in the current segment once the queued records are written.
    pub(crate) fn segment_bytes_left(&self) -> u64 {
        let queued: usize = self.queue.iter().map(|(_, _, record)| bytes_at_most(record)).sum();
        self.segment_bytes.saturating_sub(self.offset + queued as u64 + self.mark_room())
    }

    pub(crate) fn groups(&self) -> &BTreeMap<GroupId, GroupIndex> {
        &self.groups
    }

    pub(crate) fn states(&self) -> Vec<GroupRecord> {
        self.groups.iter().map(|(group, index)| index.state(*group)).collect()
    }

    /// Releases the segments that are obsolete according to the current segment's header, which is
    /// durable by now. If a crash leaves their files behind, the header tells recovery to ignore
    /// them.
    fn release_old_segments(&mut self) {
        let oldest = self.oldest_segment_needed;
        assert!(
            self.groups.values().filter_map(GroupIndex::oldest_segment).all(|it| it >= oldest),
            "Needed segments: no group may have entries before segment {oldest}"
        );
        let unneeded = self.held.remove_before(oldest);
        if !unneeded.is_empty() {
            unneeded.into_iter().for_each(|spare| self.recycle_or_delete(spare));
            self.space.try_again_soon(self.now);
        }
        self.oldest_segment = self.oldest_segment_needed;
    }

    fn finish_read(&mut self, read: &PendingRead, bytes: &Bytes, out: &mut Vec<StorageEvent>) {
        let PendingRead { group, from, to, bytes_max, batches } = read;
        let group = *group;
        let from = *from;
        let Some((_, first)) = batches.first() else { return };
        let seed = segment::seed(&self.identity, first.segment);
        let mut entries = Vec::new();
        let mut left = *bytes_max;
        for (last, location) in batches {
            let next = LogIndex(from.0 + entries.len() as u64);
            let start = (location.offset - first.offset) as usize;
            let batch = bytes.slice(start.min(bytes.len())..);
            let found = entries_in(&batch, seed, group, next).unwrap_or_default();
            let found = select(found, next, *last.min(to), left);
            left = left.saturating_sub(found.iter().map(|entry| entry.data.len() + 1).sum());
            let is_whole = found.last().is_some_and(|entry| entry.id.index == *last);
            entries.extend(found);
            if !is_whole || left == 0 {
                break;
            }
        }
        // A failed read is not fatal if the entry is known to be damaged or was rewritten during
        // the read. In those cases, the caller will retry.
        let known = self.groups.get(&group).is_some_and(|index| {
            let is_there = index.find(from, 0).first().is_some_and(|(_, at)| at == first);
            index.damaged.contains(&from) || !is_there
        });
        if entries.first().is_none_or(|entry| entry.id.index != from) && !known {
            let name = segment::name(first.segment);
            let reason = format!("{name}, byte {}: entry {from} is corrupt", first.offset);
            return self.fail(reason, out);
        }
        out.push(StorageEvent::Read { group, from, entries });
    }
}

/// An upper bound on a record's size, excluding its entries.
const RECORD_BYTES_MAX: usize = 128;

/// The batch alignment.
const BLOCK: u64 = batch::HEADER_BYTES as u64;

/// The minimum number of bytes between two batches that include every group's state. When recovery
/// encounters damage, it can resume at the next such batch.
const OVERVIEW_EVERY_BYTES: u64 = 1 << 20;

/// An upper bound on a record's size in a batch.
fn bytes_at_most(record: &Record) -> usize {
    let entries = record.entries.iter().map(|entry| 32 + entry.data.len());
    RECORD_BYTES_MAX + entries.sum::<usize>()
}

/// An upper bound on a batch's size.
pub(crate) fn batch_bytes_at_most(states: usize, records_bytes: usize) -> u64 {
    batch::padded((batch::HEADER_BYTES + states * RECORD_BYTES_MAX + records_bytes) as u64)
}
