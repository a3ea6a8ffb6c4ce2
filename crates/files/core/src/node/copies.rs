//! Copies sealed chunks and fragments to this server at a limited rate (GFS-7).
//!
//! A copy is renamed to the chunk's file name only when it is complete and durable, so it can
//! safely replace a damaged replica. A copy from a stripe must also match the stripe's hashes.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_contracts::Time;
use quorate_namespace::{ChunkId, Extent};

use super::context::{Context, pace};
use super::downloads::{Downloads, Sink};
use super::fetches::Sources;
use super::store::{Replica, Store};
use crate::config::CHUNK_BYTES_MAX;
use crate::disk::{Work, file_name, staged_name};
use crate::heartbeat::{CopyOrder, RestoreOrder};
use crate::piece::{Piece, Tail};
use crate::places::Places;
use crate::reed_solomon::HashCheck;

struct Incoming {
    disk: usize,
    name: String,
    length: u32,
    tail: Tail,
    check: Option<HashCheck>,
    /// When to request the next piece, or `None` while a piece is being fetched or written.
    due: Option<Time>,
}

#[derive(Default)]
pub(super) struct Copies {
    all: BTreeMap<ChunkId, Incoming>,
    /// The time at which the rate limit allows copying to continue.
    throttled_until: Time,
}

impl Copies {
    pub(super) fn chunks(&self) -> impl Iterator<Item = ChunkId> {
        self.all.keys().copied()
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.all.values().filter_map(|copy| copy.due).min()
    }

    pub(super) fn copy(
        &mut self,
        cx: &mut Context,
        store: &mut Store,
        downloads: &mut Downloads,
        CopyOrder { chunk, length, sources }: CopyOrder,
    ) {
        let whole = Extent { chunk, offset: 0, length };
        self.start(cx, store, downloads, whole, Places::Replicas(sources), None);
    }

    pub(super) fn restore(
        &mut self,
        cx: &mut Context,
        store: &mut Store,
        downloads: &mut Downloads,
        order: RestoreOrder,
    ) {
        let whole = Extent { chunk: order.chunk, offset: 0, length: order.length() };
        let stripe = order.source.stripe;
        let covered =
            stripe.index_of(order.chunk).map_or(0..stripe.layout.data.into(), |at| at..at + 1);
        let Some(hashes) = order.hashes.get(covered) else { return };
        let check = HashCheck::new(hashes.to_vec(), stripe.fragment_bytes());
        self.start(cx, store, downloads, whole, Places::Stripe(order.source), Some(check));
    }

    fn start(
        &mut self,
        cx: &mut Context,
        store: &mut Store,
        downloads: &mut Downloads,
        whole @ Extent { chunk, length, .. }: Extent,
        places: Places,
        check: Option<HashCheck>,
    ) {
        let in_place = store.replicas.get(&chunk).map(|replica| replica.disk);
        let in_place = in_place.filter(|disk| store.has_room(*disk) && !store.hangs(*disk));
        let disk = in_place.or_else(|| store.choose_disk());
        let is_needed = (1..=CHUNK_BYTES_MAX).contains(&length) && !store.has(chunk, length);
        let Some(disk) = disk else { return };
        if !is_needed || !store.locked.insert(chunk) {
            return;
        }
        let name = staged_name(chunk, cx.serial());
        let due = Some(self.throttled_until);
        self.all.insert(chunk, Incoming { disk, name, length, tail: Tail::default(), check, due });
        downloads.add(cx, Sink::Copy(chunk), &[whole], Sources::Among(places));
    }

    pub(super) fn wake(&mut self, cx: &mut Context, store: &Store, downloads: &mut Downloads) {
        for (chunk, copy) in &mut self.all {
            if copy.due.take_if(|due| *due <= cx.now).is_some() {
                downloads.next(cx, store, Sink::Copy(*chunk));
            }
        }
    }

    pub(super) fn write(
        &mut self,
        cx: &mut Context,
        store: &mut Store,
        chunk: ChunkId,
        bytes: Bytes,
    ) {
        let Some(copy) = self.all.get_mut(&chunk) else { return };
        self.throttled_until =
            self.throttled_until.max(cx.now) + pace(bytes.len(), cx.config.repair_rate);
        cx.counters.copied_bytes += bytes.len() as u64;
        copy.check.iter_mut().for_each(|check| check.update(&bytes));
        let piece = Piece::after(copy.tail, bytes);
        copy.tail = piece.tail;
        let name = copy.name.clone();
        let last = copy.tail.length == copy.length;
        if last && copy.check.take().is_some_and(|check| !check.finish()) {
            cx.warn(format!("the bytes restored for {} do not match their hash", file_name(chunk)));
            return self.abandon(cx, store, chunk);
        }
        store.submit(cx, copy.disk, Work::Stage { chunk, name, piece, last });
    }

    pub(super) fn written(&mut self, chunk: ChunkId) {
        self.all.entry(chunk).and_modify(|copy| copy.due = Some(self.throttled_until));
    }

    /// Registers a finished copy. If another disk has an older replica, the chunk stays locked
    /// until that replica is deleted.
    pub(super) fn published(&mut self, cx: &mut Context, store: &mut Store, chunk: ChunkId) {
        let Some(copy) = self.all.remove(&chunk) else { return };
        let old_disk = store.replicas.get(&chunk).map(|old| old.disk);
        store.set(chunk, Some(Replica::new(cx, copy.disk, copy.length)));
        store.has_changes = true;
        match old_disk.filter(|disk| *disk != copy.disk) {
            Some(disk) => store.submit(cx, disk, Work::Remove { chunk, name: file_name(chunk) }),
            None => drop(store.locked.remove(&chunk)),
        }
    }

    pub(super) fn abandon(&mut self, cx: &mut Context, store: &mut Store, chunk: ChunkId) {
        if let Some(Incoming { disk, name, .. }) = self.all.remove(&chunk) {
            store.submit(cx, disk, Work::Remove { chunk, name });
        }
    }
}
