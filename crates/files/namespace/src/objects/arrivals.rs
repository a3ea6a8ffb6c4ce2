//! Records the *arrival* of a file: the time at which it got its current path. Lifecycle rules count an
//! object's age from then, because a moved file keeps its modification time, and a client can set any.
//!
//! A move marks only the entry that it moves, so it takes constant time. A file's arrival is the latest
//! one of the file and its ancestors.

use super::stored::decode;
use crate::codec::encoded;
use crate::inode::Inode;
use crate::state::Namespace;

const ARRIVED: &str = "system.arrived";

impl Inode {
    /// The recorded time of arrival. A malformed value counts as the far future, so that it cannot make an
    /// object expire.
    pub fn arrived_ms(&self) -> Option<i64> {
        decode(ARRIVED, self.xattrs.get(ARRIVED)).unwrap_or(Some(i64::MAX))
    }

    /// Records an arrival, unless a later one is known.
    pub(crate) fn arrive(&mut self, unix_ms: i64) {
        if self.arrived_ms() < Some(unix_ms) {
            self.xattrs.insert(ARRIVED.into(), encoded(&unix_ms).into());
        }
    }

    /// Makes a file inherit the latest arrival of its ancestors, unless the file was written after that time.
    pub(super) fn arriving_with(mut self, ancestors_ms: Option<i64>) -> Self {
        if let Some(unix_ms) = ancestors_ms.filter(|it| *it > self.modified_ms) {
            self.arrive(unix_ms);
        }
        self
    }
}

pub(super) fn latest_arrival<'a>(ancestors: impl IntoIterator<Item = &'a Inode>) -> Option<i64> {
    ancestors.into_iter().filter_map(Inode::arrived_ms).max()
}

impl Namespace {
    /// Records the arrival of an entry that is getting a new path.
    pub(crate) fn arriving(&self, mut inode: Inode, unix_ms: i64) -> Inode {
        if self.is_protected() {
            inode.arrive(unix_ms);
        }
        inode
    }
}
