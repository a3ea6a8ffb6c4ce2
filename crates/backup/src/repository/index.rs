//! Says which piece holds each range of a chunk.

use quorate_contracts::wire_format;
use quorate_namespace::Extent;

use super::PieceId;

/// A range of a chunk, and its place in a piece.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Stored {
    /// The range of the chunk.
    pub range: Extent,
    /// The piece that holds it.
    pub piece: PieceId,
    /// Where it starts in the piece.
    pub offset: u32,
}
wire_format!(struct Stored { range, piece, offset });

/// Sorted by chunk and offset. No range lies within another, so their ends are sorted too.
pub struct Index<'a>(Vec<&'a Stored>);

impl Index<'_> {
    /// Splits a range into the parts that are stored, and the gaps between them.
    pub fn find(&self, mut range: Extent) -> impl Iterator<Item = Result<Stored, Extent>> {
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

    /// Whether all of a range is stored.
    pub fn covers(&self, range: Extent) -> bool {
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

#[cfg(test)]
mod tests {
    use quorate_contracts::Random;
    use quorate_namespace::ChunkId;

    use super::*;

    #[test]
    fn the_index_finds_what_a_table_of_single_bytes_finds() {
        for seed in 0..500 {
            let mut random = Random::new(seed);
            let mut range = || {
                let [chunk, offset, length] = [2, 30, 15].map(|end| random.next_u64() % end);
                Extent { chunk: ChunkId(chunk), offset: offset as u32, length: length as u32 }
            };
            let all = [1, 2, 3, 4, 5, 6].map(|it| Stored {
                range: range(),
                piece: [it; 32],
                offset: 100,
            });
            let index = Index::from_iter(&all);
            let wanted = range();
            let expected = (wanted.offset..wanted.end()).map(|at| {
                let has =
                    |it: Extent| it.chunk == wanted.chunk && (it.offset..it.end()).contains(&at);
                let first = all.iter().filter(|it| has(it.range)).min_by_key(|it| it.range.offset);
                first.map(|it| (it.piece, 100 + at - it.range.offset))
            });
            let found = index.find(wanted).flat_map(|part| {
                let length = part.map_or_else(|gap| gap.length, |it| it.range.length);
                (0..length).map(move |at| part.ok().map(|it| (it.piece, it.offset + at)))
            });
            assert!(found.eq(expected), "seed {seed}");
        }
    }
}
