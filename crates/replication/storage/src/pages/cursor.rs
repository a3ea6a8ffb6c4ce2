//! Reads the rows of a table in order.

use std::sync::Arc;

use smallvec::SmallVec;

use crate::pages::page::{Page, PageRef};
use crate::pages::{ReadError, Store};

/// A row. It keeps its page in memory, so a change of that page must copy it.
pub struct Row {
    leaf: Arc<Page>,
    index: usize,
}

impl Row {
    /// The key.
    pub fn key(&self) -> &[u8] {
        self.leaf.key(self.index)
    }

    /// The value.
    pub fn value(&self) -> &[u8] {
        self.leaf.rows.row(self.index).1
    }
}

/// A position in a table. Its store must not change while it is used. By default it is at the end.
#[derive(Clone, Default)]
pub struct Cursor {
    /// The pages from the root down, each with the index of its next child or row.
    path: SmallVec<[(Arc<Page>, usize); 6]>,
}

impl Cursor {
    /// Finds the first row with a key of at least `start`.
    pub fn seek(store: &Store, table: usize, start: &[u8]) -> Result<Self, ReadError> {
        let mut cursor = Self::default();
        cursor.descend(store, &store.trees[table].root, start)?;
        Ok(cursor)
    }

    /// Returns the row at the cursor, and moves past it.
    pub fn advance(&mut self, store: &Store) -> Result<Option<Row>, ReadError> {
        while let Some((page, next)) = self.path.last_mut() {
            let index = std::mem::replace(next, *next + 1);
            if index == page.rows.len() {
                self.path.pop();
            } else if page.is_leaf() {
                return Ok(Some(Row { leaf: page.clone(), index }));
            } else {
                let child = store.pager.page(&page.children[index])?;
                self.path.push((child, 0));
            }
        }
        Ok(None)
    }

    fn descend(&mut self, store: &Store, root: &PageRef, start: &[u8]) -> Result<(), ReadError> {
        let mut page = store.pager.page(root)?;
        while !page.is_leaf() {
            let index = page.child_for(start);
            let child = store.pager.page(&page.children[index])?;
            self.path.push((std::mem::replace(&mut page, child), index + 1));
        }
        let index = page.rows.find(start).unwrap_or_else(|next| next);
        self.path.push((page, index));
        Ok(())
    }
}
