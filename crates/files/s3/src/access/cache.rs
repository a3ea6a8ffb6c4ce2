//! A cache of the bucket policies that a node has parsed. An entry may be stale, so a request that uses one
//! also makes the namespace confirm its digest.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use super::Policy;

/// The limit on the total size of the cached documents. Their parsed forms take a few times as much memory.
const DOCUMENT_BYTES_MAX: usize = 1 << 20;

/// The latest known policy of each bucket that has one.
#[derive(Clone, Default)]
pub struct PolicyCache {
    by_bucket: RefCell<BTreeMap<String, Rc<Policy>>>,
    bytes: Cell<usize>,
}

impl PolicyCache {
    pub(crate) fn get(&self, bucket: &str) -> Option<Rc<Policy>> {
        self.by_bucket.borrow().get(bucket).cloned()
    }

    pub(crate) fn set(&self, bucket: &str, policy: Option<Rc<Policy>>) {
        let mut all = self.by_bucket.borrow_mut();
        let mut bytes = self.bytes.get() - all.remove(bucket).map_or(0, |old| old.bytes);
        if let Some(policy) = policy {
            bytes += policy.bytes;
            while bytes > DOCUMENT_BYTES_MAX
                && let Some((_, evicted)) = all.pop_first()
            {
                bytes -= evicted.bytes;
            }
            all.insert(bucket.into(), policy);
        }
        self.bytes.set(bytes);
    }
}
