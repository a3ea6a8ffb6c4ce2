//! A simulated directory of chunk files. Any subset of the unsynced sectors and directory entries
//! may survive a power failure.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};

use bytes::Bytes;
use quorate_contracts::Random;
use quorate_files::{DiskJob, Space, Volume};

const SECTOR_BYTES: usize = 512;
const CAPACITY: u64 = 1 << 30;

#[derive(Default)]
struct File {
    cached: Vec<u8>,
    durable: Vec<u8>,
}

impl File {
    fn tear(&mut self, random: &mut Random) {
        let lengths = [self.durable.len(), self.cached.len()];
        self.durable.resize(lengths[random.below(2) as usize], 0);
        for (old, new) in
            self.durable.chunks_mut(SECTOR_BYTES).zip(self.cached.chunks(SECTOR_BYTES))
        {
            if random.chance_ppm(600_000) {
                old.copy_from_slice(&new[..old.len()]);
            }
        }
        self.cached.clone_from(&self.durable);
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Hang {
    Writes,
    Everything,
}

#[derive(Default)]
pub(super) struct SimVolume {
    files: Vec<File>,
    names: BTreeMap<String, usize>,
    durable_names: BTreeMap<String, usize>,
    pub(super) is_full: bool,
    pub(super) is_unmounted: bool,
    /// The jobs that do not end while this is set.
    pub(super) hang: Option<Hang>,
    /// If set, the number of modifications that will still succeed before the disk starts to fail.
    pub(super) fuse: Option<u64>,
    /// If set, the number of operations that will still succeed before the process runs out of
    /// descriptors.
    pub(super) descriptors: Option<u64>,
}

impl SimVolume {
    pub(super) fn names(&self) -> impl Iterator<Item = &String> {
        self.names.keys()
    }

    pub(super) fn holds_up(&self, job: &DiskJob) -> bool {
        self.hang.is_some_and(|hang| hang == Hang::Everything || !job.is_read())
    }

    /// The size that a file is guaranteed to have after a power failure.
    pub(super) fn durable_size(&self, name: &str) -> u64 {
        let size = |file: Option<&usize>| file.map_or(0, |at| self.files[*at].durable.len() as u64);
        size(self.names.get(name)).min(size(self.durable_names.get(name)))
    }

    pub(super) fn lose_power(&mut self, random: &mut Random) {
        self.durable_names
            .retain(|name, _| self.names.contains_key(name) || random.chance_ppm(500_000));
        let kept =
            std::mem::take(&mut self.names).into_iter().filter(|_| random.chance_ppm(500_000));
        self.durable_names.extend(kept);
        self.names.clone_from(&self.durable_names);
        for at in self.names.values() {
            if self.files[*at].cached != self.files[*at].durable {
                self.files[*at].tear(random);
            }
        }
    }

    /// Flips a bit. Positions past the end wrap around.
    pub(super) fn rot(&mut self, name: &str, position: u64) {
        if let Some(file) = self.file(name).ok().filter(|file| !file.durable.is_empty()) {
            let at = (position % file.durable.len() as u64) as usize;
            file.cached[at] ^= 4;
            file.durable[at] ^= 4;
        }
    }

    fn file(&mut self, name: &str) -> io::Result<&mut File> {
        Ok(&mut self.files[*self.names.get(name).ok_or(ErrorKind::NotFound)?])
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
        if let Some(left) = &mut self.fuse {
            *left = left.checked_sub(1).ok_or_else(|| io::Error::other("input/output error"))?;
        }
        Ok(())
    }
}

impl Volume for SimVolume {
    fn list(&mut self) -> io::Result<Vec<(String, u64)>> {
        self.open()?;
        let size = |at: usize| self.files[at].cached.len() as u64;
        Ok(self.names.iter().map(|(name, at)| (name.clone(), size(*at))).collect())
    }

    fn space(&mut self) -> io::Result<Space> {
        self.check_mounted()?;
        Ok(Space { capacity: CAPACITY, free: if self.is_full { 0 } else { CAPACITY } })
    }

    fn create(&mut self, name: &str) -> io::Result<()> {
        self.change()?;
        self.names.insert(name.to_owned(), self.files.len());
        self.files.push(File::default());
        Ok(())
    }

    fn write(&mut self, name: &str, offset: u64, parts: &[Bytes]) -> io::Result<()> {
        self.change()?;
        let is_full = self.is_full;
        let bytes = parts.concat();
        let at = offset as usize;
        let cached = &mut self.file(name)?.cached;
        let (inside, beyond) = bytes.split_at(bytes.len().min(cached.len() - at));
        cached[at..][..inside.len()].copy_from_slice(inside);
        if is_full && !beyond.is_empty() {
            cached.extend_from_slice(&beyond[..beyond.len() / 2]);
            return Err(ErrorKind::StorageFull.into());
        }
        cached.extend_from_slice(beyond);
        Ok(())
    }

    fn read(&mut self, name: &str, offset: u64, length: usize) -> io::Result<Bytes> {
        self.open()?;
        let rest = self.file(name)?.cached.get(offset as usize..).unwrap_or_default();
        Ok(Bytes::copy_from_slice(&rest[..length.min(rest.len())]))
    }

    fn sync(&mut self, name: &str) -> io::Result<()> {
        self.change()?;
        self.file(name).map(|file| file.durable.clone_from(&file.cached))
    }

    fn sync_directory(&mut self) -> io::Result<()> {
        self.change().map(|()| self.durable_names.clone_from(&self.names))
    }

    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        self.change()?;
        let file = self.names.remove(from).ok_or(ErrorKind::NotFound)?;
        self.names.insert(to.to_owned(), file);
        Ok(())
    }

    fn remove(&mut self, name: &str) -> io::Result<()> {
        self.change()?;
        self.names.remove(name).map(drop).ok_or(ErrorKind::NotFound.into())
    }
}
