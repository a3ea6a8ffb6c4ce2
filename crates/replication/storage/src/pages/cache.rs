//! The clean pages in memory, evicted by the CLOCK algorithm. A page that was used only once is evicted
//! first, so a long scan leaves the branches in the cache.

use std::collections::VecDeque;
use std::sync::Arc;

use rustc_hash::FxHashMap;

use crate::pages::page::{Address, Page};

#[derive(Default)]
pub(crate) struct Cache {
    entries: FxHashMap<Address, Entry>,
    /// The eviction order. It may contain pages that are not cached any more.
    queue: VecDeque<Address>,
    bytes: usize,
}

struct Entry {
    page: Arc<Page>,
    was_used: bool,
}

impl Cache {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn get(&mut self, address: Address) -> Option<Arc<Page>> {
        let entry = self.entries.get_mut(&address)?;
        entry.was_used = true;
        Some(entry.page.clone())
    }

    pub(crate) fn take(&mut self, address: Address) -> Option<Arc<Page>> {
        let page = self.entries.remove(&address)?.page;
        self.bytes -= page.memory_bytes();
        Some(page)
    }

    pub(crate) fn insert(&mut self, address: Address, page: Arc<Page>) {
        self.take(address);
        if self.queue.len() > 2 * self.entries.len() + 16 {
            self.queue.retain(|address| self.entries.contains_key(address));
        }
        self.bytes += page.memory_bytes();
        self.entries.insert(address, Entry { was_used: !page.is_leaf(), page });
        self.queue.push_back(address);
    }

    pub(crate) fn shrink_to(&mut self, bytes: usize) {
        while self.bytes > bytes
            && let Some(address) = self.queue.pop_front()
        {
            match self.entries.get_mut(&address).map(|entry| std::mem::take(&mut entry.was_used)) {
                Some(true) => self.queue.push_back(address),
                _ => _ = self.take(address),
            }
        }
    }
}
