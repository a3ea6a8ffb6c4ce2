//! A test fixture with one node's storage on a simulated disk, and a reference model.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{
    ClusterId, DiskSpace, Entry, EntryId, EntryKind, GroupId, HardState, Incarnation, LogIndex,
    NodeId, Random, Record, Recovered, SnapshotInput, SnapshotMeta, SnapshotOutput, Term, Time,
    WriteMark,
};
use quorate_sim::{DiskFaults, Lane, PHYSICAL_SECTOR_BYTES, SimDisk};
use quorate_storage::{Identity, OpenError, Storage, StorageEvent, StorageOptions};

pub(crate) const IDENTITY: Identity =
    Identity { cluster: ClusterId(1), node: NodeId(2), incarnation: Incarnation(3) };
pub(crate) const GROUPS: [GroupId; 2] = [GroupId(1), GroupId(2)];

/// Storage settings with small sizes, so that segments roll over often.
pub(crate) const OPTIONS: StorageOptions = StorageOptions {
    segment_bytes: 16 << 10,
    batch_bytes: 8 << 10,
    tail_bytes: 1 << 20,
    idle: Duration::from_millis(100),
    sector_bytes: None,
    snapshot_bytes_per_second: u64::MAX,
    reserve_bytes: 0,
    free_bytes_min: 0,
    free_bytes_of_others: 0,
    catch_up_bytes_max: u64::MAX,
    alone: false,
};

/// The same settings, with a mark after every batch.
pub(crate) const MARKED: StorageOptions =
    StorageOptions { sector_bytes: Some(PHYSICAL_SECTOR_BYTES), ..OPTIONS };

/// A group's expected state.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Model {
    pub(crate) hard_state: HardState,
    pub(crate) base: EntryId,
    pub(crate) entries: BTreeMap<LogIndex, Entry>,
}

impl Model {
    pub(crate) fn last(&self) -> EntryId {
        self.entries.values().next_back().map_or(self.base, |entry| entry.id)
    }

    fn take(&mut self, record: &Record) {
        self.hard_state = record.hard_state.unwrap_or(self.hard_state);
        if let Some(base) = record.base {
            self.entries = self.entries.split_off(&base.index.next());
            self.base = base;
        }
        if let Some(from) = record.truncate_from {
            self.entries.split_off(&from);
        }
        self.entries.extend(record.entries.iter().map(|entry| (entry.id.index, entry.clone())));
    }

    /// Converts recovered state to a model.
    fn of(found: &Recovered) -> Self {
        let entries = found.tail.iter().map(|entry| (entry.id.index, entry.clone())).collect();
        Self { hard_state: found.hard_state, base: found.base, entries }
    }
}

/// A group's expected state after each record, and its durable mark.
#[derive(Clone, Default)]
pub(crate) struct History {
    after: BTreeMap<WriteMark, Model>,
    pub(crate) now: Model,
    pub(crate) mark: WriteMark,
    pub(crate) vouched: WriteMark,
    /// The last entry of the latest finished snapshot, which determines its content.
    snapshot: EntryId,
}

/// The storage under test, together with its disk and the expected state of each group.
pub(crate) struct Node {
    pub(crate) disk: SimDisk,
    pub(crate) storage: Storage<SimDisk>,
    pub(crate) histories: BTreeMap<GroupId, History>,
    pub(crate) events: Vec<StorageEvent>,
    pub(crate) now: Time,
    /// The disk space that the storage last reported.
    pub(crate) room: DiskSpace,
    options: StorageOptions,
    /// The last entry of each group's snapshot in progress.
    taking: BTreeMap<GroupId, EntryId>,
}

impl Node {
    pub(crate) fn new(faults: DiskFaults, seed: u64) -> Self {
        Self::with(faults, seed, OPTIONS)
    }

    pub(crate) fn with(faults: DiskFaults, seed: u64, options: StorageOptions) -> Self {
        let disk = SimDisk::new(faults, Random::new(seed));
        let (storage, found) =
            Storage::open(disk.clone(), IDENTITY, options).expect("an empty disk opens");
        assert!(found.is_empty());
        let histories = GROUPS.into_iter().map(|group| (group, History::default())).collect();
        let events = Vec::new();
        let taking = BTreeMap::new();
        let now = Time::ZERO;
        let room = DiskSpace::Enough;
        Self { disk, storage, options, histories, events, now, room, taking }
    }

    /// Submits a record to the storage.
    pub(crate) fn persist(&mut self, group: GroupId, record: Record) {
        let history = self.histories.get_mut(&group).expect("the group is one of ours");
        history.mark = history.mark.next();
        history.now.take(&record);
        history.after.insert(history.mark, history.now.clone());
        self.storage.persist(group, history.mark, record);
    }

    /// Persists a random record.
    pub(crate) fn persist_anything(&mut self, group: GroupId, random: &mut Random) {
        let history = &self.histories[&group];
        let mut model = history.now.clone();
        let snapshot = history.snapshot;
        let covered = self.taking.get(&group).copied().unwrap_or(snapshot);
        let mut record = Record::default();
        if random.chance_ppm(200_000) {
            model.hard_state.term = model.hard_state.term.next();
            model.hard_state.voted_for = Some(NodeId(random.between(1, 3)));
            record.hard_state = Some(model.hard_state);
        }
        let index = LogIndex(snapshot.index.0.saturating_sub(random.below(3)));
        if index > model.base.index && random.chance_ppm(300_000) {
            record.base = model.entries.get(&index).map(|entry| entry.id);
        }
        let begins_after = record.base.unwrap_or(model.base).index;
        let mut last = model.last();
        if last.index > begins_after && random.chance_ppm(150_000) {
            let from = LogIndex(random.between(begins_after.0 + 1, last.index.0));
            let before = from.prev().and_then(|index| model.entries.get(&index));
            // Entries covered by the snapshot are committed and must not be truncated.
            if from > covered.index {
                last = before.map_or(record.base.unwrap_or(model.base), |entry| entry.id);
                record.truncate_from = Some(from);
            }
        }
        let term = model.hard_state.term.max(last.term);
        for i in 1..=random.below(4) {
            let kind = match random.below(6) {
                0 => EntryKind::Noop,
                1 => EntryKind::Membership,
                _ => EntryKind::Command,
            };
            let size = [3, 40, 700, 2_500][random.below(4) as usize];
            let size = if kind == EntryKind::Noop { 0 } else { size };
            let id = EntryId::new(LogIndex(last.index.0 + i), term);
            let data = vec![random.next_u64() as u8; size];
            record.entries.push(Entry::new(id, kind, data.into()));
        }
        if record.is_empty() {
            record.hard_state = Some(model.hard_state);
        }
        self.persist(group, record);
    }

    /// Starts a snapshot of the durable entries.
    pub(crate) fn begin_snapshot(&mut self, group: GroupId) {
        let history = &self.histories[&group];
        let Some(durable) = history.after.get(&history.vouched) else { return };
        // Skip the snapshot if its last entry has since been truncated. A real snapshot covers only
        // committed entries, which are never truncated.
        let last = durable.last();
        let held = history.now.entries.get(&last.index).is_some_and(|entry| entry.id == last);
        if last.index <= history.snapshot.index || !held || self.taking.contains_key(&group) {
            return;
        }
        self.taking.insert(group, last);
        let meta = SnapshotMeta { last, membership: Bytes::new() };
        let bytes = content(last);
        for work in [
            SnapshotOutput::Begin { meta },
            SnapshotOutput::Write { offset: 0, bytes },
            SnapshotOutput::Finish,
        ] {
            self.storage.snapshot(group, work, &mut self.events);
        }
        self.take_events();
    }

    pub(crate) fn flush(&mut self) {
        self.storage.flush(self.now, &mut self.events);
        self.take_events();
    }

    /// Runs a lane's next operation. Returns false if there is none.
    pub(crate) fn execute(&mut self, lane: Lane) -> bool {
        let Some(completion) = self.disk.execute(lane) else { return false };
        self.storage.complete(completion, &mut self.events);
        self.take_events();
        true
    }

    /// Runs disk operations until none are left.
    pub(crate) fn run_until_idle(&mut self) {
        self.flush();
        while self.execute(Lane::Background) || self.execute(Lane::Log) {}
    }

    /// Waits long enough for the log to write its idle marker.
    pub(crate) fn rest(&mut self) {
        self.run_until_idle();
        self.now += OPTIONS.idle;
        self.run_until_idle();
    }

    fn take_events(&mut self) {
        for event in self.events.drain(..) {
            match event {
                StorageEvent::Persisted { group, mark } => {
                    self.histories.entry(group).or_default().vouched = mark;
                }
                StorageEvent::DiskSpace { room, .. } => self.room = room,
                StorageEvent::Snapshot { group, result: SnapshotInput::Finished { meta, .. } } => {
                    self.taking.remove(&group);
                    self.histories.entry(group).or_default().snapshot = meta.last;
                }
                StorageEvent::Snapshot { group, result: SnapshotInput::Cancelled { .. } } => {
                    self.taking.remove(&group);
                }
                _ => {}
            }
        }
    }

    /// Restarts on this disk and checks that recovery finds a log prefix that includes all
    /// acknowledged records.
    pub(crate) fn start(self, disk: SimDisk) -> Result<Self, OpenError> {
        self.twin(disk)
    }

    /// Starts a copy of the node on the given disk.
    pub(crate) fn twin(&self, disk: SimDisk) -> Result<Self, OpenError> {
        let (storage, found) = Storage::open(disk.clone(), IDENTITY, self.options)?;
        let mut histories = self.histories.clone();
        for (group, history) in &mut histories {
            history.check(*group, &found.get(group).cloned().unwrap_or_default());
        }
        let events = Vec::new();
        let taking = BTreeMap::new();
        let now = self.now;
        let room = DiskSpace::Enough;
        let options = self.options;
        Ok(Self { disk, storage, options, histories, events, now, room, taking })
    }
}

/// The content of a snapshot that ends at `last`.
fn content(last: EntryId) -> Bytes {
    format!("everything up to {last} ").repeat(40).into()
}

impl History {
    /// Checks that the recovered state matches the model at or after the durable mark.
    fn check(&mut self, group: GroupId, found: &Recovered) {
        assert!(
            found.mark >= self.vouched,
            "group {group}: {} was vouched for, only {} is there",
            self.vouched,
            found.mark
        );
        let model = Model::of(found);
        let mut expected = self.after.get(&found.mark).cloned().unwrap_or_default();
        if let Some((meta, _)) = &found.snapshot
            && found.base != expected.base
        {
            // The log does not need entries that the snapshot covers.
            assert_eq!(found.base, meta.last, "group {group}");
            expected.take(&Record { base: Some(meta.last), ..Record::default() });
        }
        assert_eq!(model.hard_state, expected.hard_state, "group {group}, {}", found.mark);
        assert_eq!(model.base, expected.base, "group {group}, {}", found.mark);
        assert_eq!(model.entries, expected.entries, "group {group}, {}", found.mark);
        assert_eq!(found.last, expected.last(), "group {group}, {}", found.mark);
        let members = expected.entries.values().filter(|entry| entry.kind == EntryKind::Membership);
        let members: Vec<_> = members.map(|entry| (entry.id.index, entry.data.clone())).collect();
        assert_eq!(found.memberships, members, "group {group}, {}", found.mark);
        self.snapshot = found.snapshot.as_ref().map_or(EntryId::ZERO, |(meta, _)| meta.last);
        self.mark = found.mark;
        self.vouched = found.mark;
        self.now = expected;
        self.after.retain(|mark, _| *mark <= found.mark);
    }
}

/// Builds a record that appends entries in the given term.
pub(crate) fn append(from: u64, to: u64, term: u64, size: usize) -> Record {
    let entry = |index| {
        let data = Bytes::from(format!("{index:>size$}"));
        Entry::new(EntryId::new(LogIndex(index), Term(term)), EntryKind::Command, data)
    };
    Record { entries: (from..=to).map(entry).collect(), ..Record::default() }
}
