//! A directory with very many chunks that all have the same content, and so take almost no memory.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};

use bytes::Bytes;
use quorate_files::{HEADER_BYTES, Space, Volume, file_name};
use quorate_namespace::ChunkId;

/// The position of the chunk id in a chunk file.
pub(super) const ID: std::ops::Range<usize> = 12..20;

pub(super) struct Stock {
    pub(super) chunks: BTreeSet<ChunkId>,
    /// The file of some chunk. The others differ only in their id.
    model: Bytes,
    /// The copies that are being made.
    staged: BTreeMap<String, Vec<u8>>,
}

pub(super) fn chunk_of(name: &str) -> Option<ChunkId> {
    u64::from_str_radix(name.strip_suffix(".chunk")?, 16).ok().map(ChunkId)
}

impl Stock {
    pub(super) fn new(model: Bytes) -> Self {
        Self { chunks: BTreeSet::new(), model, staged: BTreeMap::new() }
    }
}

impl Volume for Stock {
    fn list(&mut self) -> io::Result<Vec<(String, u64)>> {
        Ok(self.chunks.iter().map(|chunk| (file_name(*chunk), self.model.len() as u64)).collect())
    }

    fn space(&mut self) -> io::Result<Space> {
        Ok(Space { capacity: 1 << 30, free: 1 << 30 })
    }

    fn create(&mut self, name: &str) -> io::Result<()> {
        self.staged.insert(name.to_owned(), Vec::new());
        Ok(())
    }

    fn write(&mut self, name: &str, offset: u64, parts: &[Bytes]) -> io::Result<()> {
        let file = self.staged.get_mut(name).ok_or(ErrorKind::NotFound)?;
        let bytes = parts.concat();
        file.resize(file.len().max(offset as usize + bytes.len()), 0);
        file[offset as usize..][..bytes.len()].copy_from_slice(&bytes);
        Ok(())
    }

    fn read(&mut self, name: &str, offset: u64, length: usize) -> io::Result<Bytes> {
        let chunk =
            chunk_of(name).filter(|it| self.chunks.contains(it)).ok_or(ErrorKind::NotFound)?;
        let mut file = self.model.to_vec();
        file[ID].copy_from_slice(&chunk.0.to_be_bytes());
        let [start, end] = [offset as usize, offset as usize + length].map(|at| at.min(file.len()));
        Ok(Bytes::from(file).slice(start..end))
    }

    fn truncate(&mut self, name: &str, _: u64) -> io::Result<()> {
        unreachable!("no append to {name} is torn")
    }

    fn sync(&mut self, _: &str) -> io::Result<()> {
        Ok(())
    }

    fn sync_directory(&mut self) -> io::Result<()> {
        Ok(())
    }

    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        let (file, chunk) =
            self.staged.remove(from).zip(chunk_of(to)).ok_or(ErrorKind::NotFound)?;
        let data = HEADER_BYTES as usize..;
        let is_exact = file[ID] == chunk.0.to_be_bytes() && file[data.clone()] == self.model[data];
        assert!(is_exact, "Exact copies: {to} must have the bytes of its source");
        self.chunks.insert(chunk);
        Ok(())
    }

    fn remove(&mut self, name: &str) -> io::Result<()> {
        let was_chunk = chunk_of(name).is_some_and(|chunk| self.chunks.remove(&chunk));
        (was_chunk || self.staged.remove(name).is_some())
            .then_some(())
            .ok_or(ErrorKind::NotFound.into())
    }
}
