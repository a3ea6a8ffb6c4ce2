//! A node packs consecutive stream entries together. An entry that has the same field names as the
//! node's first entry stores only its values.

use std::ops::Range;

use quorate_contracts::{Malformed, WireFormat, WireReader, WireWriter};

use super::StreamId;
use crate::Args;
use crate::heap::{reserve_one, shrink_if_sparse};
use crate::settings::Limits;
use crate::types::nodes::Weighed;
use crate::types::packed::Packed;

/// A limit on node size that applies regardless of `stream-node-max-bytes`. It keeps deletions
/// cheap and the offsets in [`Slot`] small.
const BYTES_MAX: usize = 1 << 20;
const NODE_OVERHEAD: usize = 144;
const SLOT_OVERHEAD: usize = 32;

#[derive(Clone, Default)]
pub(super) struct Node {
    shared_fields: Packed,
    strings: Packed,
    slots: Vec<Slot>,
    /// The number of entries ever appended to this node. Removed entries still count towards
    /// `stream-node-max-entries`.
    appended: usize,
}

/// The location of an entry within `strings`.
#[derive(Clone, Copy)]
struct Slot {
    id: StreamId,
    offset: u32,
    string_count: u32,
    shares_fields: bool,
}

#[derive(Clone, Copy)]
pub(crate) struct StreamEntry<'a> {
    pub(crate) id: StreamId,
    node: &'a Node,
    slot: &'a Slot,
}

impl<'a> StreamEntry<'a> {
    /// Iterates over the entry's alternating field names and values.
    pub(crate) fn items(self) -> impl ExactSizeIterator<Item = &'a [u8]> {
        let Slot { offset, string_count, shares_fields, .. } = *self.slot;
        let mut fields = self.node.shared_fields.iter();
        let mut strings = self.node.strings.iter_at(offset as usize);
        (0..string_count as usize * if shares_fields { 2 } else { 1 }).map(move |at| {
            let source = if shares_fields && at % 2 == 0 { &mut fields } else { &mut strings };
            source.next().unwrap_or_default()
        })
    }
}

impl Node {
    pub(super) fn new<'a>(shared_fields: impl IntoIterator<Item = &'a [u8]>) -> Self {
        let mut node = Self::default();
        shared_fields.into_iter().for_each(|field| node.shared_fields.push(field));
        node
    }

    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    pub(super) fn memory(&self) -> usize {
        NODE_OVERHEAD + self.shared_fields.size() + self.strings.size() + self.len() * SLOT_OVERHEAD
    }

    pub(super) fn first_id(&self) -> StreamId {
        self.slots[0].id
    }

    pub(super) fn last_id(&self) -> StreamId {
        self.slots[self.len() - 1].id
    }

    /// Returns the positions of the entries with IDs from `first` to `last`, inclusive.
    pub(super) fn positions(&self, first: StreamId, last: StreamId) -> Range<usize> {
        self.slots.partition_point(|slot| slot.id < first)
            ..self.slots.partition_point(|slot| slot.id <= last)
    }

    pub(super) fn entry(&self, position: usize) -> StreamEntry<'_> {
        let slot = &self.slots[position];
        StreamEntry { id: slot.id, node: self, slot }
    }

    pub(super) fn has_room(&self, items: Args, limits: Limits) -> bool {
        let is_below = |value, limit| limit == 0 || value < limit;
        let bytes = self.strings.size() + items.iter().map(|item| item.len()).sum::<usize>();
        bytes < BYTES_MAX
            && is_below(bytes, limits.stream_node_bytes)
            && is_below(self.appended, limits.stream_node_entries)
    }

    pub(super) fn push(&mut self, id: StreamId, items: Args) {
        let shares_fields = items.iter().copied().step_by(2).eq(self.shared_fields.iter());
        let (skip, step) = if shares_fields { (1, 2) } else { (0, 1) };
        let strings = items.iter().skip(skip).step_by(step);
        let offset = self.strings.size() as u32;
        let string_count = strings.len() as u32;
        strings.for_each(|string| self.strings.push(string));
        reserve_one(&mut self.slots);
        self.slots.push(Slot { id, offset, string_count, shares_fields });
        self.appended += 1;
    }

    pub(super) fn remove(&mut self, positions: Range<usize>) {
        let strings_before = |position: usize| {
            self.slots[..position].iter().map(|slot| slot.string_count as usize).sum()
        };
        let size_before = self.strings.size();
        self.strings.remove(strings_before(positions.start)..strings_before(positions.end));
        for slot in &mut self.slots[positions.end..] {
            slot.offset -= (size_before - self.strings.size()) as u32;
        }
        self.slots.drain(positions);
        shrink_if_sparse(&mut self.slots);
    }

    pub(super) fn shrink_to_fit(&mut self) {
        self.slots.shrink_to_fit();
    }
}

impl Weighed for Node {
    fn bytes(&self) -> usize {
        self.memory()
    }
}

impl WireFormat for Node {
    fn encode(&self, out: &mut WireWriter) {
        out.u32(self.shared_fields.len() as u32);
        self.shared_fields.iter().for_each(|field| out.bytes(field));
        out.u32(self.len() as u32);
        for entry in (0..self.len()).map(|position| self.entry(position)) {
            entry.id.encode(out);
            out.u32(entry.items().len() as u32);
            entry.items().for_each(|item| out.bytes(item));
        }
        out.u64(self.appended as u64);
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        let mut node = Self::new(decode_strings(input)?);
        for _ in 0..input.u32()? {
            node.push(StreamId::decode(input)?, &decode_strings(input)?);
        }
        node.appended = input.u64()? as usize;
        node.shrink_to_fit();
        if node.slots.is_empty() { Err(Malformed("a node of a stream is empty")) } else { Ok(node) }
    }
}

fn decode_strings<'a>(input: &mut WireReader<'a>) -> Result<Vec<&'a [u8]>, Malformed> {
    (0..input.u32()?).map(|_| input.bytes()).collect()
}
