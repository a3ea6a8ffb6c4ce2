//! Reads lists of extents in order, with bounded read-ahead.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use quorate_contracts::Time;
use quorate_namespace::{ChunkId, Extent};

use super::context::Context;
use super::fetches::{Fetches, Sources, Split};
use super::io::Transfer;
use super::store::Store;
use crate::config::BLOCK_BYTES;
use crate::error::Error;

const PIECES_AHEAD: usize = 4;
/// The maximum number of chunks whose read leases one heartbeat renews, enough for 1 TiB of unread data.
const RENEWED_MAX: usize = 16_384;

/// Identifies a download by its consumer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Sink {
    Client(Transfer),
    Copy(ChunkId),
    Compaction,
    /// A conversion, and the position of one of its fragments.
    Conversion(u64, usize),
}

struct Part {
    key: u64,
    range: Extent,
    cost: usize,
    result: Option<Result<Bytes, Error>>,
}

/// The memory that a read may use. Even a short read keeps a whole block in memory.
fn cost(range: Extent) -> usize {
    range.length.max(BLOCK_BYTES) as usize
}

struct Download {
    rest: VecDeque<Extent>,
    parts: VecDeque<Part>,
    sources: Sources,
    /// How many parts the consumer has asked for and not received.
    credit: usize,
    /// The size limit of the next delivery.
    piece_bytes: u32,
    asked_at: Time,
}

impl Download {
    fn cost(&self) -> usize {
        self.parts.iter().map(|part| part.cost).sum()
    }

    /// Returns the next range to fetch. Ranges are split at piece boundaries, so that no block is
    /// verified twice.
    fn next_range(&mut self) -> Option<Extent> {
        let extent = self.rest.front_mut()?;
        let length = extent.length.min(self.piece_bytes - extent.offset % self.piece_bytes);
        let range = Extent { length, ..*extent };
        extent.offset = range.end();
        extent.length -= length;
        self.rest.pop_front_if(|extent| extent.length == 0);
        Some(range)
    }

    /// Takes the next piece, if it has been fetched.
    fn take_piece(&mut self) -> Option<Result<Bytes, Error>> {
        let Part { range, result, .. } = self.parts.front_mut()?;
        match result.as_mut()? {
            Ok(bytes) if range.length > self.piece_bytes => {
                range.offset += self.piece_bytes;
                range.length -= self.piece_bytes;
                // The copy lets a slow client hold its piece without holding the whole buffer.
                let piece = Bytes::copy_from_slice(&bytes.split_to(self.piece_bytes as usize));
                if range.length <= self.piece_bytes {
                    *bytes = Bytes::copy_from_slice(bytes);
                }
                Some(Ok(piece))
            }
            _ => self.parts.pop_front()?.result,
        }
    }

    /// The ranges that have not been delivered.
    fn unread(&self) -> impl Iterator<Item = &Extent> {
        self.parts.iter().map(|part| &part.range).chain(&self.rest)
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
        let download = Download {
            rest,
            parts: VecDeque::new(),
            sources,
            credit: 0,
            piece_bytes: cx.config.piece_bytes,
            asked_at: cx.now,
        };
        self.all.insert(sink, download);
    }

    pub(super) fn next(&mut self, cx: &mut Context, store: &Store, sink: Sink) {
        self.next_at_most(cx, store, sink, u32::MAX);
    }

    pub(super) fn next_at_most(&mut self, cx: &mut Context, store: &Store, sink: Sink, bytes: u32) {
        let Some(download) = self.all.get_mut(&sink) else { return };
        download.credit += 1;
        download.piece_bytes = bytes.clamp(1, cx.config.piece_bytes);
        download.asked_at = cx.now;
        self.deliver(sink);
        self.read_ahead(cx, store, sink);
    }

    /// Frees what was read ahead for clients that have paused, so that others can use the memory.
    pub(super) fn drop_unused_read_ahead(&mut self, cx: &Context) {
        for (sink, download) in &mut self.all {
            let has_paused =
                download.credit == 0 && download.asked_at + cx.config.slow_after <= cx.now;
            if has_paused && matches!(sink, Sink::Client(_)) {
                self.cost -= download.cost();
                while let Some(part) = download.parts.pop_back() {
                    self.sinks.remove(&part.key);
                    download.rest.push_front(part.range);
                }
            }
        }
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
        for extent in clients.flat_map(|(_, download)| download.unread()) {
            if chunks.insert(extent.chunk) && chunks.len() == RENEWED_MAX {
                break;
            }
        }
        Vec::from_iter(chunks)
    }

    /// Collects the results of finished fetches.
    pub(super) fn collect(&mut self, cx: &mut Context, store: &Store) {
        loop {
            while let Some(split) = self.fetches.splits.pop_front() {
                self.split(split);
            }
            let Some((key, result)) = self.fetches.ended.pop() else { return };
            let Some(sink) = self.sinks.remove(&key) else { continue };
            let mut parts = self.all.get_mut(&sink).into_iter().flat_map(|it| &mut it.parts);
            if let Some(part) = parts.find(|part| part.key == key) {
                part.result = Some(result);
                self.deliver(sink);
                self.read_ahead(cx, store, sink);
            }
        }
    }

    /// Splits a part in two, after its fetch was split at a fragment boundary.
    fn split(&mut self, Split { key, rest_key, rest }: Split) {
        let Some(&sink) = self.sinks.get(&key) else { return };
        let Some(download) = self.all.get_mut(&sink) else { return };
        let Some(at) = download.parts.iter().position(|part| part.key == key) else { return };
        let before = download.cost();
        let part = &mut download.parts[at];
        part.range.length -= rest.length;
        part.cost = cost(part.range);
        download
            .parts
            .insert(at + 1, Part { key: rest_key, range: rest, cost: cost(rest), result: None });
        self.sinks.insert(rest_key, sink);
        self.cost = self.cost - before + download.cost();
    }

    fn deliver(&mut self, sink: Sink) {
        while let Some(download) = self.all.get_mut(&sink).filter(|download| download.credit > 0)
            && let before = download.cost()
            && let Some(result) = download.take_piece()
        {
            download.credit -= 1;
            self.cost -= before - download.cost();
            if result.is_err() || (download.parts.is_empty() && download.rest.is_empty()) {
                self.remove(sink);
            }
            self.delivered.push_back((sink, result));
        }
    }

    fn read_ahead(&mut self, cx: &mut Context, store: &Store, sink: Sink) {
        let Some(download) = self.all.get_mut(&sink) else { return };
        let is_slow = download.piece_bytes < cx.config.piece_bytes / 4;
        let pieces_ahead = if is_slow { 0 } else { PIECES_AHEAD };
        let window = pieces_ahead * download.piece_bytes.max(BLOCK_BYTES) as usize;
        while ((download.parts.is_empty() && download.credit > 0)
            || (download.cost() < window
                && self.cost + self.fetches.decoding_bytes() < cx.config.memory_bytes))
            && let Some(range) = download.next_range()
        {
            let is_local = store.reads_quickly(range) && !cx.suspects(cx.node);
            let key = self.fetches.start(cx, range, is_local, download.sources.clone());
            let cost = cost(range);
            self.sinks.insert(key, sink);
            self.cost += cost;
            download.parts.push_back(Part { key, range, cost, result: None });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::PIECE_BYTES_MAX as MIB;

    const CLIENT: Sink = Sink::Client(Transfer(1));

    struct Bench {
        cx: Context,
        store: Store,
        downloads: Downloads,
    }

    impl Bench {
        fn reading(length: u32) -> Self {
            let cx = Context::default();
            let mut downloads = Downloads::default();
            let extent = Extent { chunk: ChunkId(7), offset: 0, length };
            downloads.add(&cx, CLIENT, &[extent], Sources::Nearest);
            Self { cx, store: Store::new(0), downloads }
        }

        /// Asks for a piece, and finishes all fetches. Each byte is the number of its block.
        fn next(&mut self, bytes_max: u32) -> Bytes {
            self.downloads.next_at_most(&mut self.cx, &self.store, CLIENT, bytes_max);
            let parts = self.downloads.all.values().flat_map(|download| &download.parts);
            for Part { key, range, .. } in parts.filter(|part| part.result.is_none()) {
                let bytes = (range.offset..range.end()).map(|at| (at / BLOCK_BYTES) as u8);
                self.downloads.fetches.ended.push((*key, Ok(bytes.collect())));
            }
            self.downloads.collect(&mut self.cx, &self.store);
            self.downloads.delivered.pop_front().unwrap().1.unwrap()
        }
    }

    #[test]
    fn nothing_is_read_ahead_for_a_slow_client() {
        let mut bench = Bench::reading(8 * MIB);
        assert_eq!(bench.next(BLOCK_BYTES), vec![0; BLOCK_BYTES as usize]);
        assert_eq!(bench.downloads.cost, 0);
    }

    #[test]
    fn a_client_that_pauses_gives_up_its_read_ahead_and_keeps_its_place_and_its_chunk() {
        let mut bench = Bench::reading(3 * MIB);
        assert_eq!(bench.next(MIB).len(), MIB as usize);
        assert_eq!(bench.next(BLOCK_BYTES), vec![16; BLOCK_BYTES as usize]);
        assert_eq!(bench.downloads.cost, 2 * MIB as usize);
        assert_eq!(bench.downloads.renewals(&bench.cx), [ChunkId(7)]);
        bench.cx.now += bench.cx.config.slow_after;
        bench.downloads.drop_unused_read_ahead(&bench.cx);
        assert_eq!(bench.downloads.cost, 0);
        for block in 17..48 {
            assert_eq!(bench.next(BLOCK_BYTES), vec![block; BLOCK_BYTES as usize]);
        }
        assert!(bench.downloads.all.is_empty());
    }
}
