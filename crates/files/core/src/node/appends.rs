//! The chunkserver's side of chain replication. The server verifies each piece, forwards it, and
//! tells the primary how many bytes are durable.
//!
//! Pieces that arrive during a sync are batched into the next sync. If a server misses a piece or
//! restarts, its replica accepts no further appends.

use std::collections::{BTreeMap, BTreeSet};

use quorate_contracts::NodeId;
use quorate_namespace::ChunkId;

use super::context::Context;
use super::store::{Replica, Store};
use crate::config::{BLOCK_BYTES, CHUNK_BYTES_MAX};
use crate::disk::Work;
use crate::message::{Head, Route};
use crate::piece::{Piece, Tail};

/// The maximum number of bytes per sync. This bounds how long a sync can delay the consensus log.
const SYNC_BYTES: u32 = 8 << 20;
const OPEN_MAX: usize = 16_384;

struct Open {
    route: Route,
    /// The end of the data received so far.
    tail: Tail,
    queue: Vec<Piece>,
    slot: usize,
}

#[derive(Default)]
pub(super) struct Appends {
    open: BTreeMap<ChunkId, Open>,
    /// The chunks that may be ready for a write.
    due: BTreeSet<ChunkId>,
    queued_bytes: usize,
}

impl Appends {
    pub(super) fn is_due(&self) -> bool {
        !self.due.is_empty()
    }

    pub(super) fn receive(
        &mut self,
        cx: &mut Context,
        store: &mut Store,
        from: NodeId,
        route: Route,
        piece: Piece,
    ) {
        let chunk = route.chunk;
        if piece.offset == 0 {
            self.create(cx, store, &route);
        }
        let Some(open) = self.open.get_mut(&chunk) else {
            return cx.send_head(route.primary, Head::Broken { chunk, at: cx.node });
        };
        if piece.offset < open.tail.length {
            return;
        }
        let is_next =
            piece.offset == open.tail.length && (from == cx.node || piece.is_intact(open.tail));
        // Every slow upload may have a small piece in flight, so small pieces get a higher memory limit.
        let factor = if piece.bytes.len() <= BLOCK_BYTES as usize { 8 } else { 4 };
        let has_room = from == cx.node || self.queued_bytes < factor * cx.config.memory_bytes;
        let fits = piece.tail.length <= CHUNK_BYTES_MAX && has_room;
        if !is_next || !fits {
            return self.fail(cx, store, chunk);
        }
        cx.pass_on(&route, &piece);
        open.tail = piece.tail;
        self.queued_bytes += piece.bytes.len();
        open.queue.push(piece);
        self.due.insert(chunk);
    }

    fn create(&mut self, cx: &mut Context, store: &mut Store, route: &Route) {
        if store.replicas.contains_key(&route.chunk) || store.locked.contains(&route.chunk) {
            return;
        }
        let Some(disk) = store.choose_disk() else { return };
        // If too many chunks are open, abandon the oldest one, because its primary has probably
        // died.
        if self.open.len() >= OPEN_MAX
            && let Some(&oldest) = self.open.keys().next()
        {
            self.fail(cx, store, oldest);
        }
        self.close(store, route.chunk);
        store.set(route.chunk, Some(Replica { growing: true, ..Replica::new(cx, disk, 0) }));
        store.has_changes = true;
        let open = Open { route: route.clone(), tail: Tail::default(), queue: Vec::new(), slot: 0 };
        self.open.insert(route.chunk, open);
    }

    /// Starts a write for each chunk that has pieces and is not busy.
    pub(super) fn flush(&mut self, cx: &mut Context, store: &mut Store) {
        while let Some(chunk) = self.due.pop_first() {
            match store.replicas.get(&chunk).filter(|it| it.growing && store.has_room(it.disk)) {
                Some(&replica) => self.write(cx, store, chunk, replica),
                None => self.fail(cx, store, chunk),
            }
        }
    }

    fn write(&mut self, cx: &mut Context, store: &mut Store, chunk: ChunkId, replica: Replica) {
        let Replica { disk, size, .. } = replica;
        let Some(open) = self.open.get_mut(&chunk) else { return };
        let Some(start) = open.queue.first().map(|piece| piece.offset) else { return };
        if store.locked.insert(chunk) {
            assert!(
                start == size,
                "Append only: {chunk} has {size} bytes, and a write starts at {start}"
            );
            let count = open.queue.partition_point(|piece| piece.offset < start + SYNC_BYTES);
            open.slot = 1 - open.slot;
            let pieces = open.queue.drain(..count).collect();
            let work = Work::Append { chunk, slot: open.slot, pieces };
            self.queued_bytes -= work.bytes();
            store.submit(cx, disk, work);
        }
    }

    /// Completes a write. `length` is the replica's durable length, or `None` after an error.
    pub(super) fn written(
        &mut self,
        cx: &mut Context,
        store: &mut Store,
        chunk: ChunkId,
        length: Option<u32>,
    ) {
        self.unlock(store, chunk);
        let (Some(length), Some(&replica)) = (length, store.replicas.get(&chunk)) else {
            return self.fail(cx, store, chunk);
        };
        cx.counters.written_bytes += u64::from(length - replica.size);
        let intact = if replica.intact == replica.size { length } else { replica.intact };
        store.set(chunk, Some(Replica { size: length, intact, ..replica }));
        match self.open.get(&chunk) {
            Some(open) if replica.growing => {
                cx.send_head(open.route.primary, Head::Synced { chunk, length })
            }
            _ => self.fail(cx, store, chunk),
        }
    }

    pub(super) fn unlock(&mut self, store: &mut Store, chunk: ChunkId) {
        store.locked.remove(&chunk);
        if self.open.get(&chunk).is_some_and(|open| !open.queue.is_empty()) {
            self.due.insert(chunk);
        }
    }

    fn fail(&mut self, cx: &mut Context, store: &mut Store, chunk: ChunkId) {
        if let Some(open) = self.open.get(&chunk) {
            cx.send_head(open.route.primary, Head::Broken { chunk, at: cx.node });
        }
        self.close(store, chunk);
    }

    /// Fails all open appends on a disk that has begun to hang, so that their primaries do not have to wait
    /// for a timeout.
    pub(super) fn leave_disk(&mut self, cx: &mut Context, store: &mut Store, disk: usize) {
        let is_on_disk = |id: &ChunkId| store.replicas.get(id).is_some_and(|it| it.disk == disk);
        for chunk in self.open.keys().copied().filter(is_on_disk).collect::<Vec<_>>() {
            self.fail(cx, store, chunk);
        }
    }

    pub(super) fn close(&mut self, store: &mut Store, chunk: ChunkId) {
        let dropped = self.open.remove(&chunk).into_iter().flat_map(|open| open.queue);
        self.queued_bytes -= dropped.map(|piece| piece.bytes.len()).sum::<usize>();
        store.stop_growth(chunk);
    }

    /// Handles a lost connection to the node `at`. Closes every chunk that was being forwarded to
    /// that node, and notifies the chunk's primary.
    pub(super) fn lost(&mut self, cx: &mut Context, store: &mut Store, at: NodeId) {
        let cut = self.open.values().filter(|open| open.route.rest.first() == Some(&at));
        for Route { chunk, primary, .. } in cut.map(|open| open.route.clone()).collect::<Vec<_>>() {
            cx.send_head(primary, Head::Broken { chunk, at });
            self.close(store, chunk);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "Append only: c7 has 100 bytes, and a write starts at 0")]
    fn a_write_over_stored_bytes_panics() {
        let mut cx = Context::default();
        let mut store = Store::new(1);
        let mut appends = Appends::default();
        let chunk = ChunkId(7);
        let tail = Tail::default();
        let route = Route { chunk, primary: NodeId(1), rest: Vec::new() };
        let queue = vec![Piece::after(tail, "again".into())];
        appends.open.insert(chunk, Open { route, tail, queue, slot: 0 });
        appends.due.insert(chunk);
        store.set(chunk, Some(Replica { growing: true, ..Replica::new(&mut cx, 0, 100) }));
        appends.flush(&mut cx, &mut store);
    }
}
