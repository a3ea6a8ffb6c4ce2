//! Sizes the pieces of a transfer by its client's speed, and by the memory that is free.
//!
//! Every connection may hold one small piece. So a transfer never waits for memory, and a slow client
//! needs none of the budget. Larger pieces only make fast transfers cheaper.

use std::time::Duration;

use quorate_files::PIECE_BYTES_MAX;
use quorate_runtime::net::{ClientMemory, Reserved};

use super::api::SMALL_BYTES;
use crate::buffers::Buffers;

const SIZES: [usize; 3] = [SMALL_BYTES, 4 * SMALL_BYTES, PIECE_BYTES_MAX as usize];
/// A client gets the largest piece that it can send or read in this time.
const PIECE_TIME: Duration = Duration::from_millis(250);

/// The size of the pieces that one client can use.
#[derive(Clone, Copy)]
pub(super) struct Pace {
    bytes: usize,
    is_measured: bool,
}

/// The size of a piece, and its memory.
pub(super) struct PieceAllowance {
    pub(super) bytes: usize,
    pub(super) memory: Option<Reserved>,
}

impl Pace {
    /// Assumes that the client is fast enough for pieces of this size.
    pub(super) fn assuming(bytes: u32) -> Self {
        Self { bytes: bytes as usize, is_measured: false }
    }

    /// Records how long the client took for a piece. Pieces grow one size at a time, because the
    /// kernel's buffers make any client look fast for a moment.
    pub(super) fn record(&mut self, bytes: usize, took: Duration) {
        let fitting = bytes as u128 * PIECE_TIME.as_micros() / took.as_micros().max(1);
        let most = fitting.min(4 * bytes.max(self.bytes) as u128);
        let size = SIZES.into_iter().rfind(|size| *size as u128 <= most);
        *self = Self { bytes: size.unwrap_or(SMALL_BYTES), is_measured: true };
    }

    /// Finds room for the next piece, of the `left` remaining bytes.
    ///
    /// Clients of unknown speed share half of the budget. The last quarter is for listings and
    /// documents, which cannot be split.
    pub(super) fn reserve(&mut self, budget: &ClientMemory, left: u64) -> PieceAllowance {
        let bytes = left.min(self.bytes as u64) as usize;
        if bytes <= SMALL_BYTES {
            return PieceAllowance { bytes, memory: None };
        }
        let used_max = budget.limit() / 4 * if self.is_measured { 3 } else { 2 };
        let memory = budget.try_reserve_below(Buffers::memory_for(bytes), used_max);
        if memory.is_some() {
            return PieceAllowance { bytes, memory };
        }
        if self.is_measured {
            budget.count_refusal();
        }
        self.bytes = SMALL_BYTES;
        PieceAllowance { bytes: SMALL_BYTES, memory }
    }
}

#[cfg(test)]
mod tests {
    use quorate_runtime::budget::{Meter, Unit};

    use super::*;

    fn budget(bytes: u64) -> ClientMemory {
        ClientMemory::new(Meter::unlisted("buffers", Unit::Bytes, bytes), "a key")
    }

    /// The sizes of the pieces in KiB, for a client whose bytes per second change with each piece.
    fn sizes(rates: &[u64]) -> Vec<usize> {
        let budget = budget(1 << 30);
        let mut pace = Pace::assuming(PIECE_BYTES_MAX);
        let piece = |rate: &u64| {
            let bytes = pace.reserve(&budget, u64::MAX).bytes;
            pace.record(bytes, Duration::from_micros(bytes as u64 * 1_000_000 / rate));
            bytes >> 10
        };
        rates.iter().map(piece).collect()
    }

    #[test]
    fn pieces_follow_the_speed_of_the_client() {
        const FAST: u64 = 100_000_000;
        assert_eq!(sizes(&[FAST; 3]), [1024, 1024, 1024]);
        assert_eq!(sizes(&[2_000_000; 3]), [1024, 256, 256]);
        assert_eq!(sizes(&[1_000, 100_000, FAST, FAST, FAST]), [1024, 64, 64, 256, 1024]);
    }

    #[test]
    fn every_transfer_gets_room_and_a_listing_still_fits() {
        let budget = budget(16 << 20);
        let mut rooms = Vec::new();
        for _ in 0..1_000 {
            let mut pace = Pace::assuming(PIECE_BYTES_MAX);
            rooms.push(pace.reserve(&budget, u64::MAX));
            pace.record(SMALL_BYTES, Duration::ZERO);
            rooms.push(pace.reserve(&budget, u64::MAX));
        }
        assert!(rooms.iter().all(|room| room.memory.is_some() || room.bytes == SMALL_BYTES));
        assert!(budget.try_reserve(4 << 20).is_some());
    }
}
