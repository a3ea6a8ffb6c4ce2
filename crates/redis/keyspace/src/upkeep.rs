//! Frees garbage and defragments the heap, in short steps. Each replica does so by itself, since
//! neither changes replicated state.

use crate::Keyspace;
use crate::heap::MOVED_BYTES_MAX;

/// The parts of garbage that one step frees.
const PARTS_PER_STEP: usize = 8;
/// One step of defragmentation copies about this much.
const STEP_BYTES: usize = 64 << 10;
/// The cost of visiting a key, expressed in bytes copied.
const KEY_COST: usize = 128;

/// How far a pass of [`Keyspace::defragment`] has come.
#[derive(Clone, Copy, Debug, Default)]
pub struct Defragmentation {
    db: usize,
    position: usize,
    part: usize,
}

impl Keyspace {
    /// Frees some of the garbage from flushes and from deletions of large values. Returns whether there may
    /// be more.
    pub fn reclaim(&self) -> bool {
        (0..PARTS_PER_STEP).all(|_| self.garbage.free_part())
    }

    /// Each command frees one part, and more while the garbage and the data exceed the ceiling. Writers
    /// therefore cannot create garbage faster than it is freed.
    #[inline]
    pub(crate) fn reclaim_for_command(&self) {
        while self.garbage.free_part()
            && self.garbage.bytes() > self.bounds.memory_bytes / 8
            && self.garbage.bytes() + self.used_memory() as usize > self.bounds.memory_bytes
        {
        }
    }

    /// Moves some small allocations, and returns whether the pass must continue. The allocator fills
    /// the gaps between other values with them, so that whole pages become free.
    ///
    /// A pass skips the values that a snapshot shares, and ends if a script is recording changes.
    pub fn defragment(&mut self, pass: &mut Defragmentation) -> bool {
        let mut old = Vec::new();
        let mut cost = 0;
        while cost < STEP_BYTES {
            if self.undo.is_some() {
                return false;
            }
            let Some(database) = self.databases.get_mut(pass.db) else { return false };
            if pass.position >= database.len() {
                *pass = Defragmentation { db: pass.db + 1, position: 0, part: 0 };
                continue;
            }
            cost += KEY_COST;
            if let Some(entry) = database.unshared(pass.position) {
                cost += entry.memory().min(MOVED_BYTES_MAX);
                if entry.relocate_part(pass.part) {
                    pass.part += 1;
                    continue;
                }
                old.extend(entry.relocate());
            }
            pass.position += 1;
            pass.part = 0;
        }
        true
    }
}
