//! Writes the *mark* at the end of the log, which shows how far the log was durable.
//!
//! A disk loses whole sectors, and many small batches share one. A mark in that sector would be lost with
//! them, and the rest would look like a shorter log. The mark therefore lies in the next sector, and a new
//! one is written with every batch:
//!
//! ```text
//!   | ... batch 7 | batch 8 | batch 9 | zeros |  mark: next 10, durable 8  |
//!   '--------------- a sector ----------------'------- the next one -------'
//! ```
//!
//! Once the log is idle, the mark is rewritten to say that the last batch is durable too. Each write covers
//! the header of the previous mark, so a readable mark is newer than every acknowledged write. Recovery can
//! therefore take terms and votes from it.
//!
//! Without [`StorageOptions::sector_bytes`](crate::StorageOptions), only an idle log has a mark, and
//! it follows the last batch directly.

use crate::batch::{self, Kind};
use crate::storage::batch_bytes_at_most;
use crate::{Disk, Storage, segment};

/// With more groups than this, the mark that is written with a batch leaves out their states, so that the
/// cost of a write does not grow with the number of groups.
const GROUPS_MAX: usize = 30;

impl<D: Disk> Storage<D> {
    /// The space that a segment must have after a batch, for the batch's mark.
    pub(crate) fn mark_room(&self) -> u64 {
        let mark_bytes = batch_bytes_at_most(self.groups().len().min(GROUPS_MAX), 0);
        self.options.sector_bytes.map_or(0, |sector_bytes| sector_bytes + mark_bytes)
    }

    /// Appends the mark of the batch in `data`, which will be written at the current offset.
    pub(crate) fn append_mark(&self, data: &mut Vec<u8>) {
        if self.options.sector_bytes.is_none() {
            return;
        }
        let at = self.mark_offset(self.offset + data.len() as u64);
        data.resize((at - self.offset) as usize, 0);
        let states = if self.groups().len() <= GROUPS_MAX { self.states() } else { Vec::new() };
        let seed = segment::seed(&self.identity, self.segment);
        let mut mark = Vec::new();
        batch::encode(Kind::Mark, &states, self.next_batch, self.next_batch - 2, seed, &mut mark);
        // The batch may have added new groups, which makes the mark larger than planned. Without the groups'
        // states, it always fits.
        if at + mark.len() as u64 > self.segment_bytes {
            mark.clear();
            batch::encode(Kind::Mark, &[], self.next_batch, self.next_batch - 2, seed, &mut mark);
        }
        data.extend_from_slice(&mark);
    }

    /// Writes a mark once the log is idle, to record that the last batch was durable.
    pub(crate) fn write_idle_mark(&mut self) {
        if self.mark_at.is_none_or(|at| at > self.now) {
            return;
        }
        self.mark_at = None;
        let seed = segment::seed(&self.identity, self.segment);
        let number = self.next_batch;
        let mut mark = Vec::new();
        batch::encode(Kind::Mark, &self.states(), number, number - 1, seed, &mut mark);
        let at = self.mark_offset(self.offset);
        if at + mark.len() as u64 > self.segment_bytes {
            // The mark does not fit, so start a new segment. Its header also proves that the last
            // batch was durable.
            return self.begin_segment(0);
        }
        self.write_at(at, mark.into());
    }

    /// Where the mark lies if the last batch ends at `end`.
    fn mark_offset(&self, end: u64) -> u64 {
        end.next_multiple_of(self.options.sector_bytes.unwrap_or(1))
    }
}
