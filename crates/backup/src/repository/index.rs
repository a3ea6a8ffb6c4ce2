//! Says which piece holds each range of a chunk.

use quorate_contracts::{WireFormat, wire_format};
use quorate_namespace::{ChunkId, Extent};
use quorate_storage::pages::Store;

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

/// Ranges that do not overlap, by their chunk and their end.
pub struct Index(Store);

fn key(chunk: ChunkId, end: u32) -> [u8; 16] {
    (u128::from(chunk.0) << 32 | u128::from(end)).to_be_bytes()
}

impl Stored {
    /// The place of a range that lies within this one.
    fn narrowed(&self, range: Extent) -> Self {
        Self { range, piece: self.piece, offset: self.offset + (range.offset - self.range.offset) }
    }
}

impl Index {
    /// Creates an index in an empty store that has one table.
    pub(crate) fn new(table: Store) -> Self {
        Self(table)
    }

    /// Adds a range. Overlapping ranges hold the same bytes, so the one that was added first is kept.
    pub(crate) fn add(&mut self, stored: &Stored) {
        for gap in Vec::from_iter(self.find(stored.range).filter_map(Result::err)) {
            self.0.put(0, &key(gap.chunk, gap.end()), &stored.narrowed(gap).encoded());
        }
    }

    /// Splits a range into the parts that are stored, and the gaps between them.
    pub fn find(&self, mut range: Extent) -> impl Iterator<Item = Result<Stored, Extent>> {
        std::iter::from_fn(move || {
            let Extent { chunk, offset, .. } = Some(range).filter(|it| it.length > 0)?;
            let row = self.0.rows(0, &key(chunk, offset + 1)).next();
            let next = row.map(|it| Stored::from_slice(it.value()).expect("`add` has encoded it"));
            Some(match next.filter(|it| it.range.chunk == chunk) {
                Some(it) if it.range.offset <= offset => {
                    Ok(it.narrowed(range.take(it.range.end() - offset)))
                }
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

#[cfg(test)]
mod tests {
    use quorate_contracts::Random;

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
            let mut index = Index::new(Store::new(1, None));
            all.iter().for_each(|it| index.add(it));
            let wanted = range();
            let expected = (wanted.offset..wanted.end()).map(|at| {
                let has =
                    |it: Extent| it.chunk == wanted.chunk && (it.offset..it.end()).contains(&at);
                let first = all.iter().find(|it| has(it.range));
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
