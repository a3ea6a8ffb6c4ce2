//! A map from server id to value. It is backed by a vector, because the driver does many lookups
//! per step. Ids start at 1.

use quorate_contracts::NodeId;

#[derive(Debug)]
pub(crate) struct Servers<T>(Vec<T>);

impl<T> Default for Servers<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T> Servers<T> {
    /// Creates values for servers 1 to `count`.
    pub(crate) fn new(count: u64, value: impl FnMut(NodeId) -> T) -> Self {
        Self((1..=count).map(NodeId).map(value).collect())
    }

    pub(crate) fn get(&self, id: NodeId) -> Option<&T> {
        self.0.get(place(id))
    }

    pub(crate) fn get_mut(&mut self, id: NodeId) -> Option<&mut T> {
        self.0.get_mut(place(id))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (NodeId, &T)> {
        (1..).map(NodeId).zip(&self.0)
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &T> {
        self.0.iter()
    }

    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.0.iter_mut()
    }
}

impl<T> Servers<T> {
    /// Sets the value of an existing server.
    pub(crate) fn put(&mut self, id: NodeId, value: T) {
        if let Some(known) = self.get_mut(id) {
            *known = value;
        }
    }
}

impl<T: Clone + Default> Servers<T> {
    /// Sets a server's value, growing the map if necessary.
    pub(crate) fn set(&mut self, id: NodeId, value: T) {
        let place = place(id);
        if place >= self.0.len() {
            self.0.resize(place + 1, T::default());
        }
        self.0[place] = value;
    }
}

/// Converts an id to an index. The invalid id 0 wraps around and is always out of bounds.
fn place(id: NodeId) -> usize {
    (id.0 as usize).wrapping_sub(1)
}
