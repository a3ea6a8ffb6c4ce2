//! Reads the values that S3 stores in an inode's attributes. A value that does not decode fails the
//! request that depends on it, before that request writes anything.

use bytes::Bytes;
use quorate_contracts::WireFormat;

use super::attributes::Stored;
use super::locks::LockSettings;
use super::versioning::Stamp;
use crate::codec::Ordered;
use crate::error::{Error, Result};
use crate::inode::Inode;

pub(super) fn decode<T: WireFormat<Ordered>>(
    name: &str,
    value: Option<&Bytes>,
) -> Result<Option<T>> {
    let decoded = value.map(|bytes| T::from_slice(bytes)).transpose();
    decoded.map_err(|why| Error::malformed(format_args!("{name} ({why})")))
}

impl Inode {
    /// Fails if any value that the namespace reads from the attributes is malformed.
    pub fn check_stored(&self) -> Result<()> {
        Stored::of(&self.xattrs)?;
        Stamp::of(self)?;
        self.versioning()?;
        LockSettings::of(&self.settings()).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use quorate_contracts::StateMachine;

    use super::super::{Content, ObjectChange, ObjectQuery, Span, Target, Terms, VersionId, Write};
    use crate::{Caller, Change, Edit, Namespace, Outcome};

    fn apply(names: &mut Namespace, path: &str, change: Change) -> Outcome {
        let caller = Caller::superuser("hdfs");
        names.execute(&Edit { id: None, unix_ms: 0, caller, path: path.into(), change }.into())
    }

    fn s3(change: ObjectChange) -> Change {
        Change::Object(change.into())
    }

    fn put(key: &str) -> Change {
        let target = Target::Object { attributes: Default::default(), conditions: Vec::new() };
        let content = Content::Uploaded(Vec::new());
        let write =
            Write { key: key.into(), target, content, digest: Default::default(), replication: 1 };
        s3(ObjectChange::Write(write.into()))
    }

    /// Has the key `k` in `/plain`, and as the null version in `/locked`.
    fn sample() -> Namespace {
        let mut names = Namespace::default();
        for path in ["/plain", "/locked"] {
            let create = ObjectChange::CreateBucket { settings: Default::default() };
            apply(&mut names, path, s3(create)).unwrap();
            apply(&mut names, path, put("k")).unwrap();
        }
        apply(&mut names, "/locked", s3(ObjectChange::SetVersioning { is_enabled: true })).unwrap();
        apply(&mut names, "/locked", s3(ObjectChange::EnableLocks { default: None })).unwrap();
        names
    }

    fn garbled((path, attribute): (&str, &str)) -> Namespace {
        let mut names = sample();
        let caller = Caller::default();
        names.update(names.at(&caller, path).unwrap(), |inode| {
            inode.xattrs.insert(attribute.into(), vec![0xff].into());
            assert!(inode.check_stored().is_err());
        });
        names
    }

    const STAMP: (&str, &str) = ("/locked/k", "system.s3.version");
    const VERSIONING: (&str, &str) = ("/locked", "system.s3.setting.versioning");
    const LOCKS: (&str, &str) = ("/locked", "system.s3.setting.object-lock");
    const ATTRIBUTES: (&str, &str) = ("/plain/k", "system.s3");

    #[test]
    fn an_edit_that_depends_on_a_malformed_value_changes_nothing() {
        let delete = |version| {
            let change = ObjectChange::Delete { key: "k".into(), conditions: Vec::new() };
            Change::of_object(change, Terms { version, ..Terms::default() })
        };
        for (value, path, change) in [
            (STAMP, "/locked", delete(Some(VersionId::Null))),
            (STAMP, "/locked", delete(None)),
            (STAMP, "/locked", put("k")),
            (STAMP, "/locked", s3(ObjectChange::SetLegalHold { key: "k".into(), is_on: false })),
            (VERSIONING, "/locked", put("k")),
            (VERSIONING, "/locked", delete(None)),
            (VERSIONING, "/locked", s3(ObjectChange::SetVersioning { is_enabled: true })),
            (LOCKS, "/locked", put("new")),
            (LOCKS, "/locked", delete(Some(VersionId::Null))),
            (LOCKS, "/locked", s3(ObjectChange::Tick)),
            (LOCKS, "/locked", s3(ObjectChange::EnableLocks { default: None })),
            (
                ATTRIBUTES,
                "/plain",
                s3(ObjectChange::SetPublic { key: "k".into(), is_public: true }),
            ),
            (ATTRIBUTES, "/plain/k", Change::Copy { destination: "/copy".into() }),
            (ATTRIBUTES, "/plain/k", Change::Append { record: None, extents: Vec::new() }),
        ] {
            apply(&mut sample(), path, change.clone()).unwrap();
            let mut names = garbled(value);
            let before = names.digest();
            let outcome = apply(&mut names, path, change.clone());
            assert!(outcome.is_err_and(|it| it.is_malformed()), "{value:?} {change:?}");
            assert_eq!(names.digest(), before, "{value:?} {change:?}");
        }
    }

    #[test]
    fn a_read_fails_only_if_it_depends_on_the_malformed_value() {
        let open = ObjectQuery::OpenVersion { key: "k".into(), version: None, span: Span::ALL };
        for (value, bucket, is_read) in [
            (STAMP, "/locked", false),
            (ATTRIBUTES, "/plain", false),
            (VERSIONING, "/locked", true),
            (LOCKS, "/locked", true),
        ] {
            let answer = garbled(value).ask_objects(&Caller::default(), bucket, &open);
            assert_eq!(answer.is_ok(), is_read, "{value:?}");
        }
    }
}
