//! The versions of a key.
//!
//! The current version is the key's file, so plain listings and other protocols never see the rest.
//! Older versions and all delete markers are files in the bucket's hidden *history*. Quotas,
//! snapshots, backups and `fsck` therefore treat them like other files.
//!
//! 1. If a key has a file, that is its newest version.
//! 2. Otherwise its newest version is a delete marker, or it has none.

use super::attributes::Object;
use super::keys::{HISTORY, Paths, SEPARATOR, check_key, escape, unescape_key};
use super::locks::{self, Lock};
use super::requests::{Condition, Terms};
use super::versioning::{Stamp, VersionId};
use super::writing::{check_conditions, new_file};
use crate::command::{Caller, DONE, Done, Edit, Outcome};
use crate::error::{Result, ensure, error};
use crate::inode::{File, Inode, Kind};
use crate::schema;
use crate::state::Namespace;

const NULL: &str = "null";

/// One version of a key.
pub(super) struct Located {
    pub(super) path: String,
    pub(super) inode: Inode,
    pub(super) stamp: Stamp,
    /// Whether it is the key's file.
    pub(super) is_file: bool,
}

/// The end of a version's name. Newer versions sort first.
fn suffix(id: VersionId) -> String {
    match id {
        VersionId::Null => NULL.into(),
        VersionId::Numbered(sequence) => format!("{:016x}", !sequence),
    }
}

fn name(key: &str, id: VersionId) -> String {
    format!("{}{SEPARATOR}{}", escape(key), suffix(id))
}

fn path_in_history(bucket: &str, key: &str, id: VersionId) -> String {
    format!("{bucket}/{HISTORY}/{}", name(key, id))
}

fn stamped(inode: Inode) -> Option<Result<(Stamp, Inode)>> {
    inode.file().map(|_| Stamp::of(&inode).map(|stamp| (stamp, inode)))
}

/// The stamp of a key's file. A restore can put a stamped file into a bucket without versions.
pub(super) fn stamp_in(bucket: &Inode, file: &Inode) -> Result<Stamp> {
    if bucket.has_versioning() { Stamp::of(file) } else { Ok(Stamp::default()) }
}

fn done(stamp: Stamp) -> Outcome {
    Ok(Done::Version { id: stamp.id(), is_marker: stamp.is_marker })
}

impl Namespace {
    /// The least key at or after `bound` that has versions in the history.
    pub(super) fn first_in_history(&self, history: &Inode, bound: &str) -> Option<String> {
        let mut rows = self.store.scan(schema::entries(history.id), escape(bound).as_bytes());
        rows.find_map(|row| unescape_key(row.name().split_once(SEPARATOR)?.0))
    }

    /// The versions of a key in the history whose numbers are less than `below`, newest first.
    pub(super) fn old_versions<'a>(
        &'a self,
        history: Option<&Inode>,
        key: &str,
        below: u64,
    ) -> Result<impl Iterator<Item = Result<(Stamp, Inode)>> + use<'a>> {
        let null = history.and_then(|history| self.entry(history, &name(key, VersionId::Null)));
        let mut null =
            null.and_then(stamped).transpose()?.filter(|(stamp, _)| stamp.sequence < below);
        let rows = history.zip(below.checked_sub(1)).map(|(history, first)| {
            let of_key = schema::entries(history.id).bytes(escape(key)).bytes(SEPARATOR);
            self.store.scan(of_key, suffix(VersionId::Numbered(first)).as_bytes())
        });
        let rows = rows.into_iter().flatten().take_while(|row| row.name() != NULL);
        let mut numbered = rows.filter_map(|row| stamped(row.value())).peekable();
        Ok(std::iter::from_fn(move || {
            let null_sequence = null.as_ref().map_or(0, |(stamp, _)| stamp.sequence);
            let next = numbered
                .next_if(|it| !matches!(it, Ok((stamp, _)) if stamp.sequence < null_sequence));
            next.or_else(|| null.take().map(Ok))
        }))
    }

    /// The version with this id, or else the newest one.
    pub(super) fn locate(
        &self,
        path: &str,
        bucket: &Inode,
        key: &str,
        id: Option<VersionId>,
    ) -> Result<Option<Located>> {
        let paths = Paths::of(path, key)?;
        if let Some((path, inode)) = self.files_at(&paths).next() {
            let stamp = stamp_in(bucket, &inode)?;
            if id.is_none_or(|id| id == stamp.id()) {
                return Ok(Some(Located { path: path.clone(), inode, stamp, is_file: true }));
            }
        }
        let Some(history) = self.history(bucket) else { return Ok(None) };
        let found = match id {
            Some(id) => self.entry(&history, &name(key, id)).and_then(stamped).transpose()?,
            None => {
                let newest = self.old_versions(Some(&history), key, u64::MAX)?.next();
                newest.transpose()?.filter(|it| it.0.is_marker)
            }
        };
        Ok(found.map(|(stamp, inode)| {
            let path = path_in_history(path, key, id.unwrap_or(stamp.id()));
            Located { path, inode, stamp, is_file: false }
        }))
    }

    /// Like [`Self::locate`], for a version that must exist and must not be a delete marker.
    pub(super) fn locate_object(
        &self,
        path: &str,
        key: &str,
        id: Option<VersionId>,
    ) -> Result<Located> {
        match (self.locate(path, &self.bucket(path)?, key, id)?, id) {
            (Some(found), _) if !found.stamp.is_marker => Ok(found),
            (Some(_), Some(_)) => Err(error!(DeleteMarker, "The version is a delete marker")),
            (None, Some(_)) => Err(error!(NoVersion, "The version does not exist")),
            (_, None) => Err(error!(NotFound, "The key does not exist")),
        }
    }

    pub(super) fn history(&self, bucket: &Inode) -> Option<Inode> {
        bucket.has_versioning().then(|| self.entry(bucket, HISTORY))?
    }

    /// Checks the quotas of a bucket for one more version of a key. The files at `leaving` are deleted.
    pub(super) fn check_room_for_version(
        &self,
        path: &str,
        bucket: &Inode,
        key: &str,
        file: File,
        leaving: Option<&str>,
    ) -> Result<()> {
        let Some(versioning) = bucket.versioning()? else { return Ok(()) };
        let has_quota = |inode: &Inode| {
            inode.directory().is_some_and(|it| it.name_quota.or(it.space_quota).is_some())
        };
        if !has_quota(bucket) && !has_quota(&self.root()) {
            return Ok(());
        }
        let replaced = match versioning.is_enabled {
            true => None,
            false => self.locate(path, bucket, key, Some(VersionId::Null))?,
        };
        let caller = Caller::default();
        let leaving = replaced.iter().map(|it| it.path.as_str()).chain(leaving);
        let leaving = leaving.map(|it| self.at(&caller, it)).collect::<Result<Vec<_>>>()?;
        let unused = path_in_history(path, key, VersionId::Numbered(0));
        self.at(&caller, &unused)?.check_quota(Kind::File(file).usage(), &leaving)
    }

    /// Prepares a key for its next version, and returns that version's stamp. The key's file is
    /// copied to the history, unless the new version replaces it. The caller then removes the file.
    pub(super) fn begin_version(
        &mut self,
        edit: &Edit,
        bucket: &Inode,
        key: &str,
        current: Option<Inode>,
        lock: Lock,
    ) -> Result<Stamp> {
        let is_numbered = bucket.versioning()?.is_some_and(|it| it.is_enabled);
        let old = current.as_ref().map(Stamp::of).transpose()?.unwrap_or_default();
        let null = (!is_numbered).then(|| path_in_history(&edit.path, key, VersionId::Null));
        if let Some(replaced) = null.filter(|path| self.inode_at(path).is_some()) {
            self.remove(edit, &replaced)?;
        }
        if let Some(inode) = current
            && let Some(file) = inode.file()
            && (is_numbered || old.is_numbered)
        {
            self.share_content(file);
            self.put_in_history(edit, key, inode)?;
        }
        Ok(Stamp { sequence: self.new_id(), is_numbered, is_marker: false, lock })
    }

    fn put_in_history(&mut self, edit: &Edit, key: &str, inode: Inode) -> Outcome {
        let path = path_in_history(&edit.path, key, Stamp::of(&inode)?.id());
        self.attach_implying(edit, self.at(&edit.caller, &path)?, inode)
    }

    /// Hides a key behind a new delete marker.
    pub(super) fn add_marker(&mut self, edit: &Edit, bucket: &Inode, key: &str) -> Outcome {
        let current = self.object(&edit.path, key).ok().map(|(_, inode)| inode);
        let gaps = self.gaps_of_next_version(edit, bucket, key)?;
        let stamp = self.begin_version(edit, bucket, key, current, Lock::default())?;
        let stamp = Stamp { is_marker: true, ..stamp };
        self.remove_files(edit, key)?;
        let file = self.new_content(new_file(0, 1), &[]);
        let mut marker = self.new_inode(edit, bucket, 0o644.into(), Kind::File(file));
        stamp.store(&mut marker.xattrs);
        gaps.add_to(&mut marker.xattrs);
        self.put_in_history(edit, key, marker)?;
        done(stamp)
    }

    /// Deletes one version for good. If that was the newest, the next one takes its place.
    pub(super) fn delete_version(
        &mut self,
        edit: &Edit,
        key: &str,
        id: VersionId,
        conditions: &[Condition],
        terms: &Terms,
    ) -> Outcome {
        let bucket = self.bucket(&edit.path)?;
        let Some(doomed) = self.locate(&edit.path, &bucket, key, Some(id))? else {
            return Ok(Done::Bool(false));
        };
        check_conditions(conditions, Object::of(&doomed.inode)?.as_ref())?;
        ensure!(!(terms.spares_current && doomed.is_file), Precondition, "The version is current");
        locks::check_deletable(&bucket, edit, doomed.stamp.lock, terms)?;
        let gaps = self.gaps_without(edit, &bucket, key, &doomed)?;
        let keeps_file = !doomed.is_file && self.object(&edit.path, key).is_ok();
        let newest = self
            .old_versions(self.history(&bucket).as_ref(), key, u64::MAX)?
            .find(|it| !matches!(it, Ok((_, inode)) if inode.id == doomed.inode.id))
            .transpose()?;
        match newest.filter(|(stamp, _)| !keeps_file && !stamp.is_marker) {
            Some((stamp, inode)) => self.promote(edit, key, stamp, inode)?,
            None if doomed.is_file => self.remove_files(edit, key)?,
            None => {}
        }
        if !doomed.is_file {
            self.remove(edit, &doomed.path)?;
        }
        self.keep_gaps(edit, key, gaps)?;
        done(doomed.stamp)
    }

    /// Moves a version from the history to the key's path. Any file there is deleted.
    fn promote(&mut self, edit: &Edit, key: &str, stamp: Stamp, inode: Inode) -> Result<()> {
        let to = self.destination_of_object(&edit.path, key, &[])?;
        self.check_placement(&to)?;
        inode.file().into_iter().for_each(|file| self.share_content(file));
        self.place(edit, &to, |_, _| inode)?;
        self.remove(edit, &path_in_history(&edit.path, key, stamp.id()))
    }

    /// Adds a version that shares the bytes and has the attributes of an older one, or else a delete
    /// marker. Quotas are not checked, so that a full bucket can be repaired.
    pub(super) fn reinstate(&mut self, edit: &Edit, key: &str, id: Option<VersionId>) -> Outcome {
        let bucket = self.bucket(&edit.path)?;
        super::rewinding::check_enabled(&bucket)?;
        if id.is_none() {
            return check_key(key).and_then(|()| self.add_marker(edit, &bucket, key));
        }
        let Located { inode: old, .. } = self.locate_object(&edit.path, key, id)?;
        let mut to = self.destination_of_object(&edit.path, key, &[])?;
        self.check_placement(&to)?;
        let lock = locks::of_new_version(&bucket, edit, Lock::default())?;
        let stamp = self.begin_version(edit, &bucket, key, to.replaced.take(), lock)?;
        old.file().into_iter().for_each(|file| self.share_content(file));
        let mut inode = Inode { id: self.new_id(), modified_ms: edit.unix_ms, ..old };
        stamp.store(&mut inode.xattrs);
        self.place(edit, &to, |_, _| inode)?;
        done(stamp)
    }

    /// Changes the attributes of the version that the terms name, or else of the current one.
    pub(super) fn amend_version(
        &mut self,
        edit: &Edit,
        key: &str,
        terms: &Terms,
        change: impl FnOnce(&mut Inode) -> Result<()>,
    ) -> Outcome {
        let Located { path, mut inode, stamp, .. } =
            self.locate_object(&edit.path, key, terms.version)?;
        change(&mut inode)?;
        self.update(self.at(&edit.caller, &path)?, |stored| stored.xattrs = inode.xattrs);
        if self.bucket(&edit.path)?.has_versioning() { done(stamp) } else { DONE }
    }
}
