//! Tracks which old segments are retained and which groups still need them.
//!
//! All groups share the same segments, so a single entry that is still needed pins its own segment
//! and all later ones. A busy group releases segments by taking regular snapshots, but a group with
//! few writes could pin them forever. If a group pins too many segments, it is therefore asked to
//! release its old entries ([`StorageEvent::CompactionRequest`]).
//!
//! A group may pin a few segments or as many bytes as its snapshot occupies, whichever is more.
//! This way, traffic from other groups does not force a large, idle group to rewrite its snapshot
//! constantly.
//!
//! A leader may postpone such a request while a follower catches up from its log. The request becomes
//! *urgent* once the pinned segments exceed what the disk can afford, or four times the group's state.
//!
//! Each restart starts a new segment, so frequent crashes leave mostly empty segments. The unused
//! space at the end of these segments is freed by truncating them. Written data is always kept,
//! because a batch that looks torn might actually be a damaged one.

use std::collections::BTreeMap;

use quorate_contracts::{GroupId, LogIndex};

use crate::index::GroupIndex;
use crate::reuse::{Spare, is_slack};
use crate::{Disk, Operation, Storage, StorageEvent, segment};

/// The number of segments that any group may pin.
const HELD_SEGMENTS: u64 = 4;
/// While a follower catches up, a group may pin this many times the size of its state. If the link is faster
/// than the writes, less than one snapshot's worth of entries arrives during the transfer.
const CATCH_UP_FACTOR: u64 = 4;
/// Even a nearly empty segment is counted as `1 / SEGMENT_PART` of a full one, because every file
/// must be opened and read at startup.
const SEGMENT_PART: u64 = 16;

/// A segment's disk usage.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Footprint {
    /// The end of the written data.
    pub(crate) written: u64,
    /// The file size.
    pub(crate) bytes: u64,
}

/// The segments before the current one.
#[derive(Debug)]
pub(crate) struct Held {
    footprints: BTreeMap<u64, Footprint>,
}

impl Held {
    pub(crate) fn new(footprints: BTreeMap<u64, Footprint>) -> Self {
        Self { footprints }
    }

    /// Records a finished segment.
    pub(crate) fn leave(&mut self, segment: u64, footprint: Footprint) {
        self.footprints.insert(segment, footprint);
    }

    /// Removes and returns the segments before `oldest`.
    pub(crate) fn remove_before(&mut self, oldest: u64) -> Vec<Spare> {
        let stay = self.footprints.split_off(&oldest);
        let gone = std::mem::replace(&mut self.footprints, stay);
        gone.into_iter()
            .map(|(number, footprint)| Spare { number, bytes: footprint.bytes })
            .collect()
    }

    /// Returns the segments that are worth truncating, each with its new size. The new sizes are
    /// recorded immediately, so the caller must then truncate the files.
    pub(crate) fn trim(&mut self) -> Vec<(u64, u64)> {
        let mut longer = Vec::new();
        for (segment, footprint) in &mut self.footprints {
            if is_slack(footprint.written, footprint.bytes) {
                footprint.bytes = footprint.written;
                longer.push((*segment, footprint.written));
            }
        }
        longer
    }

    /// The size of all segments from `oldest` on.
    fn bytes_from(&self, oldest: u64) -> u64 {
        self.footprints.range(oldest..).map(|(_, footprint)| footprint.bytes).sum()
    }

    /// Returns the oldest segment that can be kept without the segments before `current` exceeding
    /// `bytes_max` in total. A segment that is smaller than `least` bytes is counted as that size.
    fn oldest_within(&self, current: u64, bytes_max: u64, least: u64) -> u64 {
        let mut held = 0;
        let mut oldest = current;
        for (segment, footprint) in self.footprints.iter().rev() {
            held += footprint.bytes.max(least);
            if held > bytes_max {
                break;
            }
            oldest = *segment;
        }
        oldest
    }
}

impl<D: Disk> Storage<D> {
    /// Frees the unused space at the end of finished segments.
    pub(crate) fn trim_segments(&mut self) {
        let longer = self.held.trim();
        if !longer.is_empty() {
            self.space.try_again_soon(self.now);
        }
        for (number, bytes) in longer {
            self.submit(Operation::Trim { name: segment::name(number), bytes });
        }
    }

    /// Asks each group to release its old entries if it pins too much of the log.
    pub(crate) fn request_releases(&self, out: &mut Vec<StorageEvent>) {
        for (group, index) in self.groups() {
            if let Some(through) = self.holds_through(*group, index) {
                let urgent_below = self.catch_up_state_bytes_min(*group, index);
                out.push(StorageEvent::CompactionRequest { group: *group, through, urgent_below });
            }
        }
    }

    /// If a group pins too much of the log, returns the index up to which it must release entries.
    /// Releasing them reduces the pinned size to half of the group's limit.
    fn holds_through(&self, group: GroupId, index: &GroupIndex) -> Option<LogIndex> {
        let segment_bytes = self.options.segment_bytes;
        let within = |bytes_max| {
            self.held.oldest_within(self.segment, bytes_max, segment_bytes / SEGMENT_PART)
        };
        let pinned_bytes_max = self.pinned_bytes_max(group);
        if index.oldest_segment()? >= within(pinned_bytes_max) {
            return None;
        }
        index.last_before(within(pinned_bytes_max / 2))
    }

    /// How much of the log a group may pin without being asked to release entries.
    fn pinned_bytes_max(&self, group: GroupId) -> u64 {
        let snapshot_bytes = self.snapshots.newest(group).map_or(0, |(_, bytes)| bytes);
        (HELD_SEGMENTS * self.options.segment_bytes).max(snapshot_bytes)
    }

    /// The minimum size of a group's state that justifies keeping its pinned segments while a follower
    /// catches up. The disk must retain room for the group's next snapshot and two segments.
    fn catch_up_state_bytes_min(&self, group: GroupId, index: &GroupIndex) -> u64 {
        let options = &self.options;
        let pinned = index.oldest_segment().map_or(0, |oldest| self.held.bytes_from(oldest));
        let pinned_bytes_max = self.pinned_bytes_max(group);
        let needed = pinned_bytes_max + 2 * options.segment_bytes + options.free_bytes_min;
        let has_room = self.disk.free_bytes().is_ok_and(|free| free >= needed);
        match pinned.div_ceil(CATCH_UP_FACTOR) {
            _ if pinned > options.catch_up_bytes_max || !has_room => u64::MAX,
            state_bytes if state_bytes <= pinned_bytes_max => 0,
            state_bytes => state_bytes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_segments_count_as_a_part_of_a_full_one() {
        let small = Footprint { written: 10, bytes: 10 };
        let held = Held::new((1..=9).map(|segment| (segment, small)).collect());
        assert_eq!(held.oldest_within(10, 100, 10), 1);
        assert_eq!(held.oldest_within(10, 50, 10), 5);
        assert_eq!(held.oldest_within(10, 50, 25), 8);
        assert_eq!(held.oldest_within(10, 5, 10), 10, "the current one stays");
    }

    #[test]
    fn trimming_a_segment_keeps_its_written_bytes() {
        let mut held = Held::new([(1, Footprint { written: 64, bytes: 64 })].into());
        held.leave(2, Footprint { written: 128, bytes: 640 });
        assert_eq!(held.trim(), [(2, 128)]);
        assert_eq!(held.trim(), [], "once is enough");
    }
}
