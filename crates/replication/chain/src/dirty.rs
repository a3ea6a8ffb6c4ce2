//! Tracks the objects that have uncommitted writes. CRAQ calls such objects dirty.

use quorate_contracts::Object;

/// The base-2 logarithm of the number of counters. Objects are hashed to counters, so a collision makes a
/// clean object look dirty, which only costs its readers a version query. Unlike a map, this table needs no
/// search on a write.
const COUNTER_BITS: u32 = 16;

/// Counts of uncommitted writes.
#[derive(Debug, Default)]
pub(crate) struct Dirty {
    /// Empty until the first write.
    counters: Vec<u32>,
    /// The sum of the counters.
    writes: usize,
    /// The number of uncommitted writes that could change any object.
    any: usize,
}

impl Dirty {
    #[inline]
    pub(crate) fn add(&mut self, changed: Option<Object>) {
        let Some(object) = changed else {
            self.any += 1;
            return;
        };
        if self.counters.is_empty() {
            self.counters = vec![0; 1 << COUNTER_BITS];
        }
        self.counters[counter(object)] += 1;
        self.writes += 1;
    }

    #[inline]
    pub(crate) fn remove(&mut self, changed: Option<Object>) {
        let Some(object) = changed else {
            self.any -= 1;
            return;
        };
        self.counters[counter(object)] -= 1;
        self.writes -= 1;
    }

    /// Whether an object has no uncommitted writes. `None` stands for all objects.
    pub(crate) fn is_clean(&self, read: Option<Object>) -> bool {
        let is_object_clean = |object| self.counters[counter(object)] == 0;
        self.any == 0 && (self.writes == 0 || read.is_some_and(is_object_clean))
    }
}

/// Fibonacci hashing (Knuth, volume 3, 6.4).
fn counter(object: Object) -> usize {
    (object.0.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (64 - COUNTER_BITS)) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    /// CR-6: an object is dirty while it has any uncommitted write.
    #[test]
    fn an_object_is_clean_once_all_its_writes_have_committed() {
        let a = Some(Object(1));
        let b = Some(Object(2));
        let mut dirty = Dirty::default();
        dirty.add(a);
        dirty.add(a);
        dirty.remove(a);
        assert_eq!([a, b, None].map(|read| dirty.is_clean(read)), [false, true, false]);
        dirty.remove(a);
        dirty.add(None);
        assert_eq!([a, b, None].map(|read| dirty.is_clean(read)), [false, false, false]);
        dirty.remove(None);
        assert!(dirty.is_clean(None));
    }
}
