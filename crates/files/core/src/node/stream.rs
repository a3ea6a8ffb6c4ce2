//! The primary's side of chain replication (GFS-4). A stream writes queued bytes to the replicas,
//! and returns the durable extents in the same order.
//!
//! Bytes stay in memory until every replica has synced them. If a replica fails or is slow, the
//! chunk is closed at its acknowledged length. The remaining bytes are written to a new chunk on
//! other servers.

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_contracts::{NodeId, Time};
use quorate_namespace::{ChunkId, Extent};

use super::context::{Context, join};
use super::leases::Leases;
use crate::config::BLOCK_BYTES;
use crate::error::Error;
use crate::link::{Call, Job};
use crate::message::{Head, Route};
use crate::piece::{Piece, Tail};

/// An open chunk and its replicas.
struct Chain {
    route: Route,
    /// The durable length of each replica, in the chain's order.
    synced: Vec<u32>,
    tail: Tail,
    acknowledged: u32,
    /// The unacknowledged pieces, each with the time at which some replica first synced it.
    sent: VecDeque<(Bytes, Option<Time>)>,
    progressed: Time,
}

impl Chain {
    /// Returns the replica that is furthest behind. Ties go to the earliest one in the chain,
    /// because the later ones may only be waiting for it.
    fn laggard(&self) -> Option<NodeId> {
        let replicas = self.route.rest.iter().zip(&self.synced);
        replicas.min_by_key(|(_, synced)| **synced).map(|(node, _)| *node)
    }

    /// Returns the earlier of two times: when the chain last made progress, and when a replica
    /// began to lag.
    fn stuck_since(&self) -> Option<Time> {
        let (_, first_synced) = self.sent.front()?;
        Some(first_synced.map_or(self.progressed, |at| at.min(self.progressed)))
    }

    /// Records a replica's synced length, and returns the extent that has just become durable on
    /// all replicas.
    fn receive(&mut self, now: Time, from: NodeId, length: u32) -> Option<Extent> {
        let position = self.route.rest.iter().position(|node| *node == from)?;
        self.synced[position] = self.synced[position].max(length);
        let everywhere = self.synced.iter().copied().min()?;
        let offset = self.acknowledged;
        let mut end = self.acknowledged;
        self.sent.retain_mut(|(bytes, first_synced)| {
            end += bytes.len() as u32;
            *first_synced = first_synced.or((end <= length).then_some(now));
            if end <= everywhere {
                self.acknowledged = end;
                self.progressed = now;
            }
            end > everywhere
        });
        let length = self.acknowledged - offset;
        (length > 0).then_some(Extent { chunk: self.route.chunk, offset, length })
    }

    /// An extent may be committed only if every replica has synced it.
    fn check_durable(&self, extent: &Extent) {
        let synced = &self.synced;
        let end = extent.end();
        assert!(
            synced.iter().all(|length| *length >= end),
            "Durable before commit: every replica of {} must have {end} bytes, and they have {synced:?}",
            extent.chunk
        );
    }

    fn send(&mut self, cx: &mut Context, bytes: Bytes) {
        if self.sent.is_empty() {
            self.progressed = cx.now;
        }
        let piece = Piece::after(self.tail, bytes);
        self.tail = piece.tail;
        cx.pass_on(&self.route, &piece);
        self.sent.push_back((piece.bytes, None));
    }

    /// Whether to delay small writes while another small piece is in flight, as in Nagle's
    /// algorithm. The delayed writes then share one message and one sync on each replica.
    fn should_gather(&self, cx: &Context, waiting: &VecDeque<Bytes>) -> bool {
        let small = cx.config.piece_bytes as usize / 16;
        self.sent.back().is_some_and(|(bytes, _)| bytes.len() < small)
            && waiting.iter().try_fold(small, |left, bytes| left.checked_sub(bytes.len())).is_some()
    }

    /// The size limit of the next piece.
    fn room(&self, cx: &Context) -> usize {
        let is_open = ((self.tail.length - self.acknowledged) as usize) < cx.config.window_bytes;
        let left = cx.config.chunk_bytes - self.tail.length;
        if is_open { left.min(cx.config.piece_bytes) as usize } else { 0 }
    }
}

#[derive(Default)]
pub(super) struct Stream {
    id: u64,
    replication: u16,
    waiting: VecDeque<Bytes>,
    /// The uploads that the unacknowledged bytes belong to, in order.
    owners: VecDeque<(Job, usize)>,
    chain: Option<Chain>,
    allocating: bool,
    /// The number of failures since the stream last made progress.
    strikes: u32,
    retry_at: Time,
    /// When the stream last made progress or stopped being idle.
    pub(super) active: Time,
}

impl Stream {
    pub(super) fn new(id: u64, replication: u16) -> Self {
        Self { id, replication, ..Self::default() }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.owners.is_empty()
    }

    pub(super) fn jobs(&self) -> impl Iterator<Item = Job> {
        self.owners.iter().map(|(job, _)| *job)
    }

    pub(super) fn chunk(&self) -> Option<ChunkId> {
        self.chain.as_ref().map(|chain| chain.route.chunk)
    }

    pub(super) fn push(&mut self, now: Time, job: Job, bytes: Bytes) {
        if self.is_idle() {
            self.active = now;
        }
        self.owners.push_back((job, bytes.len()));
        self.waiting.push_back(bytes);
    }

    /// Sends as many bytes as the window allows, or requests a new chunk.
    pub(super) fn flush(&mut self, cx: &mut Context) {
        if let Some(chain) = &mut self.chain {
            while !chain.should_gather(cx, &self.waiting)
                && let Some(bytes) = next_piece(&mut self.waiting, chain.room(cx))
            {
                chain.send(cx, bytes);
            }
        } else if !self.is_idle() && !self.allocating && self.retry_at <= cx.now {
            self.allocating = true;
            let avoid = cx.avoided();
            cx.call(Call::Allocate { stream: self.id, replication: self.replication, avoid });
        }
    }

    pub(super) fn open(&mut self, cx: &Context, chunk: ChunkId, rest: Vec<NodeId>) {
        // Replacing an open chain would drop its unacknowledged bytes, and later bytes would be
        // credited to their uploads.
        let old = self.chunk();
        assert!(old.is_none(), "Whole upload: a stream must close {old:?} before it opens {chunk}");
        self.allocating = false;
        self.chain = Some(Chain {
            synced: vec![0; rest.len()],
            route: Route { chunk, primary: cx.node, rest },
            tail: Tail::default(),
            acknowledged: 0,
            sent: VecDeque::new(),
            progressed: cx.now,
        });
    }

    /// Handles a refused allocation, and returns whether to retry. A retry may succeed, because
    /// servers may be only briefly unavailable.
    pub(super) fn should_retry(&mut self, cx: &Context, error: Error) -> bool {
        self.allocating = false;
        self.retry_at = cx.now + cx.tick();
        error != Error::NoSpace && cx.now.since(self.active) < cx.config.timeout / 2
    }

    /// Handles a replica's report, and returns the extents that have become durable as a result.
    pub(super) fn synced(&mut self, now: Time, from: NodeId, length: u32) -> Vec<(Job, Extent)> {
        let Some(chain) = &mut self.chain else { return Vec::new() };
        let Some(mut durable) = chain.receive(now, from, length) else { return Vec::new() };
        chain.check_durable(&durable);
        self.active = now;
        self.strikes = 0;
        let mut shares = Vec::new();
        while durable.length > 0
            && let Some((job, left)) = self.owners.front_mut()
        {
            let length = (*left).min(durable.length as usize) as u32;
            shares.push((*job, Extent { length, ..durable }));
            durable.offset += length;
            durable.length -= length;
            *left -= length as usize;
            self.owners.pop_front_if(|(_, left)| *left == 0);
        }
        assert!(durable.length == 0, "Whole upload: {durable:?} must belong to an upload");
        shares
    }

    pub(super) fn close_if_full(&mut self, cx: &mut Context, leases: &mut Leases) {
        if self.chain.as_ref().is_some_and(|chain| chain.acknowledged == cx.config.chunk_bytes) {
            self.close(cx, leases);
        }
    }

    /// Ends the current chunk, and queues its unacknowledged bytes again.
    pub(super) fn close(&mut self, cx: &mut Context, leases: &mut Leases) {
        let Some(Chain { route, sent, .. }) = self.chain.take() else { return };
        sent.into_iter().rev().for_each(|(bytes, _)| self.waiting.push_front(bytes));
        route.rest.iter().for_each(|node| cx.send_head(*node, Head::Finish { chunk: route.chunk }));
        leases.release(cx, route.chunk);
    }

    /// Abandons the chain if it includes a failed server.
    pub(super) fn replace(&mut self, cx: &mut Context, leases: &mut Leases, failed: NodeId) {
        if self.chain.as_ref().is_some_and(|chain| chain.route.rest.contains(&failed)) {
            cx.counters.replaced_chains += 1;
            self.retry_at = cx.now + cx.tick() * self.strikes.saturating_sub(1).min(10);
            self.strikes += 1;
            self.close(cx, leases);
        }
    }

    /// Replaces the chain if a replica has stalled. The timeout grows with each failure, in case
    /// all servers are slow.
    pub(super) fn replace_laggard(&mut self, cx: &mut Context, leases: &mut Leases) {
        let timeout = cx.config.slow_after * (1 + self.strikes.min(3));
        let is_stuck =
            |chain: &&Chain| chain.stuck_since().is_some_and(|at| at + timeout <= cx.now);
        if let Some(laggard) = self.chain.as_ref().filter(is_stuck).and_then(Chain::laggard) {
            cx.blame(laggard);
            self.replace(cx, leases, laggard);
        }
    }

    /// The replica that the stream is waiting for, or `None` if the wait is too long to be explained by
    /// queueing.
    pub(super) fn awaited_replica(&self, cx: &Context) -> Option<NodeId> {
        let chain = self.chain.as_ref()?;
        if cx.now.since(chain.progressed) < cx.config.timeout * 6 { chain.laggard() } else { None }
    }

    pub(super) fn should_give_up(&self, cx: &Context) -> bool {
        let is_between_attempts = self.chain.is_none() && !self.allocating && self.strikes > 1;
        is_between_attempts && cx.now.since(self.active) >= cx.config.timeout
    }
}

/// Takes up to `room` bytes. Small buffers are joined, and large ones are passed on without a copy.
fn next_piece(waiting: &mut VecDeque<Bytes>, mut room: usize) -> Option<Bytes> {
    let is_small = |bytes: &Bytes| bytes.len() < BLOCK_BYTES as usize;
    let mut parts: Vec<Bytes> = Vec::new();
    while let Some(next) = waiting.front_mut()
        && room > 0
        && parts.last().is_none_or(|last| is_small(last) && is_small(next))
    {
        let part = next.split_to(room.min(next.len()));
        room -= part.len();
        parts.push(part);
        waiting.pop_front_if(|rest| rest.is_empty());
    }
    (!parts.is_empty()).then(|| join(&parts))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(
        expected = "Whole upload: a stream must close Some(ChunkId(7)) before it opens c8"
    )]
    fn replacing_an_open_chain_panics() {
        let cx = Context::default();
        let mut stream = Stream::new(1, 3);
        stream.open(&cx, ChunkId(7), vec![NodeId(1)]);
        stream.open(&cx, ChunkId(8), vec![NodeId(1)]);
    }
}
