//! The deque of copy-on-write nodes in which a list or a stream keeps its items.

use std::collections::VecDeque;
use std::ops::Deref;
use std::rc::Rc;

use crate::heap::{Heap, MOVED_BYTES_MAX};

/// The nodes that are freed or moved together.
const PART: usize = 32;

/// A node that knows its size.
pub(super) trait Weighed: Clone {
    fn bytes(&self) -> usize;

    /// Appends the items of the next node if they fit, and if clients cannot see where nodes end.
    fn absorb(&mut self, _next: &Self) -> bool {
        false
    }
}

/// The nodes are shared with any snapshot in progress, and with the journal.
#[derive(Clone)]
pub(super) struct Nodes<T> {
    nodes: VecDeque<Rc<T>>,
    journal: Option<Box<Journal<T>>>,
}

/// Invariant: each original node is either saved or in a run.
#[derive(Clone)]
struct Journal<T> {
    /// The nodes that have been changed or removed, with their original indexes.
    saved: Vec<(usize, Rc<T>)>,
    /// The nodes that are unchanged, in order. No run is empty.
    runs: Vec<Run>,
    bytes: usize,
}

/// Consecutive nodes, with the present and the original index of the first.
#[derive(Clone, Copy)]
struct Run {
    start: usize,
    original_start: usize,
    length: usize,
}

impl<T> Default for Nodes<T> {
    fn default() -> Self {
        Self { nodes: VecDeque::new(), journal: None }
    }
}

impl<T> Deref for Nodes<T> {
    type Target = VecDeque<Rc<T>>;

    fn deref(&self) -> &Self::Target {
        &self.nodes
    }
}

impl<T: Weighed> Nodes<T> {
    pub(super) fn edit(&mut self, at: usize) -> &mut T {
        if let Some(journal) = &mut self.journal {
            journal.save(at, &self.nodes[at]);
        }
        Rc::make_mut(&mut self.nodes[at])
    }

    /// Returns the last node, unless it is shared. The caller must not change its contents.
    pub(super) fn unshared_back(&mut self) -> Option<&mut T> {
        Rc::get_mut(self.nodes.back_mut()?)
    }

    pub(super) fn insert(&mut self, at: usize, node: T) {
        if let Some(journal) = &mut self.journal {
            let later = journal.split(at);
            journal.runs[later..].iter_mut().for_each(|run| run.start += 1);
        }
        self.nodes.insert(at, node.into());
    }

    pub(super) fn remove(&mut self, at: usize) {
        if let Some(journal) = &mut self.journal {
            journal.save(at, &self.nodes[at]);
            let later = journal.split(at);
            journal.runs[later..].iter_mut().for_each(|run| run.start -= 1);
        }
        self.nodes.remove(at);
        if self.nodes.len() < self.nodes.capacity() / 8 {
            self.nodes.shrink_to(2 * self.nodes.len());
        }
    }

    pub(super) fn record(&mut self) {
        let all = Run { start: 0, original_start: 0, length: self.nodes.len() };
        let runs = Vec::from_iter((all.length > 0).then_some(all));
        self.journal = Some(Box::new(Journal { saved: Vec::new(), runs, bytes: 0 }));
    }

    pub(super) fn keep_changes(&mut self) {
        self.journal = None;
    }

    pub(super) fn undo(&mut self) {
        let Some(journal) = self.journal.take() else { return };
        let mut nodes = journal.saved;
        for Run { start, original_start, length } in journal.runs {
            nodes.extend((original_start..).zip(self.nodes.range(start..start + length).cloned()));
        }
        nodes.sort_by_key(|(index, _)| *index);
        self.nodes = nodes.into_iter().map(|(_, node)| node).collect();
    }

    pub(super) fn journal_bytes(&self) -> usize {
        self.journal.as_ref().map_or(0, |journal| journal.bytes)
    }
}

impl<T: Weighed> Heap for Nodes<T> {
    fn shed(&mut self) -> bool {
        self.nodes.truncate(self.nodes.len().saturating_sub(PART));
        !self.nodes.is_empty()
    }

    /// Also merges nodes that have lost most of their items.
    fn relocate(&mut self, part: usize) -> bool {
        let end = self.nodes.len().min((part + 1) * PART);
        let start = end.min(part * PART);
        let mut moved = Vec::<Rc<T>>::new();
        for node in self.nodes.range(start..end) {
            if Rc::strong_count(node) > 1 || node.bytes() > MOVED_BYTES_MAX {
                moved.push(node.clone());
            } else if !moved.last_mut().and_then(Rc::get_mut).is_some_and(|last| last.absorb(node))
            {
                moved.push(Rc::new(T::clone(node)));
            }
        }
        let has_more = end < self.nodes.len();
        self.nodes.drain(start + moved.len()..end);
        self.nodes.range_mut(start..).zip(moved).for_each(|(node, new)| *node = new);
        if !has_more {
            self.nodes.shrink_to(2 * self.nodes.len());
        }
        has_more
    }
}

impl<T: Weighed> Journal<T> {
    /// Saves the node at index `at` if it is an unchanged original.
    fn save(&mut self, at: usize, node: &Rc<T>) {
        let index = self.split(at);
        let Some(run) = self.runs.get_mut(index).filter(|run| run.start == at) else { return };
        self.saved.push((run.original_start, Rc::clone(node)));
        self.bytes += size_of::<T>() + node.bytes();
        *run = run.skip(1);
        if run.length == 0 {
            self.runs.remove(index);
        }
    }

    /// Splits the run that has nodes on both sides of the gap before `at`, if there is one.
    /// Returns the index of the first run after that gap.
    fn split(&mut self, at: usize) -> usize {
        let index = self.runs.partition_point(|run| run.start < at);
        if let Some(run) = self.runs[..index].last_mut().filter(|run| at < run.start + run.length) {
            let tail = run.skip(at - run.start);
            run.length -= tail.length;
            self.runs.insert(index, tail);
        }
        index
    }
}

impl Run {
    fn skip(self, count: usize) -> Self {
        let Self { start, original_start, length } = self;
        Self {
            start: start + count,
            original_start: original_start + count,
            length: length - count,
        }
    }
}
