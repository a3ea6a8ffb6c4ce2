//! The entries of a stream, and the counters that are kept even after entries are deleted.

use std::ops::Range;

use quorate_contracts::{Malformed, WireFormat, WireReader, WireWriter};

use super::node::Node;
use super::{StreamEntry, StreamId};
use crate::Args;
use crate::heap::Heap;
use crate::parts::{Frame, Parts};
use crate::settings::Limits;
use crate::types::nodes::Nodes;

#[derive(Clone, Default)]
pub(crate) struct Entries {
    /// The nodes in ID order. No node is empty.
    nodes: Nodes<Node>,
    len: usize,
    memory: usize,
    /// An upper bound on all stored IDs. The next entry must have a greater ID.
    pub(crate) last_id: StreamId,
    /// The greatest ID that XDEL removed. Trimming does not update this field.
    pub(crate) max_deleted_id: StreamId,
    /// The total number of entries ever added to the stream.
    pub(crate) added: i64,
}

/// The fields of [`Entries`] other than the nodes.
#[derive(Clone, Copy)]
pub(super) struct Counters {
    len: usize,
    memory: usize,
    last_id: StreamId,
    max_deleted_id: StreamId,
    added: i64,
}

/// Determines which entries are kept when a stream is trimmed.
#[derive(Clone, Copy)]
pub(crate) enum Threshold {
    MaxLen(usize),
    MinId(StreamId),
}

impl Entries {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn node_count(&self) -> usize {
        self.nodes.len()
    }

    pub(crate) fn memory(&self) -> usize {
        self.memory
    }

    /// Returns the ID of the first entry, or 0-0 if the stream is empty.
    pub(crate) fn first_id(&self) -> StreamId {
        self.nodes.front().map_or(StreamId::MIN, |node| node.first_id())
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = StreamEntry<'_>> {
        self.range(StreamId::MIN, StreamId::MAX)
    }

    /// Iterates over the entries in a range of IDs. Both bounds are inclusive.
    pub(crate) fn range(
        &self,
        first: StreamId,
        last: StreamId,
    ) -> impl DoubleEndedIterator<Item = StreamEntry<'_>> {
        let start = self.node_for(first);
        let end = self.nodes.partition_point(|node| node.first_id() <= last);
        self.nodes
            .range(start.min(end)..end)
            .flat_map(move |node| node.positions(first, last).map(|at| node.entry(at)))
    }

    pub(crate) fn after(&self, id: StreamId) -> impl Iterator<Item = StreamEntry<'_>> {
        self.range(id, StreamId::MAX).skip_while(move |entry| entry.id == id)
    }

    pub(crate) fn get(&self, id: StreamId) -> Option<StreamEntry<'_>> {
        self.range(id, id).next()
    }

    /// Appends an entry. `id` must be greater than `last_id`, and `items` must hold alternating
    /// field names and values.
    pub(crate) fn append(&mut self, id: StreamId, items: Args, limits: Limits) {
        if let Some(node) = self.nodes.back().filter(|node| node.has_room(items, limits)) {
            self.memory -= node.memory();
        } else {
            self.nodes.unshared_back().into_iter().for_each(Node::shrink_to_fit);
            self.nodes.insert(self.nodes.len(), Node::new(items.iter().copied().step_by(2)));
        }
        let node = self.nodes.edit(self.nodes.len() - 1);
        node.push(id, items);
        self.memory += node.memory();
        self.len += 1;
        self.last_id = id;
        self.added = self.added.saturating_add(1);
    }

    /// Deletes an entry, and returns whether it existed.
    pub(crate) fn delete(&mut self, id: StreamId) -> bool {
        let at = self.node_for(id);
        let positions = self.nodes.get(at).map_or(0..0, |node| node.positions(id, id));
        if positions.is_empty() {
            return false;
        }
        self.remove(at, positions);
        self.max_deleted_id = self.max_deleted_id.max(id);
        true
    }

    /// Removes at most `limit` of the oldest entries and returns the number removed. Approximate
    /// trimming removes whole nodes only.
    pub(crate) fn trim(
        &mut self,
        threshold: Threshold,
        is_approximate: bool,
        limit: usize,
    ) -> usize {
        let mut removed = 0;
        while let Some(node) = self.nodes.front() {
            let excess = match threshold {
                Threshold::MaxLen(len) => self.len.saturating_sub(len).min(node.len()),
                Threshold::MinId(id) => node.positions(id, id).start,
            };
            if excess == 0 || removed + excess > limit || (is_approximate && excess < node.len()) {
                break;
            }
            self.remove(0, 0..excess);
            removed += excess;
        }
        removed
    }

    /// Returns the number of entries ever added with IDs up to and including `id`, or `None` if the
    /// counters are not enough to determine it.
    pub(crate) fn added_up_to(&self, id: StreamId) -> Option<i64> {
        if self.added == 0 || id == self.last_id || (self.len == 0 && id < self.last_id) {
            return Some(self.added);
        }
        let is_known = id <= self.first_id() && self.max_deleted_id < self.first_id();
        is_known
            .then(|| self.added.saturating_sub(self.len as i64) + i64::from(id == self.first_id()))
    }

    /// The position of the first node that holds `id` or a greater ID.
    fn node_for(&self, id: StreamId) -> usize {
        self.nodes.partition_point(|node| node.last_id() < id)
    }

    fn remove(&mut self, at: usize, positions: Range<usize>) {
        let node = &self.nodes[at];
        self.len -= positions.len();
        self.memory -= node.memory();
        if positions.len() == node.len() {
            self.nodes.remove(at);
        } else {
            let node = self.nodes.edit(at);
            node.remove(positions);
            self.memory += node.memory();
        }
    }
}

/// Undo. The stream's journal holds the counters.
impl Entries {
    pub(super) fn record(&mut self) -> Counters {
        self.nodes.record();
        let Self { len, memory, last_id, max_deleted_id, added, nodes: _ } = *self;
        Counters { len, memory, last_id, max_deleted_id, added }
    }

    pub(super) fn keep_changes(&mut self) {
        self.nodes.keep_changes();
    }

    pub(super) fn undo(&mut self, counters: Counters) {
        self.nodes.undo();
        let Counters { len, memory, last_id, max_deleted_id, added } = counters;
        let nodes = std::mem::take(&mut self.nodes);
        *self = Self { nodes, len, memory, last_id, max_deleted_id, added };
    }

    pub(super) fn journal_bytes(&self) -> usize {
        self.nodes.journal_bytes()
    }
}

impl Heap for Entries {
    fn shed(&mut self) -> bool {
        self.nodes.shed()
    }

    fn relocate(&mut self, part: usize) -> bool {
        self.nodes.relocate(part)
    }
}

impl Parts for Entries {
    fn encode_head(&self, out: &mut WireWriter) {
        self.last_id.encode(out);
        self.max_deleted_id.encode(out);
        out.u64(self.added as u64);
    }

    fn encode_parts(&self, cursor: usize, frame: &mut Frame) -> Option<usize> {
        frame.fill((cursor..).zip(self.nodes.range(cursor..)), |out, node| node.encode(out))
    }

    fn decode_head(input: &mut WireReader) -> Result<Self, Malformed> {
        Ok(Self {
            last_id: StreamId::decode(input)?,
            max_deleted_id: StreamId::decode(input)?,
            added: input.u64()? as i64,
            ..Self::default()
        })
    }

    fn decode_part(&mut self, input: &mut WireReader) -> Result<(), Malformed> {
        let node = Node::decode(input)?;
        self.len += node.len();
        self.memory += node.memory();
        self.nodes.insert(self.nodes.len(), node);
        Ok(())
    }
}
