//! The list type, stored as a deque of packed, copy-on-write nodes. Node boundaries are never
//! visible to clients.

use std::ops::Range;

use quorate_contracts::{Malformed, WireReader, WireWriter};

use super::nodes::{Nodes, Weighed};
use super::packed::Packed;
use crate::heap::Heap;
use crate::parts::{Frame, Parts};
use crate::undo::Undoable;
use crate::value::Collection;

/// The maximum size of a node. A node that holds a single item may be larger.
const NODE_BYTES: usize = 2048;
const OVERHEAD: usize = 160;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    Left,
    Right,
}

#[derive(Clone, Default)]
pub(crate) struct List {
    /// No node is empty.
    nodes: Nodes<Packed>,
    length: usize,
    bytes: usize,
}

impl List {
    pub(crate) fn len(&self) -> usize {
        self.length
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = &[u8]> {
        self.nodes.iter().flat_map(|node| node.iter())
    }

    pub(crate) fn iter_from(&self, end: End) -> impl Iterator<Item = &[u8]> {
        let mut items = self.iter();
        std::iter::from_fn(move || if end == End::Left { items.next() } else { items.next_back() })
    }

    pub(crate) fn range(&self, range: Range<usize>) -> impl Iterator<Item = &[u8]> {
        let (node, offset) = self.locate(range.start);
        self.nodes.range(node..).flat_map(|node| node.iter()).skip(offset).take(range.len())
    }

    pub(crate) fn push_back(&mut self, item: &[u8]) {
        self.insert(self.length, item);
    }

    pub(crate) fn push(&mut self, end: End, item: &[u8]) {
        self.insert(if end == End::Left { 0 } else { self.length }, item);
    }

    pub(crate) fn insert(&mut self, index: usize, item: &[u8]) {
        let (node, offset) = self.make_room(index, item.len());
        self.edit(node, |node| node.insert(offset, item));
    }

    pub(crate) fn replace(&mut self, index: usize, item: &[u8]) {
        let (node, offset) = self.locate(index);
        self.edit(node, |node| node.remove(offset..offset + 1));
        self.insert(index, item);
    }

    /// Removes up to `count` items at one end.
    pub(crate) fn trim(&mut self, end: End, count: usize) {
        let kept = self.length.saturating_sub(count);
        while let excess @ 1.. = self.length - kept {
            let at = self.nth_node(end, 0);
            let length = self.nodes[at].len();
            let size = self.nodes[at].size();
            if length <= excess {
                self.length -= length;
                self.bytes -= size;
                self.nodes.remove(at);
            } else {
                let items = if end == End::Left { 0..excess } else { length - excess..length };
                self.edit(at, |node| node.remove(items));
            }
        }
    }

    /// Removes up to `limit` occurrences of `item`, starting at `end`, and returns the number
    /// removed.
    pub(crate) fn remove_equal(&mut self, end: End, item: &[u8], limit: usize) -> usize {
        let mut removed = 0;
        let mut searched = 0;
        while removed < limit && searched < self.nodes.len() {
            let node = self.nth_node(end, searched);
            if let Some(at) = find(&self.nodes[node], end, item) {
                self.edit(node, |node| node.remove(at..at + 1));
                removed += 1;
            } else {
                searched += 1;
            }
        }
        removed
    }

    fn nth_node(&self, end: End, n: usize) -> usize {
        if end == End::Left { n } else { self.nodes.len() - 1 - n }
    }

    /// Finds an item's node and its offset in that node, searching from the nearer end. An index at
    /// the end of the list maps to one past the last node, with offset 0.
    fn locate(&self, index: usize) -> (usize, usize) {
        let (mut node, mut first) =
            if index < self.length / 2 { (0, 0) } else { (self.nodes.len(), self.length) };
        while first > index {
            node -= 1;
            first -= self.nodes[node].len();
        }
        while let Some(passed) = self.nodes.get(node).filter(|next| first + next.len() <= index) {
            first += passed.len();
            node += 1;
        }
        (node, index - first)
    }

    /// Like `locate`, but splits or adds nodes until the item fits.
    fn make_room(&mut self, index: usize, bytes: usize) -> (usize, usize) {
        let (node, offset) = self.locate(index);
        let fits = |node: usize| {
            self.nodes.get(node).is_some_and(|node| node.size() + bytes <= NODE_BYTES)
        };
        if fits(node) {
            (node, offset)
        } else if offset > 0 {
            let tail = self.nodes.edit(node).split_off(offset);
            self.nodes.insert(node + 1, tail);
            self.make_room(index, bytes)
        } else if node > 0 && fits(node - 1) {
            (node - 1, self.nodes[node - 1].len())
        } else {
            self.nodes.insert(node, Packed::default());
            (node, 0)
        }
    }

    fn edit(&mut self, at: usize, change: impl FnOnce(&mut Packed)) {
        let node = self.nodes.edit(at);
        let other_items = self.length - node.len();
        let other_bytes = self.bytes - node.size();
        change(node);
        self.length = other_items + node.len();
        self.bytes = other_bytes + node.size();
        if node.len() == 0 {
            self.nodes.remove(at);
        }
    }
}

fn find(node: &Packed, end: End, item: &[u8]) -> Option<usize> {
    match end {
        End::Left => node.iter().position(|other| other == item),
        End::Right => {
            node.iter().rev().position(|other| other == item).map(|back| node.len() - 1 - back)
        }
    }
}

impl Weighed for Packed {
    fn bytes(&self) -> usize {
        self.size()
    }

    fn absorb(&mut self, next: &Self) -> bool {
        let fits = self.size() + next.size() <= NODE_BYTES;
        if fits {
            self.append(next);
        }
        fits
    }
}

impl Heap for List {
    fn shed(&mut self) -> bool {
        self.nodes.shed()
    }

    fn relocate(&mut self, part: usize) -> bool {
        self.nodes.relocate(part)
    }
}

impl Undoable for List {
    fn record(&mut self) {
        self.nodes.record();
    }

    fn keep_changes(&mut self) {
        self.nodes.keep_changes();
    }

    fn undo(&mut self) {
        self.nodes.undo();
        self.length = self.nodes.iter().map(|node| node.len()).sum();
        self.bytes = self.nodes.iter().map(|node| node.size()).sum();
    }

    fn journal_bytes(&self) -> usize {
        self.nodes.journal_bytes()
    }
}

impl Collection for List {
    fn encoding(&self) -> &'static str {
        "quicklist"
    }

    fn memory(&self) -> usize {
        OVERHEAD + self.bytes
    }

    fn is_exhausted(&self) -> bool {
        self.length == 0
    }
}

impl Parts for List {
    fn encode_head(&self, _: &mut WireWriter) {}

    fn encode_parts(&self, cursor: usize, frame: &mut Frame) -> Option<usize> {
        // The cursor is `node * NODE_BYTES + offset`. This is unambiguous, because a node holds
        // fewer than `NODE_BYTES` items.
        let nodes = cursor / NODE_BYTES..self.nodes.len();
        let items = nodes.flat_map(|node| (node * NODE_BYTES..).zip(self.nodes[node].iter()));
        frame.fill(items.skip(cursor % NODE_BYTES), WireWriter::bytes)
    }

    fn decode_head(_: &mut WireReader) -> Result<Self, Malformed> {
        Ok(Self::default())
    }

    fn decode_part(&mut self, input: &mut WireReader) -> Result<(), Malformed> {
        input.bytes().map(|item| self.push_back(item))
    }
}
