//! The before-images of a sequence, from which its changes can be undone.

use hashbrown::HashMap;

/// The original length of a sequence, and the original item at each position that has changed.
#[derive(Clone)]
pub(crate) struct Images<T> {
    length: usize,
    saved: HashMap<usize, T>,
}

impl<T> Images<T> {
    pub(crate) fn new(length: usize) -> Self {
        Self { length, saved: HashMap::new() }
    }

    /// The original length.
    pub(crate) fn length(&self) -> usize {
        self.length
    }

    /// Must be called before the item at `position` is changed, moved or removed. It calls `image`
    /// only if that item is still the original.
    pub(crate) fn save(&mut self, position: usize, image: impl FnOnce() -> T) {
        if position < self.length {
            self.saved.entry(position).or_insert_with(image);
        }
    }

    /// The memory of the images, without what they point to.
    pub(crate) fn bytes(&self) -> usize {
        self.saved.allocation_size()
    }

    /// The positions that have an image, in no particular order.
    pub(crate) fn positions(&self) -> impl Iterator<Item = usize> {
        self.saved.keys().copied()
    }

    /// The images in the order of their positions.
    pub(crate) fn into_sorted(self) -> Vec<(usize, T)> {
        let mut images = Vec::from_iter(self.saved);
        images.sort_unstable_by_key(|(position, _)| *position);
        images
    }
}
