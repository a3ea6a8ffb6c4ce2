//! A simulated directory of segments. A crash loses or tears what was not synced, and undoes removals.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex, MutexGuard};

use quorate_contracts::Random;
use quorate_storage::pages::{PageVolume, PendingSync, SegmentId};

/// Older removals are durable even without a sync.
const UNDOABLE_REMOVALS: usize = 4;

/// A handle. Clones share the directory.
#[derive(Clone)]
pub(crate) struct SimVolume(Arc<Mutex<Directory>>);

pub(crate) struct Directory {
    files: BTreeMap<SegmentId, File>,
    removed: BTreeMap<SegmentId, File>,
    random: Random,
    pub(crate) faults: Faults,
    /// If set, collects what a crash would leave after each operation that changes anything.
    pub(crate) images: Option<Vec<SimVolume>>,
    pub(crate) operations: u64,
    /// The syncs that have begun.
    pub(crate) syncs: u64,
}

#[derive(Clone, Copy, Default)]
pub(crate) struct Faults {
    pub(crate) sync_failure_ppm: u32,
    /// The probability that an append succeeds, but leaves zeros.
    pub(crate) lost_write_ppm: u32,
    /// The size at which the volume reports no free space.
    pub(crate) capacity: Option<u64>,
    /// Appends fail this far above the capacity.
    pub(crate) reserve_bytes: u64,
}

/// What can happen to a segment at rest.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Damage {
    FlippedBit,
    ZeroedTail,
    Truncated,
    Missing,
    /// Every byte changes.
    Garbled,
}

#[derive(Clone, Default)]
struct File {
    bytes: Arc<Vec<u8>>,
    /// The durable length, if the name is durable.
    synced: Option<usize>,
    /// After a failed sync, later ones succeed without writing anything.
    has_failed: bool,
}

impl Damage {
    pub(crate) fn draw(random: &mut Random) -> Self {
        let others = [Self::ZeroedTail, Self::Truncated, Self::Missing, Self::Garbled];
        others.get(random.below(8) as usize).copied().unwrap_or(Self::FlippedBit)
    }
}

impl File {
    fn damaged(mut self, damage: Damage, from: usize, random: &mut Random) -> Option<Self> {
        if from < self.bytes.len() {
            let bytes = Arc::make_mut(&mut self.bytes);
            let at = from + random.below((bytes.len() - from) as u64) as usize;
            match damage {
                Damage::FlippedBit => bytes[at] ^= 1 << random.below(8),
                Damage::ZeroedTail => bytes[at..].fill(0),
                Damage::Truncated => bytes.truncate(at),
                Damage::Missing => return None,
                Damage::Garbled => bytes[from..].iter_mut().for_each(|it| *it = it.wrapping_add(1)),
            }
        }
        Some(self)
    }

    fn after_crash(&self, random: &mut Random) -> Option<Self> {
        let file = match (Damage::draw(random), self.synced) {
            (Damage::FlippedBit, _) | (Damage::Missing, Some(_)) => self.clone(),
            (damage, synced) => self.clone().damaged(damage, synced.unwrap_or(0), random)?,
        };
        Some(Self { synced: Some(file.bytes.len()), has_failed: false, ..file })
    }
}

impl Directory {
    pub(crate) fn used_bytes(&self) -> u64 {
        self.files.values().map(|file| file.bytes.len() as u64).sum()
    }

    /// Leaves this much free space, and a reserve beyond it.
    pub(crate) fn fill(&mut self, free_bytes: u64, reserve_bytes: u64) {
        self.faults.capacity = Some(self.used_bytes() + free_bytes);
        self.faults.reserve_bytes = reserve_bytes;
    }

    pub(crate) fn crash(&mut self) {
        self.files = self.survivors();
        self.removed.clear();
    }

    /// Another volume, without faults, that holds what a crash could leave of this one.
    pub(crate) fn image(&mut self) -> SimVolume {
        let image = SimVolume::new(self.random.next_u64());
        image.lock().files = self.survivors();
        image
    }

    /// Damages each segment with this probability.
    pub(crate) fn damage(&mut self, damage: Damage, ppm: u32) {
        for (id, file) in std::mem::take(&mut self.files) {
            let is_hit = self.random.chance_ppm(ppm);
            let file = if is_hit { file.damaged(damage, 0, &mut self.random) } else { Some(file) };
            self.files.extend(file.map(|file| (id, file)));
        }
    }

    fn survivors(&mut self) -> BTreeMap<SegmentId, File> {
        let undone = Vec::from_iter(self.removed.iter().filter(|_| self.random.below(2) == 0));
        let files = undone.into_iter().chain(&self.files);
        files.filter_map(|(id, file)| Some((*id, file.after_crash(&mut self.random)?))).collect()
    }

    fn finish_operation(&mut self) {
        self.operations += 1;
        if let Some(mut images) = self.images.take() {
            images.push(self.image());
            self.images = Some(images);
        }
    }

    fn room(&self, reserve_bytes: u64) -> u64 {
        let room = |capacity: u64| (capacity + reserve_bytes).saturating_sub(self.used_bytes());
        self.faults.capacity.map_or(1 << 40, room)
    }

    /// Returns the lengths that the sync will make durable.
    fn begin_sync(&mut self, segments: &[SegmentId]) -> Result<Vec<(SegmentId, usize)>, ErrorKind> {
        self.syncs += 1;
        let fails = self.random.chance_ppm(self.faults.sync_failure_ppm);
        let mut lengths = Vec::new();
        for id in segments {
            let file = self.files.get_mut(id).ok_or(ErrorKind::NotFound)?;
            file.has_failed |= fails;
            lengths.extend((!file.has_failed).then_some((*id, file.bytes.len())));
        }
        if fails { Err(ErrorKind::Other) } else { Ok(lengths) }
    }

    fn finish_sync(&mut self, lengths: Vec<(SegmentId, usize)>) {
        for (id, length) in lengths {
            self.files.entry(id).and_modify(|file| file.synced = Some(length));
        }
        self.finish_operation();
    }
}

impl SimVolume {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(Directory {
            files: BTreeMap::new(),
            removed: BTreeMap::new(),
            random: Random::new(seed),
            faults: Faults::default(),
            images: None,
            operations: 0,
            syncs: 0,
        })))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Directory> {
        self.0.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }
}

impl PageVolume for SimVolume {
    fn list(&self) -> io::Result<Vec<(SegmentId, u64)>> {
        Ok(self.lock().files.iter().map(|(id, file)| (*id, file.bytes.len() as u64)).collect())
    }

    fn read(&self, segment: SegmentId, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let directory = self.lock();
        let file = directory.files.get(&segment).ok_or(ErrorKind::NotFound)?;
        let bytes = file.bytes.get(offset as usize..offset as usize + buffer.len());
        buffer.copy_from_slice(bytes.ok_or(ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn append(&self, segment: SegmentId, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let directory = &mut *self.lock();
        let length = bytes.len().min(directory.room(directory.faults.reserve_bytes) as usize);
        if offset == 0 {
            directory.files.entry(segment).or_default();
        }
        let file = directory.files.get_mut(&segment).ok_or(ErrorKind::NotFound)?;
        let content = Arc::make_mut(&mut file.bytes);
        assert!(content.len() as u64 <= offset, "nothing is overwritten: segment {segment}");
        content.resize(offset as usize, 0);
        content.extend_from_slice(&bytes[..length]);
        if directory.random.chance_ppm(directory.faults.lost_write_ppm) {
            content[offset as usize..].fill(0);
        }
        directory.finish_operation();
        if length == bytes.len() { Ok(()) } else { Err(ErrorKind::StorageFull.into()) }
    }

    fn sync(&self, segments: Vec<SegmentId>) -> PendingSync {
        let volume = self.clone();
        let outcome = self.lock().begin_sync(&segments);
        Box::new(move || {
            let mut directory = volume.lock();
            let is_done = directory.random.below(3) == 0;
            is_done.then(|| outcome.clone().map(|it| directory.finish_sync(it)).map_err(Into::into))
        })
    }

    fn remove(&self, segment: SegmentId) {
        let directory = &mut *self.lock();
        if directory.removed.len() == UNDOABLE_REMOVALS {
            directory.removed.pop_first();
        }
        directory.removed.extend(directory.files.remove_entry(&segment));
        directory.finish_operation();
    }

    fn free_bytes(&self) -> u64 {
        self.lock().room(0)
    }
}
