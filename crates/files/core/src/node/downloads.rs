//! Reads lists of extents in order, with bounded read-ahead.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use quorate_contracts::Time;
use quorate_namespace::{ChunkId, Extent};

use super::context::Context;
use super::fetches::{Fetches, Sources};
use super::io::Transfer;
use super::store::Store;
use crate::config::BLOCK_BYTES;
use crate::error::Error;

const PIECES_AHEAD: usize = 4;
/// The most chunks that one heartbeat keeps for readers, enough for 1 TiB of unread data.
const RENEWED_MAX: usize = 16_384;

/// Identifies a download by its consumer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Sink {
    Client(Transfer),
    Copy(ChunkId),
    Compaction,
}

struct Part {
    key: u64,
    /// The memory that this read may use. Even a short read keeps a whole block in memory.
    cost: usize,
    result: Option<Result<Bytes, Error>>,
}

struct Download {
    rest: VecDeque<Extent>,
    parts: VecDeque<Part>,
    sources: Sources,
    /// How many parts the consumer has asked for and not received.
    credit: usize,
}

impl Download {
    fn cost(&self) -> usize {
        self.parts.iter().map(|part| part.cost).sum()
    }

    /// Returns the next range to fetch. Ranges are split at piece boundaries, so that no block is
    /// verified twice.
    fn next_range(&mut self, piece_bytes: u32) -> Option<Extent> {
        let extent = self.rest.front_mut()?;
        let length = extent.length.min(piece_bytes - extent.offset % piece_bytes);
        let range = Extent { length, ..*extent };
        (extent.offset, extent.length) = (range.end(), extent.length - length);
        self.rest.pop_front_if(|extent| extent.length == 0);
        Some(range)
    }
}

#[derive(Default)]
pub(super) struct Downloads {
    all: BTreeMap<Sink, Download>,
    sinks: BTreeMap<u64, Sink>,
    cost: usize,
    renew_at: Time,
    pub(super) fetches: Fetches,
    pub(super) delivered: VecDeque<(Sink, Result<Bytes, Error>)>,
}

impl Downloads {
    /// Registers a download. Fetching starts with the first call to [`next`](Self::next).
    pub(super) fn add(&mut self, cx: &Context, sink: Sink, extents: &[Extent], sources: Sources) {
        if self.all.len() >= cx.config.transfers_max && matches!(sink, Sink::Client(_)) {
            return self.delivered.push_back((sink, Err(Error::Busy)));
        }
        let rest = extents.iter().copied().filter(|extent| extent.length > 0).collect();
        self.all.insert(sink, Download { rest, parts: VecDeque::new(), sources, credit: 0 });
    }

    pub(super) fn next(&mut self, cx: &mut Context, store: &Store, sink: Sink) {
        self.all.entry(sink).and_modify(|download| download.credit += 1);
        self.deliver(sink);
        self.read_ahead(cx, store, sink);
    }

    pub(super) fn remove(&mut self, sink: Sink) {
        self.cost -= self.all.remove(&sink).map_or(0, |download| download.cost());
    }

    /// The chunks that clients have yet to read. Naming them in a heartbeat, several times per
    /// `collect_after`, keeps them on disk even if their file is replaced.
    pub(super) fn renewals(&mut self, cx: &Context) -> Vec<ChunkId> {
        if cx.now < self.renew_at {
            return Vec::new();
        }
        self.renew_at = cx.now + cx.config.collect_after / 6;
        let mut chunks = BTreeSet::new();
        let clients = self.all.iter().filter(|(sink, _)| matches!(sink, Sink::Client(_)));
        for extent in clients.flat_map(|(_, download)| &download.rest) {
            if chunks.insert(extent.chunk) && chunks.len() == RENEWED_MAX {
                break;
            }
        }
        Vec::from_iter(chunks)
    }

    /// Collects the results of finished fetches.
    pub(super) fn collect(&mut self, cx: &mut Context, store: &Store) {
        while let Some((key, result)) = self.fetches.ended.pop() {
            let Some(sink) = self.sinks.remove(&key) else { continue };
            let mut parts = self.all.get_mut(&sink).into_iter().flat_map(|it| &mut it.parts);
            if let Some(part) = parts.find(|part| part.key == key) {
                part.result = Some(result);
                self.deliver(sink);
                self.read_ahead(cx, store, sink);
            }
        }
    }

    fn deliver(&mut self, sink: Sink) {
        while let Some(download) = self.all.get_mut(&sink).filter(|download| download.credit > 0)
            && let Some(Part { cost, result: Some(result), .. }) =
                download.parts.pop_front_if(|part| part.result.is_some())
        {
            download.credit -= 1;
            self.cost -= cost;
            if result.is_err() || (download.parts.is_empty() && download.rest.is_empty()) {
                self.remove(sink);
            }
            self.delivered.push_back((sink, result));
        }
    }

    fn read_ahead(&mut self, cx: &mut Context, store: &Store, sink: Sink) {
        let Some(download) = self.all.get_mut(&sink) else { return };
        let window = PIECES_AHEAD * cx.config.piece_bytes.max(BLOCK_BYTES) as usize;
        while ((download.parts.is_empty() && download.credit > 0)
            || (download.cost() < window && self.cost < cx.config.memory_bytes))
            && let Some(range) = download.next_range(cx.config.piece_bytes)
        {
            let is_local = store.reads_quickly(range) && !cx.suspects(cx.node);
            let key = self.fetches.start(cx, range, is_local, download.sources.clone());
            let cost = range.length.max(BLOCK_BYTES) as usize;
            self.sinks.insert(key, sink);
            self.cost += cost;
            download.parts.push_back(Part { key, cost, result: None });
        }
    }
}
