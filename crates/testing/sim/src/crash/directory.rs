//! A flat directory. Until its names are synced, a crash can undo any subset of their changes.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};

use quorate_contracts::Random;

use super::{CrashFaults, Damage, File};

type FileId = u64;

/// Simulated files with names of type `N`. A clone is an independent copy.
#[derive(Clone, Debug, Default)]
pub struct Directory<N> {
    files: BTreeMap<FileId, File>,
    last_file: FileId,
    names: BTreeMap<N, FileId>,
    durable_names: BTreeMap<N, FileId>,
    unsynced: Vec<Change<N>>,
}

#[derive(Clone, Debug)]
enum Change<N> {
    Link(N, FileId),
    Rename(N, N),
    Unlink(N),
}

impl<N: Ord> Change<N> {
    fn apply(self, names: &mut BTreeMap<N, FileId>) {
        match self {
            Self::Link(name, file) => _ = names.insert(name, file),
            Self::Rename(from, to) => {
                if let Some(file) = names.remove(&from) {
                    names.insert(to, file);
                }
            }
            Self::Unlink(name) => _ = names.remove(&name),
        }
    }
}

impl<N: Ord + Clone> Directory<N> {
    /// All files, in the order of their names.
    pub fn files(&self) -> impl Iterator<Item = (&N, &File)> {
        self.names.iter().map(|(name, id)| (name, &self.files[id]))
    }

    /// The total size of all files.
    pub fn used_bytes(&self) -> u64 {
        self.files().map(|(_, file)| file.bytes()).sum()
    }

    /// Opens an existing file.
    pub fn file_mut<Q: Ord + ?Sized>(&mut self, name: &Q) -> io::Result<&mut File>
    where
        N: Borrow<Q>,
    {
        self.names.get(name).and_then(|id| self.files.get_mut(id)).ok_or(ErrorKind::NotFound.into())
    }

    /// The size that a file is guaranteed to have after a crash.
    pub fn durable_bytes(&self, name: &N) -> u64 {
        let bytes = |id: Option<&FileId>| id.map_or(0, |id| self.files[id].durable_bytes());
        bytes(self.names.get(name)).min(bytes(self.durable_names.get(name)))
    }

    /// Adds a file, replacing any other with that name.
    pub fn create(&mut self, name: N, file: File) {
        self.last_file += 1;
        self.files.insert(self.last_file, file);
        self.change(Change::Link(name, self.last_file));
    }

    /// Gives a file a second name.
    pub fn link(&mut self, from: &N, to: N) -> io::Result<()> {
        let file = *self.names.get(from).ok_or(ErrorKind::NotFound)?;
        self.change(Change::Link(to, file));
        Ok(())
    }

    /// Renames a file atomically.
    pub fn rename(&mut self, from: N, to: N) -> io::Result<()> {
        self.names.get(&from).ok_or(ErrorKind::NotFound)?;
        self.change(Change::Rename(from, to));
        Ok(())
    }

    /// Removes a name, if it exists.
    pub fn remove(&mut self, name: N) {
        if self.names.contains_key(&name) {
            self.change(Change::Unlink(name));
        }
    }

    fn change(&mut self, change: Change<N>) {
        self.unsynced.push(change.clone());
        change.apply(&mut self.names);
    }

    /// Makes all names durable.
    pub fn sync_names(&mut self) {
        self.durable_names = self.names.clone();
        self.unsynced.clear();
        self.drop_nameless();
    }

    /// Makes the creation or removal of one name durable.
    pub fn sync_name(&mut self, name: &N) {
        let is_of_name = |change: &mut Change<N>| matches!(change, Change::Link(it, _) | Change::Unlink(it) if it == name);
        for change in self.unsynced.extract_if(.., is_of_name) {
            change.apply(&mut self.durable_names);
        }
        if !self.names.contains_key(name) {
            self.drop_nameless();
        }
    }

    /// Simulates a power loss.
    pub fn crash(&mut self, random: &mut Random, faults: CrashFaults) {
        for change in self.unsynced.drain(..) {
            let is_new = matches!(change, Change::Link(..));
            if !random.chance_ppm(if is_new { faults.lost_name_ppm } else { 500_000 }) {
                change.apply(&mut self.durable_names);
            }
        }
        self.lose_unsynced_names();
        self.files.values_mut().for_each(|file| file.crash(random, faults));
    }

    /// Simulates a power loss in which all unsynced data is lost.
    pub fn lose_unsynced(&mut self) {
        self.lose_unsynced_names();
        self.files.values_mut().for_each(File::lose_unsynced);
    }

    fn lose_unsynced_names(&mut self) {
        self.names = self.durable_names.clone();
        self.unsynced.clear();
        self.drop_nameless();
    }

    /// Frees the files that have no name, and cannot regain one in a crash.
    fn drop_nameless(&mut self) {
        let mut named = BTreeSet::from_iter(self.names.values().chain(self.durable_names.values()));
        for change in &self.unsynced {
            if let Change::Link(_, file) = change {
                named.insert(file);
            }
        }
        self.files.retain(|id, _| named.contains(id));
    }

    /// Damages each file that is not empty with this probability. The files must be append-only.
    pub fn damage(&mut self, damage: Damage, ppm: u32, random: &mut Random) {
        for (name, id) in self.names.clone() {
            let is_hit = |file: &&mut File| file.bytes() > 0 && random.chance_ppm(ppm);
            let Some(file) = self.files.get_mut(&id).filter(is_hit) else { continue };
            file.damage(damage, 0, random);
            if matches!(damage, Damage::Missing) {
                self.sync_name(&name);
                self.lose_file(&name);
            }
        }
    }

    /// Deletes a file at rest.
    pub fn lose_file(&mut self, name: &N) {
        self.names.remove(name);
        self.durable_names.remove(name);
    }

    /// Swaps the names of two files at rest.
    pub fn swap(&mut self, one: &N, other: &N) {
        for names in [&mut self.names, &mut self.durable_names] {
            if let (Some(a), Some(b)) = (names.get(one).copied(), names.get(other).copied()) {
                names.insert(one.clone(), b);
                names.insert(other.clone(), a);
            }
        }
    }
}
