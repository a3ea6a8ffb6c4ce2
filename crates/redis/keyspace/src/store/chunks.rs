//! A vector stored as copy-on-write chunks. It grows without moving all its items, and cloning it
//! copies only one pointer per chunk.

use std::ops::{Index, IndexMut};
use std::rc::Rc;

use super::Images;
use crate::heap::{MOVED_BYTES_MAX, relocate_all, reserve_one, shrink_if_sparse};

const CHUNK: usize = 256;

/// Invariant: every chunk except the last is full, and no chunk is empty.
#[derive(Clone, Debug)]
pub(crate) struct Chunks<T> {
    chunks: Vec<Rc<Vec<T>>>,
    length: usize,
}

impl<T> Default for Chunks<T> {
    fn default() -> Self {
        Self { chunks: Vec::new(), length: 0 }
    }
}

impl<T: Clone> Chunks<T> {
    /// The full chunks share their memory until they change.
    pub(crate) fn filled(length: usize, item: T) -> Self {
        let mut chunks = Vec::new();
        if length >= CHUNK {
            chunks.resize(length / CHUNK, Rc::new(vec![item.clone(); CHUNK]));
        }
        chunks.extend((!length.is_multiple_of(CHUNK)).then(|| vec![item; length % CHUNK].into()));
        Self { chunks, length }
    }

    pub(crate) fn len(&self) -> usize {
        self.length
    }

    pub(crate) fn get(&self, position: usize) -> Option<&T> {
        self.chunks.get(position / CHUNK)?.get(position % CHUNK)
    }

    pub(crate) fn push(&mut self, item: T) {
        match self.chunks.last_mut() {
            Some(last) if last.len() < CHUNK => {
                let last = Rc::make_mut(last);
                if last.len() < CHUNK / 5 * 4 {
                    reserve_one(last);
                } else {
                    last.reserve_exact(CHUNK - last.len());
                }
                last.push(item);
            }
            _ => {
                let is_large = self.chunks.len() >= 8;
                let mut chunk = Vec::with_capacity(if is_large { CHUNK } else { 1 });
                chunk.push(item);
                self.chunks.push(chunk.into());
            }
        }
        self.length += 1;
    }

    /// Removes an item and moves the last item into the gap.
    pub(crate) fn swap_remove(&mut self, position: usize) -> T {
        self.length -= 1;
        let chunk = Rc::make_mut(&mut self.chunks[self.length / CHUNK]);
        let last = chunk.remove(self.length % CHUNK);
        if self.length < CHUNK {
            shrink_if_sparse(chunk);
        }
        if self.length.is_multiple_of(CHUNK) {
            self.chunks.pop();
            if self.chunks.len() < self.chunks.capacity() / 8 {
                self.chunks.shrink_to(2 * self.chunks.len());
            }
        }
        if position == self.length { last } else { std::mem::replace(&mut self[position], last) }
    }

    /// Returns to the state in which `images` was created.
    pub(crate) fn undo(&mut self, images: Images<T>) {
        while self.length > images.length() {
            self.swap_remove(self.length - 1);
        }
        for (position, item) in images.into_sorted() {
            if position < self.length { self[position] = item } else { self.push(item) }
        }
    }

    /// Returns an item unless its chunk is shared.
    pub(crate) fn unshared(&mut self, position: usize) -> Option<&mut T> {
        Rc::get_mut(self.chunks.get_mut(position / CHUNK)?)?.get_mut(position % CHUNK)
    }

    /// See [`Heap::shed`](crate::heap::Heap::shed).
    pub(crate) fn shed(&mut self) -> bool {
        self.chunks.pop().is_some()
    }

    /// See [`Heap::relocate`](crate::heap::Heap::relocate). `bytes` is the size of an item's allocation.
    pub(crate) fn relocate(&mut self, part: usize, bytes: impl Fn(&T) -> usize) -> bool {
        if let Some(chunk) = self.chunks.get_mut(part).and_then(Rc::get_mut) {
            relocate_all(chunk.iter_mut().filter(|item| bytes(item) <= MOVED_BYTES_MAX));
        }
        part + 1 < self.chunks.len()
    }

    pub(crate) fn into_chunks(self) -> Vec<Rc<Vec<T>>> {
        self.chunks
    }
}

impl<T> Index<usize> for Chunks<T> {
    type Output = T;

    fn index(&self, position: usize) -> &T {
        &self.chunks[position / CHUNK][position % CHUNK]
    }
}

impl<T: Clone> IndexMut<usize> for Chunks<T> {
    fn index_mut(&mut self, position: usize) -> &mut T {
        &mut Rc::make_mut(&mut self.chunks[position / CHUNK])[position % CHUNK]
    }
}
