//! Compact storage for key versions. A version's key, value and metadata share one allocation.
//!
//! ```text
//! slot   data 16 | length of the key 4 | chain 4
//! ```
//!
//! Versions are immutable, so an incremental snapshot needs to save only the versions that are
//! freed while it runs. Those versions are moved rather than copied. A key's older versions form a
//! chain that starts with the oldest. Most keys have no older versions.
//!
//! `index` maps keys to versions, and `mvcc` decides when to free a version.

mod archiving;
mod defragmenting;

use std::borrow::Cow;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};

use quorate_contracts::{Defragmentation, Progress};

use super::archive::{Location, Pages};
use super::version::{Encoded, Position, Version, decode, encode, position};
use crate::Revision;

/// A version's slot number and tombstone flag.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct VersionId(u32);

#[derive(Debug)]
struct Slot {
    data: Data,
    key_bytes: u32,
    /// The index of the key's chain, if the key has several versions.
    chain: u32,
}

#[derive(Debug)]
enum Data {
    /// The encoded version, which is empty if the slot is free. A key's latest version is always in
    /// memory.
    Memory(Box<[u8]>),
    Archived(Location),
}

/// The versions of one key.
#[derive(Debug)]
struct Chain {
    newest: VersionId,
    older: VecDeque<VersionId>,
}

/// The overhead that each version counts against the quota besides its data. It decides the results of log
/// entries, so it must never change.
const OVERHEAD_BYTES: u64 = 40;

/// A number of versions, and their size with overhead.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Size {
    pub(super) bytes: u64,
    pub(super) versions: u64,
}
const NO_CHAIN: u32 = u32::MAX;
/// The number of slots per chunk. Allocating slots in chunks lets the storage grow without moving
/// existing slots.
const CHUNK: usize = 4096;

/// All stored versions.
#[derive(Debug, Default)]
pub(crate) struct Versions {
    chunks: Vec<Vec<Slot>>,
    free: Vec<u32>,
    chains: Vec<Chain>,
    free_chains: Vec<u32>,
    bytes: u64,
    /// The part of `bytes` that belongs to superseded versions.
    superseded_bytes: u64,
    count: u64,
    digest: u64,
    snapshotting: Option<Snapshotting>,
    pub(super) pages: Pages,
    queue: archiving::Queue,
    defragmentation: Defragmentation,
}

/// A snapshot being taken.
#[derive(Debug)]
struct Snapshotting {
    /// The next slot to write.
    cursor: u32,
    /// The number of slots when the snapshot started.
    end: u32,
    /// The original content of each slot that has changed since the snapshot started. `None` marks
    /// a slot that was free.
    originals: BTreeMap<u32, Option<Content>>,
    /// The memory of `originals`.
    original_bytes: u64,
}

/// A slot's encoded version and key length.
type Content = (Data, u32);

/// The memory that a slot's old content takes while a snapshot keeps it.
fn original_bytes(old: &Option<Content>) -> u64 {
    match old {
        Some((Data::Memory(data), _)) => 64 + data.len() as u64,
        _ => 64,
    }
}

impl VersionId {
    pub(crate) fn is_tombstone(self) -> bool {
        self.0 & 1 == 1
    }

    pub(crate) fn is_live(self) -> bool {
        !self.is_tombstone()
    }

    fn slot(self) -> u32 {
        self.0 >> 1
    }
}

impl Versions {
    /// Stores a version.
    pub(crate) fn add(&mut self, version: &Version<'_>) -> VersionId {
        self.add_encoded(encode(version), version.key.len() as u32, version.version == 0)
    }

    /// Stores a version from a snapshot. Returns `None` if it is malformed.
    pub(crate) fn add_from_snapshot(
        &mut self,
        data: Box<[u8]>,
        key_bytes: u32,
    ) -> Option<VersionId> {
        let version =
            decode(&data, key_bytes as usize).filter(|version| !version.key.is_empty())?;
        let tombstone = version.version == 0;
        let is_first = version.version == 1;
        let id = self.add_encoded(data, key_bytes, tombstone);
        // Skip the search for other versions if this is the key's first version, because most keys
        // are written only once.
        if !is_first {
            self.archive_during_restore(id);
        }
        Some(id)
    }

    fn add_encoded(&mut self, data: Box<[u8]>, key_bytes: u32, tombstone: bool) -> VersionId {
        self.bytes += data.len() as u64;
        self.count += 1;
        self.digest = self.digest.wrapping_add(digest(crc32c::crc32c(&data), data.len()));
        let new = Slot { data: Data::Memory(data), key_bytes, chain: NO_CHAIN };
        let slot = match self.free.pop() {
            Some(slot) => {
                self.save_for_snapshot(slot, None);
                *self.slot_mut(slot) = new;
                slot
            }
            None => self.push(new),
        };
        VersionId(slot << 1 | u32::from(tombstone))
    }

    fn push(&mut self, new: Slot) -> u32 {
        if self.chunks.last().is_none_or(|chunk| chunk.len() == CHUNK) {
            self.chunks.push(Vec::with_capacity(if self.chunks.is_empty() { 16 } else { CHUNK }));
        }
        let slot = self.slots();
        assert!(slot < u32::MAX >> 1, "2^31 versions are kept: compaction was forgotten");
        self.chunks.last_mut().expect("a chunk was just made sure of").push(new);
        slot
    }

    /// Frees a version. The version must not have a chain.
    pub(crate) fn drop_version(&mut self, id: VersionId) {
        let (checksum, bytes) = self.checksum_and_size(id);
        self.bytes -= bytes as u64;
        self.count -= 1;
        self.digest = self.digest.wrapping_sub(digest(checksum, bytes));
        let slot = self.slot_mut(id.slot());
        assert_eq!(slot.chain, NO_CHAIN, "the older versions of a key outlive it");
        let key_bytes = slot.key_bytes;
        let data = std::mem::replace(&mut slot.data, Data::Memory(Box::default()));
        self.save_for_snapshot(id.slot(), Some((data, key_bytes)));
        self.free.push(id.slot());
    }

    /// Decodes a key's latest version. Use [`read`](Self::read) for older versions.
    pub(crate) fn get(&self, newest: VersionId) -> Version<'_> {
        let Slot { data: Data::Memory(data), key_bytes, .. } = self.slot(newest.slot()) else {
            unreachable!("a key's latest version is never archived")
        };
        decode(data, *key_bytes as usize).expect("stored versions are well-formed")
    }

    /// Fetches any version, from the archive if necessary.
    pub(crate) fn read(&self, id: VersionId) -> Encoded<'_> {
        self.read_slot(id.slot())
    }

    fn read_slot(&self, slot: u32) -> Encoded<'_> {
        let slot = self.slot(slot);
        Encoded { data: self.load(&slot.data), key_bytes: slot.key_bytes }
    }

    fn load<'a>(&self, data: &'a Data) -> Cow<'a, [u8]> {
        match data {
            Data::Memory(data) => Cow::Borrowed(&data[..]),
            Data::Archived(at) => Cow::Owned(self.pages.read(*at)),
        }
    }

    /// Estimates the disk I/O cost of [`read`](Self::read) in bytes, including a fixed overhead per
    /// access.
    pub(crate) fn read_cost(&self, id: VersionId) -> usize {
        match self.slot(id.slot()).data {
            Data::Memory(_) => 0,
            Data::Archived(at) => (8 << 10) + self.pages.record(at).bytes as usize,
        }
    }

    #[inline]
    pub(crate) fn key(&self, id: VersionId) -> &[u8] {
        let slot = self.slot(id.slot());
        match &slot.data {
            Data::Memory(data) => &data[..slot.key_bytes as usize],
            Data::Archived(_) => self.key_of_chain(slot.chain),
        }
    }

    #[cold]
    fn key_of_chain(&self, chain: u32) -> &[u8] {
        self.key(self.chains[chain as usize].newest)
    }

    pub(crate) fn position(&self, id: VersionId) -> Position {
        let slot = self.slot(id.slot());
        match &slot.data {
            Data::Memory(data) => {
                position(&data[slot.key_bytes as usize..])
                    .expect("stored versions are well-formed")
                    .0
            }
            Data::Archived(at) => self.pages.record(*at).position(),
        }
    }

    /// Whether this is the only stored version of its key.
    pub(crate) fn is_alone(&self, id: VersionId) -> bool {
        self.slot(id.slot()).chain == NO_CHAIN
    }

    /// Makes `new` the latest version of its key, superseding `old`.
    pub(crate) fn supersede(&mut self, old: VersionId, new: VersionId) {
        self.superseded_bytes += self.size(old) as u64;
        let chain = self.share_chain(old, new);
        chain.newest = new;
        chain.older.push_back(old);
        self.archive_later(old);
    }

    /// Makes `other` refer to the same chain as `newest`. The chain is created if it does not exist
    /// yet.
    fn share_chain(&mut self, newest: VersionId, other: VersionId) -> &mut Chain {
        let mut chain = self.slot(newest.slot()).chain;
        if chain == NO_CHAIN {
            chain = self.free_chains.pop().unwrap_or_else(|| {
                self.chains.push(Chain { newest, older: VecDeque::new() });
                self.chains.len() as u32 - 1
            });
            self.chains[chain as usize].newest = newest;
            self.slot_mut(newest.slot()).chain = chain;
        }
        self.slot_mut(other.slot()).chain = chain;
        &mut self.chains[chain as usize]
    }

    /// Builds the chains after a restore. `sorted` must contain all versions, ordered by key and
    /// then by age. Returns each key's latest version.
    pub(crate) fn rebuild_chains(&mut self, sorted: &[VersionId]) -> Vec<VersionId> {
        let keys: Vec<_> = sorted.chunk_by(|a, b| self.key(*a) == self.key(*b)).collect();
        (self.chains, self.free_chains, self.queue, self.superseded_bytes) = Default::default();
        self.chunks.iter_mut().flatten().for_each(|slot| slot.chain = NO_CHAIN);
        for pair in keys.iter().flat_map(|versions| versions.windows(2)) {
            self.supersede(pair[0], pair[1]);
        }
        keys.iter().filter_map(|versions| versions.last().copied()).collect()
    }

    /// Finds a key's version as of `revision`, starting from the key's latest version.
    pub(crate) fn as_of(&self, newest: VersionId, revision: Revision) -> Option<VersionId> {
        if self.position(newest).revision <= revision {
            return Some(newest);
        }
        let older = self.older(newest)?;
        // Fast path: watches usually ask for the version just before the newest.
        if let Some(last) = older.back().filter(|id| self.position(**id).revision <= revision) {
            return Some(*last);
        }
        let after = older.partition_point(|id| self.position(*id).revision <= revision);
        after.checked_sub(1).map(|at| older[at])
    }

    /// Frees the versions of a key that are older than `position`. `newest` is the key's latest
    /// version.
    pub(crate) fn drop_before(&mut self, newest: VersionId, position: Position) {
        let chain = self.slot(newest.slot()).chain;
        if chain == NO_CHAIN {
            return;
        }
        while let Some(oldest) = self.chains[chain as usize].older.front().copied() {
            if self.position(oldest) >= position {
                return;
            }
            self.chains[chain as usize].older.pop_front();
            self.slot_mut(oldest.slot()).chain = NO_CHAIN;
            self.superseded_bytes -= self.size(oldest) as u64;
            self.drop_version(oldest);
        }
        self.chains[chain as usize].older = VecDeque::new();
        self.free_chains.push(chain);
        self.slot_mut(newest.slot()).chain = NO_CHAIN;
    }

    fn older(&self, newest: VersionId) -> Option<&VecDeque<VersionId>> {
        self.chains.get(self.slot(newest.slot()).chain as usize).map(|chain| &chain.older)
    }

    /// The size of all versions in bytes, including overhead.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes + self.count * OVERHEAD_BYTES
    }

    pub(super) fn total(&self) -> Size {
        Size { bytes: self.bytes(), versions: self.count }
    }

    /// Adds all versions of a key to `size`.
    pub(super) fn add_sizes(&self, newest: VersionId, size: &mut Size) {
        for id in self.older(newest).into_iter().flatten().chain([&newest]) {
            size.bytes += self.size(*id) as u64 + OVERHEAD_BYTES;
            size.versions += 1;
        }
    }

    /// The size of the versions that a compaction of the whole history would free.
    pub(super) fn history(&self, live_keys: u64) -> Size {
        let versions = self.count - live_keys;
        Size { bytes: self.superseded_bytes + versions * OVERHEAD_BYTES, versions }
    }

    /// The encoded size of all keys' latest versions.
    pub(super) fn latest_bytes(&self) -> u64 {
        self.bytes - self.superseded_bytes
    }

    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// The number of keys that have several versions.
    pub(super) fn chains(&self) -> u64 {
        (self.chains.len() - self.free_chains.len()) as u64
    }

    /// Yields one item for each chain, starting at index `first`. The item is the chain's key if one of the
    /// key's values was replaced or deleted after `revision`, and `None` otherwise.
    pub(super) fn keys_replaced_after(
        &self,
        revision: Revision,
        first: usize,
    ) -> impl ExactSizeIterator<Item = Option<&[u8]>> {
        let chains = match self.chains.get(first..) {
            Some(chains) if self.chains() > 0 => chains,
            _ => &[],
        };
        chains.iter().map(move |Chain { newest, older }| {
            let successors = std::iter::once(newest).chain(older.iter().rev());
            let pairs = older.iter().rev().zip(successors);
            let mut recent =
                pairs.take_while(|(_, next)| self.position(**next).revision > revision);
            recent.any(|(id, _)| id.is_live()).then(|| self.key(*newest))
        })
    }

    /// A version's encoded size, without reading the archive.
    pub(super) fn size(&self, id: VersionId) -> usize {
        match &self.slot(id.slot()).data {
            Data::Memory(data) => data.len(),
            Data::Archived(at) => self.pages.record(*at).bytes as usize,
        }
    }

    pub(super) fn key_bytes(&self, id: VersionId) -> usize {
        self.slot(id.slot()).key_bytes as usize
    }

    /// A hash of all versions. It does not depend on which slots they occupy.
    pub(crate) fn digest(&self) -> u64 {
        self.digest
    }

    /// One version's contribution to [`digest`](Self::digest).
    pub(crate) fn digest_of(&self, id: VersionId) -> u64 {
        let (checksum, bytes) = self.checksum_and_size(id);
        digest(checksum, bytes)
    }

    fn checksum_and_size(&self, id: VersionId) -> (u32, usize) {
        match &self.slot(id.slot()).data {
            Data::Memory(data) => (crc32c::crc32c(data), data.len()),
            Data::Archived(at) => {
                let record = self.pages.record(*at);
                (record.checksum, record.bytes as usize)
            }
        }
    }

    fn slots(&self) -> u32 {
        match self.chunks.split_last() {
            Some((last, full)) => (full.len() * CHUNK + last.len()) as u32,
            None => 0,
        }
    }

    fn slot(&self, slot: u32) -> &Slot {
        &self.chunks[slot as usize / CHUNK][slot as usize % CHUNK]
    }

    fn slot_mut(&mut self, slot: u32) -> &mut Slot {
        &mut self.chunks[slot as usize / CHUNK][slot as usize % CHUNK]
    }
}

/// A snapshot stores the versions in slot order.
impl Versions {
    pub(crate) fn begin_snapshot(&mut self) {
        self.cancel_snapshot();
        let end = self.slots();
        let originals = BTreeMap::new();
        self.snapshotting = Some(Snapshotting { cursor: 0, end, originals, original_bytes: 0 });
    }

    pub(crate) fn cancel_snapshot(&mut self) {
        let Some(abandoned) = self.snapshotting.take() else { return };
        abandoned.originals.into_values().for_each(|content| self.release(content));
    }

    /// The memory of the freed versions that a snapshot in progress keeps.
    pub(super) fn snapshot_memory_bytes(&self) -> u64 {
        self.snapshotting.as_ref().map_or(0, |it| it.original_bytes)
    }

    /// Saves a slot's old content the first time the slot changes during a snapshot.
    fn save_for_snapshot(&mut self, slot: u32, old: Option<Content>) {
        if let Some(snapshotting) = &mut self.snapshotting
            && (snapshotting.cursor..snapshotting.end).contains(&slot)
            && let Entry::Vacant(entry) = snapshotting.originals.entry(slot)
        {
            snapshotting.original_bytes += original_bytes(&old);
            entry.insert(old);
        } else {
            self.release(old);
        }
    }

    fn release(&mut self, content: Option<Content>) {
        if let Some((Data::Archived(at), _)) = content {
            self.pages.free(at);
        }
    }

    /// Passes the next slice of versions to `write`. `bytes` is the approximate size of the slice.
    pub(crate) fn snapshot_slice(
        &mut self,
        bytes: usize,
        mut write: impl FnMut(&[u8], u32),
    ) -> Progress {
        let Some(mut snapshotting) = self.snapshotting.take() else { return Progress::Done };
        let mut written = 0;
        while written < bytes && snapshotting.cursor < snapshotting.end {
            let slot = snapshotting.cursor;
            snapshotting.cursor += 1;
            // Free slots also count against the budget, so that the work per slice stays bounded.
            written += 8;
            let saved = snapshotting.originals.remove(&slot);
            snapshotting.original_bytes -= saved.as_ref().map_or(0, original_bytes);
            match saved {
                Some(None) => {}
                Some(Some((data, key_bytes))) => {
                    let bytes = self.load(&data);
                    written += bytes.len();
                    write(&bytes, key_bytes);
                    self.release(Some((data, key_bytes)));
                }
                None => {
                    let Encoded { data, key_bytes } = self.read_slot(slot);
                    written += data.len();
                    if !data.is_empty() {
                        write(&data, key_bytes);
                    }
                }
            }
        }
        if snapshotting.cursor == snapshotting.end {
            return Progress::Done;
        }
        self.snapshotting = Some(snapshotting);
        Progress::More
    }
}

/// Mixes the checksum with the splitmix64 finalizer, so that sums of many digests are well distributed.
fn digest(checksum: u32, bytes: usize) -> u64 {
    crate::store::mix(u64::from(checksum) | (bytes as u64) << 32)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::LeaseId;

    fn version(key: &'static [u8], revision: i64, version: u64) -> Version<'static> {
        let created =
            if version == 0 { Revision(0) } else { Revision(revision - version as i64 + 1) };
        let at = Position { revision: Revision(revision), sub: 3 };
        let value: &[u8] = if version == 0 { b"" } else { b"value" };
        Version { key, value, at, created, version, lease: LeaseId(0) }
    }

    #[test]
    fn versions_and_tombstones_round_trip() {
        let mut versions = Versions::default();
        for original in [version(b"k", 300, 2), version(b"k", 301, 0)] {
            let id = versions.add(&original);
            assert_eq!(versions.get(id), original);
            assert_eq!(id.is_tombstone(), original.version == 0);
        }
    }

    #[test]
    fn a_small_version_has_only_a_few_bytes_of_overhead() {
        let mut versions = Versions::default();
        versions.add(&version(b"k", 1_000_000, 1));
        assert_eq!(
            versions.bytes,
            1 + 5 + 3 + 1 + 1 + 1 + 1,
            "key, value; revision, sub, version, age, lease"
        );
        assert_eq!(size_of::<Slot>(), 24);
    }

    #[test]
    fn a_snapshot_holds_the_versions_that_existed_when_it_began() {
        let mut versions = Versions::default();
        let ids: Vec<_> = (1..=4).map(|r| versions.add(&version(b"k", r, 1))).collect();
        versions.drop_version(ids[1]);
        versions.begin_snapshot();
        versions.add(&version(b"late", 9, 1));
        versions.drop_version(ids[2]);
        versions.add(&version(b"later", 10, 1));
        let mut found = Vec::new();
        let mut write =
            |data: &[u8], key: u32| found.push(decode(data, key as usize).map(|v| v.at.revision.0));
        while versions.snapshot_slice(1, &mut write) == Progress::More {}
        assert_eq!(found, [Some(1), Some(3), Some(4)]);
    }

    /// RAFT-19: writes do not have to save any versions for a running snapshot, and compaction
    /// saves only the versions that it frees. The cost is the same for a hundred versions as for
    /// fifty thousand.
    #[test]
    fn write_cost_during_a_snapshot_is_independent_of_store_size() {
        let originals = |versions: &Versions| {
            versions.snapshotting.as_ref().map(|snapshotting| snapshotting.originals.len())
        };
        let work = |count| {
            let mut versions = Versions::default();
            let ids: Vec<_> = (1..=count).map(|r| versions.add(&version(b"k", r, 1))).collect();
            versions.begin_snapshot();
            versions.add(&version(b"k", count + 1, 1));
            let by_write = originals(&versions);
            versions.drop_version(ids[50]);
            (by_write, originals(&versions))
        };
        assert_eq!((work(100), work(50_000)), ((Some(0), Some(1)), (Some(0), Some(1))));
    }
}
