//! A simulated directory of chunk files. Any subset of the unsynced sectors and directory entries
//! may survive a power failure.

use std::io::{self, ErrorKind};

use bytes::Bytes;
use quorate_contracts::Random;
use quorate_files::{DiskJob, Space, Volume};
use quorate_sim::{CrashFaults, Directory, File};

const CAPACITY: u64 = 1 << 30;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Hang {
    Writes,
    Everything,
}

#[derive(Default)]
pub(super) struct SimVolume {
    directory: Directory<String>,
    pub(super) is_full: bool,
    /// The size of a disk on which files take space.
    pub(super) capacity: Option<u64>,
    pub(super) is_unmounted: bool,
    /// The disk jobs that hang while this is set.
    pub(super) hang: Option<Hang>,
    /// If set, the number of modifications that will still succeed before the disk starts to fail.
    pub(super) writes_until_failure: Option<u64>,
    /// If set, the number of operations that will still succeed before the process runs out of
    /// descriptors.
    pub(super) descriptors: Option<u64>,
}

impl SimVolume {
    pub(super) fn names(&self) -> impl Iterator<Item = &String> {
        self.directory.files().map(|(name, _)| name)
    }

    pub(super) fn is_job_hanging(&self, job: &DiskJob) -> bool {
        self.hang.is_some_and(|hang| hang == Hang::Everything || !job.is_read())
    }

    /// The size that a file is guaranteed to have after a power failure.
    pub(super) fn durable_size(&self, name: &str) -> u64 {
        self.directory.durable_bytes(&name.into())
    }

    pub(super) fn lose_power(&mut self, random: &mut Random) {
        self.directory.crash(random, CrashFaults::torn(0));
    }

    /// The bytes of a file, if it exists.
    pub(super) fn content(&mut self, name: &str) -> Option<Bytes> {
        let file = self.directory.file_mut(name).ok()?;
        Some(file.read(0, file.bytes() as usize).into())
    }

    /// Flips a bit. Positions past the end wrap around.
    pub(super) fn rot(&mut self, name: &str, position: u64) {
        if let Ok(file) = self.directory.file_mut(name)
            && file.durable_bytes() > 0
        {
            file.rot(position % file.durable_bytes(), 2);
        }
    }

    fn check_mounted(&self) -> io::Result<()> {
        if self.is_unmounted { Err(ErrorKind::NotConnected.into()) } else { Ok(()) }
    }

    fn open(&mut self) -> io::Result<()> {
        self.check_mounted()?;
        if let Some(left) = &mut self.descriptors {
            *left = left.checked_sub(1).ok_or(ErrorKind::OutOfMemory)?;
        }
        Ok(())
    }

    fn change(&mut self) -> io::Result<()> {
        self.open()?;
        if let Some(left) = &mut self.writes_until_failure {
            *left = left.checked_sub(1).ok_or_else(|| io::Error::other("input/output error"))?;
        }
        Ok(())
    }
}

impl Volume for SimVolume {
    fn list(&mut self) -> io::Result<Vec<(String, u64)>> {
        self.open()?;
        Ok(self.directory.files().map(|(name, file)| (name.clone(), file.bytes())).collect())
    }

    fn space(&mut self) -> io::Result<Space> {
        self.check_mounted()?;
        let capacity = self.capacity.unwrap_or(CAPACITY);
        let used =
            self.capacity.map_or(0, |_| self.directory.files().map(|(_, it)| it.bytes()).sum());
        Ok(Space { capacity, free: if self.is_full { 0 } else { capacity.saturating_sub(used) } })
    }

    fn create(&mut self, name: &str) -> io::Result<()> {
        self.change()?;
        self.directory.create(name.into(), File::default());
        Ok(())
    }

    fn write(&mut self, name: &str, offset: u64, parts: &[Bytes]) -> io::Result<()> {
        self.change()?;
        let bytes = parts.concat();
        let file = self.directory.file_mut(name)?;
        let inside = file.bytes().checked_sub(offset).expect("a write leaves no hole") as usize;
        if self.is_full && bytes.len() > inside {
            file.write(offset, &bytes[..inside.midpoint(bytes.len())]);
            return Err(ErrorKind::StorageFull.into());
        }
        file.write(offset, &bytes);
        Ok(())
    }

    fn read(&mut self, name: &str, offset: u64, length: usize) -> io::Result<Bytes> {
        self.open()?;
        Ok(self.directory.file_mut(name)?.read(offset, length).into())
    }

    fn truncate(&mut self, name: &str, size: u64) -> io::Result<()> {
        self.change()?;
        self.directory.file_mut(name).map(|file| file.trim(size))
    }

    fn sync(&mut self, name: &str) -> io::Result<()> {
        self.change()?;
        self.directory.file_mut(name).map(File::sync)
    }

    fn sync_directory(&mut self) -> io::Result<()> {
        self.change().map(|()| self.directory.sync_names())
    }

    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        self.change()?;
        // Not atomic: a power failure may leave both names, or neither.
        self.directory.link(&from.into(), to.into())?;
        self.directory.remove(from.into());
        Ok(())
    }

    fn remove(&mut self, name: &str) -> io::Result<()> {
        self.change()?;
        self.directory.file_mut(name)?;
        self.directory.remove(name.into());
        Ok(())
    }
}
