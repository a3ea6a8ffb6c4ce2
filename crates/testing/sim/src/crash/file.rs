//! A file. Reads are served from the *cache*, and a sync makes the sectors durable. After a crash,
//! an unsynced sector can hold any version that it has had since the last sync, or a mix of two.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_contracts::Random;

use super::CrashFaults;

/// The disk's write unit.
pub const SECTOR_BYTES: usize = 512;

type Sector = [u8; SECTOR_BYTES];
/// Copied on write, because some scenarios crash a copy of all files after every operation.
type Sectors = Arc<BTreeMap<u64, Sector>>;

/// A simulated file. Sectors that were never written read as zeros.
#[derive(Clone, Debug, Default)]
pub struct File {
    bytes: u64,
    durable_bytes: u64,
    cache: Sectors,
    durable: Sectors,
    /// The versions that each sector has had since the last sync, oldest first.
    dirty: BTreeMap<u64, Vec<Sector>>,
}

/// What can happen to a file at rest.
#[derive(Clone, Copy, Debug)]
pub enum Damage {
    /// One bit changes.
    FlippedBit,
    /// It holds zeros from some byte on.
    ZeroedTail,
    /// It ends at some byte.
    Truncated,
    /// It is gone.
    Missing,
    /// Every byte changes.
    Garbled,
}

impl Damage {
    /// Draws a flipped bit half of the time, and otherwise any other damage.
    pub fn draw(random: &mut Random) -> Self {
        let others = [Self::ZeroedTail, Self::Truncated, Self::Missing, Self::Garbled];
        others.get(random.below(8) as usize).copied().unwrap_or(Self::FlippedBit)
    }
}

impl File {
    /// Gives the file a durable size.
    #[must_use]
    pub fn allocated(self, bytes: u64) -> Self {
        Self { bytes, durable_bytes: bytes, ..self }
    }

    /// The size that readers see.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The size at the last sync.
    pub fn durable_bytes(&self) -> u64 {
        self.durable_bytes
    }

    /// Reads `length` bytes, or fewer if the file ends first.
    pub fn read(&self, offset: u64, length: usize) -> Vec<u8> {
        let end = offset.saturating_add(length as u64).min(self.bytes);
        let mut out = Vec::with_capacity(end.saturating_sub(offset) as usize);
        let mut at = offset;
        while at < end {
            let sector = at / SECTOR_BYTES as u64;
            let from = (at % SECTOR_BYTES as u64) as usize;
            let bytes = ((end - at) as usize).min(SECTOR_BYTES - from);
            match self.cache.get(&sector) {
                Some(content) => out.extend_from_slice(&content[from..from + bytes]),
                None => out.resize(out.len() + bytes, 0),
            }
            at += bytes as u64;
        }
        out
    }

    /// Writes to the cache.
    pub fn write(&mut self, offset: u64, data: &[u8]) {
        let mut at = offset;
        let mut left = data;
        while !left.is_empty() {
            let sector = at / SECTOR_BYTES as u64;
            let from = (at % SECTOR_BYTES as u64) as usize;
            let (now, later) = left.split_at(left.len().min(SECTOR_BYTES - from));
            let content = Arc::make_mut(&mut self.cache).entry(sector).or_insert([0; SECTOR_BYTES]);
            content[from..from + now.len()].copy_from_slice(now);
            self.dirty.entry(sector).or_default().push(*content);
            at += now.len() as u64;
            left = later;
        }
        self.bytes = self.bytes.max(at);
    }

    /// Shortens the file.
    pub fn trim(&mut self, bytes: u64) {
        self.bytes = self.bytes.min(bytes);
    }

    /// Makes the content and the size durable.
    pub fn sync(&mut self) {
        for (sector, mut contents) in std::mem::take(&mut self.dirty) {
            Arc::make_mut(&mut self.durable)
                .extend(contents.pop().map(|content| (sector, content)));
        }
        self.durable_bytes = self.bytes;
    }

    /// Completes a sync of an append-only file that began when the file had this size.
    pub fn sync_prefix(&mut self, bytes: u64) {
        self.replace(&self.read(0, usize::MAX), bytes.max(self.durable_bytes));
    }

    fn replace(&mut self, content: &[u8], durable_bytes: u64) {
        let (synced, unsynced) = content.split_at(content.len().min(durable_bytes as usize));
        *self = Self::default();
        self.write(0, synced);
        self.sync();
        self.write(self.bytes, unsynced);
    }

    /// Decides what each dirty sector contains on disk: either one of its versions or a mix of two.
    pub fn resolve_dirty_sectors(&mut self, random: &mut Random, torn_ppm: u32) {
        for (sector, mut contents) in std::mem::take(&mut self.dirty) {
            let old = self.durable.get(&sector).copied().unwrap_or([0; SECTOR_BYTES]);
            contents.insert(0, old);
            let mut found = contents[random.below(contents.len() as u64) as usize];
            if random.chance_ppm(torn_ppm) {
                let from = random.below(SECTOR_BYTES as u64) as usize;
                let other = contents[random.below(contents.len() as u64) as usize];
                found[from..].copy_from_slice(&other[from..]);
            }
            Arc::make_mut(&mut self.durable).insert(sector, found);
        }
        if random.chance_ppm(500_000) {
            self.durable_bytes = self.bytes;
        }
    }

    pub(super) fn crash(&mut self, random: &mut Random, faults: CrashFaults) {
        let has_tail = self.bytes > self.durable_bytes;
        if has_tail && faults.whole_tail_ppm > 0 && random.chance_ppm(faults.whole_tail_ppm) {
            match Damage::draw(random) {
                // A crash flips no bits, and the directory decides which files are missing.
                Damage::FlippedBit | Damage::Missing => {}
                damage => self.damage(damage, self.durable_bytes, random),
            }
            self.sync();
        } else {
            self.resolve_dirty_sectors(random, faults.torn_ppm);
        }
        self.lose_unsynced();
    }

    /// Discards unsynced data.
    pub fn lose_unsynced(&mut self) {
        self.dirty.clear();
        self.bytes = self.durable_bytes;
        let end = self.bytes.div_ceil(SECTOR_BYTES as u64);
        if self.durable.range(end..).next().is_some() {
            Arc::make_mut(&mut self.durable).split_off(&end);
        }
        self.cache = self.durable.clone();
    }

    /// Keeps the unsynced sectors for which `survives` returns true. The index passed to `survives`
    /// is relative to `first`.
    pub fn keep(&mut self, first: u64, survives: impl Fn(usize) -> bool) {
        for (sector, mut contents) in std::mem::take(&mut self.dirty) {
            if survives((sector - first) as usize) {
                Arc::make_mut(&mut self.durable)
                    .extend(contents.pop().map(|content| (sector, content)));
            }
        }
        self.lose_unsynced();
    }

    /// Flips a bit. Returns false if the offset is outside the file.
    pub fn rot(&mut self, byte: u64, bit: u8) -> bool {
        let sector = byte / SECTOR_BYTES as u64;
        let at = (byte % SECTOR_BYTES as u64) as usize;
        for sectors in [&mut self.cache, &mut self.durable] {
            Arc::make_mut(sectors).entry(sector).or_insert([0; SECTOR_BYTES])[at] ^= 1 << (bit % 8);
        }
        byte < self.bytes
    }

    /// Fills a sector with random bytes.
    pub fn garble(&mut self, sector: u64, random: &mut Random) {
        let noise: Sector = std::array::from_fn(|_| random.next_u64() as u8);
        for sectors in [&mut self.cache, &mut self.durable] {
            Arc::make_mut(sectors).insert(sector, noise);
        }
    }

    /// Damages an append-only file from the offset `from` on, which must lie within it.
    pub(super) fn damage(&mut self, damage: Damage, from: u64, random: &mut Random) {
        let mut content = self.read(0, usize::MAX);
        let at = (from + random.below(self.bytes - from)) as usize;
        let from = from as usize;
        match damage {
            Damage::FlippedBit => content[at] ^= 1 << random.below(8),
            Damage::ZeroedTail => content[at..].fill(0),
            Damage::Truncated => content.truncate(at),
            Damage::Missing => content.truncate(from),
            Damage::Garbled => content[from..].iter_mut().for_each(|it| *it = it.wrapping_add(1)),
        }
        self.replace(&content, self.durable_bytes);
    }
}
