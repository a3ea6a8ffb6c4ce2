//! Tracks the size of each application's key prefix, so that one application cannot fill the store and
//! block the writes of the others.
//!
//! A *tenant* is one tracked prefix, or all keys outside the tracked prefixes. The last tenth of the store
//! is reserved for the smaller tenants. **The numbers in this file decide the results of log entries.**

use std::ops::ControlFlow;

use super::index::Order;
use super::versions::Size;
use super::{Mvcc, Store, mix};
use crate::{KeyRange, Limits, prefix_end};

/// The maximum number of tracked prefixes.
const PREFIXES_MAX: usize = 1_000;
/// The memory overhead of a version that is its key's only one.
const VERSION_WEIGHT: u64 = 176;

/// The tracked prefixes in sorted order, each with the size of its keys and their history. No prefix starts
/// with another.
#[derive(Debug, Default)]
pub(super) struct Prefixes {
    sizes: Vec<(String, Size)>,
    digest: u64,
}

/// Sorts the prefixes, and removes those that are empty or start with another one. Keeps at most
/// `PREFIXES_MAX`.
pub fn outermost(mut prefixes: Vec<String>) -> Vec<String> {
    prefixes.retain(|prefix| !prefix.is_empty());
    prefixes.sort();
    prefixes.dedup_by(|later, outer| later.starts_with(&*outer));
    prefixes.truncate(PREFIXES_MAX);
    prefixes
}

fn weight(size: Size) -> u64 {
    size.bytes + size.versions * VERSION_WEIGHT
}

impl Prefixes {
    pub(super) fn new(names: Vec<String>) -> Self {
        let names = outermost(names);
        let hash = |hash, name: &String| mix(hash ^ u64::from(crc32c::crc32c(name.as_bytes())));
        let digest = names.iter().fold(0, hash);
        Self { sizes: names.into_iter().map(|name| (name, Size::default())).collect(), digest }
    }

    pub(super) fn names(&self) -> impl ExactSizeIterator<Item = &String> {
        self.sizes.iter().map(|(name, _)| name)
    }

    pub(super) fn digest(&self) -> u64 {
        self.digest
    }

    fn position(&self, key: &[u8]) -> Option<usize> {
        let at = self.sizes.partition_point(|(name, _)| name.as_bytes() <= key).checked_sub(1)?;
        key.starts_with(self.sizes[at].0.as_bytes()).then_some(at)
    }

    /// Attributes a change of the store's total size, from `before` to `after`, to the prefix of `key`.
    #[inline]
    pub(super) fn count(&mut self, key: &[u8], before: Size, after: Size) {
        if let Some(at) = self.position(key) {
            let size = &mut self.sizes[at].1;
            size.bytes = size.bytes + after.bytes - before.bytes;
            size.versions = size.versions + after.versions - before.versions;
        }
    }
}

/// A scan in progress that measures the prefixes of a new list. It takes several slices.
#[derive(Debug)]
pub(super) struct Counting {
    prefixes: Prefixes,
    /// The prefixes that are not counted yet, each with the key at which to continue.
    rest: Vec<(usize, Vec<u8>)>,
}

impl Counting {
    pub(super) fn new(names: &[String], known: &Prefixes) -> Self {
        let mut prefixes = Prefixes::new(names.to_vec());
        let mut rest = Vec::new();
        for (at, (name, size)) in prefixes.sizes.iter_mut().enumerate() {
            match known.sizes.binary_search_by(|(other, _)| other.cmp(name)) {
                Ok(found) => *size = known.sizes[found].1,
                Err(_) => rest.push((at, name.clone().into_bytes())),
            }
        }
        Self { prefixes, rest }
    }

    /// Measures up to `keys` keys of one prefix. Returns `None` once all prefixes are measured and the
    /// store has switched to the new list.
    pub(super) fn resume(mut self, mvcc: &mut Mvcc, mut keys: usize) -> Option<Self> {
        let Some((at, from)) = self.rest.pop() else {
            mvcc.prefixes = self.prefixes;
            return None;
        };
        let (name, size) = &mut self.prefixes.sizes[at];
        let range_end = prefix_end(name.as_bytes());
        // Scan at an explicit revision, so that deleted keys are visited too.
        let revision = Some(mvcc.current);
        mvcc.scan(KeyRange::of(&from, &range_end), revision, Order::Ascending, |newest, _| {
            if keys == 0 {
                self.rest.push((at, mvcc.versions.key(newest).to_vec()));
                return ControlFlow::Break(());
            }
            keys -= 1;
            mvcc.versions.add_sizes(newest, size);
            ControlFlow::Continue(())
        });
        Some(self)
    }
}

impl Store {
    /// The prefixes that are counted, with the bytes of their keys and history.
    pub fn prefixes(&self) -> impl Iterator<Item = (&str, u64)> {
        self.mvcc.prefixes.sizes.iter().map(|(name, size)| (name.as_str(), size.bytes))
    }

    /// Whether the store would exceed `percent` of its quota or of its data memory limit if `bytes` and
    /// `memory` were added.
    pub(super) fn exceeds(&self, percent: u64, limits: &Limits, bytes: u64, memory: u64) -> bool {
        self.bytes() + bytes > limits.quota_bytes / 100 * percent
            || self.memory_bytes() + memory > limits.data_memory_bytes / 100 * percent
    }

    pub(super) fn has_prefixes(&self) -> bool {
        !self.mvcc.prefixes.sizes.is_empty()
    }

    /// Whether a key's tenant is more than half as large as the largest tenant. This is false if there is
    /// only one tenant.
    pub(super) fn is_in_large_tenant(&self, key: &[u8]) -> bool {
        let prefixes = &self.mvcc.prefixes;
        let weights = || prefixes.sizes.iter().map(|(_, size)| weight(*size));
        let rest = weight(self.mvcc.versions.total()) - weights().sum::<u64>();
        let own = prefixes.position(key).map_or(rest, |at| weight(prefixes.sizes[at].1));
        let tenants = prefixes.sizes.len() + usize::from(rest > 0);
        tenants > 1 && own > weights().fold(rest, u64::max) / 2
    }
}
