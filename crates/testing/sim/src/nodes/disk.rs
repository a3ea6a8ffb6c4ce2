//! An in-memory disk with realistic faults. It can lose or reorder unsynced sectors, tear writes,
//! run out of space or descriptors, lose directory entries, flip bits and garble sectors. A sync can also fail, in which case the
//! error is reported only once.
//!
//! The disk has two operation queues, called lanes, which model the disk threads of `server`. Each
//! lane runs its operations in submission order, and the driver decides when they run.
//!
//! Reads are served from the *cache*, and a sync makes a file's sectors durable. After a crash, an
//! unsynced sector can hold any version that it has had since the last sync, or a mix of two
//! versions. Directory changes become durable the next time a file is renamed or a preallocated
//! file is created. Until then, a crash can undo any subset of them.
//!
//! The driver is responsible for simulating latency. Disks that falsely report a successful sync
//! are not modelled.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, Cursor, Read};
use std::rc::Rc;

use bytes::Bytes;
use quorate_contracts::Random;
use quorate_storage::{Completion, Disk, FileInfo, Operation, Ticket, is_shortage};

/// The disk's write unit.
pub const SECTOR_BYTES: usize = 512;
/// The unit in which the disk loses data that it has stored. Like most disks, it emulates small
/// sectors on larger ones.
pub const PHYSICAL_SECTOR_BYTES: u64 = 4096;

/// The magic number and alignment of a log batch (`docs/internals/storage.md`).
const BATCH_MAGIC: &[u8] = b"QBCH";
const BATCH_BLOCK_BYTES: u64 = 64;

/// Disk fault settings. Rates are in parts per million.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DiskFaults {
    /// The probability that a crash leaves an unsynced sector partly written.
    pub torn_ppm: u32,
    /// The probability that a sync or rename fails. After a failure, the affected data may or may
    /// not be durable, and later syncs do not try to write it again.
    pub sync_failure_ppm: u32,
    /// Whether that includes the rename that reuses an old segment. The log then lacks room, and
    /// refuses writes for a moment.
    pub segment_reuse_fails: bool,
    /// The probability that a submitted read fails.
    pub read_failure_ppm: u32,
    /// The probability that opening a file finds the node out of descriptors or memory.
    pub shortage_ppm: u32,
    /// The maximum total size of all files.
    pub capacity_bytes: u64,
}

impl Default for DiskFaults {
    fn default() -> Self {
        Self {
            torn_ppm: 200_000,
            sync_failure_ppm: 0,
            segment_reuse_fails: true,
            read_failure_ppm: 0,
            shortage_ppm: 0,
            capacity_bytes: u64::MAX,
        }
    }
}

/// The simulated thread that runs an operation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Lane {
    /// Log writes.
    Log,
    /// Background work that must not block the log.
    Background,
}

/// A simulated directory of files. Clones share the same state.
#[derive(Clone, Debug)]
pub struct SimDisk(Rc<RefCell<State>>);

#[derive(Clone, Debug)]
struct State {
    faults: DiskFaults,
    random: Random,
    files: BTreeMap<FileId, File>,
    next_file: FileId,
    names: Names,
    durable_names: Names,
    /// Directory changes since the last directory sync.
    changes: Vec<NameChange>,
    lanes: BTreeMap<Lane, VecDeque<(Ticket, Operation)>>,
}

type FileId = u64;
type Names = BTreeMap<String, FileId>;
type Sector = [u8; SECTOR_BYTES];
type Sectors = BTreeMap<u64, Sector>;

#[derive(Clone, Debug)]
enum NameChange {
    Link(String, FileId),
    Rename(String, String),
    Unlink(String),
}

/// A file. Sectors that were never written read as zeros.
#[derive(Clone, Debug, Default)]
struct File {
    bytes: u64,
    durable_bytes: u64,
    cache: Sectors,
    durable: Sectors,
    /// The versions that each sector has had since the last sync, oldest first.
    dirty: BTreeMap<u64, Vec<Sector>>,
}

impl SimDisk {
    /// An empty disk.
    pub fn new(faults: DiskFaults, random: Random) -> Self {
        Self(Rc::new(RefCell::new(State {
            faults,
            random,
            files: BTreeMap::new(),
            next_file: 0,
            names: Names::new(),
            durable_names: Names::new(),
            changes: Vec::new(),
            lanes: BTreeMap::new(),
        })))
    }

    /// Creates an independent copy, including pending operations.
    #[must_use]
    pub fn fork(&self) -> Self {
        Self(Rc::new(RefCell::new(self.0.borrow().clone())))
    }

    /// Changes the fault settings.
    pub fn set_faults(&self, faults: DiskFaults) {
        self.0.borrow_mut().faults = faults;
    }

    /// Changes the capacity. Existing files are unaffected.
    pub fn set_capacity(&self, bytes: u64) {
        self.0.borrow_mut().faults.capacity_bytes = bytes;
    }

    /// The total size of all files.
    pub fn used_bytes(&self) -> u64 {
        self.0.borrow().used_bytes()
    }

    /// A lane's next operation.
    pub fn next(&self, lane: Lane) -> Option<Operation> {
        let state = self.0.borrow();
        state.lanes.get(&lane)?.front().map(|(_, operation)| operation.clone())
    }

    /// Runs a lane's next operation. After a shortage, the operation stays the next one, as it does
    /// on a real disk's thread.
    pub fn execute(&self, lane: Lane) -> Option<Completion> {
        let state = &mut *self.0.borrow_mut();
        let opened = state.open_file();
        if opened.as_ref().is_err_and(is_shortage) {
            return None;
        }
        let (ticket, operation) = state.lanes.get_mut(&lane)?.pop_front()?;
        Some(Completion { ticket, result: opened.and_then(|()| state.execute(&operation)) })
    }

    /// Simulates a process crash without power loss. The next operation in each lane may be partly
    /// executed. All written data remains readable, even if it was never synced.
    pub fn kill(&self) {
        self.0.borrow_mut().stop();
    }

    /// Simulates a power loss. Each unsynced sector survives or is lost independently.
    pub fn crash(&self) {
        let state = &mut *self.0.borrow_mut();
        state.stop();
        state.forget_names();
        let State { files, random, faults, .. } = state;
        files.values_mut().for_each(|file| file.crash(random, faults.torn_ppm));
    }

    /// Simulates a power loss during the next log write. `survives` is called with the index of
    /// each sector in that write, and returns whether the sector reaches the disk. All other
    /// unsynced data is lost.
    pub fn crash_within_write(&self, survives: impl Fn(usize) -> bool) {
        let state = &mut *self.0.borrow_mut();
        let next = state.lanes.get_mut(&Lane::Log).and_then(VecDeque::pop_front);
        state.lanes.clear();
        state.changes.clear();
        state.forget_names();
        state.files.values_mut().for_each(File::lose);
        if let Some((_, Operation::Write { name, offset, data, .. })) = next
            && let Some(file) = state.file(&name)
        {
            file.write(offset, &data);
            file.keep(offset / SECTOR_BYTES as u64, survives);
        }
    }

    /// Flips a bit. Returns false if the offset is outside the file.
    pub fn rot(&self, name: &str, byte: u64, bit: u8) -> bool {
        let state = &mut *self.0.borrow_mut();
        state.file(name).is_some_and(|file| file.rot(byte, bit))
    }

    /// Fills the physical sector that holds `byte` with random bytes.
    pub fn garble(&self, name: &str, byte: u64) {
        let state = &mut *self.0.borrow_mut();
        let mut random = Random::new(state.random.next_u64());
        let Some(file) = state.file(name) else { return };
        let start = byte - byte % PHYSICAL_SECTOR_BYTES;
        for at in (start..start + PHYSICAL_SECTOR_BYTES).step_by(SECTOR_BYTES) {
            let noise: Sector = std::array::from_fn(|_| random.next_u64() as u8);
            file.cache.insert(at / SECTOR_BYTES as u64, noise);
            file.durable.insert(at / SECTOR_BYTES as u64, noise);
        }
    }

    /// Returns the offsets of the log batches in each file, so that the caller can choose a batch
    /// to corrupt.
    pub fn batches(&self) -> Vec<(String, Vec<u64>)> {
        let state = &mut *self.0.borrow_mut();
        let names = state.names.keys().filter(|name| name.ends_with(".log")).cloned();
        let files: Vec<String> = names.collect();
        let begins = |bytes: &[u8]| {
            let blocks = bytes.chunks(BATCH_BLOCK_BYTES as usize).zip(0_u64..);
            let heads = blocks.filter(|(block, _)| block.starts_with(BATCH_MAGIC));
            heads.map(|(_, nth)| nth * BATCH_BLOCK_BYTES).collect()
        };
        let read = |name: String| {
            let bytes = state.file(&name).map(|file| file.read(0, usize::MAX));
            let found = begins(&bytes.unwrap_or_default());
            (name, found)
        };
        files.into_iter().map(read).collect()
    }

    /// Swaps the names of two files.
    pub fn swap(&self, one: &str, other: &str) {
        let state = &mut *self.0.borrow_mut();
        for names in [&mut state.names, &mut state.durable_names] {
            if let (Some(a), Some(b)) = (names.get(one).copied(), names.get(other).copied()) {
                names.insert(one.to_string(), b);
                names.insert(other.to_string(), a);
            }
        }
    }

    /// Deletes a file.
    pub fn lose_file(&self, name: &str) {
        let state = &mut *self.0.borrow_mut();
        state.names.remove(name);
        state.durable_names.remove(name);
    }
}

impl Disk for SimDisk {
    fn list(&self) -> io::Result<Vec<FileInfo>> {
        let state = self.0.borrow();
        let info = |(name, id): (&String, &FileId)| FileInfo {
            name: name.clone(),
            bytes: state.files.get(id).map_or(0, |file| file.bytes),
        };
        Ok(state.names.iter().map(info).collect())
    }

    fn sync_existing(&self, name: &str) -> io::Result<()> {
        let state = &mut *self.0.borrow_mut();
        state.sync_names();
        let file = state.file(name).ok_or(io::ErrorKind::NotFound)?;
        file.sync();
        file.lose();
        Ok(())
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let state = self.0.borrow();
        Ok(state.faults.capacity_bytes.saturating_sub(state.used_bytes()))
    }

    fn read_at(&self, name: &str, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        let state = &mut *self.0.borrow_mut();
        Ok(state.file(name).ok_or(io::ErrorKind::NotFound)?.read(offset, length))
    }

    fn open_at(&self, name: &str, offset: u64) -> io::Result<Box<dyn Read + Send>> {
        self.0.borrow_mut().open_file()?;
        Ok(Box::new(Cursor::new(self.read_at(name, offset, usize::MAX)?)))
    }

    fn submit(&mut self, ticket: Ticket, operation: Operation) {
        let lane = if operation.is_background() { Lane::Background } else { Lane::Log };
        self.0.borrow_mut().lanes.entry(lane).or_default().push_back((ticket, operation));
    }
}

impl State {
    fn file(&mut self, name: &str) -> Option<&mut File> {
        self.files.get_mut(self.names.get(name)?)
    }

    /// Sometimes fails with ENOMEM, ENFILE or EMFILE.
    fn open_file(&mut self) -> io::Result<()> {
        let ppm = self.faults.shortage_ppm;
        if ppm == 0 || !self.random.chance_ppm(ppm) {
            return Ok(());
        }
        Err(io::Error::from_raw_os_error([12, 23, 24][self.random.below(3) as usize]))
    }

    fn execute(&mut self, operation: &Operation) -> io::Result<Bytes> {
        match operation {
            Operation::Create { name, bytes, .. } => {
                self.create(name, *bytes)?;
                if *bytes > 0 {
                    self.sync_names();
                }
            }
            Operation::Write { name, offset, data, sync } => {
                self.write(name, *offset, data)?;
                if *sync {
                    self.sync(name)?;
                }
            }
            Operation::Read { name, offset, length } => {
                if self.random.chance_ppm(self.faults.read_failure_ppm) {
                    return Err(io::Error::other("a sector cannot be read"));
                }
                let file = self.file(name).ok_or(io::ErrorKind::NotFound)?;
                return Ok(file.read(*offset, *length).into());
            }
            Operation::Rename { from, to } => {
                self.rename(from, to)?;
                let result = self.fail_now_and_then();
                if self.faults.segment_reuse_fails || !operation.frees_space() {
                    result?;
                }
                self.sync_names();
            }
            Operation::Trim { name, bytes } => self.trim(name, *bytes),
            Operation::Remove { name } => self.remove(name),
        }
        Ok(Bytes::new())
    }

    /// Stops both lanes and discards their queues.
    fn stop(&mut self) {
        for (_, mut lane) in std::mem::take(&mut self.lanes) {
            if let Some((_, operation)) = lane.pop_front()
                && self.random.chance_ppm(500_000)
            {
                self.begin(&operation);
            }
        }
    }

    /// Runs an operation without syncing it, as if a crash had interrupted it.
    fn begin(&mut self, operation: &Operation) {
        // The process has crashed, so the result is discarded.
        let _ = match operation {
            Operation::Create { name, bytes, .. } => self.create(name, *bytes),
            Operation::Write { name, offset, data, .. } => self.write(name, *offset, data),
            Operation::Rename { from, to } => self.rename(from, to),
            Operation::Trim { name, bytes } => {
                self.trim(name, *bytes);
                Ok(())
            }
            Operation::Remove { name } => {
                self.remove(name);
                Ok(())
            }
            Operation::Read { .. } => Ok(()),
        };
    }

    fn create(&mut self, name: &str, bytes: u64) -> io::Result<()> {
        let there = self.file(name).filter(|_| bytes > 0).map(|file| file.clone());
        if self.names.contains_key(name) {
            self.remove(name);
        }
        self.take_space(bytes)?;
        self.next_file += 1;
        let file = File { bytes, durable_bytes: bytes, ..there.unwrap_or_default() };
        self.files.insert(self.next_file, file);
        self.names.insert(name.to_string(), self.next_file);
        self.changes.push(NameChange::Link(name.to_string(), self.next_file));
        Ok(())
    }

    fn write(&mut self, name: &str, offset: u64, data: &[u8]) -> io::Result<()> {
        let file = self.file(name).ok_or(io::ErrorKind::NotFound)?;
        let grows = (offset + data.len() as u64).saturating_sub(file.bytes);
        self.take_space(grows)?;
        if let Some(file) = self.file(name) {
            file.write(offset, data);
        }
        Ok(())
    }

    fn trim(&mut self, name: &str, bytes: u64) {
        if let Some(file) = self.file(name) {
            file.trim(bytes);
        }
    }

    fn used_bytes(&self) -> u64 {
        self.names.values().filter_map(|id| self.files.get(id)).map(|file| file.bytes).sum()
    }

    fn take_space(&self, bytes: u64) -> io::Result<()> {
        let fits =
            self.used_bytes().saturating_add(bytes) <= self.faults.capacity_bytes || bytes == 0;
        if fits { Ok(()) } else { Err(io::ErrorKind::StorageFull.into()) }
    }

    fn sync(&mut self, name: &str) -> io::Result<()> {
        let failed = self.fail_now_and_then();
        let torn_ppm = self.faults.torn_ppm;
        let mut random = Random::new(self.random.next_u64());
        let Some(file) = self.file(name) else { return failed };
        match failed {
            Ok(()) => file.sync(),
            // After a failed sync, the kernel keeps the new content in its cache but marks it
            // clean.
            Err(_) => file.resolve_dirty_sectors(&mut random, torn_ppm),
        }
        failed
    }

    fn fail_now_and_then(&mut self) -> io::Result<()> {
        if self.random.chance_ppm(self.faults.sync_failure_ppm) {
            return Err(io::Error::other("the disk did not take it"));
        }
        Ok(())
    }

    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        let file = self.names.remove(from).ok_or(io::ErrorKind::NotFound)?;
        self.names.insert(to.to_string(), file);
        self.changes.push(NameChange::Rename(from.to_string(), to.to_string()));
        Ok(())
    }

    fn remove(&mut self, name: &str) {
        if self.names.remove(name).is_some() {
            self.changes.push(NameChange::Unlink(name.to_string()));
        }
    }

    fn sync_names(&mut self) {
        self.durable_names = self.names.clone();
        self.changes.clear();
        self.drop_nameless();
    }

    /// Randomly keeps or discards each unsynced directory change.
    fn forget_names(&mut self) {
        for change in std::mem::take(&mut self.changes) {
            if self.random.chance_ppm(500_000) {
                continue;
            }
            let names = &mut self.durable_names;
            match change {
                NameChange::Link(name, file) => {
                    names.insert(name, file);
                }
                NameChange::Rename(from, to) => {
                    if let Some(file) = names.remove(&from) {
                        names.insert(to, file);
                    }
                }
                NameChange::Unlink(name) => {
                    names.remove(&name);
                }
            }
        }
        self.names = self.durable_names.clone();
        self.drop_nameless();
    }

    fn drop_nameless(&mut self) {
        let named: BTreeSet<FileId> =
            self.names.values().chain(self.durable_names.values()).copied().collect();
        self.files.retain(|id, _| named.contains(id));
    }
}

impl File {
    fn read(&self, offset: u64, length: usize) -> Vec<u8> {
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

    fn write(&mut self, offset: u64, data: &[u8]) {
        let mut at = offset;
        let mut left = data;
        while !left.is_empty() {
            let sector = at / SECTOR_BYTES as u64;
            let from = (at % SECTOR_BYTES as u64) as usize;
            let (now, later) = left.split_at(left.len().min(SECTOR_BYTES - from));
            let content = self.cache.entry(sector).or_insert([0; SECTOR_BYTES]);
            content[from..from + now.len()].copy_from_slice(now);
            self.dirty.entry(sector).or_default().push(*content);
            at += now.len() as u64;
            left = later;
        }
        self.bytes = self.bytes.max(at);
    }

    fn trim(&mut self, bytes: u64) {
        self.bytes = self.bytes.min(bytes);
    }

    fn sync(&mut self) {
        for (sector, mut contents) in std::mem::take(&mut self.dirty) {
            self.durable.extend(contents.pop().map(|content| (sector, content)));
        }
        self.durable_bytes = self.bytes;
    }

    /// Decides what each dirty sector contains on disk: either one of its versions or a mix of two.
    fn resolve_dirty_sectors(&mut self, random: &mut Random, torn_ppm: u32) {
        for (sector, mut contents) in std::mem::take(&mut self.dirty) {
            let old = self.durable.get(&sector).copied().unwrap_or([0; SECTOR_BYTES]);
            contents.insert(0, old);
            let mut found = contents[random.below(contents.len() as u64) as usize];
            if random.chance_ppm(torn_ppm) {
                let from = random.below(SECTOR_BYTES as u64) as usize;
                let other = contents[random.below(contents.len() as u64) as usize];
                found[from..].copy_from_slice(&other[from..]);
            }
            self.durable.insert(sector, found);
        }
        if random.chance_ppm(500_000) {
            self.durable_bytes = self.bytes;
        }
    }

    fn crash(&mut self, random: &mut Random, torn_ppm: u32) {
        self.resolve_dirty_sectors(random, torn_ppm);
        self.lose();
    }

    /// Discards unsynced data.
    fn lose(&mut self) {
        self.dirty.clear();
        self.bytes = self.durable_bytes;
        let end = self.bytes.div_ceil(SECTOR_BYTES as u64);
        self.durable.retain(|sector, _| *sector < end);
        self.cache = self.durable.clone();
    }

    /// Keeps the unsynced sectors for which `survives` returns true. The index passed to `survives`
    /// is relative to `first`.
    fn keep(&mut self, first: u64, survives: impl Fn(usize) -> bool) {
        for (sector, mut contents) in std::mem::take(&mut self.dirty) {
            if survives((sector - first) as usize) {
                self.durable.extend(contents.pop().map(|content| (sector, content)));
            }
        }
        self.lose();
    }

    fn rot(&mut self, byte: u64, bit: u8) -> bool {
        let sector = byte / SECTOR_BYTES as u64;
        let at = (byte % SECTOR_BYTES as u64) as usize;
        for sectors in [&mut self.cache, &mut self.durable] {
            sectors.entry(sector).or_insert([0; SECTOR_BYTES])[at] ^= 1 << (bit % 8);
        }
        byte < self.bytes
    }
}
