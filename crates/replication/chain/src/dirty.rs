//! Tracks the objects that have uncommitted writes. CRAQ calls such objects dirty.

use quorate_contracts::Object;
use rustc_hash::FxHashMap;

/// Counts of uncommitted writes.
#[derive(Debug, Default)]
pub(crate) struct Dirty {
    objects: FxHashMap<Object, usize>,
    /// The number of uncommitted writes that could change any object.
    any: usize,
}

impl Dirty {
    pub(crate) fn add(&mut self, changed: Option<Object>) {
        match changed {
            Some(object) => *self.objects.entry(object).or_default() += 1,
            None => self.any += 1,
        }
    }

    pub(crate) fn remove(&mut self, changed: Option<Object>) {
        let Some(object) = changed else {
            self.any -= 1;
            return;
        };
        let count = self.objects.get_mut(&object).expect("it was added");
        *count -= 1;
        if *count == 0 {
            self.objects.remove(&object);
        }
    }

    /// Whether an object has no uncommitted writes. `None` stands for all objects.
    pub(crate) fn is_clean(&self, read: Option<Object>) -> bool {
        let is_object_clean = |object| !self.objects.contains_key(&object);
        self.any == 0 && read.map_or(self.objects.is_empty(), is_object_clean)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// CR-6: an object is dirty while it has any uncommitted write.
    #[test]
    fn an_object_is_clean_once_all_its_writes_have_committed() {
        let (a, b) = (Some(Object(1)), Some(Object(2)));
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
