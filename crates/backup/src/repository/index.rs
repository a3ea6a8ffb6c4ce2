//! Says which piece holds each range of a chunk.

use quorate_contracts::wire_format;
use quorate_namespace::Extent;

use super::PieceId;

/// A range of a chunk, and its place in a piece.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Stored {
    pub(crate) range: Extent,
    pub(crate) piece: PieceId,
    pub(crate) offset: u32,
}
wire_format!(struct Stored { range, piece, offset });

/// Sorted by chunk and offset. No range lies within another, so their ends are sorted too.
pub(crate) struct Index<'a>(Vec<&'a Stored>);

impl Index<'_> {
    /// Splits a range into the parts that are stored, and the gaps between them.
    pub(crate) fn find(&self, mut range: Extent) -> impl Iterator<Item = Result<Stored, Extent>> {
        std::iter::from_fn(move || {
            let Extent { chunk, offset, .. } = Some(range).filter(|it| it.length > 0)?;
            let at =
                self.0.partition_point(|it| (it.range.chunk, it.range.end()) <= (chunk, offset));
            Some(match self.0.get(at).filter(|it| it.range.chunk == chunk) {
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

/// Where ranges overlap, they hold the same bytes, and the one that starts first counts.
impl<'a> FromIterator<&'a Stored> for Index<'a> {
    fn from_iter<I: IntoIterator<Item = &'a Stored>>(all: I) -> Self {
        let mut all = Vec::from_iter(all.into_iter().filter(|it| it.range.length > 0));
        all.sort_by_key(|it| (it.range.chunk, it.range.offset));
        all.dedup_by(|it, kept| {
            it.range.chunk == kept.range.chunk && it.range.end() <= kept.range.end()
        });
        Self(all)
    }
}
