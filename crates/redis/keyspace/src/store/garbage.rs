//! Flushed databases and large values that have been deleted. They are freed in parts, because
//! freeing millions of items at once would stall the replica.

use std::cell::RefCell;
use std::rc::Rc;

use super::{Database, Entry};
use crate::value::Value;

/// A smaller value is freed at once.
const LARGE_BYTES: usize = 64 << 10;
/// One part of a large value holds at least about this much.
const PART_BYTES: usize = 8 << 10;

/// Clones share one list, so that a snapshot can add the data for which it held the last reference.
#[derive(Clone, Default)]
pub(crate) struct Garbage(Rc<RefCell<GarbageList>>);

#[derive(Default)]
struct GarbageList {
    chunks: Vec<Rc<Vec<Entry>>>,
    /// Each value, with an estimate of its bytes that remain to be freed.
    values: Vec<(Value, usize)>,
    bytes: usize,
}

impl Garbage {
    pub(crate) fn add_database(&self, database: Database) {
        let pile = &mut *self.0.borrow_mut();
        pile.bytes += database.memory();
        pile.chunks.extend(database.freeze().0.into_chunks());
    }

    /// Takes a chunk that a snapshot has not written.
    pub(crate) fn add_chunk(&self, chunk: Rc<Vec<Entry>>) {
        if Rc::strong_count(&chunk) == 1 {
            self.0.borrow_mut().chunks.push(chunk);
        }
    }

    /// Frees an entry, but keeps its value for later if that is large.
    #[inline]
    pub(crate) fn discard(&self, entry: Entry) {
        if entry.memory() > LARGE_BYTES {
            self.0.borrow_mut().keep(entry);
        }
    }

    /// Estimates the memory that waits to be freed.
    pub(crate) fn bytes(&self) -> usize {
        self.0.borrow().bytes
    }

    /// Frees one part, and returns whether there was any.
    pub(crate) fn free_part(&self) -> bool {
        let pile = &mut *self.0.borrow_mut();
        if let Some((value, left)) = pile.values.last_mut() {
            let has_more = value.shed();
            let freed = if has_more { PART_BYTES.min(*left) } else { *left };
            *left -= freed;
            pile.bytes = pile.bytes.saturating_sub(freed);
            pile.values.pop_if(|_| !has_more);
        } else if let Some(chunk) = pile.chunks.pop() {
            for entry in Rc::into_inner(chunk).unwrap_or_default() {
                pile.bytes = pile.bytes.saturating_sub(entry.memory());
                if entry.memory() > LARGE_BYTES {
                    pile.keep(entry);
                }
            }
        } else {
            return false;
        }
        if pile.values.is_empty() && pile.chunks.is_empty() {
            *pile = GarbageList::default();
        }
        true
    }
}

impl GarbageList {
    fn keep(&mut self, entry: Entry) {
        let bytes = entry.memory();
        if let Some(value) = entry.into_collection() {
            self.bytes += bytes;
            self.values.push((value, bytes));
        }
    }
}
