//! A backup's list of ranges, which may not fit in memory. The manifest holds only the last part of the list.
//! Each earlier part of the list is a piece of its own.

use std::collections::BTreeSet;
use std::io;

use quorate_contracts::{Fixed, WireFormat};

use super::manifest::{CONTENTS, RANGES};
use super::{Index, Manifest, NewBackup, Part, PieceId, Repository, Stored};
use crate::Fault;
use crate::store::reached;

/// This many ranges fit one piece.
pub(super) const RANGES_PER_LIST: usize = 65_536;

/// Collects the ranges of a new backup.
pub(crate) struct RangeWriter<'a> {
    backup: &'a NewBackup<'a>,
    last: Vec<Stored>,
    lists: Part,
    /// The pieces that `lists` name, and the size of those ranges.
    contents: BTreeSet<PieceId>,
    content_bytes: u64,
}

impl<'a> RangeWriter<'a> {
    pub(crate) fn new(backup: &'a NewBackup<'a>) -> Self {
        let (last, contents, content_bytes) = Default::default();
        let lists = Part { name: RANGES.into(), ..Part::default() };
        Self { backup, last, lists, contents, content_bytes }
    }

    pub(crate) fn push(&mut self, stored: Stored) -> Result<(), Fault> {
        if self.last.len() >= self.backup.ranges_per_list {
            let list = WireFormat::<Fixed>::encoded(&self.last);
            self.lists.bytes += list.len() as u64;
            self.lists.pieces.push(self.backup.store_piece(list)?);
            for Stored { range, piece, .. } in self.last.drain(..) {
                self.contents.insert(piece);
                self.content_bytes += u64::from(range.length);
            }
        }
        self.last.push(stored);
        Ok(())
    }

    pub(crate) fn finish(self, manifest: &mut Manifest) {
        manifest.chunks = self.last;
        if !self.lists.pieces.is_empty() {
            let pieces = self.contents.into_iter().collect();
            let contents = Part { name: CONTENTS.into(), bytes: self.content_bytes, pieces };
            manifest.parts.extend([self.lists, contents]);
        }
    }
}

impl Repository {
    pub(crate) fn empty_index(&self) -> io::Result<Index> {
        self.shell.temporary_table().map(Index::new)
    }

    /// Indexes a backup's ranges. It skips those in unusable pieces, and those in damaged lists.
    pub fn index_of(
        &self,
        manifest: &Manifest,
        is_usable: &dyn Fn(&PieceId) -> bool,
    ) -> io::Result<Index> {
        let mut index = self.empty_index()?;
        let mut add = |list: &[Stored]| {
            list.iter().filter(|it| is_usable(&it.piece)).for_each(|it| index.add(it));
        };
        for id in manifest.part(RANGES).iter().flat_map(|part| &part.pieces) {
            let list = reached(self.piece(id))?.unwrap_or_default();
            add(&<Vec<Stored> as WireFormat<Fixed>>::from_slice(&list).unwrap_or_default());
        }
        add(&manifest.chunks);
        Ok(index)
    }
}

#[cfg(test)]
mod tests {
    use quorate_namespace::{ChunkId, Extent};

    use super::*;
    use crate::PIECE_BYTES;

    #[test]
    fn a_list_keeps_its_encoding_and_a_full_one_fits_a_piece() {
        let range = Extent { chunk: ChunkId(1), offset: 2, length: 3 };
        let stored = Stored { range, piece: [9; 32], offset: 4 };
        let words = [0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 2, 0, 0, 0, 3];
        let list = [&words[..], &[9; 32], &[0, 0, 0, 4]].concat();
        assert_eq!(<Vec<Stored> as WireFormat<Fixed>>::from_slice(&list), Ok(vec![stored]));
        let full = WireFormat::<Fixed>::encoded(&vec![stored; RANGES_PER_LIST]);
        assert!(full.len() <= PIECE_BYTES as usize);
    }
}
