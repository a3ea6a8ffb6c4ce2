//! A simulated directory of segments. A crash loses or tears what was not synced, and undoes removals.

use std::collections::{BTreeSet, VecDeque};
use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex, MutexGuard};

use quorate_contracts::Random;
use quorate_sim::{CrashFaults, Damage, Directory, File};
use quorate_storage::pages::{PageVolume, PendingSync, SegmentId};

/// Older removals are durable even without a sync.
const UNDOABLE_REMOVALS: usize = 4;
/// The kernel caches this many pages.
const LOADED_MAX: usize = 64;
const CRASH: CrashFaults =
    CrashFaults { torn_ppm: 200_000, whole_tail_ppm: 850_000, lost_name_ppm: 125_000 };

/// A handle. Clones share the directory.
#[derive(Clone)]
pub(crate) struct SimVolume(Arc<Mutex<State>>);

pub(crate) struct State {
    directory: Directory<SegmentId>,
    /// The removals that a crash can undo.
    removed: BTreeSet<SegmentId>,
    /// After a failed sync of a segment, later ones succeed without writing anything.
    failed: BTreeSet<SegmentId>,
    /// The pages that can be read without waiting, newest first.
    loaded: VecDeque<(SegmentId, u64)>,
    /// Whether the disk is loading pages, all at once, and how often a read has waited for that.
    is_loading: bool,
    pub(crate) waits: u64,
    random: Random,
    pub(crate) faults: Faults,
    /// If set, collects a crash image after each operation that changes anything.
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

impl State {
    pub(crate) fn used_bytes(&self) -> u64 {
        self.directory.used_bytes()
    }

    #[cfg(test)]
    pub(crate) fn forget_loads(&mut self) {
        self.loaded.clear();
    }

    fn read(&mut self, segment: SegmentId, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let bytes = self.directory.file_mut(&segment)?.read(offset, buffer.len());
        buffer.copy_from_slice(bytes.get(..buffer.len()).ok_or(ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    /// Leaves this much free space, and a reserve beyond it.
    pub(crate) fn fill(&mut self, free_bytes: u64, reserve_bytes: u64) {
        self.faults.capacity = Some(self.used_bytes() + free_bytes);
        self.faults.reserve_bytes = reserve_bytes;
    }

    pub(crate) fn crash(&mut self) {
        self.directory.crash(&mut self.random, CRASH);
        self.failed.clear();
        self.removed.clear();
    }

    /// Returns a crash image: a fault-free copy of this volume in a state that a crash could leave.
    pub(crate) fn image(&mut self) -> SimVolume {
        let image = SimVolume::new(self.random.next_u64());
        image.lock().directory = self.directory.clone();
        image.lock().crash();
        image
    }

    /// Damages each segment with this probability.
    pub(crate) fn damage(&mut self, damage: Damage, ppm: u32) {
        self.directory.damage(damage, ppm, &mut self.random);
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
    fn begin_sync(&mut self, segments: &[SegmentId]) -> Result<Vec<(SegmentId, u64)>, ErrorKind> {
        self.syncs += 1;
        let fails = self.random.chance_ppm(self.faults.sync_failure_ppm);
        let mut lengths = Vec::new();
        for id in segments {
            let file = self.directory.file_mut(id).map_err(|error| error.kind())?;
            self.failed.extend(fails.then_some(*id));
            lengths.extend((!self.failed.contains(id)).then_some((*id, file.bytes())));
        }
        if fails { Err(ErrorKind::Other) } else { Ok(lengths) }
    }

    fn finish_sync(&mut self, lengths: Vec<(SegmentId, u64)>) {
        for (id, length) in lengths {
            if let Ok(file) = self.directory.file_mut(&id) {
                file.sync_prefix(length);
                self.directory.sync_name(&id);
            }
        }
        self.finish_operation();
    }
}

impl SimVolume {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(State {
            directory: Directory::default(),
            removed: BTreeSet::new(),
            failed: BTreeSet::new(),
            loaded: VecDeque::new(),
            is_loading: false,
            waits: 0,
            random: Random::new(seed),
            faults: Faults::default(),
            images: None,
            operations: 0,
            syncs: 0,
        })))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }
}

impl PageVolume for SimVolume {
    fn list(&self) -> io::Result<Vec<(SegmentId, u64)>> {
        Ok(self.lock().directory.files().map(|(id, file)| (*id, file.bytes())).collect())
    }

    fn read(&self, segment: SegmentId, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let state = &mut *self.lock();
        state.waits += u64::from(std::mem::take(&mut state.is_loading));
        state.read(segment, offset, buffer)
    }

    /// Simulates a cache miss. The first attempt to read an uncached page starts loading it, and the second
    /// succeeds.
    fn try_read(
        &self,
        segment: SegmentId,
        offset: u64,
        buffer: &mut [u8],
    ) -> Option<io::Result<()>> {
        let state = &mut *self.lock();
        if state.loaded.contains(&(segment, offset)) {
            return Some(state.read(segment, offset, buffer));
        }
        state.loaded.truncate(LOADED_MAX - 1);
        state.loaded.push_front((segment, offset));
        state.is_loading = true;
        None
    }

    fn append(&self, segment: SegmentId, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let state = &mut *self.lock();
        let length = bytes.len().min(state.room(state.faults.reserve_bytes) as usize);
        if offset == 0 && state.directory.file_mut(&segment).is_err() {
            state.directory.create(segment, File::default());
        }
        let file = state.directory.file_mut(&segment)?;
        assert!(file.bytes() <= offset, "nothing is overwritten: segment {segment}");
        if state.random.chance_ppm(state.faults.lost_write_ppm) {
            file.write(offset, &vec![0; length]);
        } else {
            file.write(offset, &bytes[..length]);
        }
        state.finish_operation();
        if length == bytes.len() { Ok(()) } else { Err(ErrorKind::StorageFull.into()) }
    }

    fn sync(&self, segments: Vec<SegmentId>) -> PendingSync {
        let volume = self.clone();
        let outcome = self.lock().begin_sync(&segments);
        Box::new(move || {
            let mut state = volume.lock();
            let is_done = state.random.below(3) == 0;
            is_done.then(|| outcome.clone().map(|it| state.finish_sync(it)).map_err(Into::into))
        })
    }

    fn remove(&self, segment: SegmentId) {
        let state = &mut *self.lock();
        if state.removed.len() == UNDOABLE_REMOVALS
            && let Some(oldest) = state.removed.pop_first()
        {
            state.directory.sync_name(&oldest);
        }
        state.directory.remove(segment);
        state.removed.insert(segment);
        state.failed.remove(&segment);
        state.finish_operation();
    }

    fn free_bytes(&self) -> u64 {
        self.lock().room(0)
    }
}
