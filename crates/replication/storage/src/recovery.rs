//! Recovers each group's state from the log and snapshots in a data directory (RAFT-16, RAFT-17).
//!
//! Torn writes are discarded. Corrupt entries, lost entries and damaged or missing snapshots are
//! reported, so that other members can restore them (protocol-aware recovery, FAST '18). Some data
//! cannot be restored by another member: the directory's identity, a term and vote, or a membership
//! that no snapshot covers. If such data is damaged, recovery fails with an error that gives the
//! file, the offset and the cause.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use bytes::Bytes;
use quorate_contracts::{Entry, EntryId, GroupId, LogIndex, Recovered};
use thiserror::Error;

use crate::batch::{self, Decoded, GroupRecord, Header};
use crate::index::{GroupIndex, Location};
use crate::log_scan::{Damage, Step, read_at, walk};
use crate::snapshot::{DamagedFile, Snapshots};
use crate::{Disk, FileInfo, Identity, Storage, StorageOptions, TornReport, segment};

/// The reason why a directory cannot be opened. The directory is left unchanged.
#[derive(Debug, Error)]
pub enum OpenError {
    /// The files cannot be read.
    #[error("cannot read the data directory: {0}")]
    Io(#[from] io::Error),
    /// The newest segment is missing.
    #[error("segment {file} is missing, though it was written")]
    MissingSegment {
        /// The segment's file name.
        file: String,
    },
    /// A segment does not belong to this directory, or its header is damaged.
    #[error("{file}: {what}")]
    BadSegment {
        /// The segment's file name.
        file: String,
        /// A description of the problem.
        what: &'static str,
    },
    /// Data that had been written durably can no longer be read.
    #[error("{file}, byte {byte}: {what}; later writes show that it was durable")]
    Damaged {
        /// The segment.
        file: String,
        /// Where the batch begins.
        byte: u64,
        /// A description of the problem.
        what: String,
    },
    /// A finished snapshot is damaged, and there is no other member to resend it.
    #[error("{file}, byte {byte}: {what}")]
    DamagedSnapshot {
        /// The file.
        file: String,
        /// The offset of the damage.
        byte: u64,
        /// A description of the problem.
        what: String,
    },
    /// The snapshot that should precede the log is missing, and there is no other member to resend
    /// it.
    #[error("{file}: {what}")]
    MissingSnapshot {
        /// A pattern for the missing file's name.
        file: String,
        /// A description of the missing data.
        what: String,
    },
    /// Entries are missing at the start of the log.
    #[error("group {group}: the log begins after entry {base}, but the next one found is {found}")]
    Gap {
        /// The group.
        group: GroupId,
        /// Where the log begins.
        base: LogIndex,
        /// The first index found.
        found: LogIndex,
    },
}

impl<D: Disk> Storage<D> {
    /// Opens a data directory, verifies the whole log in one pass and returns each group's recovered state.
    pub fn open(
        disk: D,
        identity: Identity,
        options: StorageOptions,
    ) -> Result<(Self, BTreeMap<GroupId, Recovered>), OpenError> {
        let files = disk.list().map_err(OpenError::Io)?;
        sync_newest(&disk, &files)?;
        let mut scan = Scan::default();
        let mut extent = walk(&disk, &identity, &files, &mut |step| scan.take(step))?;
        let (snapshots, unneeded) = scan.judge(&disk, &identity, &files)?;
        extent.leftovers.extend(unneeded);
        let mut recovered = BTreeMap::new();
        let mut tail_bytes = options.tail_bytes;
        let mut left = scan.groups.len();
        for (group, index) in &scan.groups {
            let fair = tail_bytes / left;
            let tail = read_tail(&disk, &identity, *group, index, fair)?;
            tail_bytes -= tail.iter().map(cost).sum::<usize>();
            left -= 1;
            recovered.insert(*group, describe(*group, index, tail, &snapshots));
        }
        if options.alone && !recovered.values().all(Recovered::is_whole) {
            scan.refuse_without_others()?;
        }
        let file = segment::name(extent.newest);
        let mut storage =
            Self::new(disk, identity, options, scan.groups, extent, snapshots, scan.damage);
        storage.torn = scan.torn.map(|TornReport { byte, what }| Damage {
            file,
            byte,
            what,
            headers_lost: false,
        });
        storage.had_blank_segment = scan.has_blank_file || scan.lacks_first_batch;
        Ok((storage, recovered))
    }
}

/// Syncs the newest segment, because recovered data is treated as durable. Older segments are already synced.
fn sync_newest<D: Disk>(disk: &D, files: &[FileInfo]) -> Result<(), OpenError> {
    let Some(newest) = segment::numbers(files, segment::name).pop() else { return Ok(()) };
    disk.sync_existing(&segment::name(newest)).map_err(OpenError::Io)
}

impl DamagedFile {
    fn damage(&self) -> Damage {
        let Self { file, byte, what, .. } = self.clone();
        Damage { file, byte, what, headers_lost: true }
    }
}

/// The state accumulated while scanning the log.
#[derive(Clone, Debug, Default)]
pub(crate) struct Scan {
    pub(crate) groups: BTreeMap<GroupId, GroupIndex>,
    pub(crate) damage: Vec<Damage>,
    /// The torn write at the end of the latest segment.
    torn: Option<TornReport>,
    /// Whether the newest file has no readable header, and whether the latest segment has no whole batch.
    has_blank_file: bool,
    lacks_first_batch: bool,
    /// Whether the headers of any batch were lost.
    headers_lost: bool,
    /// Groups that may have lost entries. A group is removed from this set if a later record shows
    /// that it lost nothing.
    may_lack_entries: BTreeSet<GroupId>,
    /// Groups that may have lost their term and vote. A group is removed from this set when a later
    /// record provides those values.
    missing_hard_state: BTreeSet<GroupId>,
    /// Whether all groups are known. A lost batch may have contained the first record of a new
    /// group, so after a loss this is false until a batch lists every group.
    all_named: bool,
}

impl Scan {
    pub(crate) fn take(&mut self, step: Step) {
        match step {
            Step::Batch { location, decoded } | Step::Mark { location, decoded, .. } => {
                // The first batch of a segment always lists all groups, even though older builds
                // did not set the flag on it.
                self.all_named |= decoded.all_groups || location.offset == segment::HEADER_BYTES;
                self.lacks_first_batch = false;
                self.take_batch(decoded, location);
            }
            Step::Damage(damage) => {
                if damage.headers_lost {
                    self.headers_lost = true;
                    self.all_named = false;
                    self.may_lack_entries.extend(self.groups.keys());
                    self.missing_hard_state.extend(self.groups.keys());
                }
                self.damage.push(damage);
            }
            Step::Torn { offset, what } => self.torn = Some(TornReport { byte: offset, what }),
            Step::Segment(_) => {
                self.torn = None;
                self.lacks_first_batch = true;
            }
            Step::NeverWritten { .. } => self.has_blank_file = true,
        }
    }

    fn take_batch(&mut self, decoded: Decoded, location: Location) {
        for record in &decoded.records {
            self.take_record(record, location);
        }
        for (group, id) in decoded.bad_bodies {
            if let Some(index) = self.groups.get_mut(&group)
                && index.holds(id)
            {
                index.damaged.insert(id.index);
            }
        }
    }

    fn take_record(&mut self, record: &GroupRecord, location: Location) {
        let group = record.group;
        if self.headers_lost && !self.groups.contains_key(&group) {
            self.may_lack_entries.insert(group);
        }
        self.missing_hard_state.remove(&group);
        let index = self.groups.entry(group).or_default();
        if !self.may_lack_entries.contains(&group) {
            return index.take(record, location);
        }
        if index.is_followed_by(record) {
            self.may_lack_entries.remove(&group);
            index.lost = None;
            index.take(record, location);
        } else {
            index.fall_behind(record);
        }
    }

    /// Finishes the scan by reconciling the log with the snapshots, and fails if any damage cannot
    /// be repaired. Returns the snapshots and the names of obsolete files.
    pub(crate) fn judge<D: Disk>(
        &mut self,
        disk: &D,
        identity: &Identity,
        files: &[FileInfo],
    ) -> Result<(Snapshots, Vec<String>), OpenError> {
        self.finish();
        self.refuse_lost_votes()?;
        let (mut snapshots, damaged, mut unneeded) = Snapshots::open(disk, identity, files)?;
        adopt_snapshots(&mut self.groups, &snapshots);
        for file in damaged {
            self.damage.push(file.damage());
            let index = self.groups.entry(file.group).or_default();
            if recover_without_snapshot(index, &file, &snapshots) {
                unneeded.push(file.file);
            } else {
                snapshots.keep_damaged(file.group, file.file);
            }
        }
        for (group, index) in &mut self.groups {
            let covered = snapshots.newest(*group).map_or(EntryId::ZERO, |(meta, _)| meta.last);
            if index.base.index > covered.index {
                self.damage.push(missing_snapshot(*group, index.base.index, covered.index));
                lose_state(index, covered);
            }
            check_beginning(*group, index)?;
        }
        // Check this last, because a snapshot replaces any damaged membership entry that it covers.
        self.refuse_lost_members()?;
        Ok((snapshots, unneeded))
    }

    /// Assumes that a group has lost entries if the scan could not rule that out.
    fn finish(&mut self) {
        for group in &self.may_lack_entries {
            let index = self.groups.entry(*group).or_default();
            index.lost.get_or_insert(LogIndex(u64::MAX));
        }
    }

    /// Returns an error if there is damage that only another member could repair.
    fn refuse_without_others(&self) -> Result<(), OpenError> {
        let Some(Damage { file, byte, what, .. }) = self.damage.first() else { return Ok(()) };
        let what = format!("{what}; there is no other member to send it again");
        let file = file.clone();
        let byte = *byte;
        Err(match file.as_str() {
            missing if missing.ends_with(ANY_SNAPSHOT) => OpenError::MissingSnapshot { file, what },
            damaged if damaged.starts_with("snapshot-") => {
                OpenError::DamagedSnapshot { file, byte, what }
            }
            _ => OpenError::Damaged { file, byte, what },
        })
    }

    /// Returns an error if a vote may have been lost, because the server could then vote twice in
    /// the same term.
    fn refuse_lost_votes(&self) -> Result<(), OpenError> {
        let group = match self.missing_hard_state.first() {
            Some(group) => format!("group {group}"),
            None if self.headers_lost && !self.all_named => "some group".to_string(),
            None => return Ok(()),
        };
        let Some(damage) = self.damage.iter().rfind(|damage| damage.headers_lost) else {
            return Ok(());
        };
        Err(damage
            .refused(&format!("the newest term and vote of {group} may be in the damaged part")))
    }

    fn refuse_lost_members(&self) -> Result<(), OpenError> {
        for (group, index) in &self.groups {
            let tells_members = |at: &&LogIndex| index.memberships.contains_key(*at);
            let Some(at) = index.damaged.iter().find(tells_members) else { continue };
            let place = index.find(*at, 0).first().map(|(_, location)| *location);
            let is_there = |damage: &&Damage| {
                place.is_some_and(|place| {
                    damage.file == segment::name(place.segment) && damage.byte == place.offset
                })
            };
            let damage = self.damage.iter().find(is_there).or(self.damage.first());
            let why = format!("entry {at} of group {group} defines the group's membership");
            return damage.map_or(Ok(()), |damage| Err(damage.refused(&why)));
        }
        Ok(())
    }
}

impl Damage {
    /// Converts the damage to a startup error.
    fn refused(&self, why: &str) -> OpenError {
        let Self { file, byte, what, .. } = self.clone();
        OpenError::Damaged { file, byte, what: format!("{what}; {why}") }
    }
}

/// If a group's snapshot is ahead of its log, restarts the log after the snapshot. This situation
/// arises when a node crashes after saving a snapshot but before updating the log.
fn adopt_snapshots(groups: &mut BTreeMap<GroupId, GroupIndex>, snapshots: &Snapshots) {
    for group in snapshots.groups() {
        let index = groups.entry(group).or_default();
        let Some((meta, _)) = snapshots.newest(group) else { continue };
        if !index.holds(meta.last) && index.base.index <= meta.last.index {
            index.restart_after(meta.last);
        } else if index.damaged.first().is_some_and(|at| *at <= meta.last.index) {
            // Entries covered by the snapshot need no repair.
            index.rebase(meta.last);
        }
        index.lost = index.lost.filter(|lost| *lost > meta.last.index);
    }
}

/// The file name suffix used to report a missing snapshot.
pub(crate) const ANY_SNAPSHOT: &str = "-*.snap";

fn missing_snapshot(group: GroupId, base: LogIndex, covered: LogIndex) -> Damage {
    let newest = match covered {
        LogIndex::ZERO => "there is no snapshot".to_string(),
        covered => format!("the newest snapshot ends with {covered}"),
    };
    let what =
        format!("it is missing: the log of group {group} begins after entry {base}, and {newest}");
    let file = format!("snapshot-{}{ANY_SNAPSHOT}", group.0);
    Damage { file, byte: 0, what, headers_lost: true }
}

/// Marks all entries after `covered`, the end of the snapshot, as lost. They cannot be applied,
/// because there is a gap between the snapshot and the log. The server does not vote until a leader
/// sends a snapshot. The files stay on disk until then.
fn lose_state(index: &mut GroupIndex, covered: EntryId) {
    let last = index.last.index;
    index.restart_after(covered);
    index.lost = index.lost.max(Some(last));
}

/// Tries to recover a group without using its damaged snapshot. Returns whether an older snapshot
/// and the log are enough to rebuild the state.
fn recover_without_snapshot(
    index: &mut GroupIndex,
    damaged: &DamagedFile,
    snapshots: &Snapshots,
) -> bool {
    let older = snapshots.newest(damaged.group).map_or(EntryId::ZERO, |(meta, _)| meta.last);
    let last = index.last.index;
    let leads_up = index.base.index <= older.index;
    if leads_up && last >= damaged.last.index {
        return true;
    }
    if !leads_up {
        lose_state(index, older);
    }
    index.lost = index.lost.max(Some(last.max(damaged.last.index)));
    false
}

/// Fails if entries are missing between the log's base and the first entry found.
fn check_beginning(group: GroupId, index: &GroupIndex) -> Result<(), OpenError> {
    let base = index.base;
    let anchor = index.anchor();
    if anchor.index > base.index {
        let found = anchor.index.next();
        return Err(OpenError::Gap { group, base: base.index, found });
    }
    Ok(())
}

fn describe(
    group: GroupId,
    index: &GroupIndex,
    tail: Vec<Entry>,
    snapshots: &Snapshots,
) -> Recovered {
    let snapshot = snapshots.newest(group);
    Recovered {
        hard_state: index.hard_state,
        mark: index.mark,
        snapshot,
        base: index.base,
        term_starts: index.term_starts.clone(),
        last: index.last,
        tail,
        memberships: index.memberships.iter().map(|(at, data)| (*at, data.clone())).collect(),
        damaged: index.damaged.iter().copied().collect(),
        lost: index.lost,
    }
}

/// The approximate memory size of an entry.
fn cost(entry: &Entry) -> usize {
    entry.data.len() + 64
}

/// Reads a group's newest contiguous entries, up to a total size of `bytes_max`.
fn read_tail<D: Disk>(
    disk: &D,
    identity: &Identity,
    group: GroupId,
    index: &GroupIndex,
    bytes_max: usize,
) -> Result<Vec<Entry>, OpenError> {
    let mut tail = Vec::new();
    let mut bytes = 0;
    let mut last = index.last.index;
    'runs: while last > index.base.index
        && let Some((first, location)) = index.run_before(last)
    {
        for entry in read_run(disk, identity, group, first, location)?.into_iter().rev() {
            if entry.id.index > last {
                continue;
            }
            bytes += cost(&entry);
            if bytes > bytes_max || entry.id.index != last || entry.id.index < first {
                break 'runs;
            }
            // Copy the data so that it does not keep the whole batch in memory.
            tail.push(Entry { data: Bytes::copy_from_slice(&entry.data), ..entry });
            last = last.prev().unwrap_or_default();
        }
        if last >= first {
            break;
        }
    }
    tail.reverse();
    Ok(tail)
}

/// Reads the intact entries of the record that contains `first`.
fn read_run<D: Disk>(
    disk: &D,
    identity: &Identity,
    group: GroupId,
    first: LogIndex,
    location: Location,
) -> Result<Vec<Entry>, OpenError> {
    let file = segment::name(location.segment);
    let byte = location.offset;
    let bytes = read_at(disk, &file, byte, location.bytes as usize)?;
    let seed = segment::seed(identity, location.segment);
    entries_in(&bytes.into(), seed, group, first).ok_or_else(|| {
        let what = "the batch became unreadable during recovery".to_string();
        OpenError::Damaged { file, byte, what }
    })
}

/// Searches a batch for the group's last record that contains `index`, and returns that record's
/// intact entries. Returns `None` if the batch is unreadable.
pub(crate) fn entries_in(
    bytes: &Bytes,
    seed: u32,
    group: GroupId,
    index: LogIndex,
) -> Option<Vec<Entry>> {
    let decoded = batch::decode(bytes, &Header::read(bytes, seed)?, seed).ok()?;
    let covering = decoded.records.into_iter().rev().find(|record| {
        record.group == group && record.entries.iter().any(|entry| entry.id.index == index)
    });
    let whole = |entry: &Entry| !decoded.bad_bodies.contains(&(group, entry.id));
    Some(covering.map_or(Vec::new(), |record| record.entries.into_iter().filter(whole).collect()))
}
