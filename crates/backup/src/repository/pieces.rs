//! Pieces hold all data. Each is named by the hash of its content, so equal pieces are stored once.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Cursor, Read};
use std::path::PathBuf;

use quorate_contracts::hex;

use super::sealing::damaged;
use super::{PIECES, Repository, disk};

pub(crate) const PIECE_BYTES: u32 = 4 << 20;

pub(crate) type PieceId = [u8; 32];

struct PieceReader<'a> {
    repository: &'a Repository,
    current: Cursor<Vec<u8>>,
    rest: &'a [PieceId],
}

impl Read for PieceReader<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.current.position() == self.current.get_ref().len() as u64
            && let [next, rest @ ..] = self.rest
        {
            self.current = Cursor::new(self.repository.piece(next)?);
            self.rest = rest;
        }
        self.current.read(out)
    }
}

impl Repository {
    fn path_of(&self, id: &PieceId) -> PathBuf {
        self.root.join(PIECES).join(hex(&id[..1])).join(hex(id))
    }

    /// Stores a piece unless it is there. Returns its id, and the number of bytes written.
    pub(crate) fn add(&self, bytes: Vec<u8>) -> io::Result<(PieceId, u64)> {
        let id = self.keys.hash(&bytes);
        let path = self.path_of(&id);
        if fs::exists(&path)? {
            return Ok((id, 0));
        }
        let file = self.keys.seal(bytes)?;
        disk::make_folder(path.parent().expect("a piece has a folder"))?;
        disk::write(&self.root, &path, &file).map(|()| (id, file.len() as u64))
    }

    /// Makes the names of all pieces durable, also of those that an interrupted backup has left.
    pub(super) fn sync_pieces(&self) -> io::Result<()> {
        let folder = self.root.join(PIECES);
        let mut names = disk::names(&folder)?.into_iter().chain([".".into()]);
        names.try_for_each(|name| File::open(folder.join(name))?.sync_all())
    }

    /// Reads and verifies a piece.
    pub(crate) fn piece(&self, id: &PieceId) -> io::Result<Vec<u8>> {
        disk::read(&self.path_of(id), &|file| {
            Some(self.keys.unseal(file)?).filter(|it| self.keys.hash(it) == *id).ok_or_else(damaged)
        })
    }

    /// Reads pieces in turn, and keeps only the current one.
    pub(crate) fn reader<'a>(&'a self, ids: &'a [PieceId]) -> impl Read + 'a {
        PieceReader { repository: self, current: Cursor::default(), rest: ids }
    }

    /// Reads pieces, and joins them.
    pub(crate) fn joined(&self, ids: &[PieceId]) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        for id in ids {
            bytes.extend(self.piece(id)?);
        }
        Ok(bytes)
    }

    pub(crate) fn piece_ids(&self) -> io::Result<BTreeSet<PieceId>> {
        let (folder, mut ids) = (self.root.join(PIECES), BTreeSet::new());
        for name in disk::names(&folder)? {
            let names = disk::names(&folder.join(name))?.into_iter();
            ids.extend(names.filter_map(|it| blake3::Hash::from_hex(it).ok()).map(PieceId::from));
        }
        Ok(ids)
    }

    /// The size of a piece's file, or 0 if it is missing.
    pub(crate) fn size_of(&self, id: &PieceId) -> u64 {
        fs::metadata(self.path_of(id)).map_or(0, |it| it.len())
    }

    /// This needs [`Access::Prune`](super::Access::Prune).
    pub(crate) fn remove_piece(&self, id: &PieceId) -> io::Result<()> {
        fs::remove_file(self.path_of(id))
    }
}
