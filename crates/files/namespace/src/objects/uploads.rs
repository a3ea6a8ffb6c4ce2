//! Multipart uploads. An upload is the directory `.s3-uploads/ID` of its bucket, and each part is
//! a file in it. Quotas, `fsck` and garbage collection therefore treat parts like other files.

use super::attributes::{Attributes, Checksum, Digest, Object, Stored};
use super::keys::{UPLOADS, check_key, is_plain};
use super::listing::PAGE_ENTRIES;
use super::locks::{self, Lock};
use super::requests::{ObjectAnswer, Selection, Upload, Version};
use super::versioning::Stamp;
use super::writing::check_version;
use crate::command::{DONE, Edit, Outcome};
use crate::error::{Result, ensure, error};
use crate::inode::Inode;
use crate::state::Namespace;
use crate::versions::CURRENT;

/// The attribute that holds an upload's key.
const KEY: &str = "system.s3.key";
/// The most uploads in a bucket. A listing sorts all of them.
const UPLOADS_MAX: u64 = 10_000;

pub(super) fn upload_path(bucket: &str, upload: &str) -> String {
    format!("{bucket}/{UPLOADS}/{upload}")
}

fn part_name(number: u16) -> String {
    format!("{number:05}")
}

fn key_of(inode: &Inode) -> Option<&str> {
    str::from_utf8(inode.xattrs.get(KEY)?).ok()
}

fn describe(id: &str, inode: &Inode) -> Result<Upload> {
    let (attributes, digest) = Attributes::of(&inode.xattrs)?;
    let id = id.to_owned();
    let owner = inode.owner.to_string();
    let checksum = digest.and_then(|digest| digest.checksum);
    Ok(Upload { id, owner, begun_ms: inode.accessed_ms, checksum, attributes })
}

impl Namespace {
    pub(super) fn upload(&self, bucket: &str, key: &str, id: &str) -> Result<Inode> {
        let upload = match self.entry(&self.bucket(bucket)?, UPLOADS) {
            Some(uploads) if is_plain(id) => self.entry(&uploads, id),
            _ => None,
        };
        let upload = upload.filter(|inode| key_of(inode) == Some(key));
        upload.ok_or_else(|| error!(NoUpload, "The upload does not exist"))
    }

    pub(super) fn part_path(
        &self,
        bucket: &str,
        key: &str,
        id: &str,
        number: u16,
    ) -> Result<String> {
        let upload = self.upload(bucket, key, id)?;
        let name = part_name(number);
        let path = format!("{}/{name}", upload_path(bucket, id));
        ensure!(
            !self.entry(&upload, &name).is_some_and(|it| it.is_directory()),
            Other,
            "{path} is a directory"
        );
        Ok(path)
    }

    pub(super) fn begin_upload(
        &mut self,
        edit: &Edit,
        key: &str,
        id: &str,
        attributes: &Attributes,
        checksum: Option<Checksum>,
        lock: Lock,
    ) -> Outcome {
        check_key(key)?;
        let bucket = self.bucket(&edit.path)?;
        self.check_new_upload(&bucket, id)?;
        let mut xattrs = attributes.to_xattrs(Digest { checksum, ..Digest::default() })?;
        if lock != Lock::default() {
            locks::of_new_version(&bucket, edit, lock)?;
            Stamp { lock, ..Stamp::default() }.store(&mut xattrs);
        }
        xattrs.insert(KEY.into(), key.to_owned().into());
        let path = upload_path(&edit.path, id);
        self.add_directory(edit, self.at(&edit.caller, &path)?, 0o755, xattrs)
    }

    fn check_new_upload(&self, bucket: &Inode, id: &str) -> Result<()> {
        ensure!(is_plain(id), InvalidArgument, "The upload's id is not a legal name");
        let Some(uploads) = self.entry(bucket, UPLOADS) else { return Ok(()) };
        let directory = uploads.directory().ok_or_else(|| error!(Other, "{UPLOADS} is a file"))?;
        ensure!(self.entry(&uploads, id).is_none(), Stale, "The upload's id is taken");
        let has_room = directory.children < UPLOADS_MAX;
        ensure!(has_room, Other, "The bucket has {UPLOADS_MAX} uploads; complete or abort some");
        Ok(())
    }

    pub(super) fn keep_upload_private(&mut self, edit: &Edit, key: &str, id: &str) -> Outcome {
        let mut xattrs = self.upload(&edit.path, key, id)?.xattrs;
        let mut stored = Stored::of(&xattrs)?;
        stored.is_public.get_or_insert(false);
        stored.store(&mut xattrs)?;
        let path = upload_path(&edit.path, id);
        self.update(self.at(&edit.caller, &path)?, |inode| inode.xattrs = xattrs);
        DONE
    }

    /// An upload can be deleted unless it holds snapshots.
    fn deletable_upload(&self, bucket: &str, key: &str, id: &str) -> Result<Inode> {
        let upload = self.upload(bucket, key, id)?;
        ensure!(upload.usage().snapshots == 0, Snapshot, "The upload's directory has snapshots");
        Ok(upload)
    }

    pub(super) fn abort_upload(&mut self, edit: &Edit, key: &str, id: &str) -> Outcome {
        self.deletable_upload(&edit.path, key, id)?;
        self.remove(edit, &upload_path(&edit.path, id))?;
        DONE
    }

    pub(super) fn check_parts(
        &self,
        bucket: &str,
        key: &str,
        id: &str,
        parts: &[(u16, Version)],
    ) -> Result<()> {
        let upload = self.deletable_upload(bucket, key, id)?;
        let is_sorted = !parts.is_empty() && parts.is_sorted_by(|a, b| a.0 < b.0);
        ensure!(is_sorted, InvalidArgument, "The parts must be in ascending order");
        let part = |number| self.entry(&upload, &part_name(number));
        parts.iter().try_for_each(|&(number, version)| check_version(part(number), version))
    }

    pub(super) fn parts(
        &self,
        bucket: &str,
        key: &str,
        id: &str,
        after: u16,
        count: u16,
    ) -> Result<ObjectAnswer> {
        let upload = self.upload(bucket, key, id)?;
        let entries = self.children(upload.id, CURRENT, &part_name(after)).take(u16::MAX.into());
        let mut all = entries.filter_map(|(name, (inode, _))| {
            let number = name.parse().ok().filter(|number| part_name(*number) == name)?;
            Some(Object::listed(&inode).transpose()?.map(|part| (number, part)))
        });
        let parts =
            all.by_ref().take(usize::from(count).min(PAGE_ENTRIES)).collect::<Result<_>>()?;
        Ok(ObjectAnswer::Parts {
            upload: describe(id, &upload)?.into(),
            parts,
            has_more: all.next().is_some(),
        })
    }

    pub(super) fn uploads(
        &self,
        bucket: &Inode,
        selection: &Selection,
        after_id: Option<&str>,
    ) -> Result<ObjectAnswer> {
        let directory = self.entry(bucket, UPLOADS).map(|uploads| uploads.id);
        let all = directory.into_iter().flat_map(|id| self.children(id, CURRENT, ""));
        let selected = all.take(UPLOADS_MAX as usize).filter_map(|(id, (inode, _))| {
            let key = key_of(&inode).filter(|key| key.starts_with(&selection.prefix))?;
            if let Some(group) = selection.group(key) {
                return (*group > *selection.after).then(|| Ok((group.to_owned(), None)));
            }
            let is_later = key == selection.after && after_id.is_some_and(|after| *id > *after);
            (is_later || *key > *selection.after).then(|| {
                let upload = Upload { attributes: Attributes::default(), ..describe(&id, &inode)? };
                Ok((key.to_owned(), Some(upload)))
            })
        });
        let mut entries = selected.collect::<Result<Vec<_>>>()?;
        entries.sort_by(|a, b| a.0.cmp(&b.0));
        entries.dedup();
        let has_more = entries.len() > selection.limit();
        entries.truncate(selection.limit());
        Ok(ObjectAnswer::Uploads { entries, has_more })
    }
}
