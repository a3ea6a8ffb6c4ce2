//! Decides which versions move to the archive, and when.

use std::collections::{BTreeMap, VecDeque};

use super::{Data, VersionId, Versions};

/// The superseded versions that are still in memory.
#[derive(Debug, Default)]
pub(super) struct Queue {
    /// Versions and their sizes, oldest first. Some of them may have been freed by compaction since
    /// they were queued.
    waiting: VecDeque<(VersionId, u32)>,
    bytes: usize,
    /// Maps the hash of each key to the latest version seen so far. This is used only during a
    /// restore.
    restored: BTreeMap<u32, VersionId>,
}

impl Versions {
    /// Queues a superseded version for archiving. Once the queue exceeds its size limit by a full
    /// page, the oldest versions are archived.
    pub(super) fn archive_later(&mut self, old: VersionId) {
        let Some(archive) = &self.pages.archive else { return };
        let Data::Memory(data) = &self.slot(old.slot()).data else { return };
        let bytes = data.len();
        let page_bytes = archive.page_bytes();
        let limit = archive.recent_bytes() + page_bytes;
        self.queue.waiting.push_back((old, bytes as u32));
        self.queue.bytes += bytes;
        while self.queue.bytes >= limit {
            self.archive_page(page_bytes);
        }
    }

    fn archive_page(&mut self, page_bytes: usize) {
        let mut page = self.pages.begin_page(page_bytes + page_bytes / 8);
        let goal = self.queue.bytes - page_bytes;
        while self.queue.bytes > goal
            && let Some((id, bytes)) = self.queue.waiting.pop_front()
        {
            self.queue.bytes -= bytes as usize;
            if let Some(data) = self.superseded_data(id.slot()) {
                self.slot_mut(id.slot()).data = Data::Archived(page.push(self.position(id), data));
            }
        }
        self.pages.store(page);
    }

    /// Returns the content of a slot if it holds a superseded version that is still in memory.
    fn superseded_data(&self, number: u32) -> Option<&[u8]> {
        let slot = self.slot(number);
        let Data::Memory(data) = &slot.data else { return None };
        (self.chains.get(slot.chain as usize)?.newest.slot() != number).then_some(data)
    }

    /// Archives superseded versions while a snapshot is loading, so that the whole history does not
    /// have to fit in memory. Versions arrive in any order, so the chains created here only
    /// identify each version's key. `rebuild_chains` replaces them later.
    pub(super) fn archive_during_restore(&mut self, id: VersionId) {
        let hash = crc32c::crc32c(self.key(id));
        let known = *self.queue.restored.entry(hash).or_insert(id);
        if known == id || self.key(known) != self.key(id) {
            return;
        }
        let (old, new) =
            if self.position(known) < self.position(id) { (known, id) } else { (id, known) };
        self.share_chain(known, id).newest = new;
        self.queue.restored.insert(hash, new);
        self.archive_later(old);
    }
}
