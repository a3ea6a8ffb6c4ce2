//! Turns a sealed chunk into a stripe, at a limited rate.
//!
//! 1. `BeginStripe` reserves the fragments' ids. Heartbeats renew the stripe's lease.
//! 2. Each *round* reads the same range of all data fragments from the chunk, adds the parity, and appends to the
//!    fragments on their servers.
//! 3. Further rounds read all fragments back, decode without some data fragments, and compare with the chunk's hashes.
//! 4. `CommitStripe` switches to the stripe. The leader then deletes the old form.
//!
//! Any failure abandons the stripe, and its fragments are deleted like the replicas of a freed chunk.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Bytes, BytesMut};
use quorate_contracts::{NodeId, Time};
use quorate_namespace::{
    ChunkId, Command, Done, Extent, FRAGMENT_ALIGNMENT, FragmentHash, Outcome,
};

use super::context::{Context, pace};
use super::downloads::{Downloads, Sink};
use super::fetches::Sources;
use super::store::Store;
use crate::config::CHUNK_BYTES_MAX;
use crate::error::Error;
use crate::heartbeat::EncodeOrder;
use crate::link::{Call, Job};
use crate::message::{Head, Route};
use crate::piece::{Piece, Tail};
use crate::reed_solomon::finish_hash;

enum Step {
    /// The conversion waits for the outcome of `BeginStripe`.
    Beginning,
    /// The next round begins at this time.
    Pausing(Time),
    /// The conversion waits for this many bytes of the chunk, or of the fragments once they are written.
    Reading(usize),
    /// The conversion waits until this time for the syncs of these fragments.
    Writing(BTreeSet<usize>, Time),
    Committing,
    Ended,
}

struct Conversion {
    id: u64,
    order: EncodeOrder,
    first: Option<ChunkId>,
    step: Step,
    /// Where this round's range begins in each fragment.
    offset: u32,
    /// What this round has read for each fragment.
    parts: Vec<Vec<Bytes>>,
    tails: Vec<Tail>,
    hashers: Vec<blake3::Hasher>,
    /// The hashes of what was sent, once all fragments are written.
    hashes: Option<Vec<FragmentHash>>,
}

#[derive(Default)]
pub(super) struct Conversions {
    all: BTreeMap<u64, Conversion>,
    /// The time at which the rate limit allows the next round.
    throttled_until: Time,
}

impl Conversions {
    pub(super) fn chunks(&self) -> impl Iterator<Item = ChunkId> {
        self.all.values().map(|it| it.order.chunk)
    }

    pub(super) fn leases(&self) -> Vec<ChunkId> {
        self.all.values().filter_map(|it| it.first).collect()
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        let deadline = |it: &Conversion| match it.step {
            Step::Pausing(at) | Step::Writing(_, at) => Some(at),
            Step::Ended => Some(Time::ZERO),
            Step::Beginning | Step::Reading(_) | Step::Committing => None,
        };
        self.all.values().filter_map(deadline).min()
    }

    pub(super) fn start(&mut self, cx: &mut Context, order: EncodeOrder) {
        let EncodeOrder { chunk, length, layout, .. } = order;
        let width = layout.width();
        let is_valid = layout.is_valid()
            && order.hosts.len() == width
            && (1..=CHUNK_BYTES_MAX).contains(&length);
        if !is_valid || self.chunks().any(|it| it == chunk) {
            return;
        }
        let id = cx.serial();
        cx.call(Call::Commit(Job::Conversion(id), Command::BeginStripe { chunk, layout }));
        let conversion = Conversion {
            id,
            order,
            first: None,
            step: Step::Beginning,
            offset: 0,
            parts: vec![Vec::new(); width],
            tails: vec![Tail::default(); width],
            hashers: vec![blake3::Hasher::new(); width],
            hashes: None,
        };
        self.all.insert(id, conversion);
    }

    pub(super) fn committed(&mut self, cx: &mut Context, id: u64, result: Result<Outcome, Error>) {
        let Some(conversion) = self.all.get_mut(&id) else { return };
        match (&conversion.step, result) {
            (Step::Beginning, Ok(Ok(Done::Chunk(first)))) => {
                conversion.first = Some(first);
                conversion.step = Step::Pausing(self.throttled_until);
            }
            (Step::Committing, Ok(Ok(_))) => {
                cx.counters.encoded_bytes += u64::from(conversion.order.length);
                conversion.step = Step::Ended;
            }
            _ => conversion.abandon(cx),
        }
    }

    pub(super) fn wake(&mut self, cx: &mut Context, store: &mut Store, downloads: &mut Downloads) {
        for conversion in self.all.values_mut() {
            match conversion.step {
                Step::Pausing(at) if at <= cx.now => conversion.read(cx, store, downloads),
                Step::Writing(_, until) if until <= cx.now => conversion.abandon(cx),
                _ => {}
            }
        }
        for (id, ended) in self.all.extract_if(.., |_, it| matches!(it.step, Step::Ended)) {
            (0..ended.parts.len()).for_each(|index| downloads.remove(Sink::Conversion(id, index)));
            // Send a heartbeat early, because the leader answers it with the next order.
            store.has_changes = true;
        }
    }

    pub(super) fn downloaded(
        &mut self,
        cx: &mut Context,
        id: u64,
        index: usize,
        result: Result<Bytes, Error>,
    ) {
        let Some(conversion) = self.all.get_mut(&id) else { return };
        let Step::Reading(missing) = &mut conversion.step else { return };
        let Ok(bytes) = result else { return conversion.abandon(cx) };
        *missing -= bytes.len();
        conversion.parts[index].push(bytes);
        if *missing > 0 {
            return;
        }
        if conversion.hashes.is_some() {
            return conversion.verify(cx);
        }
        let bytes = conversion.round_bytes(cx) as usize * usize::from(conversion.order.layout.data);
        self.throttled_until =
            self.throttled_until.max(cx.now) + pace(bytes, cx.config.repair_rate);
        conversion.write(cx);
    }

    pub(super) fn synced(&mut self, cx: &mut Context, from: NodeId, chunk: ChunkId, length: u32) {
        for conversion in self.all.values_mut() {
            if let Some(index) = conversion.position(chunk, from)
                && let Step::Writing(unsynced, _) = &mut conversion.step
                && length == conversion.tails[index].length
                && unsynced.remove(&index)
                && unsynced.is_empty()
            {
                conversion.end_written_round(cx, self.throttled_until);
            }
        }
    }

    /// Handles a server that cannot continue a fragment.
    pub(super) fn broken(&mut self, cx: &mut Context, chunk: ChunkId, at: NodeId) {
        let is_hit = |it: &&mut Conversion| it.hashes.is_none() && it.position(chunk, at).is_some();
        self.all.values_mut().filter(is_hit).for_each(|it| it.abandon(cx));
    }

    pub(super) fn lost(&mut self, cx: &mut Context, node: NodeId) {
        let is_hit = |it: &&mut Conversion| {
            matches!(it.step, Step::Writing(..)) && it.order.hosts.contains(&node)
        };
        self.all.values_mut().filter(is_hit).for_each(|it| it.abandon(cx));
    }
}

impl Conversion {
    fn fragment(&self, index: usize) -> ChunkId {
        ChunkId(self.first.expect("the stripe has begun").0 + index as u64)
    }

    /// The position of a fragment, if it is one of this stripe on this server.
    fn position(&self, fragment: ChunkId, server: NodeId) -> Option<usize> {
        let index = usize::try_from(fragment.0.checked_sub(self.first?.0)?).ok()?;
        (self.order.hosts.get(index) == Some(&server)).then_some(index)
    }

    fn fragment_bytes(&self) -> u32 {
        self.order.layout.fragment_bytes(self.order.length)
    }

    /// The length of this round's range. It is half a piece, because the round buffers this much for every
    /// fragment, and the Reed-Solomon library needs as much again.
    fn round_bytes(&self, cx: &Context) -> u32 {
        let most = (cx.config.piece_bytes / 2).max(1).next_multiple_of(FRAGMENT_ALIGNMENT);
        most.min(self.fragment_bytes() - self.offset)
    }

    fn read(&mut self, cx: &mut Context, store: &Store, downloads: &mut Downloads) {
        let mut missing = 0;
        for index in 0..self.parts.len() {
            let (range, sources) = self.source(cx, index);
            if range.length > 0 {
                missing += range.length as usize;
                let sink = Sink::Conversion(self.id, index);
                downloads.add(cx, sink, &[range], sources);
                downloads.next(cx, store, sink);
            }
        }
        self.step = Step::Reading(missing);
    }

    /// The range that this round reads for a fragment. It is empty for parity and for padding, except when
    /// the fragments are read back.
    fn source(&self, cx: &Context, index: usize) -> (Extent, Sources) {
        let length = self.round_bytes(cx);
        if self.hashes.is_some() {
            let range = Extent { chunk: self.fragment(index), offset: self.offset, length };
            return (range, Sources::Only(self.order.hosts[index]));
        }
        let offset = index as u32 * self.fragment_bytes() + self.offset;
        let length = length.min(self.order.length.saturating_sub(offset));
        (Extent { chunk: self.order.chunk, offset, length }, Sources::Nearest)
    }

    /// Takes what the round has read for the first fragments, padded with zeros.
    fn take_shards(&mut self, cx: &Context, count: usize) -> Vec<Bytes> {
        let length = self.round_bytes(cx) as usize;
        let shard = |parts: &mut Vec<Bytes>| match &std::mem::take(parts)[..] {
            [whole] if whole.len() == length => whole.clone(),
            parts => {
                let mut shard = BytesMut::with_capacity(length);
                parts.iter().for_each(|part| shard.extend_from_slice(part));
                shard.resize(length, 0);
                shard.freeze()
            }
        };
        self.parts[..count].iter_mut().map(shard).collect()
    }

    fn write(&mut self, cx: &mut Context) {
        let layout = self.order.layout;
        let mut shards = self.take_shards(cx, layout.data.into());
        shards.extend(cx.codec.encode(layout, &shards));
        for (index, shard) in shards.into_iter().enumerate() {
            self.hashers[index].update(&shard);
            let piece = Piece::after(self.tails[index], shard);
            self.tails[index] = piece.tail;
            let rest = vec![self.order.hosts[index]];
            cx.pass_on(&Route { chunk: self.fragment(index), primary: cx.node, rest }, &piece);
        }
        self.step = Step::Writing((0..layout.width()).collect(), cx.now + cx.config.timeout / 2);
    }

    fn end_written_round(&mut self, cx: &mut Context, throttled_until: Time) {
        self.offset += self.round_bytes(cx);
        self.step = Step::Pausing(throttled_until);
        if self.offset == self.fragment_bytes() {
            self.finish_appends(cx);
            self.hashes = Some(self.hashers.iter().map(finish_hash).collect());
            self.hashers.iter_mut().for_each(|hasher| _ = hasher.reset());
            self.offset = 0;
            self.step = Step::Pausing(cx.now);
        }
    }

    /// Verifies this round's range of the written fragments. Decoding omits as many data fragments as there
    /// are parity fragments, so that a wrong byte in any fragment causes a mismatch.
    fn verify(&mut self, cx: &mut Context) {
        let layout = self.order.layout;
        let shards = self.take_shards(cx, layout.width());
        let rest = shards.iter().cloned().enumerate().skip(layout.parity.into()).collect();
        let data = cx.codec.decode(layout, &rest);
        data.iter().zip(&mut self.hashers).for_each(|(shard, hasher)| _ = hasher.update(shard));
        self.offset += self.round_bytes(cx);
        let is_last = self.offset == self.fragment_bytes();
        let hashes = self.hashes.clone().unwrap_or_default();
        let found = self.hashers[..data.len()].iter().map(finish_hash);
        let is_chunk = || found.eq(hashes[..data.len()].iter().copied());
        if data[..] != shards[..data.len()] || (is_last && !is_chunk()) {
            cx.warn(format!(
                "the new stripe of {} fails its check, and is abandoned",
                self.order.chunk
            ));
            return self.abandon(cx);
        }
        self.step = Step::Pausing(cx.now);
        if is_last {
            let command = Command::CommitStripe { first: self.fragment(0), hashes };
            cx.call(Call::Commit(Job::Conversion(self.id), command));
            self.step = Step::Committing;
        }
    }

    fn finish_appends(&self, cx: &mut Context) {
        for (index, host) in self.order.hosts.iter().enumerate() {
            cx.send_head(*host, Head::Finish { chunk: self.fragment(index) });
        }
    }

    /// Abandons the conversion. This is safe after a commit with an unknown outcome: if the commit took
    /// effect, the stripe is kept.
    fn abandon(&mut self, cx: &mut Context) {
        if let Some(first) = self.first
            && !matches!(self.step, Step::Ended)
        {
            self.finish_appends(cx);
            cx.call(Call::Seal(first));
        }
        self.step = Step::Ended;
    }
}
