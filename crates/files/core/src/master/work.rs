//! The chunks that need a copy or a conversion, most urgent first. The sweep adds them as it finds them, so repair
//! does not wait for the end of a pass. The entries are only hints.

use std::collections::BTreeSet;
use std::ops::Range;

use quorate_namespace::ChunkId;

use super::chunk_health::Need;

/// The list has room for this many repairs per server, and for no fewer than `REPAIRS_MIN`.
const REPAIRS_PER_SERVER: usize = 256;
const REPAIRS_MIN: usize = 4096;
/// The list has room for one move per server, and for no fewer than this. Fewer moves than repairs are
/// listed, because the donors' disk usage reflects a move only after the next pass.
const MOVES_MIN: usize = 512;
pub(super) const CONVERSIONS_MAX: usize = 4096;

#[derive(Default)]
pub(super) struct WorkList {
    pub(super) repairs: BTreeSet<(Need, ChunkId)>,
    pub(super) moves: BTreeSet<(Need, ChunkId)>,
    pub(super) conversions: BTreeSet<ChunkId>,
}

impl WorkList {
    /// Removes the entries of the chunks that the sweep is about to examine again.
    pub(super) fn forget(&mut self, chunks: &Range<ChunkId>) {
        for need in Need::ALL {
            let list = if need == Need::Balance { &mut self.moves } else { &mut self.repairs };
            list.extract_if((need, chunks.start)..(need, chunks.end), |_| true).for_each(drop);
        }
        self.conversions.extract_if(chunks.clone(), |_| true).for_each(drop);
    }

    /// Returns false if the list is full.
    pub(super) fn add_conversion(&mut self, chunk: ChunkId) -> bool {
        self.conversions.len() < CONVERSIONS_MAX && self.conversions.insert(chunk)
    }

    pub(super) fn add(&mut self, need: Need, chunk: ChunkId, servers: usize) {
        if need != Need::Balance {
            self.repairs.insert((need, chunk));
        } else if self.moves.len() < servers.max(MOVES_MIN) {
            self.moves.insert((need, chunk));
        }
        if self.repairs.len() > (servers * REPAIRS_PER_SERVER).max(REPAIRS_MIN) {
            self.repairs.pop_last();
        }
    }
}
