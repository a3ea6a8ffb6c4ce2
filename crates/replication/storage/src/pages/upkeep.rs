//! Two slow walks over the branches. *Cleaning* moves the live pages out of sparse segments, so that
//! those can be deleted. The *scrub* reads every page, so that damage is found while other replicas
//! are intact.

use std::collections::BTreeSet;

use crate::pages::page::Address;
use crate::pages::pager::or_panic;
use crate::pages::segments::Segment;
use crate::pages::{SegmentId, Store};

/// The number of leaves that cleaning visits in each call of [`Store::maintain`].
const CLEANED_LEAVES: usize = 2_048;
const SCRUBBED_LEAVES: usize = 32;
/// A scrub begins at most once in this many calls.
const SCRUB_PERIOD: u32 = 3_600;
const PACE_MAX: u64 = 256;

#[derive(Clone, Default)]
pub(crate) struct Upkeep {
    /// The segments that are being emptied.
    victims: BTreeSet<SegmentId>,
    /// The number of leaves that cleaning visits for each page that a change turns into garbage.
    pace: usize,
    cleaned_to: Position,
    scrubbed_to: Option<Position>,
    calls_until_scrub: u32,
}

/// A key in the next leaf of a walk.
#[derive(Clone, Default)]
struct Position {
    table: usize,
    key: Vec<u8>,
}

impl Store {
    /// Does a bounded amount of background work. Call it about once a second.
    pub fn maintain(&mut self) {
        let Some(pool) = self.pool().cloned() else { return };
        or_panic(pool.check_suspect(|id| self.pager.segments.contains(id)));
        if self.write_error.is_some() {
            self.flush();
        }
        self.plan_cleaning();
        self.clean(CLEANED_LEAVES);
        self.scrub();
        self.spill();
        self.pager.trim_cache();
        pool.collect();
    }

    /// Whether a checkpoint would release much disk space, or shorten a long replay.
    pub fn wants_checkpoint(&self) -> bool {
        let Some(pool) = self.pool() else { return false };
        let segments = &self.pager.segments;
        let tolerated = segments.live_bytes().min(pool.free_bytes()) / 4 + self.segment_cost_min();
        self.changes >= pool.options.checkpoint_changes
            || pool.outdated_bytes(|id| segments.contains(id)) > tolerated
    }

    /// The minimum size at which a segment is counted, so that many tiny segments count as garbage and get
    /// merged.
    fn segment_cost_min(&self) -> u64 {
        u64::from(self.pager.pool().options.segment_bytes / 16).max(1)
    }

    /// Chooses the segments to clean, if the garbage exceeds the live data or the free space. Their live
    /// pages must fit on the disk, because the segments are freed only after the walk.
    pub(crate) fn plan_cleaning(&mut self) {
        let cost_min = self.segment_cost_min();
        let cost = |segment: &Segment| cost_min.max(segment.bytes.into());
        let free = self.pager.pool().free_bytes();
        let segments = &mut self.pager.segments;
        let live = segments.live_bytes();
        let garbage = segments.by_id.values().map(cost).sum::<u64>() - live;
        let tolerated = live.min(free).max(live / 16) + 4 * cost_min;
        if garbage <= tolerated || !self.upkeep.victims.is_empty() {
            return;
        }
        segments.seal();
        let mut sparsest_first = Vec::from_iter(&segments.by_id);
        sparsest_first.sort_by_key(|(_, it)| 1_024 * u64::from(it.live_bytes) / cost(it));
        let mut moved = 0;
        let mut gained = 0;
        for (id, segment) in sparsest_first {
            self.upkeep.victims.insert(*id);
            moved += u64::from(segment.live_bytes);
            gained += cost(segment) - u64::from(segment.live_bytes);
            if garbage - gained <= tolerated / 2 || moved >= free / 4 {
                break;
            }
        }
        self.upkeep.pace = (2 * live / gained.max(1)).clamp(2, PACE_MAX) as usize;
    }

    /// Cleans twice as fast as changes make garbage.
    pub(crate) fn clean_in_step(&mut self) {
        self.clean(self.pager.released * self.upkeep.pace);
    }

    /// Continues the cleaning walk. It wraps around until the victims are empty, because a merge can move a
    /// page behind the walk's position.
    fn clean(&mut self, leaves: usize) {
        for _ in 0..leaves {
            if self.write_error.is_some() || !self.has_victims() {
                break;
            }
            let at = std::mem::take(&mut self.upkeep.cleaned_to);
            let mut must_move = false;
            let next = self.trace(&at, |it| must_move |= self.upkeep.victims.contains(&it.segment));
            self.upkeep.cleaned_to = next.unwrap_or_default();
            if must_move {
                self.trees[at.table].relocate(&mut self.pager, &at.key);
                self.spill();
            }
        }
        self.pager.released = 0;
    }

    fn has_victims(&mut self) -> bool {
        let victims = &mut self.upkeep.victims;
        while victims.first().is_some_and(|id| !self.pager.segments.contains(*id)) {
            victims.pop_first();
        }
        !victims.is_empty()
    }

    fn scrub(&mut self) {
        let Upkeep { scrubbed_to, calls_until_scrub, .. } = &mut self.upkeep;
        *calls_until_scrub = calls_until_scrub.saturating_sub(1);
        if scrubbed_to.is_none() && *calls_until_scrub == 0 && self.pager.segments.live_bytes() > 0
        {
            *scrubbed_to = Some(Position::default());
            *calls_until_scrub = SCRUB_PERIOD;
        }
        let mut verified = Vec::new();
        for _ in 0..SCRUBBED_LEAVES {
            let Some(at) = self.upkeep.scrubbed_to.take() else { return };
            self.upkeep.scrubbed_to = self.trace(&at, |address| {
                if !verified.contains(&address) {
                    or_panic(self.pager.pool().read(address));
                    verified.push(address);
                }
            });
        }
    }

    /// Visits the stored pages on the path to a leaf, and returns the position of the next leaf.
    fn trace(&self, at: &Position, visit: impl FnMut(Address)) -> Option<Position> {
        let next = match self.trees[at.table].trace(&self.pager, &at.key, visit) {
            Some(key) => Position { table: at.table, key },
            None => Position { table: at.table + 1, key: Vec::new() },
        };
        Some(next).filter(|next| next.table < self.trees.len())
    }
}
