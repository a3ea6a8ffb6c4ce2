//! Points extents at copies of their bytes, for compaction and for restores.

use crate::chunks::Place;
use crate::command::{Done, Outcome};
use crate::contents::COPIED_EXTENTS_MAX;
use crate::error::ensure;
use crate::extent::Extent;
use crate::state::Namespace;

impl Namespace {
    /// Moves the extents in the range `from` to the range `to`, and returns whether there were any.
    pub(crate) fn relocate(&mut self, from: Extent, to: Extent) -> Outcome {
        self.check_open(&[to])?;
        let is_copy = from.length == to.length && from.chunk != to.chunk;
        ensure!(is_copy, InvalidArgument, "A relocation needs an equal length in another chunk");
        let replication = self.chunk(from.chunk).map_or(0, |chunk| chunk.replication);
        let uses =
            self.uses(from.chunk, from.offset).take_while(|(_, old)| old.offset < from.end());
        let within = uses.filter(|(_, old)| old.end() <= from.end());
        let moving: Vec<_> = within.take(COPIED_EXTENTS_MAX).collect();
        for &(place, old) in &moving {
            let offset = to.offset + (old.offset - from.offset);
            self.put_extent(place, Extent { chunk: to.chunk, offset, ..old }, replication);
            self.remove_use(place, old);
        }
        Ok(Done::Bool(!moving.is_empty()))
    }

    /// Applies [`Command::Move`](crate::Command::Move), and returns whether any extent has moved.
    pub(crate) fn move_ranges(&mut self, ranges: &[Extent], copy: &[Extent]) -> Outcome {
        self.check_open(copy)?;
        let is_apart = |range: &Extent| copy.iter().all(|to| to.chunk != range.chunk);
        let is_copy = Extent::total(ranges) == Extent::total(copy) && ranges.iter().all(is_apart);
        ensure!(is_copy, InvalidArgument, "A move needs an equal length in other chunks");
        let count = self.point_at(ranges, copy);
        // Bytes that were deleted while they were being copied are dead in the new chunk, and must also be
        // erased in time.
        for &to in copy {
            self.update_chunk(to.chunk, |chunk| chunk.length = chunk.length.max(to.end()));
            let used = self.live_extents(to.chunk, to.offset).take_while(|it| it.offset < to.end());
            if used.map(|it| u64::from(it.length)).sum::<u64>() < to.length.into() {
                self.note_dead_bytes(to.chunk);
            }
        }
        Ok(Done::Bool(count > 0))
    }

    /// Points a bounded number of the extents that start in `ranges` at `copy`, which has the same total length.
    /// Returns their number.
    pub(crate) fn point_at(&mut self, ranges: &[Extent], copy: &[Extent]) -> usize {
        let mut copy = copy.iter();
        let mut to = Extent::default();
        let mut budget = COPIED_EXTENTS_MAX;
        for mut range in ranges.iter().copied() {
            while range.length > 0 {
                if to.length == 0 {
                    to = *copy.next().expect("the totals are equal");
                }
                let length = range.length.min(to.length);
                budget -= self.move_starts(range.take(length), to.take(length), budget);
            }
        }
        COPIED_EXTENTS_MAX - budget
    }

    /// Moves up to `count` extents that start in `from`, and returns their number. The part of an
    /// extent that lies beyond the range stays behind as an extent of its own.
    fn move_starts(&mut self, from: Extent, to: Extent, count: usize) -> usize {
        let replication = self.chunk(from.chunk).map_or(0, |chunk| chunk.replication);
        let uses = self.uses(from.chunk, from.offset);
        let moving = Vec::from_iter(uses.take_while(|(_, it)| it.offset < from.end()).take(count));
        for &(place, old) in &moving {
            let mut rest = old;
            let length = rest.take(from.end() - old.offset).length;
            let moved = Extent { offset: to.offset + (old.offset - from.offset), length, ..to };
            let end = place.end - u64::from(rest.length);
            self.put_extent(Place { end, ..place }, moved, replication);
            if rest.length > 0 {
                self.put_extent(place, rest, replication);
            }
            self.remove_use(place, old);
        }
        moving.len()
    }
}
