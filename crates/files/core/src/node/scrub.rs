//! Verifies all replicas in the background, so that damage is found before a reader needs the bytes.

use quorate_contracts::Time;
use quorate_namespace::{ChunkId, Extent};

use super::context::{Context, pace};
use super::store::{Replica, Store};
use crate::config::{BLOCK_BYTES, PIECE_BYTES_MAX};
use crate::disk::{Purpose, Work};

/// A scrub read is deferred for at most this many ticks, so that even a constantly busy disk is
/// scrubbed.
const DEFERRALS_MAX: u32 = 20;

#[derive(Default)]
pub(super) struct Scrub {
    chunk: ChunkId,
    offset: u32,
    due: Time,
    reading: bool,
    deferrals: u32,
}

impl Scrub {
    pub(super) fn deadline(&self, store: &Store) -> Option<Time> {
        (!self.reading && !store.replicas.is_empty()).then_some(self.due)
    }

    pub(super) fn wake(&mut self, cx: &mut Context, store: &mut Store) {
        if self.deadline(store).is_none_or(|due| due > cx.now) {
            return;
        }
        let Some((range, Replica { disk, serial, size, .. })) = self.next(store) else {
            *self = Self { due: cx.now + cx.config.scrub_pause.max(cx.tick()), ..Self::default() };
            return;
        };
        self.deferrals = self.deferrals.saturating_add(1);
        self.due = cx.now + cx.tick();
        if (store.is_idle(disk) || self.deferrals > DEFERRALS_MAX)
            && store.locked.insert(range.chunk)
        {
            let due = cx.now + pace(range.length.max(BLOCK_BYTES) as usize, cx.config.scrub_rate);
            *self =
                Self { chunk: range.chunk, offset: range.end(), due, reading: true, deferrals: 0 };
            store.submit(cx, disk, Work::Read { range, serial, purpose: Purpose::Scrub { size } });
        }
    }

    fn next(&self, store: &Store) -> Option<(Extent, Replica)> {
        store.replicas.range(self.chunk..).find_map(|(&chunk, replica)| {
            let offset = if chunk == self.chunk { self.offset } else { 0 };
            let length = replica.intact.saturating_sub(offset).min(PIECE_BYTES_MAX);
            // An unaligned offset means that the previous read reached the end of the replica. Skip
            // bytes appended since then, so that the scrub finishes.
            let is_wanted = length > 0 && offset.is_multiple_of(PIECE_BYTES_MAX);
            is_wanted.then_some((Extent { chunk, offset, length }, *replica))
        })
    }

    /// Schedules a range again after its read has failed for lack of memory or descriptors.
    pub(super) fn repeat(&mut self, range: Extent) {
        (self.reading, self.offset) = (false, range.offset);
    }

    pub(super) fn finished(&mut self, cx: &mut Context, bytes: usize) {
        self.reading = false;
        cx.counters.scrubbed_bytes += bytes as u64;
    }
}
