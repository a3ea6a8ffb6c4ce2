//! An in-memory disk with realistic faults. It can lose or reorder unsynced sectors, tear writes,
//! run out of space or descriptors, lose directory entries, flip bits and garble sectors. A sync can also fail, in which case the
//! error is reported only once.
//!
//! The disk has two operation queues, called lanes, which model the disk threads of `runtime`. Each
//! lane runs its operations in submission order, and the driver decides when they run.
//!
//! [`Directory`] decides what a crash leaves. Its changes become durable the next time a file is
//! renamed or a preallocated file is created.
//!
//! The driver is responsible for simulating latency. Disks that falsely report a successful sync
//! are not modelled.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Cursor, Read};
use std::rc::Rc;

use bytes::Bytes;
use quorate_contracts::Random;
use quorate_storage::{Completion, Disk, FileInfo, Operation, Ticket, is_shortage};

use crate::{CrashFaults, Directory, File, SECTOR_BYTES};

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
    /// Whether the rename that recycles an old segment can fail too. The log then has no space, and briefly
    /// refuses writes.
    pub segment_reuse_fails: bool,
    /// The probability that a submitted read fails.
    pub read_failure_ppm: u32,
    /// The probability that opening a file fails because the node is out of descriptors or memory.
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
    directory: Directory<String>,
    lanes: BTreeMap<Lane, VecDeque<(Ticket, Operation)>>,
}

impl SimDisk {
    /// An empty disk.
    pub fn new(faults: DiskFaults, random: Random) -> Self {
        Self(Rc::new(RefCell::new(State {
            faults,
            random,
            directory: Directory::default(),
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
        self.0.borrow().directory.used_bytes()
    }

    /// A lane's next operation.
    pub fn next(&self, lane: Lane) -> Option<Operation> {
        let state = self.0.borrow();
        state.lanes.get(&lane)?.front().map(|(_, operation)| operation.clone())
    }

    /// Runs a lane's next operation. If it fails for lack of descriptors or memory, it stays at the front of
    /// the queue, as it does on a real disk thread.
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
        state.directory.crash(&mut state.random, CrashFaults::torn(state.faults.torn_ppm));
    }

    /// Simulates a power loss during the next log write. `survives` is called with the index of
    /// each sector in that write, and returns whether the sector reaches the disk. All other
    /// unsynced data is lost.
    pub fn crash_within_write(&self, survives: impl Fn(usize) -> bool) {
        let state = &mut *self.0.borrow_mut();
        let next = state.lanes.get_mut(&Lane::Log).and_then(VecDeque::pop_front);
        state.lanes.clear();
        state.directory.lose_unsynced();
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
            file.garble(at / SECTOR_BYTES as u64, &mut random);
        }
    }

    /// Returns the offsets of the log batches in each file, so that the caller can choose a batch
    /// to corrupt.
    pub fn batches(&self) -> Vec<(String, Vec<u64>)> {
        let state = self.0.borrow();
        let logs = state.directory.files().filter(|(name, _)| name.ends_with(".log"));
        let begins = |bytes: &[u8]| {
            let blocks = bytes.chunks(BATCH_BLOCK_BYTES as usize).zip(0_u64..);
            let heads = blocks.filter(|(block, _)| block.starts_with(BATCH_MAGIC));
            heads.map(|(_, nth)| nth * BATCH_BLOCK_BYTES).collect()
        };
        logs.map(|(name, file)| (name.clone(), begins(&file.read(0, usize::MAX)))).collect()
    }

    /// Swaps the names of two files.
    pub fn swap(&self, one: &str, other: &str) {
        self.0.borrow_mut().directory.swap(&one.into(), &other.into());
    }

    /// Deletes a file.
    pub fn lose_file(&self, name: &str) {
        self.0.borrow_mut().directory.lose_file(&name.into());
    }
}

impl Disk for SimDisk {
    fn list(&self) -> io::Result<Vec<FileInfo>> {
        let state = self.0.borrow();
        let files = state.directory.files();
        Ok(files.map(|(name, file)| FileInfo { name: name.clone(), bytes: file.bytes() }).collect())
    }

    fn sync_existing(&self, name: &str) -> io::Result<()> {
        let state = &mut *self.0.borrow_mut();
        state.directory.sync_names();
        let file = state.file(name).ok_or(io::ErrorKind::NotFound)?;
        file.sync();
        file.lose_unsynced();
        Ok(())
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let state = self.0.borrow();
        Ok(state.faults.capacity_bytes.saturating_sub(state.directory.used_bytes()))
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
        self.directory.file_mut(name).ok()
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
                    self.directory.sync_names();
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
                self.directory.rename(from.clone(), to.clone())?;
                let result = self.fail_now_and_then();
                if self.faults.segment_reuse_fails || !operation.frees_space() {
                    result?;
                }
                self.directory.sync_names();
            }
            Operation::Trim { name, bytes } => self.trim(name, *bytes),
            Operation::Remove { name } => self.directory.remove(name.clone()),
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
            Operation::Rename { from, to } => self.directory.rename(from.clone(), to.clone()),
            Operation::Trim { name, bytes } => {
                self.trim(name, *bytes);
                Ok(())
            }
            Operation::Remove { name } => {
                self.directory.remove(name.clone());
                Ok(())
            }
            Operation::Read { .. } => Ok(()),
        };
    }

    fn create(&mut self, name: &str, bytes: u64) -> io::Result<()> {
        let there = if bytes > 0 { self.file(name).cloned() } else { None };
        self.directory.remove(name.into());
        self.take_space(bytes)?;
        self.directory.create(name.into(), there.unwrap_or_default().allocated(bytes));
        Ok(())
    }

    fn write(&mut self, name: &str, offset: u64, data: &[u8]) -> io::Result<()> {
        let file = self.file(name).ok_or(io::ErrorKind::NotFound)?;
        let grows = (offset + data.len() as u64).saturating_sub(file.bytes());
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

    fn take_space(&self, bytes: u64) -> io::Result<()> {
        let fits = self.directory.used_bytes().saturating_add(bytes) <= self.faults.capacity_bytes
            || bytes == 0;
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
}
