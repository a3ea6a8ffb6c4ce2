//! The stripes of erasure-coded chunks. Each fragment has a chunk id of its own, and no row among the chunks.
//!
//! ```text
//!  BeginStripe ──▶ Open ──CommitStripe──▶ Current ──a later commit, or RetireStripe──▶ Replaced ──DropStripe──▶ gone
//!                   └──Seal──▶ gone
//! ```
//!
//! A stripe never returns to an earlier state, so a late command cannot harm a chunk. The row outlives its chunk,
//! because readers and backups may still need the fragments.

use std::fmt;
use std::ops::Range;

use quorate_contracts::{Encoding, Malformed, WireFormat, WireReader, WireWriter, wire_format};

use crate::codec::{Ordered, encoded};
use crate::command::{DONE, Done, Outcome};
use crate::error::{ensure, error};
use crate::extent::ChunkId;
use crate::schema;
use crate::state::Namespace;

/// The length of a fragment is a multiple of this. The Reed-Solomon code computes different parity for ranges
/// that are not aligned to it.
pub const FRAGMENT_ALIGNMENT: u32 = 64;

/// The numbers of data and parity fragments, written `4+2`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Layout {
    /// The number of data fragments. Any set of this many fragments is enough to reconstruct the chunk.
    pub data: u8,
    /// The number of parity fragments, which is also the number of fragments that may be lost.
    pub parity: u8,
}

impl Layout {
    /// The most data fragments.
    pub const DATA_MAX: u8 = 16;
    /// The most parity fragments.
    pub const PARITY_MAX: u8 = 4;

    /// Whether both numbers are in range. There must not be more parity than data fragments, because the
    /// verification of a new stripe would then skip some of the parity.
    pub fn is_valid(self) -> bool {
        (2..=Self::DATA_MAX).contains(&self.data)
            && (1..=Self::PARITY_MAX.min(self.data)).contains(&self.parity)
    }

    /// The number of fragments.
    pub fn width(self) -> usize {
        usize::from(self.data) + usize::from(self.parity)
    }

    /// The length of each fragment of a chunk with this length.
    pub fn fragment_bytes(self, length: u32) -> u32 {
        length.div_ceil(self.data.into()).next_multiple_of(FRAGMENT_ALIGNMENT)
    }
}

impl fmt::Display for Layout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}+{}", self.data, self.parity)
    }
}

/// The stage of a stripe's life cycle.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StripeState {
    /// Its fragments are being written, under a lease.
    Open,
    /// The stripe is its chunk's current form.
    Current,
    /// The chunk has switched to replicas or to another stripe. This stripe is kept until the new form is
    /// complete.
    Replaced,
}

/// A sealed chunk as fragments. Data fragment `i` holds the bytes from `i * fragment_bytes` on, padded with zeros.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Stripe {
    /// The chunk.
    pub chunk: ChunkId,
    /// The id of the first fragment, which also identifies the stripe. The others follow, data before parity.
    pub first: ChunkId,
    /// The numbers of fragments.
    pub layout: Layout,
    /// The chunk's length.
    pub length: u32,
    /// The stage of the stripe's life cycle.
    pub state: StripeState,
    /// The [serial number](Namespace::last_serial) of the change that gave it this state.
    pub serial: u64,
}

impl Stripe {
    /// The length of each fragment.
    pub fn fragment_bytes(&self) -> u32 {
        self.layout.fragment_bytes(self.length)
    }

    /// The id of a fragment.
    pub fn fragment(&self, index: usize) -> ChunkId {
        ChunkId(self.first.0 + index as u64)
    }

    /// The ids of all fragments.
    pub fn fragments(&self) -> impl Iterator<Item = ChunkId> + use<> {
        (self.first.0..).take(self.layout.width()).map(ChunkId)
    }

    /// The position of a fragment, if the id is one of this stripe.
    pub fn index_of(&self, id: ChunkId) -> Option<usize> {
        let index = id.0.checked_sub(self.first.0)?;
        (index < self.layout.width() as u64).then_some(index as usize)
    }

    fn last(&self) -> ChunkId {
        self.fragment(self.layout.width() - 1)
    }
}

/// The BLAKE3 hash of a fragment, with its padding.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FragmentHash(pub [u8; 32]);

impl<E: Encoding> WireFormat<E> for FragmentHash {
    fn encode(&self, out: &mut WireWriter) {
        out.raw(&self.0);
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        Ok(Self(input.take(32)?.try_into().expect("32 bytes were taken")))
    }
}

wire_format!(Ordered: struct Layout { data, parity });
wire_format!(Ordered: enum StripeState { 1 => Open, 2 => Current, 3 => Replaced });
wire_format!(Ordered: struct Stripe { chunk, first, layout, length, state, serial });
// Messages between chunkservers use the default encoding.
wire_format!(struct Layout { data, parity });
wire_format!(enum StripeState { 1 => Open, 2 => Current, 3 => Replaced });
wire_format!(struct Stripe { chunk, first, layout, length, state, serial });

impl Namespace {
    /// Whether chunks are coded unless a setting says otherwise. That is so if the namespace had no data below
    /// level 15, or comes from a backup.
    pub fn codes_by_default(&self) -> bool {
        self.store.get(&schema::codes_by_default()).is_some()
    }

    /// A number that grows with each change of a stripe.
    pub fn last_serial(&self) -> u64 {
        self.counters.id
    }

    /// Iterates over the stripes of the chunks from `chunk` on, in the order of the chunks and then of age.
    pub fn stripes_from(&self, chunk: ChunkId) -> impl Iterator<Item = Stripe> {
        self.store.scan(schema::stripes(), &encoded(&chunk)).map(|row| row.value())
    }

    /// Iterates over the stripes of one chunk, which may have been freed.
    pub fn stripes_of(&self, chunk: ChunkId) -> impl Iterator<Item = Stripe> {
        self.store.scan(schema::stripes().number(chunk.0), &[]).map(|row| row.value())
    }

    /// Looks up the stripe that has a fragment with this id.
    pub fn stripe_with(&self, fragment: ChunkId) -> Option<Stripe> {
        let (ids, chunk) = self.fragments_from(fragment).next()?;
        let key = schema::stripes().number(chunk.0).number(ids.start.0);
        if ids.contains(&fragment) { self.store.get(&key) } else { None }
    }

    /// Iterates over the fragments' ids of each stripe that has one from `id` on, with the stripe's chunk.
    pub fn fragments_from(&self, id: ChunkId) -> impl Iterator<Item = (Range<ChunkId>, ChunkId)> {
        self.store.scan(schema::fragments(), &encoded(&id)).map(|row| {
            let (first, chunk) = row.value();
            (first..ChunkId(row.key::<u64>() + 1), chunk)
        })
    }

    /// The hashes of a committed stripe's fragments.
    pub fn fragment_hashes(&self, stripe: &Stripe) -> Vec<FragmentHash> {
        self.store.get(&schema::fragment_hashes(stripe.first)).unwrap_or_default()
    }

    pub(crate) fn begin_stripe(&mut self, id: ChunkId, layout: Layout) -> Outcome {
        ensure!(layout.is_valid(), InvalidArgument, "The layout {layout} is not supported");
        let chunk = self.chunk(id).ok_or_else(|| error!(NotFound, "Chunk {id} has been freed"))?;
        ensure!(chunk.sealed, InvalidArgument, "Chunk {id} is still open");
        let first = self.next_chunk_id();
        self.counters.chunk += layout.width() as u64;
        let state = StripeState::Open;
        let stripe = Stripe { chunk: id, first, layout, length: chunk.length, state, serial: 0 };
        self.store.put(&schema::fragments().number(stripe.last().0), &(first, id));
        self.put_stripe(stripe, state);
        Ok(Done::Chunk(first))
    }

    /// Switches the chunk to the stripe. Repeating the command has no effect.
    pub(crate) fn commit_stripe(&mut self, first: ChunkId, hashes: &[FragmentHash]) -> Outcome {
        let stripe = self.stripe_with(first);
        let stripe = stripe.ok_or_else(|| error!(Fenced, "Stripe {first} has been abandoned"))?;
        let Stripe { chunk, layout, state, .. } = stripe;
        ensure!(self.chunk(chunk).is_some(), NotFound, "Chunk {chunk} has been freed");
        ensure!(hashes.len() == layout.width(), InvalidArgument, "Each fragment needs a hash");
        if state == StripeState::Open {
            let current = self.stripes_of(chunk).find(|it| it.state == StripeState::Current);
            if let Some(current) = current {
                self.put_stripe(current, StripeState::Replaced);
            }
            self.store.put(&schema::fragment_hashes(stripe.first), &hashes.to_vec());
            self.put_stripe(stripe, StripeState::Current);
        }
        DONE
    }

    pub(crate) fn abandon_stripe(&mut self, first: ChunkId) {
        if let Some(stripe) = self.stripe_with(first)
            && stripe.state == StripeState::Open
        {
            self.remove_stripe(stripe);
        }
    }

    pub(crate) fn retire_stripe(&mut self, first: ChunkId) {
        if let Some(stripe) = self.stripe_with(first)
            && stripe.state == StripeState::Current
        {
            self.put_stripe(stripe, StripeState::Replaced);
        }
    }

    pub(crate) fn drop_stripe(&mut self, first: ChunkId) {
        if let Some(stripe) = self.stripe_with(first)
            && (stripe.state == StripeState::Replaced || self.chunk(stripe.chunk).is_none())
        {
            self.remove_stripe(stripe);
        }
    }

    /// Drops all stripes after a restore, because the new cluster has none of their fragments, and enables
    /// coding by default.
    pub(crate) fn restart_coding(&mut self) {
        for stripe in Vec::from_iter(self.stripes_from(ChunkId(0))) {
            self.remove_stripe(stripe);
        }
        self.store.put(&schema::codes_by_default(), &());
    }

    fn put_stripe(&mut self, stripe: Stripe, state: StripeState) {
        let stripe = Stripe { state, serial: self.new_id(), ..stripe };
        self.store.put(&schema::stripes().number(stripe.chunk.0).number(stripe.first.0), &stripe);
        self.changed_chunks.insert(stripe.chunk);
    }

    fn remove_stripe(&mut self, stripe: Stripe) {
        self.store.remove(&schema::stripes().number(stripe.chunk.0).number(stripe.first.0));
        self.store.remove(&schema::fragments().number(stripe.last().0));
        self.store.remove(&schema::fragment_hashes(stripe.first));
        self.changed_chunks.extend(stripe.fragments().chain([stripe.chunk]));
    }
}
