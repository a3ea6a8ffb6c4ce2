//! Writes and deletes objects. A directory is *implied* if it was created only because a key contains a
//! slash. The edit that deletes its last entry also removes the directory, so no cleanup ever races with a
//! write.

use bytes::Bytes;

use super::arrivals::latest_arrival;
use super::attributes::{Attributes, Object, Stored};
use super::history::stamp_in;
use super::keys::{Paths, escape, is_plain};
use super::locks;
use super::requests::{Condition, Content, ObjectChange, Target, Terms, Version, Write};
use super::uploads::upload_path;
use super::versioning::Stamp;
use crate::budget::QUICK_EXTENTS;
use crate::command::{Caller, Change, CreateOptions, DONE, Done, Edit, Outcome};
use crate::contents::COPIED_EXTENTS_MAX;
use crate::edits::check_replication;
use crate::error::{Result, ensure, error};
use crate::extent::Extent;
use crate::inode::{File, Inode, Kind};
use crate::resolve::{ResolvedPath, Step};
use crate::state::Namespace;
use crate::xattrs::Xattrs;

/// The attribute of an implied directory.
const IMPLIED: &str = "system.s3.implied";

/// Where a write puts its file.
pub(super) struct Destination {
    path: String,
    /// Another file of the same key, which the write deletes.
    twin: Option<String>,
    /// The bucket, unless the file is a part of an upload.
    bucket: Option<Inode>,
    /// The key's current file.
    pub(super) replaced: Option<Inode>,
}

pub(super) fn check_conditions(conditions: &[Condition], object: Option<&Object>) -> Result<()> {
    let Some(object) = object else {
        let needs_none = conditions.iter().all(|it| matches!(it, Condition::MatchesNone(_)));
        ensure!(needs_none, NotFound, "The key does not exist");
        return Ok(());
    };
    let hold = conditions.iter().all(|condition| condition.holds(object));
    ensure!(hold, Precondition, "At least one of the preconditions did not hold");
    Ok(())
}

/// Whether a directory exists only for the one entry that it has.
fn is_only_a_parent(inode: &Inode) -> bool {
    let is_bare = inode.directory().is_some_and(|it| {
        it.children == 1 && !it.snapshottable && it.name_quota.or(it.space_quota).is_none()
    });
    is_bare && inode.xattrs.keys().eq([IMPLIED])
}

/// The path with its last component escaped. A file is stored there if a directory needs its plain name.
fn escaped_path(path: &str) -> String {
    let (parent, name) = path.rsplit_once('/').unwrap_or_default();
    format!("{parent}/{}", escape(name))
}

impl<'a> ResolvedPath<'a> {
    /// If a file stands where the path needs a directory, forgets the file and returns its path.
    fn skip_obstacle(&mut self) -> Option<&'a str> {
        let is_ancestor = self.target().is_none();
        self.inodes.pop_if(|last| is_ancestor && !last.is_directory())?;
        Some(self.steps[self.inodes.len()].path)
    }
}

impl ObjectChange {
    /// The key that the change concerns, or an empty string.
    pub fn key(&self) -> &str {
        match self {
            Self::CreateBucket { .. }
            | Self::CreateMissingBucket { .. }
            | Self::DeleteBucket
            | Self::Configure { .. }
            | Self::SetVersioning { .. }
            | Self::EnableLocks { .. }
            | Self::Tick
            | Self::EndVersioning
            | Self::SetPolicy { .. } => "",
            Self::Write(write) => &write.key,
            Self::Delete { key, .. }
            | Self::Remove { key, .. }
            | Self::SetTags { key, .. }
            | Self::SetPublic { key, .. }
            | Self::BeginUpload { key, .. }
            | Self::KeepUploadPrivate { key, .. }
            | Self::SetRetention { key, .. }
            | Self::SetLegalHold { key, .. }
            | Self::Reinstate { key, .. }
            | Self::AbortUpload { key, .. } => key,
        }
    }

    /// Whether the change copies the extents of existing files.
    pub(crate) fn copies(&self) -> bool {
        matches!(self, Self::Write(write) if !matches!(write.content, Content::Uploaded(_)))
    }

    pub(crate) fn deletes(&self) -> bool {
        matches!(
            self,
            Self::Delete { .. }
                | Self::Remove { .. }
                | Self::AbortUpload { .. }
                | Self::DeleteBucket
        )
    }

    pub(crate) fn set_extents(&mut self, uploaded: Vec<Extent>) {
        if let Self::Write(write) = self
            && let Content::Uploaded(extents) = &mut write.content
        {
            *extents = uploaded;
        }
    }
}

impl Content {
    fn length(&self) -> u64 {
        match self {
            Self::Uploaded(extents) => Extent::total(extents),
            Self::Copied { length, .. } => *length,
            Self::Parts { parts, .. } => {
                parts.iter().fold(0, |sum, (_, part)| sum.saturating_add(part.length))
            }
        }
    }
}

impl Namespace {
    pub(crate) fn change_object(
        &mut self,
        edit: &Edit,
        change: &ObjectChange,
        terms: &Terms,
        is_step: bool,
    ) -> Outcome {
        terms.policy.iter().try_for_each(|assumed| self.check_policy(&edit.path, assumed))?;
        match change {
            ObjectChange::CreateBucket { settings } => self.create_bucket(edit, settings),
            ObjectChange::DeleteBucket => self.delete_bucket(edit),
            ObjectChange::Configure { name, value } => self.configure(edit, name, value.clone()),
            ObjectChange::Write(write) => self.write_object(edit, write, terms, is_step),
            ObjectChange::Delete { key, conditions } | ObjectChange::Remove { key, conditions } => {
                match terms.version {
                    Some(id) => self.delete_version(edit, key, id, conditions, terms),
                    None => {
                        let may_exceed = matches!(change, ObjectChange::Remove { .. });
                        self.delete_object(edit, key, conditions, may_exceed)
                    }
                }
            }
            ObjectChange::SetTags { key, tags } => {
                self.amend(edit, key, terms, |it| it.tags = tags.clone())
            }
            ObjectChange::SetPublic { key, is_public } => {
                self.amend(edit, key, terms, |it| it.is_public = Some(*is_public))
            }
            ObjectChange::BeginUpload { key, upload, attributes, checksum } => {
                self.begin_upload(edit, key, upload, attributes, checksum.clone(), terms.lock)
            }
            ObjectChange::AbortUpload { key, upload } => self.abort_upload(edit, key, upload),
            ObjectChange::CreateMissingBucket { settings } => match self.bucket(&edit.path) {
                Ok(_) => Ok(Done::Bool(false)),
                Err(_) => self.create_bucket(edit, settings),
            },
            ObjectChange::KeepUploadPrivate { key, upload } => {
                self.keep_upload_private(edit, key, upload)
            }
            ObjectChange::SetVersioning { is_enabled } => self.set_versioning(edit, *is_enabled),
            ObjectChange::EnableLocks { default } => self.enable_locks(edit, *default),
            ObjectChange::EndVersioning => self.end_versioning(edit),
            ObjectChange::Tick => self.tick(edit),
            ObjectChange::SetRetention { key, retention } => {
                self.set_retention(edit, key, *retention, terms)
            }
            ObjectChange::SetLegalHold { key, is_on } => {
                self.set_legal_hold(edit, key, *is_on, terms)
            }
            ObjectChange::Reinstate { key, version } => self.reinstate(edit, key, *version),
            ObjectChange::SetPolicy { digest, document } => self.set_policy(edit, digest, document),
        }
    }

    /// Whether a change may copy more extents than a quick command does.
    pub(crate) fn copies_much(&self, change: &ObjectChange) -> bool {
        let ObjectChange::Write(write) = change else { return false };
        let Content::Copied { version, offset, length, .. } = write.content else {
            return change.copies();
        };
        let source = File { content: version.content, ..new_file(version.length, 1) };
        let offset = offset.min(u64::MAX - 1);
        self.extents(source, offset..offset.saturating_add(length)).nth(QUICK_EXTENTS).is_some()
    }

    /// Whether an edit is a deletion that only adds a delete marker.
    pub(crate) fn adds_marker(&self, edit: &Edit) -> bool {
        let names_version =
            matches!(&edit.change, Change::ObjectWith { terms, .. } if terms.version.is_some());
        matches!(
            edit.change.object(),
            Some(ObjectChange::Delete { .. } | ObjectChange::Remove { .. })
        ) && !names_version
            && self.bucket(&edit.path).is_ok_and(|bucket| bucket.has_versioning())
    }

    pub(super) fn inode_at(&self, path: &str) -> Option<Inode> {
        self.at(&Caller::default(), path).ok()?.target().cloned()
    }

    /// The file at a path, with the arrival of its ancestors.
    fn file_at(&self, path: &str) -> Option<Inode> {
        let caller = Caller::default();
        let mut trail = self.at(&caller, path).ok()?;
        trail.target()?.file()?;
        let file = trail.inodes.pop()?;
        match latest_arrival(&trail.inodes) {
            // Apply arrivals only after `Protect`. Edits store the result, and a restore can import arrivals
            // before all members support them.
            arrived_ms @ Some(_) if self.is_protected() => Some(file.arriving_with(arrived_ms)),
            _ => Some(file),
        }
    }

    /// The files of a key, with their paths. The first one is the object.
    pub(super) fn files_at<'a>(
        &self,
        paths: &'a Paths,
    ) -> impl Iterator<Item = (&'a String, Inode)> {
        paths.iter().filter_map(|path| Some((path, self.file_at(path)?)))
    }

    /// The path and the inode of an object, which must exist.
    pub(super) fn object(&self, bucket: &str, key: &str) -> Result<(String, Inode)> {
        let paths = Paths::of(bucket, key)?;
        let found = self.files_at(&paths).next().map(|(path, inode)| (path.clone(), inode));
        found.ok_or_else(|| error!(NotFound, "The key does not exist"))
    }

    /// Checks a write's bucket, and its conditions or its upload.
    pub(super) fn destination(
        &self,
        bucket: &str,
        key: &str,
        target: &Target,
    ) -> Result<Destination> {
        match target {
            Target::Object { conditions, .. } => {
                self.destination_of_object(bucket, key, conditions)
            }
            Target::Part { upload, number } => {
                let path = self.part_path(bucket, key, upload, *number)?;
                Ok(Destination { path, twin: None, bucket: None, replaced: None })
            }
        }
    }

    pub(super) fn destination_of_object(
        &self,
        bucket: &str,
        key: &str,
        conditions: &[Condition],
    ) -> Result<Destination> {
        let directory = self.bucket(bucket)?;
        let paths = Paths::of(bucket, key)?;
        let files = Vec::from_iter(self.files_at(&paths));
        let current = files.first().map(|(_, inode)| inode);
        // Check now that the stamp decodes, because `begin_version` reads it only after the new content has
        // been stored.
        current.map(|file| stamp_in(&directory, file)).transpose()?;
        check_conditions(conditions, current.map_or(Ok(None), Object::of)?.as_ref())?;
        let is_free = |path: &&String| !self.inode_at(path).is_some_and(|it| it.is_directory());
        let path = paths.iter().find(is_free);
        let path = path.ok_or_else(|| error!(Other, "{} is a directory", paths.escaped))?.clone();
        let twin = files.iter().map(|(path, _)| *path).find(|other| **other != path).cloned();
        let replaced = files.into_iter().next().map(|(_, inode)| inode);
        Ok(Destination { path, twin, bucket: Some(directory), replaced })
    }

    /// Checks that there is room for a file, if the files at `leaving` are deleted.
    pub(super) fn check_room(
        &self,
        bucket: &str,
        key: &str,
        to: &Destination,
        file: File,
        leaving: Option<&str>,
    ) -> Result<()> {
        let caller = Caller::default();
        check_replication(file.replication, &to.path)?;
        let trail = self.clear_trail(&caller, to)?;
        let gone = to.twin.as_deref().into_iter().chain(leaving).map(|it| self.at(&caller, it));
        trail.check_quota(Kind::File(file).usage(), &gone.collect::<Result<Vec<_>>>()?)?;
        to.bucket
            .iter()
            .try_for_each(|it| self.check_room_for_version(bucket, it, key, file, leaving))
    }

    /// Checks that a file can be placed, whatever the quotas are.
    pub(super) fn check_placement(&self, to: &Destination) -> Result<()> {
        self.clear_trail(&Caller::default(), to).map(drop)
    }

    /// The trail to a destination, as if a file that is in the way had been moved aside.
    fn clear_trail<'a>(&self, caller: &'a Caller, to: &'a Destination) -> Result<ResolvedPath<'a>> {
        let mut trail = self.at(caller, &to.path)?;
        if let Some(beside) = trail.skip_obstacle().map(escaped_path) {
            let is_taken = self.inode_at(&beside).is_some_and(|it| it.is_directory());
            ensure!(!is_taken, Other, "{beside} is a directory");
        }
        Ok(trail)
    }

    fn write_object(
        &mut self,
        edit: &Edit,
        write: &Write,
        terms: &Terms,
        is_step: bool,
    ) -> Outcome {
        let mut lock = terms.lock;
        let completed = match (&write.content, &write.target) {
            (Content::Parts { upload, .. }, Target::Object { .. }) => {
                lock = Stamp::of(&self.upload(&edit.path, &write.key, upload)?)?.lock;
                Some(upload_path(&edit.path, upload))
            }
            (Content::Parts { .. }, _) => {
                return Err(error!(InvalidArgument, "A part has no parts"));
            }
            _ => None,
        };
        let mut to = self.destination(&edit.path, &write.key, &write.target)?;
        let mut xattrs = match &write.target {
            Target::Object { attributes, .. } => attributes.to_xattrs(write.digest.clone())?,
            Target::Part { .. } => Attributes::default().to_xattrs(write.digest.clone())?,
        };
        let like = new_file(write.content.length(), write.replication);
        self.check_room(&edit.path, &write.key, &to, like, completed.as_deref())?;
        let lock =
            to.bucket.as_ref().map(|it| locks::of_new_version(it, edit, lock)).transpose()?;
        if let Some(bucket) = &to.bucket {
            self.gaps_of_next_version(edit, bucket, &write.key)?.add_to(&mut xattrs);
        }
        let file = self.gather(edit, write, terms, like, is_step)?;
        let mut outcome = DONE;
        if let Some((bucket, lock)) = to.bucket.as_ref().filter(|it| it.has_versioning()).zip(lock)
        {
            let stamp = self.begin_version(edit, bucket, &write.key, to.replaced.take(), lock)?;
            stamp.store(&mut xattrs);
            outcome = Ok(Done::Version { id: stamp.id(), is_marker: false });
        }
        self.place(edit, &to, |names, parent| Inode {
            xattrs,
            ..names.new_inode(edit, parent, 0o644.into(), Kind::File(file))
        })?;
        completed.iter().try_for_each(|path| self.remove(edit, path))?;
        outcome
    }

    /// Builds the extent list of a write.
    fn gather(
        &mut self,
        edit: &Edit,
        write: &Write,
        terms: &Terms,
        like: File,
        is_step: bool,
    ) -> Result<File> {
        let as_file = |Version { content, length }| File { content, length, ..like };
        match &write.content {
            Content::Uploaded(extents) => {
                self.check_open(extents)?;
                Ok(self.new_content(like, extents))
            }
            Content::Copied { path, key, version, offset, length } => {
                let source = self.locate_object(path, key, terms.version);
                check_version(source.ok().map(|found| found.inode), *version)?;
                self.copy_range(edit, as_file(*version), *offset, *length, is_step)
            }
            Content::Parts { upload, parts } => {
                self.check_parts(&edit.path, &write.key, upload, parts)?;
                self.copy_of(edit, &Vec::from_iter(parts.iter().map(|it| as_file(it.1))), is_step)
            }
        }
    }

    fn copy_range(
        &mut self,
        edit: &Edit,
        file: File,
        offset: u64,
        length: u64,
        is_step: bool,
    ) -> Result<File> {
        let end = offset.checked_add(length).filter(|end| *end <= file.length);
        let end = end.ok_or_else(|| error!(InvalidArgument, "The range exceeds the source"))?;
        if offset == 0 {
            return self.copy_of(edit, &[File { length, ..file }], is_step);
        }
        let extents = Vec::from_iter(self.extents(file, offset..end).take(COPIED_EXTENTS_MAX + 1));
        let fits = extents.len() <= COPIED_EXTENTS_MAX;
        ensure!(
            fits,
            InvalidArgument,
            "The range has over {COPIED_EXTENTS_MAX} extents; copy smaller parts"
        );
        Ok(self.new_content(file, &extents))
    }

    /// Replaces the files of a key. `make` gets the deepest existing directory.
    pub(super) fn place(
        &mut self,
        edit: &Edit,
        to: &Destination,
        make: impl FnOnce(&mut Self, &Inode) -> Inode,
    ) -> Result<()> {
        let mut trail = self.at(&edit.caller, &to.path)?;
        if let Some(obstacle) = trail.skip_obstacle() {
            self.move_file(edit, obstacle, &escaped_path(obstacle))?;
            trail = self.at(&edit.caller, &to.path)?;
        }
        let inode = make(self, trail.parent()?.0);
        self.attach_implying(edit, trail, inode)?;
        to.twin.iter().try_for_each(|path| self.remove(edit, path))
    }

    pub(super) fn attach_implying(
        &mut self,
        edit: &Edit,
        trail: ResolvedPath<'_>,
        inode: Inode,
    ) -> Outcome {
        let implied = (trail.missing_parents() > 0).then(|| (IMPLIED.to_owned(), Bytes::new()));
        self.attach_marking(edit, trail, inode, 0o755.into(), &Xattrs::from_iter(implied))
    }

    fn move_file(&mut self, edit: &Edit, from: &str, to: &str) -> Result<()> {
        let inode = self.write(self.at(&edit.caller, from)?, None, edit.unix_ms);
        self.overwrite(self.at(&edit.caller, to)?, inode, edit.unix_ms);
        Ok(())
    }

    /// Deletes an entry, and the implied directories that it leaves empty. A file that such a
    /// directory had displaced gets its name back.
    pub(super) fn remove(&mut self, edit: &Edit, path: &str) -> Result<()> {
        let mut trail = self.at(&edit.caller, path)?;
        let below_bucket = trail.inodes[2..trail.level()].iter().rev();
        let emptied = below_bucket.take_while(|it| is_only_a_parent(it)).count();
        let depth = trail.steps.len() - emptied;
        trail.steps.truncate(depth);
        trail.inodes.truncate(depth);
        let Step { name, path: top } = trail.last();
        self.overwrite(trail, None, edit.unix_ms);
        let displaced = (emptied > 0 && is_plain(name)).then(|| escaped_path(top));
        match displaced.filter(|it| self.inode_at(it).is_some_and(|it| !it.is_directory())) {
            Some(displaced) => self.move_file(edit, &displaced, top),
            None => Ok(()),
        }
    }

    pub(super) fn remove_files(&mut self, edit: &Edit, key: &str) -> Result<()> {
        let paths = Paths::of(&edit.path, key)?;
        let files = Vec::from_iter(self.files_at(&paths));
        files.iter().try_for_each(|(path, _)| self.remove(edit, path))
    }

    fn delete_object(
        &mut self,
        edit: &Edit,
        key: &str,
        conditions: &[Condition],
        may_exceed_quota: bool,
    ) -> Outcome {
        let bucket = self.bucket(&edit.path)?;
        let is_versioned = bucket.has_versioning();
        let paths = Paths::of(&edit.path, key)?;
        let files = Vec::from_iter(self.files_at(&paths));
        match files.first() {
            Some((_, inode)) => check_conditions(conditions, Object::of(inode)?.as_ref())?,
            None if is_versioned && conditions.is_empty() => {}
            None => return Ok(Done::Bool(false)),
        }
        if is_versioned {
            // A marker that hides an object may exceed the quota. The excess is bounded, because each object
            // can be hidden only once.
            if !may_exceed_quota || files.is_empty() {
                self.check_room_for_version(&edit.path, &bucket, key, new_file(0, 1), None)?;
            }
            return self.add_marker(edit, &bucket, key);
        }
        files.iter().try_for_each(|(path, _)| self.remove(edit, path))?;
        DONE
    }

    fn amend(
        &mut self,
        edit: &Edit,
        key: &str,
        terms: &Terms,
        change: impl FnOnce(&mut Stored),
    ) -> Outcome {
        self.amend_version(edit, key, terms, |inode| {
            let mut stored = Stored::of(&inode.xattrs)?;
            change(&mut stored);
            stored.store(&mut inode.xattrs)
        })
    }
}

pub(super) fn new_file(length: u64, replication: u16) -> File {
    File { content: 0, length, replication, block_size: CreateOptions::default().block_size }
}

pub(super) fn check_version(inode: Option<Inode>, version: Version) -> Result<()> {
    let is_same = inode.and_then(|inode| inode.file()).map(Version::of) == Some(version);
    ensure!(is_same, Stale, "The source has changed; try again");
    Ok(())
}
