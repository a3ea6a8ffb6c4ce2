//! Decides which chunks a pass examines, and remembers the count of the others. Chunk ids are divided
//! into *blocks*. A pass examines
//!
//! - the blocks in which a chunk or a replica has changed, or that still need work,
//! - a few of the blocks with pending conversions, in rotation,
//! - one further block in turn, which notices uneven disks and would correct a missed change,
//! - and all blocks after a server's status has changed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use quorate_namespace::ChunkId;

use crate::health::{Census, CodingCensus};

/// The statistics that a pass collects.
#[derive(Clone, Copy, Default)]
pub(super) struct Counts {
    pub(super) census: Census,
    pub(super) coding: CodingCensus,
}

/// A set of blocks.
#[derive(Default)]
struct Selection {
    has_all: bool,
    numbers: BTreeSet<u64>,
}

#[derive(Default)]
pub(super) struct Blocks {
    /// The last count of each block that has chunks, and the sum of these.
    counts: BTreeMap<u64, Counts>,
    total: Counts,
    this_pass: Selection,
    next_pass: Selection,
    /// The block that the pass has examined last.
    current: Option<u64>,
    /// The last block that was examined by the round-robin scan.
    turn: u64,
    backlog_turn: u64,
}

impl Blocks {
    pub(super) fn note_changes(&mut self, chunks: impl Iterator<Item = ChunkId>, block_ids: u64) {
        self.next_pass.numbers.extend(chunks.map(|chunk| chunk.0 / block_ids));
    }

    pub(super) fn note_change_of_all(&mut self) {
        self.next_pass.has_all = true;
    }

    /// Selects blocks with pending conversions for the next pass, in round-robin order, until they contain
    /// `chunks` chunks to convert.
    pub(super) fn note_backlog(&mut self, mut chunks: u64) {
        if self.total.coding.backlog == 0 {
            return;
        }
        let later = self.counts.range(self.backlog_turn.saturating_add(1)..);
        let in_turn = later.chain(self.counts.range(..=self.backlog_turn));
        for (&number, counts) in in_turn.filter(|(_, it)| it.coding.backlog > 0) {
            if chunks == 0 {
                return;
            }
            chunks = chunks.saturating_sub(counts.coding.backlog);
            self.backlog_turn = number;
            self.next_pass.numbers.insert(number);
        }
    }

    /// Selects for the next pass all blocks with chunks that are too short to be erasure-coded.
    pub(super) fn note_tiny_chunks(&mut self) {
        let tiny = self.counts.iter().filter(|(_, it)| it.coding.tiny_bytes > 0);
        self.next_pass.numbers.extend(tiny.map(|(number, _)| *number));
    }

    pub(super) fn begin_pass(&mut self) {
        self.this_pass = std::mem::take(&mut self.next_pass);
        self.current = None;
        let later = self.counts.range(self.turn.saturating_add(1)..);
        if let Some((&number, _)) = later.chain(&self.counts).next() {
            self.turn = number;
            self.this_pass.numbers.insert(number);
        }
    }

    /// The ids of the next block of the pass. `next_chunk` finds the first chunk from an id on.
    pub(super) fn next(
        &mut self,
        block_ids: u64,
        next_chunk: impl FnOnce(ChunkId) -> Option<ChunkId>,
    ) -> Option<Range<ChunkId>> {
        let first = self.current.map_or(Some(0), |number| number.checked_add(1))?;
        let number = if self.this_pass.has_all {
            let with_chunks = first.checked_mul(block_ids).map(ChunkId).and_then(next_chunk);
            let counted = self.counts.range(first..).next().map(|(number, _)| *number);
            with_chunks.map(|chunk| chunk.0 / block_ids).into_iter().chain(counted).min()?
        } else {
            self.this_pass.numbers.pop_first()?
        };
        self.current = Some(number);
        let start = number * block_ids;
        Some(ChunkId(start)..ChunkId(start.saturating_add(block_ids)))
    }

    /// Records the counts of the block that [`Self::next`] has returned. `counts` is `None` if the block has
    /// no chunks.
    pub(super) fn record(&mut self, counts: Option<Counts>, is_settled: bool) {
        let Some(number) = self.current else { return };
        let old = match counts {
            Some(counts) => self.counts.insert(number, counts),
            None => self.counts.remove(&number),
        };
        let rest = combine(self.total, old.unwrap_or_default(), |total, old| total - old);
        self.total = combine(rest, counts.unwrap_or_default(), |rest, new| rest + new);
        if !is_settled {
            self.next_pass.numbers.insert(number);
        }
    }

    /// The count of all chunks.
    pub(super) fn total(&self) -> Counts {
        self.total
    }
}

fn combine(a: Counts, b: Counts, with: impl Fn(u64, u64) -> u64) -> Counts {
    macro_rules! each {
        ($part:ident: $type:ident { $($field:ident),* }) => {
            $type { $($field: with(a.$part.$field, b.$part.$field)),* }
        };
    }
    Counts {
        census: each!(census: Census {
            chunks, bytes, under_replicated, missing, misplaced, damaged, surplus, repair_bytes
        }),
        coding: each!(coding: CodingCensus {
            stripes, backlog, backlog_bytes, growing, savings_bytes, tiny_bytes, movable
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BLOCK_IDS: u64 = 10;

    /// Runs a pass, in which the chunk 55 needs work. Returns the first id of each examined block.
    fn pass(blocks: &mut Blocks, chunks: &BTreeSet<u64>) -> Vec<u64> {
        blocks.begin_pass();
        let mut examined = Vec::new();
        let next_chunk = |id: ChunkId| chunks.range(id.0..).next().copied().map(ChunkId);
        while let Some(ids) = blocks.next(BLOCK_IDS, next_chunk) {
            let found: Vec<u64> = chunks.range(ids.start.0..ids.end.0).copied().collect();
            let census = Census { chunks: found.len() as u64, ..Census::default() };
            let counts = Counts { census, ..Counts::default() };
            blocks.record((!found.is_empty()).then_some(counts), !found.contains(&55));
            examined.push(ids.start.0);
        }
        assert_eq!(blocks.total().census.chunks, chunks.len() as u64);
        examined
    }

    #[test]
    fn a_pass_examines_what_has_changed_or_needs_work_and_one_block_more() {
        let mut blocks = Blocks::default();
        let mut chunks = BTreeSet::from([1, 2, 15, 25, 55, 1 << 40]);
        let far = (1 << 40) / BLOCK_IDS * BLOCK_IDS;
        blocks.note_change_of_all();
        assert_eq!(pass(&mut blocks, &chunks), [0, 10, 20, 50, far]);
        assert_eq!(pass(&mut blocks, &chunks), [10, 50]);
        chunks.remove(&55);
        chunks.insert(77);
        blocks.note_changes([55, 77].into_iter().map(ChunkId), BLOCK_IDS);
        assert_eq!(pass(&mut blocks, &chunks), [20, 50, 70]);
        assert_eq!([(); 3].map(|()| pass(&mut blocks, &chunks)), [[70], [far], [0]]);
        chunks.remove(&15);
        blocks.note_change_of_all();
        assert_eq!(pass(&mut blocks, &chunks), [0, 10, 20, 70, far]);
    }
}
