//! Answers queries about objects.

use super::attributes::Object;
use super::buckets;
use super::requests::{ObjectAnswer, ObjectQuery, Opened, Settings, Span};
use super::versioning::VersionId;
use super::writing::new_file;
use crate::command::Caller;
use crate::error::{Result, error};
use crate::inode::Inode;
use crate::state::Namespace;
use crate::xattrs;

impl Span {
    /// The offset and the length, which may exceed the object.
    fn within(self, object: &Object) -> (u64, u64) {
        let whole = object.version.length;
        match (self, &object.digest.parts) {
            (Self::From { offset, length }, _) => (offset, length),
            (Self::Last(length), _) => (whole.saturating_sub(length), length),
            (Self::Part(number), Some(parts)) => {
                let mut lengths = parts.lengths();
                let before = lengths.by_ref().take(number.saturating_sub(1).into());
                (before.fold(0, u64::saturating_add), lengths.next().unwrap_or(0))
            }
            (Self::Part(number), None) => (0, if number == 1 { whole } else { 0 }),
        }
    }
}

impl ObjectAnswer {
    /// The approximate memory of the answer, or of the XML that is made from it.
    pub(crate) fn memory_bytes(&self) -> usize {
        fn listed<T>(entries: &[(String, T)]) -> usize {
            entries.iter().map(|(key, _)| 400 + 3 * key.len()).sum()
        }
        match self {
            Self::Buckets { buckets, .. } => 300 * buckets.len(),
            Self::Objects { entries, .. } => listed(entries),
            Self::Uploads { entries, .. } => listed(entries),
            Self::Parts { parts, .. } => 400 * parts.len(),
            Self::Versions { entries, .. } => 2 * listed(entries),
            Self::Rewind { steps, .. } => steps.iter().map(|it| 100 + 3 * it.key.len()).sum(),
            Self::ExactRewind { steps, lost, .. } => {
                let keys = steps.iter().map(|it| &it.key).chain(&lost.keys);
                keys.map(|key| 100 + 3 * key.len()).sum()
            }
            Self::Opened(opened) | Self::Version { opened, .. } => {
                32 * opened.slice.extents.len() + xattrs::bytes(&opened.settings)
            }
            Self::Bucket(_) | Self::Admitted | Self::NoVersion { .. } | Self::Policy { .. } => 0,
        }
    }
}

impl Namespace {
    pub(crate) fn ask_objects(
        &self,
        caller: &Caller,
        path: &str,
        ask: &ObjectQuery,
    ) -> Result<ObjectAnswer> {
        match ask {
            ObjectQuery::Buckets { after } => Ok(self.buckets(after)),
            ObjectQuery::Bucket => {
                self.bucket(path).map(|it| ObjectAnswer::Bucket(buckets::describe(&path[1..], &it)))
            }
            ObjectQuery::Open { key, span } => self.open_object(path, key, *span),
            ObjectQuery::List(selection) => self.list_objects(&self.bucket(path)?, selection),
            ObjectQuery::Uploads { selection, after_upload } => {
                self.uploads(&self.bucket(path)?, selection, after_upload.as_deref())
            }
            ObjectQuery::Parts { key, upload, after, count } => {
                self.parts(path, key, upload, *after, *count)
            }
            ObjectQuery::Admit { key, target, length, replication } => {
                let to = self.destination(path, key, target)?;
                self.check_room(path, key, &to, new_file(*length, *replication), None)?;
                Ok(ObjectAnswer::Admitted)
            }
            ObjectQuery::OpenVersion { key, version, span } => {
                self.open_version(path, key, *version, *span)
            }
            ObjectQuery::Versions { selection, after_version } => {
                self.list_versions(path, selection, *after_version)
            }
            ObjectQuery::Rewind(rewind) => self.plan_rewind(caller, path, rewind, false),
            ObjectQuery::ExactRewind(rewind) => self.plan_rewind(caller, path, rewind, true),
            ObjectQuery::Policy => self.policy(path),
        }
    }

    fn open_version(
        &self,
        path: &str,
        key: &str,
        id: Option<VersionId>,
        span: Span,
    ) -> Result<ObjectAnswer> {
        let bucket = self.bucket(path)?;
        let settings = bucket.settings();
        let Some(found) = self.locate(path, &bucket, key, id)? else {
            return Ok(ObjectAnswer::NoVersion { settings });
        };
        let opened = self.opened(found.path, &found.inode, span, settings)?;
        Ok(ObjectAnswer::Version { opened, stamp: found.stamp })
    }

    fn open_object(&self, bucket: &str, key: &str, span: Span) -> Result<ObjectAnswer> {
        let settings = self.bucket(bucket)?.settings();
        let (path, inode) = self.object(bucket, key)?;
        self.opened(path, &inode, span, settings).map(ObjectAnswer::Opened)
    }

    fn opened(
        &self,
        path: String,
        inode: &Inode,
        span: Span,
        settings: Settings,
    ) -> Result<Box<Opened>> {
        let found = Object::of(inode)?.zip(inode.file());
        let (object, file) = found.ok_or_else(|| error!(NotFound, "The key does not exist"))?;
        let (offset, length) = span.within(&object);
        let slice = self.slice(inode.id, file, offset, length);
        Ok(Box::new(Opened { object, path, slice, settings }))
    }
}
