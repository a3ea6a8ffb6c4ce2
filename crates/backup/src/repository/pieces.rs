//! Pieces hold all data. Each is named by the hash of its content, so equal pieces are stored once.
//! In a bucket the name also has the id of the backup that wrote it, and there may be several copies.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Cursor, ErrorKind, Read};

use quorate_contracts::hex;

use super::damage::parse_mark;
use super::sealing::{Format, damaged};
use super::{PIECES, Repository, named, parse_id, read};
use crate::store::reached;
use crate::{ObjectInfo, lock};

/// The most data in one piece.
pub const PIECE_BYTES: u32 = 4 << 20;

/// The hash of a piece's data.
pub type PieceId = [u8; 32];

/// One copy of a piece.
#[derive(Clone, Copy)]
pub(super) struct PieceObject {
    pub(super) id: PieceId,
    writer: Option<u64>,
    pub(super) bytes: u64,
    modified_ms: u64,
}

impl PieceObject {
    fn parse(ObjectInfo { key, bytes, modified_ms }: ObjectInfo) -> Option<Self> {
        let mut names = key.rsplit('/').next()?.split('.');
        let id = blake3::Hash::from_hex(names.next()?).ok()?.into();
        Some(Self { id, writer: names.next().and_then(parse_id), bytes, modified_ms })
            .filter(|it| it.key() == key)
    }

    pub(super) fn key(&self) -> String {
        piece_key(&self.id, self.writer)
    }
}

fn folder_of(id: &PieceId) -> String {
    format!("{PIECES}/{}", hex(&id[..1]))
}

pub(super) fn piece_key(id: &PieceId, writer: Option<u64>) -> String {
    let writer = writer.map(|backup| format!(".{backup:016x}")).unwrap_or_default();
    format!("{}/{}{writer}", folder_of(id), hex(id))
}

/// The copies of some pieces.
#[derive(Default)]
pub(crate) struct Pieces {
    copies: BTreeMap<PieceId, Vec<PieceObject>>,
    /// The pieces that are marked as damaged. They may have no copy.
    pub(crate) marked: BTreeSet<PieceId>,
}

impl Pieces {
    pub(crate) fn ids(&self) -> impl Iterator<Item = PieceId> {
        self.copies.keys().copied()
    }

    pub(super) fn objects(&self) -> impl Iterator<Item = &PieceObject> {
        self.copies.values().flatten()
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.objects().map(|it| it.bytes).sum()
    }

    /// The size of one copy, or 0 if there is none.
    pub(crate) fn size_of(&self, id: &PieceId) -> u64 {
        self.copies.get(id).map_or(0, |copies| copies[0].bytes)
    }

    /// When the newest copy was written, by the store's clock.
    pub(crate) fn modified_ms(&self, id: &PieceId) -> Option<u64> {
        self.copies.get(id)?.iter().map(|it| it.modified_ms).max()
    }

    pub(crate) fn remove(&mut self, id: &PieceId) {
        self.copies.remove(id);
    }
}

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
    pub(crate) fn pieces(&self) -> io::Result<Pieces> {
        self.pieces_in(PIECES)
    }

    fn pieces_in(&self, folder: &str) -> io::Result<Pieces> {
        let mut pieces = Pieces::default();
        for object in self.store.list(folder)? {
            pieces.marked.extend(parse_mark(&object.key));
            if let Some(it) = PieceObject::parse(object) {
                pieces.copies.entry(it.id).or_insert_with(|| Vec::with_capacity(1)).push(it);
            }
        }
        Ok(pieces)
    }

    /// Reads and verifies a piece.
    pub fn piece(&self, id: &PieceId) -> io::Result<Vec<u8>> {
        if self.format == Format::Directory {
            return self.read_piece(id, &piece_key(id, None));
        }
        reached(self.read_seen_copy(id))?.or_else(|_| {
            let listed = self.pieces_in(&folder_of(id))?;
            lock(&self.seen).copies.extend(listed.copies);
            self.read_seen_copy(id)
        })
    }

    fn read_seen_copy(&self, id: &PieceId) -> io::Result<Vec<u8>> {
        let mut copies = lock(&self.seen).copies.get(id).cloned().unwrap_or_default();
        // Try the newest copy first. It may be the replacement for a damaged copy, which can take long to
        // fail.
        copies.sort_by_key(|it| Reverse(it.modified_ms));
        let mut error = named(&*self.store, &piece_key(id, None), ErrorKind::NotFound.into());
        for copy in copies {
            match reached(self.read_piece(id, &copy.key()))? {
                Ok(bytes) => return Ok(bytes),
                Err(other) => error = other,
            }
        }
        Err(error)
    }

    fn read_piece(&self, id: &PieceId, key: &str) -> io::Result<Vec<u8>> {
        read(&*self.store, key, &|file| {
            Some(self.keys.unseal(file)?).filter(|it| self.keys.hash(it) == *id).ok_or_else(damaged)
        })
    }

    /// Reads pieces in turn, and keeps only the current one.
    pub fn reader<'a>(&'a self, ids: &'a [PieceId]) -> impl Read + 'a {
        PieceReader { repository: self, current: Cursor::default(), rest: ids }
    }

    /// Reads pieces, and joins them.
    pub fn joined(&self, ids: &[PieceId]) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        for id in ids {
            bytes.extend(self.piece(id)?);
        }
        Ok(bytes)
    }
}
