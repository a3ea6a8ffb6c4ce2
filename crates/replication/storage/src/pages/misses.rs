//! Reads that do not wait for the disk. A read that needs a page from the disk starts loading it, and is then
//! aborted by unwinding the stack. So the code that reads rows needs no separate asynchronous version.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use crate::pages::Store;
use crate::pages::page::{Address, PageRef};

/// A prefetch gives up after this many pages for one item. Applying the item loads the rest.
const ROUNDS_MAX: usize = 16;

thread_local!(static MAY_WAIT: Cell<bool> = const { Cell::new(true) });

/// A page that a read needs, and that the disk has begun to load.
#[derive(Clone, Copy, Debug)]
pub struct Miss(Address);

/// Abandons the current read, if it must not wait.
pub(crate) fn abandon_read(address: Address) {
    if !MAY_WAIT.get() {
        resume_unwind(Box::new(Miss(address)));
    }
}

impl Store {
    /// Runs `read`, unless it needs a page from the disk. `read` must have no side effects, because it may be
    /// aborted at any page.
    pub fn without_waiting<T>(&self, read: impl FnOnce() -> T) -> Result<T, Miss> {
        let may_wait = MAY_WAIT.replace(false);
        let result = catch_unwind(AssertUnwindSafe(read));
        MAY_WAIT.set(may_wait);
        result.map_err(|cause| *cause.downcast().unwrap_or_else(|panic| resume_unwind(panic)))
    }

    /// Whether the missed page has been loaded, so that the read should be retried.
    pub fn has_loaded(&self, Miss(address): Miss) -> bool {
        self.pool().is_none_or(|pool| pool.has_loaded(address))
    }

    /// Loads the pages that `read` needs for each item, for all items in parallel. It does nothing
    /// unless the store has lately waited for the disk.
    pub fn prefetch<T>(&self, items: impl Iterator<Item = T>, read: impl Fn(&T)) {
        if !self.pool().is_some_and(|pool| pool.takes_prefetch()) {
            return;
        }
        let mut items = Vec::from_iter(items);
        for _ in 0..ROUNDS_MAX {
            let mut misses = Vec::new();
            items.retain(|item| {
                self.without_waiting(|| read(item)).map_err(|miss| misses.push(miss)).is_err()
            });
            for Miss(address) in misses {
                // Ignore an error here. The next real read of the page reports it.
                _ = self.pager.page(&PageRef::Stored(address));
            }
        }
    }
}
