//! Quotas (ZK-18). A client stores a subtree's limits in a special znode, and the tree records the
//! current usage in a sibling znode.
//!
//! ```text
//! /zookeeper/quota<path>/zookeeper_limits   count=5,bytes=100=;byteHardLimit=200;countHardLimit=10
//! /zookeeper/quota<path>/zookeeper_stats    count=3,bytes=42
//! ```
//!
//! `count` and `bytes` are soft limits and are not enforced. Writes that would exceed a hard limit
//! always fail, whereas ZooKeeper enforces hard limits only if configured to do so. If a value is
//! missing or is -1, there is no limit. As in ZooKeeper, the nearest ancestor's quota applies.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Slot, Tree};
use crate::path;

pub(super) const ROOT: &str = "/zookeeper/quota";
const LIMITS: &str = "zookeeper_limits";
const STATS: &str = "zookeeper_stats";

/// The subtrees that have quotas. This set is derived from the znodes, so it is not included in the
/// digest or in snapshots.
#[derive(Debug, Default)]
pub(super) struct Quotas {
    limited: BTreeSet<Arc<str>>,
}

/// The znode count and data size of a subtree, including its root.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Usage {
    pub(super) count: i64,
    pub(super) bytes: i64,
}

impl Usage {
    pub(super) fn plus(self, other: Self) -> Self {
        Self {
            count: self.count.saturating_add(other.count),
            bytes: self.bytes.saturating_add(other.bytes),
        }
    }

    fn parse(data: &[u8]) -> Self {
        Self { count: value(data, "count"), bytes: value(data, "bytes") }
    }
}

impl Quotas {
    /// Returns `path` if it has a quota, and otherwise its nearest ancestor that has one.
    pub(super) fn nearest<'p>(&self, path: &'p str) -> Option<&'p str> {
        if self.limited.is_empty() || path.starts_with("/zookeeper/") {
            return None;
        }
        std::iter::successors(Some(path), |path| path::parent(path))
            .find(|path| self.limited.contains(*path))
    }

    /// Registers a quota if the new znode defines one.
    pub(super) fn register(&mut self, path: &str) {
        if let Some(limited) = subject(path, LIMITS) {
            self.limited.insert(limited.into());
        }
    }

    /// Removes a quota if the deleted znode defined one.
    pub(super) fn unregister(&mut self, path: &str) {
        if let Some(limited) = subject(path, LIMITS) {
            self.limited.remove(limited);
        }
    }
}

/// If `path` is a quota znode, returns the subtree to which the quota applies.
fn subject<'p>(path: &'p str, name: &str) -> Option<&'p str> {
    let (subject, last) = path.strip_prefix(ROOT)?.rsplit_once('/')?;
    (last == name && !subject.is_empty()).then_some(subject)
}

/// Returns the subtree that is counted when a znode is created at `path`, if there is one.
pub(super) fn counted_by(path: &str) -> Option<&str> {
    subject(path, STATS)
}

/// Whether a znode holds the limits or the usage of a quota.
pub(super) fn describes_quota(path: &str) -> bool {
    subject(path, LIMITS).or(subject(path, STATS)).is_some()
}

/// Looks up `key` in `key=value` pairs. Returns -1 if the key is missing.
fn value(data: &[u8], key: &str) -> i64 {
    let text = std::str::from_utf8(data).unwrap_or_default();
    let mut pairs = text.split([',', ';']).map(|pair| pair.split('='));
    let found = pairs.find_map(|mut pair| {
        let name = pair.next()?;
        if name.trim() == key { pair.next() } else { None }
    });
    found.and_then(|value| value.trim().parse().ok()).unwrap_or(-1)
}

impl Tree {
    /// Whether the quota has room for `growth`. `before` is the usage that earlier operations of
    /// the same multi will add.
    pub(super) fn has_room(&self, limited: &str, before: Usage, growth: Usage) -> bool {
        let read = |name: &str| self.nodes.get(&format!("{ROOT}{limited}/{name}"));
        let limits = read(LIMITS).and_then(|node| node.data()).unwrap_or_default();
        let usage = Usage::parse(read(STATS).and_then(|node| node.data()).unwrap_or_default());
        let after = usage.plus(before).plus(growth);
        let fits = |growth: i64, after: i64, key: &str| {
            let limit = value(limits, key);
            growth <= 0 || limit < 0 || after <= limit
        };
        fits(growth.count, after.count, "countHardLimit")
            && fits(growth.bytes, after.bytes, "byteHardLimit")
    }

    /// Updates the znode that records a quota's usage. This does not change the znode's version or
    /// fire any watches.
    pub(super) fn count_quota(&mut self, path: &str, growth: Usage) {
        let Some(limited) = self.quotas.nearest(path) else { return };
        let stats = format!("{ROOT}{limited}/{STATS}");
        let Some(data) = self.nodes.get(&stats).map(|node| node.data().unwrap_or_default()) else {
            return;
        };
        let after = Usage::parse(data).plus(growth);
        self.write_usage(&stats, after);
    }

    /// If `path` is a znode that records quota usage, initializes it with the current usage of the
    /// subtree. Does nothing for other znodes.
    pub(super) fn begin_count(&mut self, path: &str) {
        if let Some(slot) = subject(path, STATS).and_then(|subject| self.nodes.find(subject)) {
            let usage = self.usage_of(slot);
            self.write_usage(path, usage);
        }
    }

    fn write_usage(&mut self, stats: &str, usage: Usage) {
        let text = format!("count={},bytes={}", usage.count, usage.bytes);
        self.change(stats, |node| node.set_data(Some(text.as_bytes())));
    }

    fn usage_of(&self, top: Slot) -> Usage {
        let mut usage = Usage::default();
        let mut open = vec![self.nodes.node(top)];
        while let Some(node) = open.pop() {
            let bytes = node.data().map_or(0, <[u8]>::len) as i64;
            usage = usage.plus(Usage { count: 1, bytes });
            if node.children() > 0 {
                open.extend(self.nodes.children(self.slot(node.path())));
            }
        }
        usage
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_read_as_zookeeper_writes_them() {
        let text = b"count=3,bytes=-1=;byteHardLimit=100;countHardLimit=x";
        let keys = ["count", "bytes", "byteHardLimit", "countHardLimit", "none"];
        assert_eq!(keys.map(|key| value(text, key)), [3, -1, 100, -1, -1]);
    }

    #[test]
    fn a_path_is_governed_by_its_nearest_quota() {
        assert_eq!(subject("/zookeeper/quota/a/b/zookeeper_limits", LIMITS), Some("/a/b"));
        assert_eq!(subject("/zookeeper/quota/zookeeper_limits", LIMITS), None);
        assert_eq!(subject("/a/zookeeper_limits", LIMITS), None);
        let mut quotas = Quotas::default();
        for path in ["/a", "/a/b/c"] {
            quotas.register(&format!("/zookeeper/quota{path}/zookeeper_limits"));
        }
        let nearest = ["/a/x", "/a/b/c/d", "/ab", "/a"].map(|path| quotas.nearest(path));
        assert_eq!(nearest, [Some("/a"), Some("/a/b/c"), None, Some("/a")]);
    }
}
