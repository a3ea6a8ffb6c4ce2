//! Lists versions: the keys in order, and the versions of each from the newest to the oldest.

use super::attributes::Object;
use super::history::stamp_in;
use super::listing::Search;
use super::requests::{ListedVersion, ObjectAnswer, Selection};
use super::versioning::{Stamp, VersionId};
use crate::error::Result;
use crate::inode::Inode;
use crate::state::Namespace;

/// Walks the keys that have a file, a history or both.
pub(super) struct Keys<'a> {
    names: &'a Namespace,
    bucket: &'a Inode,
    history: Option<Inode>,
    search: Search<'a>,
    /// The result of the latest search for a file, which holds until the bound passes it.
    next_file: Option<Option<(String, Inode)>>,
}

impl<'a> Keys<'a> {
    pub(super) fn new(names: &'a Namespace, bucket: &'a Inode) -> Self {
        let history = names.history(bucket);
        Self { names, bucket, history, search: Search::new(names, bucket), next_file: None }
    }

    /// Whether a page must end, because it has read many rows.
    pub(super) fn has_read_enough(&self) -> bool {
        self.search.has_read_enough()
    }

    /// The least key at or after `bound`, and its file. The bounds of one walk must not decrease.
    pub(super) fn seek(&mut self, bound: &str) -> Result<Option<(String, Option<Inode>)>> {
        self.next_file.take_if(|found| found.as_ref().is_some_and(|(key, _)| **key < *bound));
        let file = match &self.next_file {
            Some(found) => found.clone(),
            None => self.next_file.insert(self.search.first(self.bucket, bound)?).clone(),
        };
        let old = self.history.as_ref().and_then(|it| self.names.first_in_history(it, bound));
        let with_file = file.map(|(key, inode)| (key, Some(inode)));
        Ok(with_file.into_iter().chain(old.map(|key| (key, None))).min_by(|a, b| a.0.cmp(&b.0)))
    }

    /// The versions of a key whose numbers are less than `below`.
    pub(super) fn versions(
        &self,
        key: &str,
        file: Option<Inode>,
        below: u64,
    ) -> Result<impl Iterator<Item = Result<(Stamp, Inode)>> + use<'a>> {
        let stamp = file.as_ref().map(|inode| stamp_in(self.bucket, inode)).transpose()?;
        let old = self.names.old_versions(self.history.as_ref(), key, below)?;
        Ok(stamp.filter(|it| it.sequence < below).zip(file).map(Ok).into_iter().chain(old))
    }
}

impl Namespace {
    pub(super) fn list_versions(
        &self,
        path: &str,
        selection: &Selection,
        after_version: Option<VersionId>,
    ) -> Result<ObjectAnswer> {
        let bucket = self.bucket(path)?;
        let resumes_below = self.position_after(path, &bucket, selection, after_version);
        let start = resumes_below.map(|_| selection.after.clone());
        let start = start.or_else(|| selection.bound_after(&selection.after));
        let mut bound = start.map(|it| it.max(selection.prefix.clone()));
        let mut keys = Keys::new(self, &bucket);
        let mut entries = Vec::new();
        let has_more = 'page: loop {
            let found = bound.map(|bound| keys.seek(&bound)).transpose()?.flatten();
            let Some((key, file)) = found.filter(|(key, _)| key.starts_with(&selection.prefix))
            else {
                break false;
            };
            let limit =
                if keys.has_read_enough() { entries.len().max(1) } else { selection.limit() };
            bound = selection.bound_after(&key);
            if let Some(group) = selection.group(&key) {
                if entries.len() >= limit {
                    break true;
                }
                entries.push((group.to_owned(), None));
                continue;
            }
            let below =
                if key == selection.after { resumes_below.unwrap_or(u64::MAX) } else { u64::MAX };
            let newest = keys.versions(&key, file.clone(), u64::MAX)?.next().transpose()?;
            let newest = newest.map(|(_, it)| it.id);
            for version in keys.versions(&key, file, below)? {
                let (stamp, inode) = version?;
                if entries.len() >= limit {
                    break 'page true;
                }
                let is_latest = Some(inode.id) == newest;
                let inode = inode.arriving_with(bucket.arrived_ms());
                let listed = Object::listed(&inode)?.map(|object| ListedVersion {
                    object,
                    stamp,
                    is_latest,
                });
                entries.extend(listed.map(|it| (key.clone(), Some(it))));
            }
        };
        Ok(ObjectAnswer::Versions { entries, has_more })
    }

    /// The number below which a listing continues in the key `after`. If the null version has been
    /// deleted, its place is unknown, and the key starts over.
    fn position_after(
        &self,
        path: &str,
        bucket: &Inode,
        selection: &Selection,
        version: Option<VersionId>,
    ) -> Option<u64> {
        let version = version?;
        if selection.group(&selection.after).is_some() {
            return None;
        }
        match version {
            VersionId::Numbered(sequence) => Some(sequence),
            null => {
                let found = self.locate(path, bucket, &selection.after, Some(null)).ok().flatten();
                Some(found.map_or(u64::MAX, |it| it.stamp.sequence))
            }
        }
    }
}
