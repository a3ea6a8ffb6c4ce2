//! Changes and queries of objects. The variant tags are part of the log format.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_contracts::wire_format;

use super::attributes::{Attributes, Checksum, Digest, Object, Tags};
use super::locks::{DefaultRetention, Lock, Retention};
use super::rewinding::{LostVersions, Position, Rewind, RewindStep};
use super::versioning::{Stamp, VersionId};
use crate::codec::Ordered;
use crate::extent::Extent;
use crate::inode::File;
use crate::query::Slice;

/// A bucket's settings by name, such as its CORS rules. The namespace understands only those of
/// versioning and object lock.
pub type Settings = BTreeMap<String, Bytes>;

/// A change in the bucket at the edit's path.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum ObjectChange {
    /// Creates the bucket unless it exists, and adds these settings in either case. It occurs only in old
    /// logs.
    CreateBucket { settings: Settings },
    /// Deletes a bucket that has no objects, together with its uploads.
    DeleteBucket,
    /// Replaces or removes one setting of the bucket.
    Configure { name: String, value: Option<Bytes> },
    /// Writes an object or a part.
    Write(Box<Write>),
    /// Permanently deletes an object or one of its versions. Returns false if there is none, whatever
    /// the conditions are. With versioning, and without a version, it adds a delete marker instead.
    Delete { key: String, conditions: Vec<Condition> },
    /// Replaces an object's tags.
    SetTags { key: String, tags: Tags },
    /// Decides whether anyone may read an object.
    SetPublic { key: String, is_public: bool },
    /// Begins a multipart upload with a new id.
    BeginUpload { key: String, upload: String, attributes: Attributes, checksum: Option<Checksum> },
    /// Deletes an upload and its parts.
    AbortUpload { key: String, upload: String },
    /// Creates a bucket with these settings. Returns false and changes nothing if it exists.
    CreateMissingBucket { settings: Settings },
    /// Makes an upload's object private, unless the upload has an ACL.
    KeepUploadPrivate { key: String, upload: String },
    /// Enables or suspends versioning.
    SetVersioning { is_enabled: bool },
    /// Enables object lock, and replaces the default retention.
    EnableLocks { default: Option<DefaultRetention> },
    /// Advances the steady clock of a bucket with object lock.
    Tick,
    /// Replaces or removes the retention of a version.
    SetRetention { key: String, retention: Option<Retention> },
    /// Turns the legal hold of a version on or off.
    SetLegalHold { key: String, is_on: bool },
    /// Adds a version that equals an older one, or else a delete marker.
    Reinstate { key: String, version: Option<VersionId> },
    /// Replaces the bucket's policy, or removes it if the document is empty.
    SetPolicy { digest: Bytes, document: Bytes },
    /// Like `Delete`, but a delete marker that hides an object may exceed the quotas.
    Remove { key: String, conditions: Vec<Condition> },
    /// Turns suspended versioning off. Returns false and changes nothing if that could lose a version.
    EndVersioning,
}
wire_format!(Ordered: enum ObjectChange {
    1 => CreateBucket { settings }, 2 => DeleteBucket, 3 => Configure { name, value }, 4 => Write(write),
    5 => Delete { key, conditions }, 6 => SetTags { key, tags }, 7 => SetPublic { key, is_public },
    8 => BeginUpload { key, upload, attributes, checksum }, 9 => AbortUpload { key, upload },
    10 => CreateMissingBucket { settings }, 11 => KeepUploadPrivate { key, upload },
    12 => SetVersioning { is_enabled }, 13 => EnableLocks { default }, 14 => Tick,
    15 => SetRetention { key, retention }, 16 => SetLegalHold { key, is_on }, 17 => Reinstate { key, version },
    18 => SetPolicy { digest, document }, 19 => Remove { key, conditions }, 20 => EndVersioning,
});

/// Additional preconditions and options of an [`ObjectChange`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Terms {
    /// The digest that the bucket's policy must have. It is empty if there must be no policy.
    pub policy: Option<Bytes>,
    /// The version to delete, change or copy, if not the current one.
    pub version: Option<VersionId>,
    /// The lock of a new object.
    pub lock: Lock,
    /// Whether a retention in governance mode is ignored.
    pub bypasses_governance: bool,
    /// Whether a majority has agreed on the edit's time. Only then can a retention count as expired.
    pub is_time_agreed: bool,
    /// Whether a deletion fails if the version has become the current object.
    pub spares_current: bool,
}
wire_format!(Ordered: struct Terms { policy, version, lock, bypasses_governance, is_time_agreed, spares_current });

/// Creates or replaces an object or a part.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Write {
    /// The key of the object.
    pub key: String,
    /// What is written.
    pub target: Target,
    /// Where the bytes come from.
    pub content: Content,
    /// Describes the bytes.
    pub digest: Digest,
    /// The target number of replicas.
    pub replication: u16,
}
wire_format!(Ordered: struct Write { key, target, content, digest, replication });

/// What a [`Write`] creates.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Target {
    /// The object, if all conditions hold for the object that it replaces.
    Object { attributes: Attributes, conditions: Vec<Condition> },
    /// A part of an upload.
    Part { upload: String, number: u16 },
}
wire_format!(Ordered: enum Target { 1 => Object { attributes, conditions }, 2 => Part { upload, number } });

/// The bytes of a [`Write`]. If a source no longer has its version, the write fails with
/// [`Stale`](crate::ErrorKind::Stale).
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Content {
    /// New bytes, which must be in open chunks.
    Uploaded(Vec<Extent>),
    /// A range of an object in the bucket at `path`. The chunks are shared.
    Copied { path: String, key: String, version: Version, offset: u64, length: u64 },
    /// These parts of an upload, which is deleted. The chunks are shared.
    Parts { upload: String, parts: Vec<(u16, Version)> },
}
wire_format!(Ordered: enum Content {
    1 => Uploaded(extents), 2 => Copied { path, key, version, offset, length }, 3 => Parts { upload, parts },
});

/// Identifies the bytes of a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Version {
    pub(super) content: u64,
    /// The number of bytes.
    pub length: u64,
}
wire_format!(Ordered: struct Version { content, length });

impl Version {
    pub(super) fn of(File { content, length, .. }: File) -> Self {
        Self { content, length }
    }
}

/// A precondition on an object.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Condition {
    /// It exists, and has one of these ETags. `*` matches any.
    Matches(Vec<String>),
    /// It does not exist, or has none of these ETags.
    MatchesNone(Vec<String>),
    /// It has this length.
    Length(u64),
    /// It was last modified in this second.
    ModifiedSecond(i64),
    /// It has this file id.
    Id(u64),
}
wire_format!(Ordered: enum Condition {
    1 => Matches(etags), 2 => MatchesNone(etags), 3 => Length(bytes), 4 => ModifiedSecond(second), 5 => Id(id),
});

impl Condition {
    /// Whether the condition holds for an existing object.
    pub fn holds(&self, object: &Object) -> bool {
        match self {
            Self::Matches(etags) => has_any(object, etags),
            Self::MatchesNone(etags) => !has_any(object, etags),
            Self::Length(bytes) => object.version.length == *bytes,
            Self::ModifiedSecond(second) => object.modified_ms.div_euclid(1_000) == *second,
            Self::Id(id) => object.id == *id,
        }
    }
}

fn has_any(object: &Object, etags: &[String]) -> bool {
    let own = object.digest.etag.to_string();
    etags.iter().any(|etag| etag == "*" || *etag == own)
}

/// A query about the bucket at the query's path.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum ObjectQuery {
    /// Returns [`ObjectAnswer::Buckets`] with the names after `after`. The path is ignored.
    Buckets { after: String },
    /// Returns [`ObjectAnswer::Bucket`].
    Bucket,
    /// Returns [`ObjectAnswer::Opened`].
    Open { key: String, span: Span },
    /// Returns [`ObjectAnswer::Objects`].
    List(Selection),
    /// Returns [`ObjectAnswer::Uploads`]. Of the uploads of the key `after`, those with ids greater
    /// than `after_upload` are included.
    Uploads { selection: Selection, after_upload: Option<String> },
    /// Returns [`ObjectAnswer::Parts`] with up to `count` parts whose numbers exceed `after`.
    Parts { key: String, upload: String, after: u16, count: u16 },
    /// Returns [`ObjectAnswer::Admitted`] if a write of `length` bytes would be accepted.
    Admit { key: String, target: Target, length: u64, replication: u16 },
    /// Returns [`ObjectAnswer::Version`] or [`ObjectAnswer::NoVersion`] for this version, or else for
    /// the newest one.
    OpenVersion { key: String, version: Option<VersionId>, span: Span },
    /// Returns [`ObjectAnswer::Versions`]. Of the versions of the key `after`, those that are older
    /// than `after_version` are included.
    Versions { selection: Selection, after_version: Option<VersionId> },
    /// Returns [`ObjectAnswer::Rewind`]. The caller must own the bucket.
    Rewind(Rewind),
    /// Returns [`ObjectAnswer::Policy`].
    Policy,
    /// Like `Rewind`, but returns [`ObjectAnswer::ExactRewind`]. It needs cluster level 15.
    ExactRewind(Rewind),
}
wire_format!(Ordered: enum ObjectQuery {
    1 => Buckets { after }, 2 => Bucket, 3 => Open { key, span }, 4 => List(selection),
    5 => Uploads { selection, after_upload }, 6 => Parts { key, upload, after, count },
    7 => Admit { key, target, length, replication }, 8 => OpenVersion { key, version, span },
    9 => Versions { selection, after_version }, 10 => Rewind(rewind), 11 => Policy,
    12 => ExactRewind(rewind),
});

/// Which bytes of an object to read. The range is cut at the object's end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Span {
    /// `length` bytes from `offset`.
    From { offset: u64, length: u64 },
    /// This many bytes at the end.
    Last(u64),
    /// The part at this position, counted from 1.
    Part(u16),
}
wire_format!(Ordered: enum Span { 1 => From { offset, length }, 2 => Last(length), 3 => Part(number) });

impl Span {
    /// No bytes.
    pub const NOTHING: Self = Self::From { offset: 0, length: 0 };
    /// All bytes.
    pub const ALL: Self = Self::From { offset: 0, length: u64::MAX };
}

/// Selects a page of keys, as S3's listings do.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Selection {
    /// Only keys that start with this are listed.
    pub prefix: String,
    /// Unless this is empty, keys that contain it after the prefix are grouped.
    pub delimiter: String,
    /// Only keys and groups greater than this are listed.
    pub after: String,
    /// The most keys and groups. A page may have fewer even if more follow.
    pub count: u16,
}
wire_format!(Ordered: struct Selection { prefix, delimiter, after, count });

/// A page of keys in order. An entry without a value is a group, which S3 calls a common prefix.
pub type Listing<T> = Vec<(String, Option<T>)>;

/// The answer to an [`ObjectQuery`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum ObjectAnswer {
    /// A page of buckets, and the name after which the next page starts.
    Buckets { buckets: Vec<Bucket>, next: Option<String> },
    /// The bucket.
    Bucket(Bucket),
    /// An object and some of its bytes.
    Opened(Box<Opened>),
    /// A page of objects.
    Objects { entries: Listing<Object>, has_more: bool },
    /// A page of uploads, without their attributes.
    Uploads { entries: Listing<Upload>, has_more: bool },
    /// An upload and a page of its parts, by number.
    Parts { upload: Box<Upload>, parts: Vec<(u16, Object)>, has_more: bool },
    /// The write can start.
    Admitted,
    /// A version, which may be a delete marker, and some of its bytes.
    Version { opened: Box<Opened>, stamp: Stamp },
    /// The key has no such version. These are the bucket's settings.
    NoVersion { settings: Settings },
    /// A page of versions.
    Versions { entries: Listing<ListedVersion>, has_more: bool },
    /// A page of a rewind, and where the next one starts.
    Rewind { steps: Vec<RewindStep>, next: Option<Position> },
    /// The bucket's policy. Both fields are empty if there is none.
    Policy { digest: Bytes, document: Bytes },
    /// Like `Rewind`, without steps for the keys whose version of that time may be gone.
    ExactRewind { steps: Vec<RewindStep>, lost: LostVersions, next: Option<Position> },
}
wire_format!(Ordered: enum ObjectAnswer {
    1 => Buckets { buckets, next }, 2 => Bucket(bucket), 3 => Opened(opened), 4 => Objects { entries, has_more },
    5 => Uploads { entries, has_more }, 6 => Parts { upload, parts, has_more }, 7 => Admitted,
    8 => Version { opened, stamp }, 9 => NoVersion { settings }, 10 => Versions { entries, has_more },
    11 => Rewind { steps, next }, 12 => Policy { digest, document }, 13 => ExactRewind { steps, lost, next },
});

/// A version or a delete marker in a listing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ListedVersion {
    /// The object. That of a delete marker is empty.
    pub object: Object,
    /// The version's id, kind and lock.
    pub stamp: Stamp,
    /// Whether the key has no newer version.
    pub is_latest: bool,
}
wire_format!(Ordered: struct ListedVersion { object, stamp, is_latest });

/// A directory in the root whose name S3 allows.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Bucket {
    /// The name.
    pub name: String,
    /// The directory's owner.
    pub owner: String,
    /// When it was created. For a directory that S3 did not create, when it was last modified.
    pub created_ms: i64,
    /// The settings. In a listing, their values are empty.
    pub settings: Settings,
}
wire_format!(Ordered: struct Bucket { name, owner, created_ms, settings });

/// An object that is being read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Opened {
    /// The object.
    pub object: Object,
    /// The file's path, at which [`QueryKind::Read`](crate::QueryKind::Read) finds further extents.
    pub path: String,
    /// The bytes.
    pub slice: Slice,
    /// The settings of the bucket at the same moment.
    pub settings: Settings,
}
wire_format!(Ordered: struct Opened { object, path, slice, settings });

/// A multipart upload that is not complete.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Upload {
    /// The id.
    pub id: String,
    /// The user who began it.
    pub owner: String,
    /// When it began.
    pub begun_ms: i64,
    /// The kind of checksum that the object will have.
    pub checksum: Option<Checksum>,
    /// The attributes that the object will have.
    pub attributes: Attributes,
}
wire_format!(Ordered: struct Upload { id, owner, begun_ms, checksum, attributes });
