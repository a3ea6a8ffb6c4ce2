//! Finds the backups of a repository, and reads their manifests.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};

use quorate_contracts::WireFormat;
use quorate_namespace::Namespace;

use super::sealing::{Format, damaged};
use super::{
    BACKUPS, COPIES, JOURNALS, Journal, Manifest, Pieces, Repository, copies_in, key_of, parse_id,
    read_either,
};
use crate::store::reached;
use crate::{FILES, Fault, StoreKind};

/// In a bucket, a backup is listed while its folder has this empty object.
const COMPLETE: &str = "complete";

/// The folders in `backups`.
pub struct Survey<T> {
    /// A summary of each manifest, from the oldest to the newest.
    pub readable: Vec<T>,
    /// The folders without a manifest. A copying tool may leave one of a pruned backup.
    pub empty: Vec<u64>,
    /// Why the manifests in the other folders cannot be read.
    pub damaged: Vec<io::Error>,
}

/// The objects in a backup's folder.
#[derive(Clone, Copy, Default)]
pub(super) struct Folder {
    pub(super) copies: usize,
    pub(super) is_listed: bool,
}

pub(super) fn manifest_keys(id: u64) -> [String; 2] {
    copies_in(&key_of(BACKUPS, id))
}

pub(super) fn complete_key(id: u64) -> String {
    format!("{}/{COMPLETE}", key_of(BACKUPS, id))
}

impl Repository {
    pub(super) fn folders(&self) -> io::Result<BTreeMap<u64, Folder>> {
        let mut folders = BTreeMap::<u64, Folder>::new();
        for object in self.store.list(BACKUPS)? {
            let mut names = object.key.split('/').skip(1);
            let (Some(id), Some(name)) = (names.next().and_then(parse_id), names.next()) else {
                continue;
            };
            let folder = folders.entry(id).or_default();
            folder.copies += usize::from(COPIES.contains(&name));
            folder.is_listed |= name == COMPLETE || self.format == Format::Directory;
        }
        Ok(folders)
    }

    /// The ids of the listed backups.
    pub fn backup_ids(&self) -> io::Result<Vec<u64>> {
        Ok(self.folders()?.into_iter().filter(|(_, it)| it.is_listed).map(|(id, _)| id).collect())
    }

    pub(super) fn parse(&self, id: u64, file: Vec<u8>) -> io::Result<Manifest> {
        let manifest = Manifest::from_slice(&self.keys.unseal(file)?);
        manifest.ok().filter(|it| it.id == id).ok_or_else(damaged)
    }

    /// Reads either copy of a backup's manifest.
    pub fn manifest(&self, id: u64) -> io::Result<Manifest> {
        read_either(&*self.store, &key_of(BACKUPS, id), &|file| self.parse(id, file))
    }

    /// When a backup's manifest was first written, by the store's clock.
    pub(crate) fn stored_ms(&self, id: u64) -> io::Result<Option<u64>> {
        Ok(self.store.list(&key_of(BACKUPS, id))?.iter().map(|it| it.modified_ms).min())
    }

    /// Describes each copy of a manifest that cannot be read.
    pub(crate) fn damaged_manifests(&self, id: u64) -> io::Result<Vec<String>> {
        self.damaged_copies(&key_of(BACKUPS, id), &|file| self.parse(id, file))
    }

    /// Maps each manifest to a smaller value.
    pub fn summarize<T>(&self, summary: impl Fn(Manifest) -> T) -> io::Result<Survey<T>> {
        let mut survey = Survey { readable: Vec::new(), empty: Vec::new(), damaged: Vec::new() };
        let mut dated = Vec::new();
        for id in self.backup_ids()? {
            match reached(self.manifest(id))? {
                Ok(manifest) => dated.push((manifest.begun_ms, summary(manifest))),
                Err(error) if error.kind() != ErrorKind::NotFound => survey.damaged.push(error),
                Err(error) => match self.folders()?.get(&id).filter(|it| it.is_listed) {
                    Some(Folder { copies: 0, .. }) => survey.empty.push(id),
                    // The store lists a copy of the manifest, but reading it fails with "not found".
                    Some(_) => survey.damaged.push(error),
                    None => {} // a prune has just removed it
                },
            }
        }
        dated.sort_by_key(|(begun_ms, _)| *begun_ms);
        survey.readable.extend(dated.into_iter().map(|(_, summary)| summary));
        Ok(survey)
    }

    /// The namespace of a backup. It is empty if the cluster has never had files.
    pub fn namespace_of(&self, manifest: &Manifest) -> Result<Namespace, Fault> {
        let Some(part) = manifest.part(FILES) else { return Ok(Namespace::default()) };
        self.shell.load_namespace(&mut self.reader(&part.pieces))
    }

    /// Removes the pieces that these backups need from a set. A backup whose manifest is gone is skipped.
    pub(crate) fn spare_pieces_of(&self, backups: &[u64], pieces: &mut Pieces) -> io::Result<()> {
        for id in backups {
            match self.manifest(*id) {
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                manifest => manifest?.pieces().for_each(|piece| pieces.remove(&piece)),
            }
        }
        Ok(())
    }

    /// The listed backups that no running prune is about to delete, and that therefore stay until a retention
    /// rule removes them. The notices must be read before the folders. If a notice is already gone, its
    /// deletions are visible in the folders. A prune that writes a notice later finds the backup listed, and
    /// spares it.
    pub(crate) fn settled_backups(&self) -> io::Result<BTreeSet<u64>> {
        let condemned = self.condemned()?;
        let is_safe = |id: u64| manifest_keys(id).iter().all(|key| !condemned.contains(key));
        let whole = self.folders()?.into_iter().filter(|(_, it)| it.copies == COPIES.len());
        Ok(whole.filter(|(id, it)| it.is_listed && is_safe(*id)).map(|(id, _)| id).collect())
    }

    /// Removes backups, but not their pieces.
    pub(crate) fn forget(&self, ids: &[u64]) -> io::Result<()> {
        if let StoreKind::Directory(directory) = self.store.kind() {
            let folders = Vec::from_iter(ids.iter().map(|id| key_of(BACKUPS, *id)));
            return directory.remove_backups(&folders);
        }
        let keys = |id: &u64| [complete_key(*id)].into_iter().chain(manifest_keys(*id));
        ids.iter().flat_map(keys).try_for_each(|key| self.store.delete(&key))
    }

    /// Visits the journals that can be read. Their pieces may be missing.
    pub(crate) fn for_each_journal(&self, mut visit: impl FnMut(Journal)) -> io::Result<()> {
        for object in self.store.list(JOURNALS)? {
            let bytes = reached(self.store.get(&object.key))?.and_then(|it| self.keys.unseal(it));
            bytes
                .ok()
                .and_then(|it| Journal::from_slice(&it).ok())
                .into_iter()
                .for_each(&mut visit);
        }
        Ok(())
    }
}
