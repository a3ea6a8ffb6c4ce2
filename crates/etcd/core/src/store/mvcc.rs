//! Multi-version storage: the value of each key at every revision since the last compaction.
//!
//! `history` lists every version above `floor` in the order of writing. Watches and compaction both
//! use this list. A version can be freed once its key has a newer version below the compaction
//! revision. When a version is removed from the history, the older versions of its key are
//! therefore freed. If the removed version is a tombstone, it is freed as well. Versions written at
//! the compaction revision are kept, because a watch can start at that revision. As a result,
//! compaction works through the history incrementally and never has to scan all keys. The
//! versions that the compaction revision has replaced are freed last, by a command of its own.

use std::collections::{BTreeSet, VecDeque};
use std::ops::{ControlFlow, Range};

use bytes::Bytes;

use super::bulk_deletions::BulkDeletions;
use super::index::{Index, Order, Walk};
use super::prefixes::Prefixes;
use super::version::{Encoded, Position, Version};
use super::versions::{Size, VersionId, Versions};
use crate::messages::mvccpb::{Event, KeyValue, event::EventType};
use crate::{KeyRange, LeaseId, Refusal, Revision};

/// The keys and their versions.
#[derive(Debug)]
pub(crate) struct Mvcc {
    pub(super) versions: Versions,
    index: Index,
    pub(super) history: VecDeque<VersionId>,
    pub(super) bulk_deletions: BulkDeletions,
    /// The lower bound of the history, which contains all versions after this position and no
    /// others.
    pub(super) floor: Position,
    /// The newest revision.
    pub(super) current: Revision,
    /// The oldest readable revision, or -1 before the first compaction.
    pub(super) compacted: Revision,
    pub(super) live: Live,
    pub(super) prefixes: Prefixes,
}

/// Totals for the keys that exist at the newest revision.
#[derive(Debug, Default)]
pub(super) struct Live {
    pub(super) keys: u64,
    pub(super) key_bytes: u64,
}

impl Default for Mvcc {
    fn default() -> Self {
        Self {
            versions: Versions::default(),
            index: Index::default(),
            history: VecDeque::new(),
            bulk_deletions: BulkDeletions::default(),
            floor: Position::default(),
            current: Revision::FIRST,
            compacted: Revision(-1),
            live: Live::default(),
            prefixes: Prefixes::default(),
        }
    }
}

impl Mvcc {
    /// Writes a value, and returns the lease that the key had.
    pub(super) fn put(
        &mut self,
        at: Position,
        key: &[u8],
        value: &[u8],
        lease: LeaseId,
    ) -> LeaseId {
        let first = Version { key, value, at, created: at.revision, version: 1, lease };
        let Some(newest) = self.index.live_mut(&self.versions, key) else {
            self.write(&first);
            return LeaseId::NONE;
        };
        let Version { created, version, lease: old_lease, .. } = self.versions.get(*newest);
        let before = self.versions.total();
        let id = self.versions.add(&Version { created, version: version + 1, ..first });
        self.prefixes.count(key, before, self.versions.total());
        self.versions.supersede(std::mem::replace(newest, id), id);
        self.enter_history(id, at);
        old_lease
    }

    /// Deletes an existing key.
    pub(super) fn delete(&mut self, at: Position, key: &[u8]) {
        self.write(&Version::tombstone(key, at));
    }

    pub(super) fn write(&mut self, version: &Version<'_>) {
        let before = self.versions.total();
        let id = self.versions.add(version);
        self.prefixes.count(version.key, before, self.versions.total());
        self.make_newest(id);
        self.enter_history(id, version.at);
    }

    fn enter_history(&mut self, id: VersionId, at: Position) {
        self.bulk_deletions.record(&self.versions, self.history.back().copied(), id, at);
        self.history.push_back(id);
    }

    fn make_newest(&mut self, id: VersionId) {
        let old = self.index.set(&self.versions, id);
        if let Some(old) = old {
            self.versions.supersede(old, id);
        }
        let was = u64::from(old.is_some_and(VersionId::is_live));
        let is = u64::from(id.is_live());
        let live = &mut self.live;
        let bytes = self.versions.key_bytes(id) as u64;
        live.keys = live.keys + is - was;
        live.key_bytes = live.key_bytes + is * bytes - was * bytes;
    }

    pub(super) fn history_len(&self) -> usize {
        self.history.len()
    }

    /// The latest version of a key, if the key exists.
    pub(crate) fn newest(&self, key: &[u8]) -> Option<VersionId> {
        self.index.get(&self.versions, key).filter(|id| id.is_live())
    }

    /// The newest revision.
    pub(crate) fn current(&self) -> Revision {
        self.current
    }

    /// Decodes a key's latest version.
    pub(crate) fn get(&self, newest: VersionId) -> Version<'_> {
        self.versions.get(newest)
    }

    /// Fetches any version, from the archive if necessary.
    pub(crate) fn read(&self, id: VersionId) -> Encoded<'_> {
        self.versions.read(id)
    }

    /// Returns a version's key and position without reading the archive.
    pub(crate) fn key_and_position(&self, id: VersionId) -> (&[u8], Position) {
        (self.versions.key(id), self.versions.position(id))
    }

    /// Checks that a revision is readable. `None` means the latest revision.
    pub(super) fn check_readable(&self, revision: Option<Revision>) -> Result<(), Refusal> {
        match revision {
            Some(revision) if revision > self.current => Err(Refusal::FutureRevision),
            Some(revision) if revision < self.compacted => Err(Refusal::Compacted),
            _ => Ok(()),
        }
    }

    /// Visits the keys in a range as of the given revision. Stops early if `visit` returns `Break`.
    pub(crate) fn walk(
        &self,
        range: KeyRange<'_>,
        revision: Option<Revision>,
        order: Order,
        mut visit: impl FnMut(VersionId) -> ControlFlow<()>,
    ) {
        self.scan(range, revision, order, |_, id| id.map_or(ControlFlow::Continue(()), &mut visit));
    }

    /// Like [`walk`](Self::walk), but also visits the keys that must be skipped because they did not
    /// exist at the revision. `visit` gets the key's latest version and its version at the revision.
    pub(super) fn scan(
        &self,
        range: KeyRange<'_>,
        revision: Option<Revision>,
        order: Order,
        mut visit: impl FnMut(VersionId, Option<VersionId>) -> ControlFlow<()>,
    ) {
        let walk = Walk { range, order, live_only: revision.is_none() };
        let mut visit = |newest| match revision {
            None => visit(newest, Some(newest)),
            Some(at) => visit(newest, self.versions.as_of(newest, at).filter(|id| id.is_live())),
        };
        let _ = self.index.walk(&self.versions, walk, &mut visit);
    }

    /// Counts the keys in a range at a revision.
    ///
    /// For an older revision, this starts with the current count and undoes the changes made since
    /// that revision. If there are more changes than keys, it scans the range instead.
    pub(crate) fn count(&self, range: KeyRange<'_>, revision: Option<Revision>) -> u64 {
        let now = self.index.count(&self.versions, range);
        let Some(revision) = revision.filter(|revision| *revision < self.current) else {
            return now;
        };
        let since = self.written_since(revision.next());
        if since.len() as u64 > now {
            let mut count = 0;
            self.walk(range, Some(revision), Order::Ascending, |_| {
                count += 1;
                ControlFlow::Continue(())
            });
            return count;
        }
        let changed = since.filter(|id| range.contains(self.versions.key(*id)));
        changed.fold(now, |count, id| self.uncount(count, id, revision))
    }

    /// Corrects `count` for a key that changed after `revision`. To correct each key only once,
    /// this does nothing unless `id` is the key's first change after that revision.
    fn uncount(&self, count: u64, id: VersionId, revision: Revision) -> u64 {
        let before = self.before(id);
        if before.is_some_and(|before| self.versions.position(before).revision > revision) {
            return count;
        }
        let was = u64::from(before.is_some_and(VersionId::is_live));
        let is = u64::from(self.newest(self.versions.key(id)).is_some());
        count + was - is
    }

    /// The previous version of the same key, which may be a tombstone.
    fn before(&self, id: VersionId) -> Option<VersionId> {
        let (key, at) = self.key_and_position(id);
        let newest = self.index.get(&self.versions, key)?;
        self.versions.as_of(newest, Revision(at.revision.0 - 1))
    }

    /// All versions written at or after `from`, in order. `from` must not have been compacted.
    pub(crate) fn written_since(&self, from: Revision) -> impl ExactSizeIterator<Item = VersionId> {
        self.history.range(self.start_of(from)..).copied()
    }

    /// The revisions from `from` on that have written a key in a range, unless finding them takes
    /// more than `steps_max` steps. Also returns the steps taken. `from` must not have been compacted.
    pub(crate) fn revisions_of(
        &self,
        range: KeyRange<'_>,
        from: Revision,
        steps_max: usize,
    ) -> (usize, Option<BTreeSet<Revision>>) {
        let mut steps = 0;
        let mut revisions = BTreeSet::new();
        let mut visit = |newest| {
            let mut version = Some(newest);
            while steps < steps_max {
                steps += 1;
                let revision = version.map(|id| self.versions.position(id).revision);
                let Some(revision) = revision.filter(|it| *it >= from) else {
                    return ControlFlow::Continue(());
                };
                revisions.insert(revision);
                version = self.versions.as_of(newest, Revision(revision.0 - 1));
            }
            ControlFlow::Break(())
        };
        let walk = Walk { range, order: Order::Ascending, live_only: false };
        let is_complete = self.index.walk(&self.versions, walk, &mut visit).is_continue();
        (steps, is_complete.then_some(revisions))
    }

    /// The index in `history` of the first version at or after a revision.
    pub(super) fn start_of(&self, revision: Revision) -> usize {
        let is_older = |id: &VersionId| self.versions.position(*id).revision < revision;
        // Fast path: check the end of the history first, because watches ask for the newest revision after
        // every write.
        match self.history.iter().rev().take(4).position(is_older) {
            Some(newer) => self.history.len() - newer,
            None => self.history.partition_point(is_older),
        }
    }

    /// The revision that follows the oldest quarter of the history.
    pub(super) fn first_quarter_end(&self) -> Revision {
        let end = self.history.get(self.history.len() / 4);
        end.map_or(self.current, |id| self.versions.position(*id).revision.next().min(self.current))
    }

    /// The part of the history that a revision has written.
    pub(super) fn span(&self, revision: Revision) -> Range<usize> {
        self.start_of(revision)..self.start_of(revision.next())
    }

    /// Converts a version to its API message.
    pub(crate) fn key_value(&self, id: VersionId) -> KeyValue {
        self.key_value_of(Bytes::copy_from_slice(self.versions.key(id)), id, false)
    }

    /// Converts a version to its API message, reusing the caller's copy of the key.
    pub(crate) fn key_value_of(&self, key: Bytes, id: VersionId, keys_only: bool) -> KeyValue {
        let encoded = self.read(id);
        let version = encoded.decode();
        KeyValue {
            key,
            create_revision: version.created.0,
            mod_revision: version.at.revision.0,
            version: version.version as i64,
            value: if keys_only { Bytes::new() } else { Bytes::copy_from_slice(version.value) },
            lease: version.lease.0,
        }
    }

    /// The watch event for a version.
    pub(crate) fn event(&self, id: VersionId) -> Event {
        let kind = if id.is_live() { EventType::Put } else { EventType::Delete };
        Event { r#type: kind.into(), kv: Some(self.key_value(id)), prev_kv: None }
    }

    /// The key's previous value, unless it has been compacted.
    pub(crate) fn previous(&self, id: VersionId) -> Option<KeyValue> {
        let before = Revision(self.versions.position(id).revision.0 - 1);
        let known = before >= self.compacted;
        self.before(id).filter(|id| id.is_live() && known).map(|id| self.key_value(id))
    }

    /// Makes all revisions below `revision` unreadable.
    pub(super) fn compact(&mut self, revision: Revision) -> Result<(), Refusal> {
        if revision <= self.compacted {
            return Err(Refusal::Compacted);
        }
        if revision > self.current {
            return Err(Refusal::FutureRevision);
        }
        self.compacted = revision;
        self.bulk_deletions.forget_before(revision);
        Ok(())
    }

    /// Whether any compacted versions remain to be freed.
    pub(crate) fn has_garbage(&self) -> bool {
        let is_compacted = |id: &VersionId| self.versions.position(*id).revision < self.compacted;
        self.floor.revision < self.compacted && self.history.front().is_some_and(is_compacted)
    }

    /// Removes up to `count` compacted versions from the front of the history, and frees the data
    /// that is no longer needed.
    pub(super) fn collect_garbage(&mut self, count: usize) {
        for _ in 0..count {
            if !self.has_garbage() {
                return;
            }
            if let Some(id) = self.history.pop_front() {
                self.leave_history(id);
            }
        }
    }

    /// The versions that were written at the compaction revision.
    fn at_compaction(&self) -> impl ExactSizeIterator<Item = VersionId> {
        self.history.range(self.span(self.compacted)).copied()
    }

    /// The values that the compaction revision has replaced or deleted, and that are not freed yet.
    fn replaced_at_compaction(&self) -> impl Iterator<Item = VersionId> {
        self.at_compaction().filter_map(|id| self.before(id)).filter(|before| before.is_live())
    }

    /// Whether [`finish_compaction`](Self::finish_compaction) would free anything.
    pub(crate) fn is_compaction_unfinished(&self) -> bool {
        self.replaced_at_compaction().next().is_some()
    }

    /// Frees the values that the compaction revision has replaced or deleted. Otherwise, a full store would
    /// stay full after its keys were deleted and compacted. All other garbage must have been collected
    /// first. Skips the revision's first `skip` keys, visits up to `keys_max`, and returns the number
    /// visited.
    pub(super) fn finish_compaction(&mut self, skip: usize, keys_max: usize) -> usize {
        let Range { start, end } = self.span(self.compacted);
        let written: Vec<_> =
            self.history.range(start + skip..end).take(keys_max).copied().collect();
        let at = Position { revision: self.compacted, sub: 0 };
        for id in &written {
            if let Some(newest) = self.index.get(&self.versions, self.versions.key(*id)) {
                let before = self.versions.total();
                self.versions.drop_before(newest, at);
                self.prefixes.count(self.versions.key(newest), before, self.versions.total());
            }
        }
        written.len()
    }

    fn leave_history(&mut self, id: VersionId) {
        let at = self.versions.position(id);
        self.floor = at;
        if id.is_live() && self.versions.is_alone(id) {
            return;
        }
        let key = self.versions.key(id).to_vec();
        let Some(newest) = self.index.get(&self.versions, &key) else { return };
        let before = self.versions.total();
        self.versions.drop_before(newest, at);
        if id.is_tombstone() && newest == id {
            self.index.remove(&self.versions, &key);
            self.versions.drop_version(id);
        } else if id.is_tombstone() {
            self.versions.drop_before(newest, Position { sub: at.sub + 1, ..at });
        }
        self.prefixes.count(&key, before, self.versions.total());
    }

    /// Hashes the uncompacted data that is readable at a revision (HashKV). All members compute the
    /// same hash.
    pub(crate) fn hash(&self, revision: Revision) -> u64 {
        let newer = self.written_since(revision.next()).map(|id| self.versions.digest_of(id));
        let sum = |digests: &mut dyn Iterator<Item = u64>| digests.fold(0, u64::wrapping_add);
        let newer = sum(&mut { newer });
        let garbage = self.garbage().chain(self.replaced_at_compaction());
        let garbage = sum(&mut garbage.map(|id| self.versions.digest_of(id)));
        self.versions.digest().wrapping_sub(newer).wrapping_sub(garbage)
    }

    /// The number of versions that [`hash`](Self::hash) visits.
    pub(super) fn versions_to_hash(&self, revision: Revision) -> usize {
        self.written_since(revision.next()).len() + self.garbage_len() + self.at_compaction().len()
    }

    fn garbage_len(&self) -> usize {
        self.start_of(self.compacted)
    }

    /// The compacted versions that have not been freed yet.
    fn garbage(&self) -> impl Iterator<Item = VersionId> {
        self.history.range(..self.garbage_len()).flat_map(|id| {
            let tombstone = Some(*id).filter(|id| id.is_tombstone());
            // Skip the previous version if it is a tombstone. Such a version has either been freed
            // already or has its own entry in the history.
            [self.before(*id).filter(|before| before.is_live()), tombstone].into_iter().flatten()
        })
    }

    /// Adds a version from a snapshot. Call [`rebuild`](Self::rebuild) afterwards.
    pub(super) fn restore(&mut self, data: Box<[u8]>, key_bytes: u32) -> bool {
        match self.versions.add_from_snapshot(data, key_bytes) {
            Some(id) => {
                self.history.push_back(id);
                true
            }
            None => false,
        }
    }

    /// Adds an imported version. Call [`rebuild`](Self::rebuild) afterwards.
    pub(super) fn add_imported(&mut self, version: &Version<'_>) {
        let id = self.versions.add(version);
        self.history.push_back(id);
    }

    /// Rebuilds the index and history from the versions.
    pub(super) fn rebuild(&mut self) {
        let mut all: Vec<VersionId> = std::mem::take(&mut self.history).into();
        self.sort_by_key(&mut all);
        let newest = self.versions.rebuild_chains(&all);
        self.index = Index::build(&self.versions, &newest);
        for id in &newest {
            let mut size = Size::default();
            self.versions.add_sizes(*id, &mut size);
            self.prefixes.count(self.versions.key(*id), Size::default(), size);
        }
        let live = newest.iter().filter(|id| id.is_live());
        let key_bytes = live.clone().map(|id| self.versions.key_bytes(*id) as u64).sum();
        self.live = Live { keys: live.count() as u64, key_bytes };
        all.retain(|id| self.versions.position(*id) > self.floor);
        all.sort_by_cached_key(|id| self.versions.position(*id));
        self.bulk_deletions = BulkDeletions::of(&self.versions, &all);
        self.history = all.into();
    }

    /// Sorts versions by key, then by age. Nearly all comparisons need only the sixteen bytes after
    /// the common prefix, so most keys are read from memory only once.
    fn sort_by_key(&self, ids: &mut Vec<VersionId>) {
        let key = |id: &VersionId| self.versions.key(*id);
        let common = ids.first().map_or(0, |first| {
            ids.iter().fold(key(first).len(), |common, id| {
                let same = key(first).iter().zip(key(id)).take_while(|(a, b)| a == b).count();
                common.min(same)
            })
        });
        let mut sorted: Vec<(u128, VersionId)> =
            ids.iter().map(|id| (head(&key(id)[common..]), *id)).collect();
        sorted.sort_unstable_by(|(a_head, a), (b_head, b)| {
            let by_key = || self.versions.key(*a).cmp(self.versions.key(*b));
            let by_age = || self.versions.position(*a).cmp(&self.versions.position(*b));
            a_head.cmp(b_head).then_with(by_key).then_with(by_age)
        });
        ids.clear();
        ids.extend(sorted.into_iter().map(|(_, id)| id));
    }

    /// Visits the current keys that are attached to a lease.
    pub(super) fn leased(&self, mut visit: impl FnMut(LeaseId, &[u8])) {
        self.walk(KeyRange::ALL, None, Order::Ascending, |id| {
            let version = self.versions.get(id);
            if version.lease != LeaseId::NONE {
                visit(version.lease, version.key);
            }
            ControlFlow::Continue(())
        });
    }
}

/// Converts a key's first sixteen bytes to an integer with the same sort order.
fn head(key: &[u8]) -> u128 {
    let mut head = [0; 16];
    let length = key.len().min(16);
    head[..length].copy_from_slice(&key[..length]);
    u128::from_be_bytes(head)
}
