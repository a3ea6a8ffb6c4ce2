//! An abstract disk on which records become durable in order. A crash keeps an arbitrary prefix of the in-flight
//! records.
//!
//! Protocol tests use this store instead of the storage crate, which lets them run at a million
//! events per second. It can lose or damage whole entries. Torn sectors, reordering and flipped
//! bits are modelled by `disk`, which is used with the real storage.
//!
//! Invariant: a record is durable only after all records before it.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Cursor;
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{
    Entry, EntryId, EntryKind, HardState, LogIndex, NodeId, Random, Record, Recovered,
    SnapshotInput, SnapshotMeta, SnapshotOutput, Term, When, WriteMark,
};

use crate::WriteQueue;

/// The command of each entry that [`MemoryStore::preload`] writes.
pub const PRELOADED_COMMAND: &str = "x";

/// Settings for an in-memory store.
#[derive(Clone, Copy, Debug)]
pub struct StoreOptions {
    /// The minimum latency of a write and its sync.
    pub sync_min: Duration,
    /// The maximum latency of a write and its sync.
    pub sync_max: Duration,
    /// The maximum number of entries loaded into memory on restart. Older ones must be read from disk.
    pub tail_entries: usize,
}

impl Default for StoreOptions {
    fn default() -> Self {
        Self {
            sync_min: Duration::from_micros(100),
            sync_max: Duration::from_millis(2),
            tail_entries: 1_000,
        }
    }
}

/// A snapshot file.
#[derive(Clone, Debug, Default)]
struct SnapshotFile {
    meta: SnapshotMeta,
    content: Vec<u8>,
}

/// Counts how many pending records survived a crash and how many were lost.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CrashCounts {
    /// The number of records that survived without being acknowledged.
    pub kept: usize,
    /// The number of records that were lost.
    pub lost: usize,
}

/// The disk of one server.
#[derive(Debug)]
pub struct MemoryStore {
    pub(crate) options: StoreOptions,
    random: Random,
    hard_state: HardState,
    mark: WriteMark,
    base: EntryId,
    entries: BTreeMap<LogIndex, Entry>,
    /// Entries with a corrupt payload.
    damaged: BTreeSet<LogIndex>,
    /// Has the same meaning as `Recovered::lost`.
    lost: Option<LogIndex>,
    /// Entries that were durable, but that the server now knows to be damaged or lost. They still
    /// count as durable, because the server will not help elect a leader that lacks them.
    /// Acknowledgements that the server sent for these entries may still be in flight.
    lacking: BTreeMap<LogIndex, EntryId>,
    /// Entries up to this index were in a lost snapshot and are treated like the entries in
    /// `lacking`.
    lacking_through: LogIndex,
    snapshot: Option<SnapshotFile>,
    /// The snapshot that is being written. It is discarded if the server crashes.
    unfinished: Option<SnapshotFile>,
    writes: WriteQueue<(WriteMark, Record)>,
}

impl MemoryStore {
    /// An empty disk.
    pub fn new(options: StoreOptions, random: Random) -> Self {
        Self {
            options,
            random,
            hard_state: HardState::default(),
            mark: WriteMark(0),
            base: EntryId::ZERO,
            entries: BTreeMap::new(),
            damaged: BTreeSet::new(),
            lost: None,
            lacking: BTreeMap::new(),
            lacking_through: LogIndex::ZERO,
            snapshot: None,
            unfinished: None,
            writes: WriteQueue::default(),
        }
    }

    /// Gives an empty store a term and vote, and one durable entry for each of `terms`.
    pub fn preload(&mut self, hard_state: HardState, terms: &[u64]) {
        self.hard_state = hard_state;
        for (index, term) in (1..).map(LogIndex).zip(terms) {
            let id = EntryId::new(index, Term(*term));
            self.entries
                .insert(index, Entry::new(id, EntryKind::Command, Bytes::from(PRELOADED_COMMAND)));
        }
    }

    /// Creates an empty store with the same settings.
    pub fn emptied(&self) -> Self {
        Self::new(self.options, self.random.derive("emptied"))
    }

    /// Queues a record.
    pub fn persist(&mut self, mark: WriteMark, record: Record) {
        self.writes.queued.push_back((mark, record));
    }

    /// Starts writing the queued records, unless a write is already in flight. Returns the write's
    /// latency.
    pub fn flush(&mut self) -> Option<Duration> {
        self.writes.begin().then(|| self.draw_latency())
    }

    /// Completes the in-flight write.
    pub fn complete(&mut self) -> WriteMark {
        let written = self.writes.complete();
        assert!(!written.is_empty(), "no write is in flight");
        for (mark, record) in written {
            self.make_durable(mark, record);
        }
        self.mark
    }

    /// Records that the real storage has made everything up to `mark` durable.
    pub(crate) fn mark_durable(&mut self, mark: WriteMark) {
        while self.writes.queued.front().is_some_and(|(sent, _)| *sent <= mark) {
            if let Some((mark, record)) = self.writes.queued.pop_front() {
                self.make_durable(mark, record);
            }
        }
    }

    /// Records that the real storage finished a snapshot.
    pub(crate) fn snapshot_is(&mut self, meta: SnapshotMeta) {
        self.snapshot = Some(SnapshotFile { meta, content: Vec::new() });
    }

    /// Checks the state that the real storage recovered. It must contain every durable record that
    /// was not reported as damaged. The only other records allowed are those that were still
    /// queued.
    pub(crate) fn check_recovered(&mut self, found: &Recovered) {
        assert!(found.mark >= self.mark, "{} was vouched for, not found", self.mark);
        self.mark_durable(found.mark);
        self.writes.queued.clear();
        let covered = |file: &SnapshotFile| file.meta.last.index;
        let before = self.snapshot.take().as_ref().map_or(LogIndex::ZERO, covered);
        if let Some((meta, _)) = &found.snapshot {
            self.snapshot_is(meta.clone());
        }
        if self.snapshot.as_ref().map_or(LogIndex::ZERO, covered) < before {
            self.lacking_through = self.lacking_through.max(before);
        }
        // Damaged entries do not count as stored.
        let is_whole = |id: &EntryId| !found.damaged.contains(&id.index);
        let ids: Vec<EntryId> = ids_of(found).into_iter().filter(is_whole).collect();
        let expected = self.entries.values().map(|entry| entry.id).filter(is_whole);
        let expected: Vec<EntryId> = expected.filter(|id| id.index > found.base.index).collect();
        if found.lost.is_none() && found.base == self.base && expected != ids {
            let same = expected.iter().zip(&ids).take_while(|(a, b)| a == b).count();
            panic!(
                "log found is not the one written: after {same} entries behind {}, {} to {:?}, not {} to {:?}",
                found.base,
                ids.len(),
                ids.last(),
                expected.len(),
                expected.last()
            );
        }
        assert_eq!(found.hard_state, self.hard_state, "term and vote found");
        let mut held = std::mem::take(&mut self.entries);
        self.base = found.base;
        self.mark = found.mark;
        for id in ids {
            let known = held.remove(&id.index).filter(|entry| entry.id == id);
            let unknown = || Entry::new(id, EntryKind::Command, Bytes::new());
            self.entries.insert(id.index, known.unwrap_or_else(unknown));
        }
        self.lacking.extend(held.into_iter().map(|(index, entry)| (index, entry.id)));
    }

    /// Picks a random write latency.
    pub fn draw_latency(&mut self) -> Duration {
        let low = self.options.sync_min.as_nanos();
        let high = self.options.sync_max.as_nanos();
        Duration::from_nanos(self.random.between(low as u64, high as u64))
    }

    /// The newest durable mark.
    pub fn mark(&self) -> WriteMark {
        self.mark
    }

    /// The durable term and vote.
    pub fn hard_state(&self) -> HardState {
        self.hard_state
    }

    /// The index at which the durable log ends.
    pub fn last_index(&self) -> LogIndex {
        self.entries.last_key_value().map_or(self.base.index, |(index, _)| *index)
    }

    /// Whether no entry is damaged or known to be lost.
    pub fn is_whole(&self) -> bool {
        self.damaged.is_empty() && self.lost.is_none()
    }

    /// Whether this entry is in the durable log or covered by a snapshot.
    pub fn holds(&self, id: EntryId) -> bool {
        id.index <= self.base.index
            || self.snapshot.as_ref().is_some_and(|file| id.index <= file.meta.last.index)
            || self.entries.get(&id.index).is_some_and(|entry| entry.id == id)
    }

    /// Whether this entry is durable, or the server knows that it has lost a durable copy. In both
    /// cases, the server will not help elect a leader that lacks it.
    pub(crate) fn counts_as_holding(&self, id: EntryId) -> bool {
        self.holds(id)
            || id.index <= self.lacking_through
            || self.lacking.get(&id.index) == Some(&id)
    }

    /// Whether this entry will be durable by the time an output that waits for `when` is sent.
    pub(crate) fn holds_by(&self, id: EntryId, when: When) -> bool {
        if self.holds(id) {
            return true;
        }
        let When::Durable(mark) = when else { return false };
        self.writes.iter().take_while(|(sent, _)| *sent <= mark).any(|(_, record)| {
            let covered = record.base.is_some_and(|base| id.index <= base.index);
            covered || record.entries.iter().any(|entry| entry.id == id)
        })
    }

    /// The approximate size of the term, vote and log, which the labs call the Raft state size.
    pub fn state_bytes(&self) -> usize {
        const HARD_STATE: usize = 16;
        const ENTRY: usize = 8 + 8 + 1 + 4 + 4;
        HARD_STATE + self.entries.values().map(|entry| ENTRY + entry.data.len()).sum::<usize>()
    }

    /// Reads the entries from `from` to `to`, up to a total of `bytes_max` bytes. The first entry
    /// is returned even if it exceeds that limit. The read stops before a damaged entry.
    pub fn read_log(&self, from: LogIndex, to: LogIndex, bytes_max: usize) -> Vec<Entry> {
        let mut bytes = 0;
        let wanted = self.entries.range(from..=to.max(from)).map(|(_, entry)| entry);
        let fitting = wanted.take_while(|entry| {
            let first = bytes == 0;
            bytes += entry.data.len() + 1;
            (first || bytes <= bytes_max) && !self.damaged.contains(&entry.id.index)
        });
        fitting.cloned().collect()
    }

    /// Runs a snapshot file operation. If there is a response, the driver delays it by the duration
    /// of one write.
    pub fn snapshot(&mut self, work: SnapshotOutput) -> Option<SnapshotInput> {
        match work {
            SnapshotOutput::Begin { meta } => {
                self.unfinished = Some(SnapshotFile { meta, content: Vec::new() });
                None
            }
            SnapshotOutput::Write { offset, bytes } => {
                let file = self.unfinished.as_mut()?;
                assert_eq!(offset, file.content.len() as u64, "snapshot pieces come in order");
                file.content.extend_from_slice(&bytes);
                Some(SnapshotInput::Written { end: file.content.len() as u64 })
            }
            SnapshotOutput::Finish => {
                let file = self.unfinished.take()?;
                let meta = file.meta.clone();
                let bytes = file.content.len() as u64;
                self.snapshot = Some(file);
                Some(SnapshotInput::Finished { meta, bytes })
            }
            SnapshotOutput::Read { offset, bytes_max, to } => {
                self.read_piece(offset, bytes_max, to)
            }
            // Only the real storage can recover from a missing snapshot, so this store keeps it.
            SnapshotOutput::SetAside => None,
            SnapshotOutput::Load => self.snapshot.as_ref().map(|file| SnapshotInput::Loaded {
                meta: file.meta.clone(),
                reader: Box::new(Cursor::new(file.content.clone())),
            }),
        }
    }

    fn read_piece(&self, offset: u64, bytes_max: usize, to: NodeId) -> Option<SnapshotInput> {
        let file = self.snapshot.as_ref()?;
        let start = usize::try_from(offset).ok()?.min(file.content.len());
        let end = start.saturating_add(bytes_max).min(file.content.len());
        Some(SnapshotInput::Piece {
            meta: file.meta.clone(),
            offset,
            bytes: Bytes::copy_from_slice(&file.content[start..end]),
            last: end == file.content.len(),
            to,
        })
    }

    /// Simulates a crash, keeping a random prefix of the in-flight records.
    pub fn crash(&mut self) -> CrashCounts {
        let pending = self.writes.iter().count();
        let survivors = self.writes.crash(&mut self.random);
        let kept = survivors.len();
        for (mark, record) in survivors {
            self.make_durable(mark, record);
        }
        self.unfinished = None;
        CrashCounts { kept, lost: pending - kept }
    }

    /// Returns the state from which the server restarts.
    pub fn recover(&mut self) -> Recovered {
        self.adopt_snapshot();
        let all: Vec<&Entry> = self.entries.values().collect();
        let mut term_starts: Vec<EntryId> = Vec::new();
        for entry in &all {
            if term_starts.last().is_none_or(|start| start.term != entry.id.term) {
                term_starts.push(entry.id);
            }
        }
        let intact = all.iter().rev().take_while(|entry| !self.damaged.contains(&entry.id.index));
        let tail = all.len() - intact.take(self.options.tail_entries).count();
        let memberships = all.iter().filter(|entry| entry.kind == EntryKind::Membership);
        Recovered {
            hard_state: self.hard_state,
            mark: self.mark,
            snapshot: self.snapshot.as_ref().map(|f| (f.meta.clone(), f.content.len() as u64)),
            base: self.base,
            term_starts,
            last: all.last().map_or(self.base, |entry| entry.id),
            tail: all[tail..].iter().copied().cloned().collect(),
            memberships: memberships.map(|entry| (entry.id.index, entry.data.clone())).collect(),
            damaged: self.damaged.iter().copied().collect(),
            lost: self.lost,
        }
    }

    /// Discards a log that does not continue from the snapshot, and damaged entries that the
    /// snapshot covers.
    fn adopt_snapshot(&mut self) {
        let Some(last) = self.snapshot.as_ref().map(|file| file.meta.last) else { return };
        if !self.log_holds(last) {
            self.entries.clear();
            self.damaged.clear();
            self.base = last;
        } else if self.damaged.first().is_some_and(|at| *at <= last.index) {
            self.rebase(last);
        }
    }

    /// Stops reporting lost entries if the snapshot covers all of them.
    pub fn clear_covered_loss(&mut self) {
        if let Some(file) = &self.snapshot {
            self.lost = self.lost.filter(|lost| *lost > file.meta.last.index);
        }
    }

    /// Corrupts the payloads of these entries but keeps their ids.
    pub fn rot(&mut self, first: LogIndex, last: LogIndex) {
        self.damaged.extend(self.entries.range(first..=last).map(|(index, _)| *index));
    }

    /// Like [`Self::forget_from`], for the latest `entries` entries.
    pub(crate) fn forget(&mut self, entries: usize, noticed: bool) {
        let first = self.entries.keys().rev().take(entries).last().copied();
        let Some(first) = first else { return };
        self.forget_from(first, noticed);
    }

    /// Deletes the entries from `first` on. `noticed` controls whether recovery reports the loss.
    pub fn forget_from(&mut self, first: LogIndex, noticed: bool) {
        let gone = self.entries.split_off(&first);
        self.damaged.split_off(&first);
        if noticed {
            self.lost = self.lost.max(gone.last_key_value().map(|(index, _)| *index));
        }
    }

    fn log_holds(&self, id: EntryId) -> bool {
        id == self.base || self.entries.get(&id.index).is_some_and(|entry| entry.id == id)
    }

    fn rebase(&mut self, base: EntryId) {
        self.entries = self.entries.split_off(&base.index.next());
        self.damaged = self.damaged.split_off(&base.index.next());
        self.lacking = self.lacking.split_off(&base.index.next());
        self.base = base;
    }

    fn make_durable(&mut self, mark: WriteMark, record: Record) {
        assert!(mark > self.mark, "marks only grow: {mark} after {}", self.mark);
        self.mark = mark;
        self.hard_state = record.hard_state.unwrap_or(self.hard_state);
        if let Some(base) = record.base {
            self.rebase(base);
        }
        if let Some(from) = record.truncate_from {
            self.entries.split_off(&from);
            self.damaged.split_off(&from);
            self.lacking.split_off(&from);
        }
        self.lost = if record.confirmed { None } else { self.lost.max(record.lost) };
        for entry in record.entries {
            self.damaged.remove(&entry.id.index);
            self.lacking.remove(&entry.id.index);
            self.entries.insert(entry.id.index, entry);
        }
        if record.confirmed {
            let last = self.last_index();
            self.lacking.split_off(&last.next());
            self.lacking_through = LogIndex::ZERO;
        }
    }
}

/// The ids of the recovered log's entries.
fn ids_of(found: &Recovered) -> Vec<EntryId> {
    let ends = found.term_starts.iter().skip(1).map(|start| start.index.0);
    let ends = ends.chain([found.last.index.0 + 1]);
    let runs = found.term_starts.iter().zip(ends);
    let ids = |(start, end): (&EntryId, u64)| {
        let term = start.term;
        (start.index.0..end).map(move |index| EntryId::new(LogIndex(index), term))
    };
    runs.flat_map(ids).collect()
}
