//! Records *gaps* in the history of a key: the periods whose current version has since been deleted
//! permanently. Without them, a rewind to such a period would wrongly restore an older version, or delete the
//! key.
//!
//! The gap is stored with the newest remaining version of the key. A rewind to a time in the gap therefore
//! visits that version. If no version remains, the gap is stored with the bucket, together with the common
//! prefix of all such keys.

use quorate_contracts::wire_format;

use super::history::Located;
use super::stored::decode;
use super::versioning::VersionId;
use crate::codec::{Ordered, encoded};
use crate::command::Edit;
use crate::error::Result;
use crate::inode::Inode;
use crate::state::Namespace;
use crate::xattrs::Xattrs;

const GAPS: &str = "system.s3.gaps";
/// Beyond this number, the oldest gaps are joined.
const GAPS_MAX: usize = 8;
const PREFIX_BYTES_MAX: usize = 64;

struct Gap {
    from_ms: i64,
    /// The exclusive end of the gap.
    until_ms: i64,
    /// In a bucket's gap, the common prefix of the affected keys. In a version's gap, it is empty.
    prefix: String,
}
wire_format!(Ordered: struct Gap { from_ms, until_ms, prefix });

impl Gap {
    fn join(&mut self, later: &Self) {
        self.until_ms = self.until_ms.max(later.until_ms);
        while !later.prefix.starts_with(&self.prefix) {
            self.prefix.pop();
        }
    }
}

/// Gaps that do not overlap, oldest first.
#[derive(Default)]
pub(super) struct Gaps(Vec<Gap>);

impl Gaps {
    /// A malformed value counts as a gap that covers all times.
    pub(super) fn of(xattrs: &Xattrs) -> Self {
        let all = || vec![Gap { from_ms: i64::MIN, until_ms: i64::MAX, prefix: String::new() }];
        Self(decode(GAPS, xattrs.get(GAPS)).map_or_else(|_| all(), Option::unwrap_or_default))
    }

    /// The prefix of the gap that covers a time, if one does.
    pub(super) fn at(self, unix_ms: i64) -> Option<String> {
        let found = self.0.into_iter().find(|it| (it.from_ms..it.until_ms).contains(&unix_ms));
        found.map(|gap| gap.prefix)
    }

    pub(super) fn add_to(self, xattrs: &mut Xattrs) {
        if self.0.is_empty() {
            return;
        }
        let mut gaps = Self::of(xattrs).0;
        gaps.extend(self.0);
        gaps.sort_by_key(|gap| gap.from_ms);
        gaps.dedup_by(|later, earlier| {
            let touches = later.from_ms <= earlier.until_ms;
            if touches {
                earlier.join(later);
            }
            touches
        });
        while gaps.len() > GAPS_MAX {
            let second = gaps.remove(1);
            gaps[0].join(&second);
        }
        xattrs.insert(GAPS.into(), encoded(&gaps).into());
    }
}

impl Namespace {
    /// The gaps that deleting a version would leave, including those that the version holds.
    pub(super) fn gaps_without(
        &self,
        edit: &Edit,
        bucket: &Inode,
        key: &str,
        doomed: &Located,
    ) -> Result<Gaps> {
        if !bucket.has_versioning() || !self.is_protected() {
            return Ok(Gaps::default());
        }
        let mut gaps = Gaps::of(&doomed.inode.xattrs);
        let history = self.history(bucket);
        let older = self.old_versions(history.as_ref(), key, doomed.stamp.sequence)?.next();
        // Deleting a delete marker leaves no gap if there are no older versions, because the key is absent
        // either way.
        if !doomed.stamp.is_marker || older.is_some() {
            let from_ms = doomed.inode.modified_ms;
            let until_ms = self.replaced_ms(&edit.path, bucket, key, doomed)?;
            let until_ms = until_ms.unwrap_or(edit.unix_ms);
            gaps.0.extend((from_ms < until_ms).then(|| Gap {
                from_ms,
                until_ms,
                prefix: "".into(),
            }));
        }
        Ok(gaps)
    }

    /// The gaps that a key's next version gets. While versioning is suspended, it replaces the null
    /// version.
    pub(super) fn gaps_of_next_version(
        &self,
        edit: &Edit,
        bucket: &Inode,
        key: &str,
    ) -> Result<Gaps> {
        let is_suspended = bucket.versioning()?.is_some_and(|it| !it.is_enabled);
        if !is_suspended || !self.is_protected() {
            return Ok(Gaps::default());
        }
        match self.locate(&edit.path, bucket, key, Some(VersionId::Null))? {
            Some(null) => self.gaps_without(edit, bucket, key, &null),
            None => Ok(Gaps::default()),
        }
    }

    /// The time of the next newer version. Rows can be scanned only from newer to older versions, so
    /// this is a binary search among their numbers.
    fn replaced_ms(
        &self,
        path: &str,
        bucket: &Inode,
        key: &str,
        old: &Located,
    ) -> Result<Option<i64>> {
        let newest = self.locate(path, bucket, key, None)?;
        let Some(newest) = newest.filter(|it| it.stamp.sequence > old.stamp.sequence) else {
            return Ok(None);
        };
        let history = self.history(bucket);
        let mut unix_ms = newest.inode.modified_ms;
        let mut unknown = old.stamp.sequence + 1..newest.stamp.sequence;
        while !unknown.is_empty() {
            let below = unknown.start.midpoint(unknown.end - 1) + 1;
            match self.old_versions(history.as_ref(), key, below)?.next().transpose()? {
                Some((stamp, inode)) if unknown.contains(&stamp.sequence) => {
                    unknown.end = stamp.sequence;
                    unix_ms = inode.modified_ms;
                }
                _ => unknown.start = below,
            }
        }
        Ok(Some(unix_ms))
    }

    /// Stores the gaps of a version that has just been deleted.
    pub(super) fn keep_gaps(&mut self, edit: &Edit, key: &str, mut gaps: Gaps) -> Result<()> {
        if gaps.0.is_empty() {
            return Ok(());
        }
        let path = match self.locate(&edit.path, &self.bucket(&edit.path)?, key, None) {
            Ok(Some(newest)) => newest.path,
            Ok(None) | Err(_) => {
                let prefix = &key[..key.floor_char_boundary(PREFIX_BYTES_MAX)];
                gaps.0.iter_mut().for_each(|gap| gap.prefix = prefix.into());
                edit.path.clone()
            }
        };
        self.update(self.at(&edit.caller, &path)?, |inode| gaps.add_to(&mut inode.xattrs));
        Ok(())
    }
}
