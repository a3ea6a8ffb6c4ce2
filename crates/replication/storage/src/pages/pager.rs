//! Loads the pages of one store, and accounts for the dirty ones.

use std::sync::Arc;

use crate::pages::page::{Address, Page, PageRef};
use crate::pages::segments::Segments;
use crate::pages::{Options, Pool, ReadError};

#[derive(Clone, Default)]
pub(crate) struct Pager {
    /// The shared pool. Without one, all pages stay dirty in memory.
    pub(crate) pool: Option<Arc<Pool>>,
    pub(crate) segments: Segments,
    pub(crate) dirty_bytes: usize,
    /// The number of stored pages that have become garbage since the last cleaning step.
    pub(crate) released: usize,
    /// Whether pages that are read stay out of the cache.
    pub(crate) bypasses_cache: bool,
}

pub(crate) fn or_panic<T>(result: Result<T, ReadError>) -> T {
    result.unwrap_or_else(|error| panic!("{error}"))
}

impl Pager {
    pub(crate) fn page_bytes(&self) -> usize {
        self.pool.as_ref().map_or(Options::default(), |pool| pool.options).page_bytes
    }

    pub(crate) fn pool(&self) -> &Arc<Pool> {
        self.pool.as_ref().expect("only a store with a pool has stored pages")
    }

    pub(crate) fn page(&self, link: &PageRef) -> Result<Arc<Page>, ReadError> {
        match link {
            PageRef::Dirty(page) => Ok(page.clone()),
            PageRef::Stored(at) => self.pool().cached(*at).map_or_else(|| self.load(*at), Ok),
        }
    }

    fn load(&self, address: Address) -> Result<Arc<Page>, ReadError> {
        if self.bypasses_cache {
            return self.pool().read(address);
        }
        let page = self.pool().fetch(address)?;
        self.pool().cache([(address, page.clone())], self.dirty_bytes);
        Ok(page)
    }

    /// Makes a page dirty, and changes it. It is copied first if another store shares it.
    pub(crate) fn change<T>(
        &mut self,
        link: &mut PageRef,
        change: impl FnOnce(&mut Self, &mut Page) -> T,
    ) -> T {
        if let PageRef::Stored(address) = *link {
            let page = self.release(address);
            *link = self.add(page);
        }
        let PageRef::Dirty(page) = link else { unreachable!("the page was made dirty") };
        let page = Arc::make_mut(page);
        self.dirty_bytes -= page.memory_bytes();
        let result = change(self, page);
        self.dirty_bytes += page.memory_bytes();
        result
    }

    /// Adds a page to the dirty pages, and returns a reference for its parent.
    pub(crate) fn add(&mut self, page: Arc<Page>) -> PageRef {
        self.dirty_bytes += page.memory_bytes();
        self.trim_cache();
        PageRef::Dirty(page)
    }

    /// Removes a page from the store's accounting, and returns it.
    pub(crate) fn take(&mut self, link: PageRef) -> Arc<Page> {
        match link {
            PageRef::Stored(address) => self.release(address),
            PageRef::Dirty(page) => {
                self.dirty_bytes -= page.memory_bytes();
                page
            }
        }
    }

    pub(crate) fn trim_cache(&self) {
        self.pool.iter().for_each(|pool| pool.cache([], self.dirty_bytes));
    }

    fn release(&mut self, address: Address) -> Arc<Page> {
        let pool = self.pool();
        let page = pool.take_cached(address).unwrap_or_else(|| or_panic(pool.fetch(address)));
        self.segments.release(address);
        self.released += 1;
        page
    }
}
