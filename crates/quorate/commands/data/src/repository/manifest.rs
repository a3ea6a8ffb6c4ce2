//! A manifest lists the pieces of one backup. A journal lists some of an unfinished one.

use std::fs;
use std::io;
use std::path::PathBuf;

use quorate_contracts::{NodeId, WireFormat, wire_format};
use quorate_runtime::os::random_u64;

use super::sealing::damaged;
use super::{BACKUPS, JOURNALS, PieceId, Repository, Stored, disk};

#[derive(Default, PartialEq, Debug)]
pub(crate) struct Manifest {
    pub(crate) id: u64,
    pub(crate) cluster: String,
    pub(crate) begun_ms: u64,
    pub(crate) voters: Vec<NodeId>,
    /// The bytes that the backup has added to the repository.
    pub(crate) added: u64,
    /// What the cluster could not provide.
    pub(crate) omitted: Vec<String>,
    pub(crate) parts: Vec<Part>,
    /// The contents of files.
    pub(crate) chunks: Vec<Stored>,
}
wire_format!(struct Manifest { id, cluster, begun_ms, voters, added, omitted, parts, chunks });

/// The records, a service's snapshot, or one item of a service.
#[derive(Default, PartialEq, Debug)]
pub(crate) struct Part {
    /// `records`, `SERVICE` or `SERVICE/ITEM`.
    pub(crate) name: String,
    pub(crate) bytes: u64,
    pub(crate) pieces: Vec<PieceId>,
}
wire_format!(struct Part { name, bytes, pieces });

impl Part {
    pub(crate) fn is_item(&self) -> bool {
        self.name.contains('/')
    }
}

pub(crate) struct Journal {
    pub(crate) backup: u64,
    pub(crate) chunks: Vec<Stored>,
}
wire_format!(struct Journal { backup, chunks });

impl Manifest {
    pub(crate) fn name(&self) -> String {
        format!("{:016x}", self.id)
    }

    pub(crate) fn part(&self, name: &str) -> Option<&Part> {
        self.parts.iter().find(|part| part.name == name)
    }

    pub(crate) fn pieces(&self) -> impl Iterator<Item = PieceId> {
        let of_parts = self.parts.iter().flat_map(|part| &part.pieces).copied();
        of_parts.chain(self.chunks.iter().map(|stored| stored.piece))
    }

    /// The size of the data, without compression.
    pub(crate) fn bytes(&self) -> u64 {
        let of_chunks = self.chunks.iter().map(|stored| u64::from(stored.range.length));
        self.parts.iter().map(|part| part.bytes).chain(of_chunks).sum()
    }
}

impl Repository {
    pub(super) fn folder_of(&self, id: u64) -> PathBuf {
        self.root.join(BACKUPS).join(format!("{id:016x}"))
    }

    pub(super) fn parse(&self, id: u64, file: Vec<u8>) -> io::Result<Manifest> {
        Manifest::from_slice(&self.keys.unseal(file)?)
            .ok()
            .filter(|it| it.id == id)
            .ok_or_else(damaged)
    }

    pub(crate) fn backup_ids(&self) -> io::Result<Vec<u64>> {
        let names = disk::names(&self.root.join(BACKUPS))?.into_iter().filter(|it| it.len() == 16);
        Ok(names.filter_map(|name| u64::from_str_radix(&name, 16).ok()).collect())
    }

    pub(crate) fn manifest(&self, id: u64) -> io::Result<Manifest> {
        disk::read_either(&self.folder_of(id), &|file| self.parse(id, file))
    }

    /// Maps each manifest to a smaller value, and returns those from the oldest to the newest.
    pub(crate) fn summarize<T>(&self, summary: impl Fn(Manifest) -> T) -> io::Result<Vec<T>> {
        let read = |id| self.manifest(id).map(|it| (it.begun_ms, summary(it)));
        let mut all = self.backup_ids()?.into_iter().map(read).collect::<io::Result<Vec<_>>>()?;
        all.sort_by_key(|(begun_ms, _)| *begun_ms);
        Ok(all.into_iter().map(|(_, summary)| summary).collect())
    }

    /// Completes a backup. Journals only save time, so it does no harm to remove another backup's.
    pub(crate) fn commit(&self, manifest: &Manifest) -> io::Result<()> {
        self.sync_pieces()?;
        disk::write_twice(
            &self.root,
            &self.folder_of(manifest.id),
            &self.keys.seal(manifest.encoded())?,
        )?;
        self.journal_paths()?.for_each(|path| drop(fs::remove_file(path)));
        Ok(())
    }

    /// Removes backups, but not their pieces. The sync also covers an interrupted earlier call.
    pub(crate) fn forget(&self, mut ids: impl Iterator<Item = u64>) -> io::Result<()> {
        ids.try_for_each(|id| fs::rename(self.folder_of(id), disk::temporary(&self.root)?))?;
        fs::File::open(self.root.join(BACKUPS))?.sync_all()
    }

    pub(crate) fn add_journal(&self, journal: &Journal) -> io::Result<()> {
        let path = self.root.join(JOURNALS).join(format!("{:016x}", random_u64()?));
        disk::write(&self.root, &path, &self.keys.seal(journal.encoded())?)
    }

    /// The journals that can be read. Their pieces may be missing.
    pub(crate) fn journals(&self) -> io::Result<impl Iterator<Item = Journal>> {
        let read = |path| Journal::from_slice(&self.keys.unseal(fs::read(path).ok()?).ok()?).ok();
        Ok(self.journal_paths()?.filter_map(read))
    }

    fn journal_paths(&self) -> io::Result<impl Iterator<Item = PathBuf>> {
        let folder = self.root.join(JOURNALS);
        Ok(disk::names(&folder)?.into_iter().map(move |name| folder.join(name)))
    }
}
