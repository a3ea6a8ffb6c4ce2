//! A vector stored as copy-on-write chunks. It grows without moving all its items, and cloning it
//! copies only one pointer per chunk.

use std::ops::{Index, IndexMut};
use std::rc::Rc;

use super::Images;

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
    pub(crate) fn len(&self) -> usize {
        self.length
    }

    pub(crate) fn get(&self, position: usize) -> Option<&T> {
        self.chunks.get(position / CHUNK)?.get(position % CHUNK)
    }

    pub(crate) fn push(&mut self, item: T) {
        match self.chunks.last_mut() {
            Some(last) if last.len() < CHUNK => Rc::make_mut(last).push(item),
            _ => self.chunks.push(Rc::new(vec![item])),
        }
        self.length += 1;
    }

    /// Removes an item and moves the last item into the gap.
    pub(crate) fn swap_remove(&mut self, position: usize) -> T {
        self.length -= 1;
        let chunk = Rc::make_mut(&mut self.chunks[self.length / CHUNK]);
        let last = chunk.remove(self.length % CHUNK);
        if self.length < chunk.capacity() / 4 {
            chunk.shrink_to(2 * self.length);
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
