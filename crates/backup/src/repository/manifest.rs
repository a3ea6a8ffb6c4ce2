//! A manifest lists the pieces of one backup. A journal lists some of an unfinished one.

use std::fs;
use std::io;
use std::path::PathBuf;

use quorate_cli::failure::say;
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
    /// `records`, `SERVICE`, `SERVICE/ITEM` or `redis/INSTANCE/SHARD`.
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

/// The folders in `backups`.
pub(crate) struct Survey<T> {
    /// A summary of each manifest, from the oldest to the newest.
    pub(crate) readable: Vec<T>,
    /// The folders without a manifest. A copying tool may leave one of a pruned backup.
    pub(crate) empty: Vec<u64>,
    /// Why the manifests in the other folders cannot be read.
    pub(crate) damaged: Vec<io::Error>,
}

impl<T> Survey<T> {
    /// Names the folders that are left out.
    pub(crate) fn warn(&self) {
        for id in &self.empty {
            say(&format!("{BACKUPS}/{id:016x} holds no backup; `quorate backup prune` removes it"));
        }
        self.damaged.iter().for_each(|error| say(&format!("a backup cannot be read: {error}")));
    }
}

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
        let id = |name: String| {
            u64::from_str_radix(&name, 16).ok().filter(|id| format!("{id:016x}") == name)
        };
        Ok(disk::names(&self.root.join(BACKUPS))?.into_iter().filter_map(id).collect())
    }

    pub(crate) fn manifest(&self, id: u64) -> io::Result<Manifest> {
        disk::read_either(&self.folder_of(id), &|file| self.parse(id, file))
    }

    /// Maps each manifest to a smaller value.
    pub(crate) fn summarize<T>(&self, summary: impl Fn(Manifest) -> T) -> io::Result<Survey<T>> {
        let mut survey = Survey { readable: Vec::new(), empty: Vec::new(), damaged: Vec::new() };
        let mut dated = Vec::new();
        for id in self.backup_ids()? {
            match self.manifest(id) {
                Ok(manifest) => dated.push((manifest.begun_ms, summary(manifest))),
                Err(_) if self.has_no_manifest(id) => survey.empty.push(id),
                Err(error) => survey.damaged.push(error),
            }
        }
        dated.sort_by_key(|(begun_ms, _)| *begun_ms);
        survey.readable.extend(dated.into_iter().map(|(_, summary)| summary));
        Ok(survey)
    }

    fn has_no_manifest(&self, id: u64) -> bool {
        let names = disk::names(&self.folder_of(id));
        names.is_ok_and(|names| !names.iter().any(|name| disk::COPIES.contains(&name.as_str())))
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
