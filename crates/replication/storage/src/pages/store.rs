//! The tables, and when their dirty pages are written.

use std::sync::Arc;
use std::{fmt, io};

use crate::pages::pager::{Pager, or_panic};
use crate::pages::tree::{self, Tree};
use crate::pages::upkeep::Upkeep;
use crate::pages::{Cursor, Pool, Row, Totals};

/// A fixed number of sorted tables. A clone shares all pages, and does not see later changes.
#[derive(Clone)]
pub struct Store {
    pub(crate) trees: Vec<Tree>,
    pub(crate) pager: Pager,
    pub(crate) upkeep: Upkeep,
    /// The changes of rows since the last checkpoint began.
    pub(crate) changes: u64,
    /// Why the last write has failed. [`Self::maintain`] tries again.
    pub(crate) write_error: Option<Arc<io::Error>>,
}

impl Store {
    /// Creates empty tables. Without a pool, they stay in memory.
    pub fn new(tables: usize, pool: Option<Arc<Pool>>) -> Self {
        let mut pager = Pager { pool, ..Pager::default() };
        let trees = (0..tables).map(|_| Tree::new(&mut pager)).collect();
        Self { trees, pager, upkeep: Upkeep::default(), changes: 0, write_error: None }
    }

    /// Where the pages are stored.
    pub fn pool(&self) -> Option<&Arc<Pool>> {
        self.pager.pool.as_ref()
    }

    /// Returns a clone for one long scan. Its reads do not fill the cache, so they evict no hot pages.
    #[must_use]
    pub fn for_streaming(&self) -> Self {
        let mut clone = self.clone();
        clone.pager.bypasses_cache = true;
        clone
    }

    /// Passes a key's value to `read`.
    pub fn get<T>(&self, table: usize, key: &[u8], read: impl FnOnce(&[u8]) -> T) -> Option<T> {
        tree::get(&self.pager, &self.trees[table].root, key, read)
    }

    /// The rows with keys of at least `start`.
    pub fn rows<'a>(&'a self, table: usize, start: &[u8]) -> impl Iterator<Item = Row> + use<'a> {
        let mut cursor = match self.totals(table).rows {
            0 => Cursor::default(),
            _ => or_panic(Cursor::seek(self, table, start)),
        };
        std::iter::from_fn(move || or_panic(cursor.advance(self)))
    }

    /// Adds or replaces a row. The key must be shorter than 64 KiB.
    pub fn put(&mut self, table: usize, key: &[u8], value: &[u8]) {
        self.trees[table].put(&mut self.pager, (key, value));
        self.finish_change();
    }

    /// Removes a row, if it exists.
    pub fn remove(&mut self, table: usize, key: &[u8]) {
        self.trees[table].remove(&mut self.pager, key);
        self.finish_change();
    }

    /// A table's size and digest.
    #[inline]
    pub fn totals(&self, table: usize) -> Totals {
        self.trees[table].totals
    }

    /// The memory of the pages that have yet to be written.
    pub fn dirty_bytes(&self) -> usize {
        self.pager.dirty_bytes
    }

    /// The free disk space once the dirty pages are written, if there is a pool.
    pub fn free_bytes(&self) -> Option<u64> {
        Some(self.pool()?.free_bytes().saturating_sub(self.dirty_bytes() as u64))
    }

    /// The write error that blocks further changes, if pages that cannot be written have filled the whole
    /// cache.
    pub fn blocked_by(&self) -> Option<&io::Error> {
        let error = self.write_error.as_deref()?;
        (self.dirty_bytes() > self.pool()?.cache_bytes()).then_some(error)
    }

    fn finish_change(&mut self) {
        self.changes += 1;
        self.clean_in_step();
        self.spill();
    }

    /// Writes the dirty pages if there are too many.
    pub(crate) fn spill(&mut self) {
        let is_due = self.pool().is_some_and(|pool| self.dirty_bytes() > pool.dirty_bytes_max());
        if is_due && self.write_error.is_none() {
            self.flush();
        }
    }

    /// Writes all dirty pages, or sets `write_error`.
    pub(crate) fn flush(&mut self) {
        let pool = self.pager.pool().clone();
        let roots: Vec<_> = self.trees.iter().map(|tree| tree.root.clone()).collect();
        let written = self.pager.segments.write(&pool, &roots).map(|roots| {
            self.trees.iter_mut().zip(roots).for_each(|(tree, root)| tree.root = root);
            self.pager.dirty_bytes = 0;
        });
        self.write_error = written.err().map(Arc::new);
        pool.collect();
        self.plan_cleaning();
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_list().entries(self.trees.iter().map(|tree| tree.totals)).finish()
    }
}
