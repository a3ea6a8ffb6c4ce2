//! Tracks bulk deletions: revisions that do nothing but delete many keys, in key order. Such a revision can
//! have any size, so watches find their keys in it by binary search.

use std::collections::BTreeSet;
use std::ops::Range;

use super::mvcc::Mvcc;
use super::version::Position;
use super::versions::{VersionId, Versions};
use crate::{KeyRange, Revision};

/// A revision with at most this many keys is not tracked, because it is cheap to scan.
const KEYS_MIN: u32 = 256;

/// The bulk deletions in the history. They are derived from the history, so snapshots omit them.
#[derive(Debug, Default)]
pub(super) struct BulkDeletions {
    revisions: BTreeSet<Revision>,
    /// Whether the newest revision has only deleted keys so far, in key order.
    is_in_order: bool,
}

impl BulkDeletions {
    pub(super) fn of(versions: &Versions, history: &[VersionId]) -> Self {
        let mut found = Self::default();
        let mut previous = None;
        for &id in history {
            found.record(versions, previous.replace(id), id, versions.position(id));
        }
        found
    }

    /// Records that the version `id` follows `previous` in the history.
    pub(super) fn record(
        &mut self,
        versions: &Versions,
        previous: Option<VersionId>,
        id: VersionId,
        at: Position,
    ) {
        let ascends = |previous| self.is_in_order && versions.key(previous) < versions.key(id);
        self.is_in_order = id.is_tombstone() && (at.sub == 0 || previous.is_some_and(ascends));
        if at.sub == KEYS_MIN && self.is_in_order {
            self.revisions.insert(at.revision);
        } else if at.sub > KEYS_MIN && !self.is_in_order {
            self.revisions.remove(&at.revision);
        }
    }

    pub(super) fn forget_before(&mut self, revision: Revision) {
        self.revisions = self.revisions.split_off(&revision);
    }
}

impl Mvcc {
    pub(crate) fn is_bulk_deletion(&self, revision: Revision) -> bool {
        self.bulk_deletions.revisions.contains(&revision)
    }

    /// Like [`written_since`](Self::written_since), but skips the tombstones of bulk deletions that lie
    /// outside `keys`. If a bulk deletion has none inside `keys`, its first version is returned, so that
    /// the caller still sees the revision.
    pub(crate) fn written_since_near<'a>(
        &'a self,
        from: Revision,
        keys: Option<KeyRange<'a>>,
    ) -> impl Iterator<Item = VersionId> + 'a {
        let mut next = self.start_of(from);
        let deletions = self.bulk_deletions.revisions.range(from..).map(Some).chain([None]);
        let parts = deletions.flat_map(move |revision| {
            let end = self.history.len();
            let span = revision.map_or(end..end, |revision| self.span(*revision));
            let before = std::mem::replace(&mut next, span.end)..span.start;
            let inside = keys.map(|keys| self.bisect(span.clone(), keys));
            let marker = span.start..span.end.min(span.start + 1);
            [before, inside.filter(|it| !it.is_empty()).unwrap_or(marker)]
        });
        parts.flat_map(|part| self.history.range(part).copied())
    }

    /// Returns a predicate that tells whether the bulk deletion at `revision` deleted any key in a range.
    pub(crate) fn deleted_in(&self, revision: Revision) -> impl Fn(KeyRange<'_>) -> bool {
        let span = self.span(revision);
        move |keys| !self.bisect(span.clone(), keys).is_empty()
    }

    /// The part of a sorted span of the history whose keys are in a range.
    fn bisect(&self, span: Range<usize>, keys: KeyRange<'_>) -> Range<usize> {
        let first_where = |holds: &dyn Fn(&[u8]) -> bool| {
            let Range { mut start, mut end } = span;
            while start < end {
                let middle = start.midpoint(end);
                if holds(self.versions.key(self.history[middle])) {
                    end = middle;
                } else {
                    start = middle + 1;
                }
            }
            start
        };
        let start = first_where(&|key| key >= keys.start);
        start..first_where(&|key| key >= keys.start && !keys.contains(key)).max(start)
    }
}
