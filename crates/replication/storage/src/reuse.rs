//! Recycles obsolete segment files.
//!
//! Overwriting an existing file does not change the file system's allocation metadata, so syncs are
//! faster. The file's space also remains available when the disk is full. By contrast, deleting a
//! segment can stall all syncs for 100 ms, because ext4 mounted with `discard` reports each freed
//! block to the device. All nodes would stall at about the same time.
//!
//! A recycled file's old content never passes validation, because every checksum is seeded with the segment number
//! ([`segment::seed`]).

use crate::{Disk, Operation, Storage, segment};

/// The maximum number of spare segments. This is roughly the number of segments that are freed when
/// a mostly idle group takes a snapshot.
const SPARES_MAX: usize = 4;
/// A segment is truncated if more than `1 / SLACK_PART` of it is unused.
const SLACK_PART: u64 = 16;

/// An obsolete segment available for reuse.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Spare {
    pub(crate) number: u64,
    /// The file size in bytes.
    pub(crate) bytes: u64,
}

/// Whether a segment has enough unused space to be worth truncating.
pub(crate) fn is_slack(written: u64, bytes: u64) -> bool {
    bytes.saturating_sub(written) > bytes / SLACK_PART
}

impl<D: Disk> Storage<D> {
    /// Keeps an obsolete segment as a spare, or deletes it.
    pub(crate) fn recycle_or_delete(&mut self, spare: Spare) {
        let usual = self.options.segment_bytes;
        let alike = spare.bytes <= usual && !is_slack(spare.bytes, usual);
        if alike && self.spares.len() < SPARES_MAX && !self.is_short_of_space() {
            self.spares.push(spare);
        } else {
            self.submit(Operation::Remove { name: segment::name(spare.number) });
        }
    }

    /// Takes a spare segment of at least `needed` bytes.
    pub(crate) fn take_spare(&mut self, needed: u64) -> Option<Spare> {
        let at = self.spares.iter().position(|spare| spare.bytes >= needed)?;
        Some(self.spares.remove(at))
    }

    /// Deletes the spare segments to free disk space.
    pub(crate) fn delete_spares(&mut self) {
        for Spare { number, .. } in std::mem::take(&mut self.spares) {
            self.submit(Operation::Remove { name: segment::name(number) });
        }
    }
}
