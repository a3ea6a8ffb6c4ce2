//! A compact table of one chunkserver's replicas, using about 8 bytes per replica.

use std::collections::BTreeMap;

use quorate_namespace::ChunkId;

use crate::heartbeat::Holding;

const PAGE_IDS: u64 = 1024;

/// Each page is a sorted list of tuples: the chunk's id within the page, the `growing` flag and the
/// length.
#[derive(Default)]
pub(super) struct ReplicaTable(BTreeMap<u64, Vec<(u16, bool, u32)>>);

fn split(chunk: ChunkId) -> (u64, u16) {
    (chunk.0 / PAGE_IDS, (chunk.0 % PAGE_IDS) as u16)
}

impl ReplicaTable {
    pub(super) fn get(&self, chunk: ChunkId) -> Option<Holding> {
        let (number, low) = split(chunk);
        let page = self.0.get(&number)?;
        let (_, growing, length) = page[page.binary_search_by_key(&low, |row| row.0).ok()?];
        Some(Holding { length, growing })
    }

    pub(super) fn set(&mut self, chunk: ChunkId, holding: Option<Holding>) {
        let (number, low) = split(chunk);
        let page = self.0.entry(number).or_default();
        let old = page.partition_point(|row| row.0 < low)..page.partition_point(|row| row.0 <= low);
        page.splice(old, holding.map(|holding| (low, holding.growing, holding.length)));
        if page.is_empty() {
            self.0.remove(&number);
        }
    }

    pub(super) fn starting_at(&self, first: ChunkId) -> impl Iterator<Item = ChunkId> {
        let ids = self.0.range(split(first).0..).flat_map(|(number, page)| {
            page.iter().map(move |row| ChunkId(number * PAGE_IDS + u64::from(row.0)))
        });
        ids.skip_while(move |chunk| *chunk < first)
    }

    pub(super) fn count(&self) -> u64 {
        self.0.values().map(|page| page.len() as u64).sum()
    }
}
