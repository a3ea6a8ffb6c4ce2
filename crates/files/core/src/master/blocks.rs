//! Decides which chunks a pass examines, and remembers the count of the others. Chunk ids are divided
//! into *blocks*. A pass examines
//!
//! - the blocks in which a chunk or a replica has changed, or that still need work,
//! - one further block in turn, which notices uneven disks and would correct a missed change,
//! - and all blocks after a server's status has changed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use quorate_namespace::ChunkId;

use crate::health::Census;

/// A set of blocks.
#[derive(Default)]
struct Selection {
    has_all: bool,
    numbers: BTreeSet<u64>,
}

#[derive(Default)]
pub(super) struct Blocks {
    /// The last count of each block that has chunks, and the sum of these.
    counts: BTreeMap<u64, Census>,
    total: Census,
    this_pass: Selection,
    next_pass: Selection,
    /// The block that the pass has examined last.
    current: Option<u64>,
    /// The block that had its turn last.
    turn: u64,
}

impl Blocks {
    pub(super) fn note_changes(&mut self, chunks: impl Iterator<Item = ChunkId>, block_ids: u64) {
        self.next_pass.numbers.extend(chunks.map(|chunk| chunk.0 / block_ids));
    }

    pub(super) fn note_change_of_all(&mut self) {
        self.next_pass.has_all = true;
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

    /// Records the count of the block that [`Self::next`] has returned, or that it has no chunks.
    pub(super) fn record(&mut self, census: Option<Census>, is_settled: bool) {
        let Some(number) = self.current else { return };
        let old = match census {
            Some(census) => self.counts.insert(number, census),
            None => self.counts.remove(&number),
        };
        let rest = combine(self.total, old.unwrap_or_default(), |total, old| total - old);
        self.total = combine(rest, census.unwrap_or_default(), |rest, new| rest + new);
        if !is_settled {
            self.next_pass.numbers.insert(number);
        }
    }

    /// The count of all chunks.
    pub(super) fn census(&self) -> Census {
        self.total
    }
}

fn combine(a: Census, b: Census, with: impl Fn(u64, u64) -> u64) -> Census {
    Census {
        chunks: with(a.chunks, b.chunks),
        bytes: with(a.bytes, b.bytes),
        under_replicated: with(a.under_replicated, b.under_replicated),
        missing: with(a.missing, b.missing),
        misplaced: with(a.misplaced, b.misplaced),
        damaged: with(a.damaged, b.damaged),
        surplus: with(a.surplus, b.surplus),
        repair_bytes: with(a.repair_bytes, b.repair_bytes),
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
            blocks.record(Some(census).filter(|_| !found.is_empty()), !found.contains(&55));
            examined.push(ids.start.0);
        }
        assert_eq!(blocks.census().chunks, chunks.len() as u64);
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
