//! Lets operators inspect a data directory without modifying it. The inspection reads every file
//! and, where possible, continues after finding damage.

use quorate_contracts::{EntryId, GroupId, HardState, LogIndex, WriteMark};

use crate::index::GroupIndex;
use crate::log_scan::{Damage, Extent, Step, walk};
use crate::recovery::{ANY_SNAPSHOT, Scan};
use crate::{Disk, FileInfo, Identity, OpenError, segment, snapshot};

/// A report on a data directory.
#[derive(Clone, Debug, Default)]
pub struct Inspection {
    /// The segments that the log needs, oldest first.
    pub segments: Vec<SegmentReport>,
    /// Each group's state according to the log.
    pub groups: Vec<GroupReport>,
    /// The finished snapshots.
    pub snapshots: Vec<SnapshotReport>,
    /// Files that will be removed or reused at the next startup.
    pub leftovers: Vec<String>,
    /// Damaged or missing data.
    pub problems: Vec<Problem>,
    /// Whether a node could start from this directory.
    pub start: Start,
}

/// What would happen if a node were started from this directory.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum Start {
    /// All acknowledged data is intact.
    #[default]
    Whole,
    /// The node starts and fetches the damaged data from other members. If there are no other
    /// members, it refuses to start.
    Repairs,
    /// The node refuses to start, for this reason.
    Refuses(String),
}

/// A summary of one segment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SegmentReport {
    /// The file name.
    pub file: String,
    /// The number of the segment's first batch.
    pub first_batch: u64,
    /// The oldest segment that was still needed when this one was started.
    pub oldest_needed: u64,
    /// The number of readable batches.
    pub batches: u64,
    /// The number of entries in those batches, across all groups.
    pub entries: u64,
    /// The end offset of the last readable batch.
    pub used_bytes: u64,
    /// If the segment has a mark, the number of the last batch that the mark confirms as
    /// durable.
    pub durable_batch: Option<u64>,
    /// The torn write at the end of the segment, if any. Such a write was never acknowledged.
    pub torn: Option<TornReport>,
}

/// A write that was interrupted by a crash.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TornReport {
    /// The offset of the torn write.
    pub byte: u64,
    /// A description of the problem.
    pub what: String,
}

/// A summary of one group's state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupReport {
    /// The group's id.
    pub group: GroupId,
    /// The group's latest term and vote.
    pub hard_state: HardState,
    /// The group's latest write mark.
    pub mark: WriteMark,
    /// The log begins after this entry.
    pub base: EntryId,
    /// The last entry in the group's log.
    pub last: EntryId,
    /// The indexes of membership entries.
    pub memberships: Vec<LogIndex>,
    /// Entries with a valid header and a corrupt payload.
    pub damaged: Vec<EntryId>,
    /// The highest index of any entry that may have been lost along with its header.
    pub lost: Option<LogIndex>,
}

/// A finished snapshot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SnapshotReport {
    /// The file name.
    pub file: String,
    /// The group's id.
    pub group: GroupId,
    /// The last entry that the snapshot covers.
    pub last: EntryId,
    /// The size of the snapshot's content in bytes.
    pub bytes: u64,
}

/// A report of damaged or missing data.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Problem {
    /// The affected file, if any.
    pub file: Option<String>,
    /// The offset in the file, if known.
    pub byte: Option<u64>,
    /// A description of the problem.
    pub what: String,
}

/// Inspects every file in a data directory.
pub fn inspect<D: Disk>(disk: &D, identity: &Identity) -> Result<Inspection, OpenError> {
    let files = disk.list()?;
    let mut found = Inspection::default();
    let mut scan = Scan::default();
    let walked = walk(disk, identity, &files, &mut |step| {
        found.meet(&step);
        scan.take(step);
    });
    let mut judged = scan.clone();
    found.start = start(disk, identity, &files, &walked, &mut judged);
    // Report missing snapshots here, because the check for damaged snapshots below only looks at
    // files that exist.
    let missing = judged.damage.into_iter().filter(|damage| damage.file.ends_with(ANY_SNAPSHOT));
    found.problems.extend(missing.map(Problem::from));
    match walked {
        Ok(extent) => found.leftovers.extend(extent.leftovers),
        Err(error) => found.problems.push(error.into()),
    }
    found.groups = groups(&scan);
    found.problems.extend(scan.damage.into_iter().map(Problem::from));
    found.snapshots(disk, identity, &files);
    Ok(found)
}

/// Uses the scan results to predict whether recovery would succeed.
fn start<D: Disk>(
    disk: &D,
    identity: &Identity,
    files: &[FileInfo],
    walked: &Result<Extent, OpenError>,
    scan: &mut Scan,
) -> Start {
    if let Err(error) = walked {
        return Start::Refuses(error.to_string());
    }
    match scan.judge(disk, identity, files) {
        Err(error) => Start::Refuses(error.to_string()),
        Ok(_) if scan.groups.values().all(GroupIndex::is_whole) => Start::Whole,
        Ok(_) => Start::Repairs,
    }
}

impl Inspection {
    fn meet(&mut self, step: &Step) {
        if let Step::Segment(header) = step {
            self.segments.push(SegmentReport {
                file: segment::name(header.number),
                first_batch: header.first_batch,
                oldest_needed: header.oldest,
                batches: 0,
                entries: 0,
                used_bytes: segment::HEADER_BYTES,
                durable_batch: None,
                torn: None,
            });
        }
        if let Step::NeverWritten { number } = step {
            self.leftovers.push(segment::name(*number));
        }
        let Some(segment) = self.segments.last_mut() else { return };
        match step {
            Step::Batch { location, decoded } => {
                segment.batches += 1;
                let entries = decoded.records.iter().map(|record| record.entries.len() as u64);
                segment.entries += entries.sum::<u64>();
                segment.used_bytes = location.offset + location.bytes;
            }
            Step::Mark { durable, .. } => segment.durable_batch = Some(*durable),
            // The scan reports a torn write only once the next segment, or the end of the log,
            // shows that the write never became durable.
            Step::Torn { offset, what } => {
                segment.torn = Some(TornReport { byte: *offset, what: what.clone() });
            }
            Step::Segment(_) | Step::NeverWritten { .. } | Step::Damage(_) => {}
        }
    }

    fn snapshots<D: Disk>(&mut self, disk: &D, identity: &Identity, files: &[FileInfo]) {
        for info in files {
            match snapshot::inspect(disk, identity, &info.name) {
                Some(Ok((group, meta, bytes))) => {
                    let file = info.name.clone();
                    let last = meta.last;
                    self.snapshots.push(SnapshotReport { file, group, last, bytes });
                }
                Some(Err(error)) => self.problems.push(error.into()),
                None if info.name.ends_with(".unfinished") => {
                    self.leftovers.push(info.name.clone());
                }
                None => {}
            }
        }
    }
}

fn groups(scan: &Scan) -> Vec<GroupReport> {
    let report = |(group, index): (&GroupId, &GroupIndex)| GroupReport {
        group: *group,
        hard_state: index.hard_state,
        mark: index.mark,
        base: index.base,
        last: index.last,
        memberships: index.memberships.keys().copied().collect(),
        damaged: index.damaged.iter().filter_map(|at| index.id_at(*at)).collect(),
        lost: index.lost,
    };
    scan.groups.iter().map(report).collect()
}

impl From<Damage> for Problem {
    fn from(damage: Damage) -> Self {
        Self { file: Some(damage.file), byte: Some(damage.byte), what: damage.what }
    }
}

impl From<OpenError> for Problem {
    fn from(error: OpenError) -> Self {
        match error {
            OpenError::MissingSegment { file } => {
                Self { file: Some(file), byte: None, what: "it is missing".to_string() }
            }
            OpenError::MissingSnapshot { file, what } => {
                Self { file: Some(file), byte: None, what }
            }
            OpenError::BadSegment { file, what } => {
                Self { file: Some(file), byte: Some(0), what: what.to_string() }
            }
            OpenError::Damaged { file, byte, what }
            | OpenError::DamagedSnapshot { file, byte, what } => {
                Self { file: Some(file), byte: Some(byte), what }
            }
            other => Self { file: None, byte: None, what: other.to_string() },
        }
    }
}
