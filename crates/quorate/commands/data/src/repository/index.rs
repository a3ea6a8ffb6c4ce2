//! Says which piece holds each range of a chunk.

use std::collections::BTreeMap;

use quorate_contracts::wire_format;
use quorate_namespace::{ChunkId, Extent};

use super::PieceId;

/// A range of a chunk, and its place in a piece.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Stored {
    pub(crate) range: Extent,
    pub(crate) piece: PieceId,
    pub(crate) offset: u32,
}
wire_format!(struct Stored { range, piece, offset });

/// Ranges that do not overlap, by chunk and end.
#[derive(Default)]
pub(crate) struct Index(BTreeMap<(ChunkId, u32), Stored>);

impl Index {
    /// Splits a range into the parts that are stored, and the gaps between them.
    pub(crate) fn find(&self, mut range: Extent) -> impl Iterator<Item = Result<Stored, Extent>> {
        std::iter::from_fn(move || {
            let Extent { chunk, offset, .. } = Some(range).filter(|it| it.length > 0)?;
            let next = self.0.range((chunk, offset + 1)..=(chunk, u32::MAX)).next();
            Some(match next.map(|(_, stored)| stored) {
                Some(it) if it.range.offset <= offset => Ok(Stored {
                    range: range.take(it.range.end() - offset),
                    piece: it.piece,
                    offset: it.offset + (offset - it.range.offset),
                }),
                Some(it) => Err(range.take(it.range.offset - offset)),
                None => Err(range.take(u32::MAX)),
            })
        })
    }

    pub(crate) fn covers(&self, range: Extent) -> bool {
        self.find(range).all(|part| part.is_ok())
    }
}

/// Where ranges overlap, the first one counts.
impl FromIterator<Stored> for Index {
    fn from_iter<I: IntoIterator<Item = Stored>>(all: I) -> Self {
        let mut index = Self::default();
        for stored in all {
            for range in Vec::from_iter(index.find(stored.range).filter_map(Result::err)) {
                let offset = stored.offset + (range.offset - stored.range.offset);
                index.0.insert((range.chunk, range.end()), Stored { range, offset, ..stored });
            }
        }
        index
    }
}
