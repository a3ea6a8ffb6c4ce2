//! The state that all stores in one directory share: the page cache, and which segments are still needed. The
//! pool survives a panic of a store.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use thiserror::Error;

use crate::pages::cache::Cache;
use crate::pages::misses::abandon_read;
use crate::pages::page::{Address, Page};
use crate::pages::{PageVolume, SegmentId};

/// The maximum size of the dirty pages. They are all written at once, so this bounds the resulting pause.
const DIRTY_BYTES_MAX: usize = 32 << 20;
/// The number of prefetches that run after a read had to wait for the disk. A prefetch repeats the lookups of
/// its batch, so it is wasted while all pages are in memory.
const PREFETCHES_PER_WAIT: u64 = 64;

/// Sizes that each replica may choose for itself, and change at a restart.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// A larger page is split.
    pub page_bytes: usize,
    /// A segment ends with the page that reaches this size.
    pub segment_bytes: u32,
    /// The memory for clean and dirty pages.
    pub cache_bytes: usize,
    /// A checkpoint is due after this many changes of rows, which bounds the replay after a crash.
    pub checkpoint_changes: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            page_bytes: 4 << 10,
            segment_bytes: 16 << 20,
            cache_bytes: 64 << 20,
            checkpoint_changes: 500_000,
        }
    }
}

/// A page is damaged, lost or unreadable.
#[derive(Debug, Error)]
#[error("the page at byte {} of {:08}.pages cannot be read: {cause}", .address.offset, .address.segment)]
pub struct ReadError {
    address: Address,
    cause: io::Error,
}

/// A pool's current size, and its I/O counters since it was opened.
#[derive(Clone, Copy, Default, Debug)]
pub struct Statistics {
    /// The size of all segments.
    pub disk_bytes: u64,
    /// The memory of the clean pages.
    pub cached_bytes: u64,
    /// The pages that were read from the volume.
    pub reads: u64,
    /// The bytes that were appended.
    pub written_bytes: u64,
}

/// Keeps a segment from being deleted while this process runs.
pub(crate) type Pin = Arc<()>;

/// A directory of segments, and its cache.
pub struct Pool {
    pub(crate) volume: Box<dyn PageVolume>,
    pub(crate) options: Options,
    cache_bytes: AtomicUsize,
    free_bytes: AtomicU64,
    prefetches_left: AtomicU64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    cache: Cache,
    files: BTreeMap<SegmentId, File>,
    last_id: SegmentId,
    /// The last page that could not be read.
    suspect: Option<Address>,
    reads: u64,
    written_bytes: u64,
}

#[derive(Default)]
struct File {
    bytes: u64,
    pin: Pin,
    /// Whether a restart might load a checkpoint that names this segment.
    is_protected: bool,
    durability: Durability,
}

#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Durability {
    #[default]
    Unsynced,
    /// A sync has begun, and has not been seen to succeed. A second sync would prove nothing, because the
    /// system reports a failed write-back only once.
    InDoubt,
    Synced,
}

impl Pool {
    /// Opens a directory. All its segments stay until it is known which checkpoint is the newest.
    pub fn open(volume: impl PageVolume + 'static, options: Options) -> io::Result<Arc<Self>> {
        let found = |(id, bytes)| (id, File { bytes, is_protected: true, ..File::default() });
        let files: BTreeMap<_, _> = volume.list()?.into_iter().map(found).collect();
        let last_id = files.keys().next_back().copied().unwrap_or(0);
        Ok(Arc::new(Self {
            free_bytes: volume.free_bytes().into(),
            volume: Box::new(volume),
            options,
            cache_bytes: options.cache_bytes.into(),
            prefetches_left: 0.into(),
            state: Mutex::new(State { files, last_id, ..State::default() }),
        }))
    }

    /// Changes [`Options::cache_bytes`].
    pub fn set_cache_bytes(&self, bytes: usize) {
        self.cache_bytes.store(bytes, Relaxed);
    }

    /// The memory that pages may take.
    pub fn cache_bytes(&self) -> usize {
        self.cache_bytes.load(Relaxed)
    }

    /// The current statistics.
    pub fn statistics(&self) -> Statistics {
        let State { cache, files, reads, written_bytes, .. } = &*self.state();
        Statistics {
            disk_bytes: files.values().map(|file| file.bytes).sum(),
            cached_bytes: cache.bytes() as u64,
            reads: *reads,
            written_bytes: *written_bytes,
        }
    }

    /// Stops protecting the segments of all checkpoints. Call this when the owner's newest durable state
    /// needs no segment.
    pub fn forget_checkpoints(&self) {
        self.protect_only(|_| false);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn dirty_bytes_max(&self) -> usize {
        DIRTY_BYTES_MAX.min(self.cache_bytes() / 2)
    }

    /// The volume's free space at the last [`Self::collect`].
    pub(crate) fn free_bytes(&self) -> u64 {
        self.free_bytes.load(Relaxed)
    }

    pub(crate) fn cached(&self, address: Address) -> Option<Arc<Page>> {
        self.state().cache.get(address)
    }

    pub(crate) fn take_cached(&self, address: Address) -> Option<Arc<Page>> {
        self.state().cache.take(address)
    }

    /// Caches pages, and evicts others until the clean and dirty pages together fit in the cache's size.
    pub(crate) fn cache(
        &self,
        pages: impl IntoIterator<Item = (Address, Arc<Page>)>,
        dirty_bytes: usize,
    ) {
        let cache = &mut self.state().cache;
        pages.into_iter().for_each(|(address, page)| cache.insert(address, page));
        cache.shrink_to(self.cache_bytes().saturating_sub(dirty_bytes));
    }

    /// Reads and verifies a page, whether or not it is cached.
    pub(crate) fn read(&self, address: Address) -> Result<Arc<Page>, ReadError> {
        let mut bytes = vec![0; address.length as usize];
        let read = self.volume.read(address.segment, address.offset.into(), &mut bytes);
        self.verify(address, read, &bytes)
    }

    /// Like [`Self::read`], for a page that a request needs. Inside `Store::without_waiting`, it aborts the
    /// read instead of waiting for the disk.
    pub(crate) fn fetch(&self, address: Address) -> Result<Arc<Page>, ReadError> {
        let mut bytes = vec![0; address.length as usize];
        if let Some(read) = self.volume.try_read(address.segment, address.offset.into(), &mut bytes)
        {
            return self.verify(address, read, &bytes);
        }
        self.prefetches_left.store(PREFETCHES_PER_WAIT, Relaxed);
        abandon_read(address);
        self.read(address)
    }

    /// Whether a page can be read without waiting. An error counts as loaded: the page may have become
    /// garbage, so only a read that still needs it should report the error.
    pub(crate) fn has_loaded(&self, address: Address) -> bool {
        let mut bytes = vec![0; address.length as usize];
        self.volume.try_read(address.segment, address.offset.into(), &mut bytes).is_some()
    }

    /// Uses up one of the allowed prefetches. Returns false if none is left.
    pub(crate) fn takes_prefetch(&self) -> bool {
        self.prefetches_left.fetch_update(Relaxed, Relaxed, |left| left.checked_sub(1)).is_ok()
    }

    fn verify(
        &self,
        address: Address,
        read: io::Result<()>,
        bytes: &[u8],
    ) -> Result<Arc<Page>, ReadError> {
        let page = read.and_then(|()| {
            let is_intact = crc32c::crc32c(bytes) == address.checksum;
            let page = is_intact.then(|| Page::decode(bytes)).flatten();
            page.ok_or_else(|| io::Error::other("it fails its checksum"))
        });
        let mut state = self.state();
        state.reads += 1;
        page.map(Arc::new).map_err(|cause| {
            state.suspect = Some(address);
            ReadError { address, cause }
        })
    }

    /// Fails if a page of these segments was unreadable, and still is.
    pub(crate) fn check_suspect(&self, uses: impl Fn(SegmentId) -> bool) -> Result<(), ReadError> {
        let suspect = self.state().suspect.take_if(|address| uses(address.segment));
        suspect.map_or(Ok(()), |address| self.read(address).map(drop))
    }

    pub(crate) fn create(&self) -> (SegmentId, Pin) {
        let state = &mut *self.state();
        state.last_id += 1;
        (state.last_id, state.files.entry(state.last_id).or_default().pin.clone())
    }

    pub(crate) fn append(&self, segment: SegmentId, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.volume.append(segment, offset, bytes)?;
        let mut state = self.state();
        state.written_bytes += bytes.len() as u64;
        state.files.entry(segment).and_modify(|file| file.bytes += bytes.len() as u64);
        Ok(())
    }

    /// Pins a segment of a durable checkpoint, unless it is missing or too short.
    pub(crate) fn adopt(&self, segment: SegmentId, bytes: u32) -> Option<Pin> {
        let mut state = self.state();
        let file = state.files.get_mut(&segment).filter(|file| file.bytes >= bytes.into())?;
        file.durability = Durability::Synced;
        Some(file.pin.clone())
    }

    pub(crate) fn durability(&self, segment: SegmentId) -> Durability {
        self.state().files[&segment].durability
    }

    pub(crate) fn set_durability(&self, segments: &[SegmentId], durability: Durability) {
        let files = &mut self.state().files;
        segments
            .iter()
            .for_each(|id| _ = files.entry(*id).and_modify(|it| it.durability = durability));
    }

    pub(crate) fn protect(&self, is_named: impl Fn(SegmentId) -> bool) {
        self.state().files.iter_mut().for_each(|(id, file)| file.is_protected |= is_named(*id));
    }

    pub(crate) fn protect_only(&self, is_named: impl Fn(SegmentId) -> bool) {
        self.state().files.iter_mut().for_each(|(id, file)| file.is_protected = is_named(*id));
        self.collect();
    }

    /// The size of the segments that only a new checkpoint can release.
    pub(crate) fn outdated_bytes(&self, uses: impl Fn(SegmentId) -> bool) -> u64 {
        let state = self.state();
        let outdated = state.files.iter().filter(|(id, file)| file.is_protected && !uses(**id));
        outdated.map(|(_, file)| file.bytes).sum()
    }

    /// Deletes the segments that nothing needs.
    pub(crate) fn collect(&self) {
        let is_unneeded = |_: &SegmentId, file: &mut File| {
            !file.is_protected && Arc::strong_count(&file.pin) == 1
        };
        let unneeded: Vec<_> = self.state().files.extract_if(.., is_unneeded).collect();
        unneeded.into_iter().for_each(|(id, _)| self.volume.remove(id));
        self.free_bytes.store(self.volume.free_bytes(), Relaxed);
    }
}
