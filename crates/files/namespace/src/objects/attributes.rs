//! What is stored with an object. User metadata is stored as `user.*` attributes, and the rest as
//! one `system.s3` attribute.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use quorate_contracts::{Malformed, WireFormat, WireReader, WireWriter, wire_format};

use super::requests::Version;
use super::stored::decode;
use crate::codec::{Ordered, encoded};
use crate::error::{Error, Result, ensure};
use crate::inode::{Inode, field};
use crate::xattrs::{self, Xattrs};

const SYSTEM: &str = "system.s3";
const USER: &str = "user.";
/// The size limit of the stored attributes. It leaves room for the lengths of 10,000 parts that all differ.
const BYTES_MAX: usize = 128 << 10;

/// Identifies an object's content.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Etag {
    /// The MD5 of the content, if `parts` is 0.
    pub hash: [u8; 16],
    /// The number after the hyphen, which tells clients that the hash is not the content's MD5.
    pub parts: u16,
}
wire_format!(Ordered: struct Etag { hash, parts });

impl fmt::Display for Etag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // A listing has a thousand ETags, and `{:032x}` takes several times as long.
        let digit = |nibble: u8| b"0123456789abcdef"[usize::from(nibble)];
        let digits = self.hash.map(|byte| [digit(byte >> 4), digit(byte & 0x0f)]);
        f.write_str(str::from_utf8(digits.as_flattened()).map_err(|_| fmt::Error)?)?;
        if self.parts > 0 { write!(f, "-{}", self.parts) } else { Ok(()) }
    }
}

impl Etag {
    /// The ETag of a file that was not written through S3. Extent lists only grow, and their ids are
    /// never reused, so it changes whenever the content does.
    fn of(Version { content, length }: Version) -> Self {
        Self { hash: (u128::from(content) << 64 | u128::from(length)).to_be_bytes(), parts: 1 }
    }
}

/// A checksum algorithm of S3.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "the names are those of the algorithms")]
pub enum Algorithm {
    Crc32,
    Crc32c,
    Crc64Nvme,
    Sha1,
    Sha256,
}
wire_format!(Ordered: enum Algorithm { 1 => Crc32, 2 => Crc32c, 3 => Crc64Nvme, 4 => Sha1, 5 => Sha256 });

/// A checksum that the client asked for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Checksum {
    /// The algorithm.
    pub algorithm: Algorithm,
    /// Whether this is a checksum of the parts' checksums.
    pub is_composite: bool,
    /// The big-endian value. It is empty in an upload that is not complete.
    pub value: Bytes,
}
wire_format!(Ordered: struct Checksum { algorithm, is_composite, value });

/// The parts that an object was made from.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Parts {
    /// The id of the upload, by which a repeated completion is recognized.
    pub upload: String,
    /// Runs of parts: how many there are, and the length of each.
    pub runs: Vec<(u16, u64)>,
    /// The parts' checksums, one after the other, or nothing if there are too many.
    pub checksums: Bytes,
}
wire_format!(Ordered: struct Parts { upload, runs, checksums });

impl Parts {
    /// The length of each part.
    pub fn lengths(&self) -> impl Iterator<Item = u64> {
        self.runs.iter().flat_map(|&(count, length)| std::iter::repeat_n(length, count.into()))
    }
}

/// The attributes that describe the content. They are dropped if the file is changed in place.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Digest {
    /// The ETag.
    pub etag: Etag,
    /// The checksum, if there is one.
    pub checksum: Option<Checksum>,
    /// The parts, if the object comes from a multipart upload.
    pub parts: Option<Parts>,
}
wire_format!(Ordered: struct Digest { etag, checksum, parts });

/// Keys and values, sorted by key.
pub type Tags = BTreeMap<String, String>;

/// The attributes that a client chooses for an object.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Attributes {
    /// Headers such as `content-type`, by lowercase name.
    pub headers: BTreeMap<String, Bytes>,
    /// The values of `x-amz-meta-*`, by the rest of the name.
    pub metadata: BTreeMap<String, Bytes>,
    /// The tags.
    pub tags: Tags,
    /// Whether anyone may read the object, if it has an ACL of its own.
    pub is_public: Option<bool>,
}
wire_format!(Ordered: struct Attributes { headers, metadata, tags, is_public });

/// The value of `system.s3`.
#[derive(Default)]
pub(super) struct Stored {
    pub(super) digest: Option<Digest>,
    pub(super) headers: BTreeMap<String, Bytes>,
    pub(super) tags: Tags,
    pub(super) is_public: Option<bool>,
}
wire_format!(Ordered: struct Stored { digest, headers, tags, is_public });

impl Stored {
    pub(super) fn of(xattrs: &Xattrs) -> Result<Self> {
        decode(SYSTEM, xattrs.get(SYSTEM)).map(Option::unwrap_or_default)
    }

    /// Decodes only the first field.
    fn digest_of(xattrs: &Xattrs) -> Result<Option<Digest>> {
        let Some(bytes) = xattrs.get(SYSTEM) else { return Ok(None) };
        <Option<Digest> as WireFormat<Ordered>>::decode(&mut WireReader::from_slice(bytes))
            .map_err(|why| Error::malformed(format_args!("{SYSTEM} ({why})")))
    }

    pub(super) fn store(&self, xattrs: &mut Xattrs) -> Result<()> {
        xattrs.insert(SYSTEM.into(), encoded(self).into());
        let fits = xattrs::bytes(xattrs) <= BYTES_MAX;
        ensure!(fits, InvalidArgument, "An object's attributes have at most {BYTES_MAX} bytes");
        Ok(())
    }
}

impl Attributes {
    pub(super) fn of(xattrs: &Xattrs) -> Result<(Self, Option<Digest>)> {
        let Stored { digest, headers, tags, is_public } = Stored::of(xattrs)?;
        let of_user = |(name, value): (&String, &Bytes)| {
            Some((name.strip_prefix(USER)?.to_owned(), value.clone()))
        };
        let metadata = xattrs.iter().filter_map(of_user).collect();
        Ok((Self { headers, metadata, tags, is_public }, digest))
    }

    pub(super) fn to_xattrs(&self, digest: Digest) -> Result<Xattrs> {
        let Self { headers, metadata, tags, is_public } = self.clone();
        let of_user = metadata.into_iter().map(|(name, value)| (format!("{USER}{name}"), value));
        let mut xattrs = of_user.collect();
        Stored { digest: Some(digest), headers, tags, is_public }.store(&mut xattrs)?;
        Ok(xattrs)
    }
}

/// A file's attributes, without those that describe its content.
pub(crate) fn without_digest(file: &Inode) -> Result<Xattrs> {
    let mut xattrs = file.xattrs.clone();
    if let Some(value) = xattrs.get_mut(SYSTEM) {
        *value = encoded(&Stored { digest: None, ..Stored::of(&file.xattrs)? }).into();
    }
    Ok(xattrs)
}

/// The attributes that keep a copy of a file private, if the file's own ACL is `private`.
pub(crate) fn privacy_of(source: &Inode) -> Result<Xattrs> {
    let is_public = Stored::of(&source.xattrs)?.is_public.filter(|is_public| !is_public);
    let stored = is_public.map(|_| Stored { is_public, ..Stored::default() });
    Ok(stored.iter().map(|stored| (SYSTEM.into(), encoded(stored).into())).collect())
}

/// Stores a file's ETag, so that it stays the same if the content gets another id.
pub(crate) fn keep_etag(inode: &mut Inode) -> Result<()> {
    if let Some(Object { digest, .. }) = Object::of(inode)? {
        let stored = Stored { digest: Some(digest), ..Stored::of(&inode.xattrs)? };
        inode.xattrs.insert(SYSTEM.into(), encoded(&stored).into());
    }
    Ok(())
}

impl Inode {
    /// Whether anyone may read the object, if it has an ACL of its own.
    pub fn is_public(&self) -> Result<Option<bool>> {
        Ok(Stored::of(&self.xattrs)?.is_public)
    }

    /// Gives the object the ACL `private`.
    pub fn make_private(&mut self) -> Result<()> {
        Stored { is_public: Some(false), ..Stored::of(&self.xattrs)? }.store(&mut self.xattrs)
    }
}

/// An object, or a part of an upload.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Object {
    /// The file id, which every write through S3 changes.
    pub id: u64,
    /// The content and its length.
    pub version: Version,
    /// When the content was last written.
    pub modified_ms: i64,
    /// When it arrived at its key, if that was later.
    pub arrived_ms: Option<i64>,
    /// The user who wrote it.
    pub owner: String,
    /// The ETag, the checksum and the parts. Listings leave out the parts.
    pub digest: Digest,
    /// The attributes that the client chose. Listings leave them out.
    pub attributes: Attributes,
}

/// The tag that precedes the time of arrival, which only cluster level 15 records. No encoded file id starts
/// with this byte.
const ARRIVAL_TAG: u8 = 0;

impl WireFormat<Ordered> for Object {
    fn encode(&self, out: &mut WireWriter) {
        macro_rules! fields {
            ($($field:ident),*) => { $(WireFormat::<Ordered>::encode(&self.$field, out);)* };
        }
        if let Some(arrived_ms) = &self.arrived_ms {
            out.u8(ARRIVAL_TAG);
            WireFormat::<Ordered>::encode(arrived_ms, out);
        }
        fields!(id, version, modified_ms, owner, digest, attributes);
    }

    fn decode(input: &mut WireReader<'_>) -> std::result::Result<Self, Malformed> {
        let has_arrival = input.clone().u8() == Ok(ARRIVAL_TAG);
        Ok(Self {
            arrived_ms: if has_arrival {
                input.u8()?;
                Some(field(input)?)
            } else {
                None
            },
            id: field(input)?,
            version: field(input)?,
            modified_ms: field(input)?,
            owner: field(input)?,
            digest: field(input)?,
            attributes: field(input)?,
        })
    }
}

impl Object {
    /// The time from which lifecycle rules count the object's age.
    pub fn created_ms(&self) -> i64 {
        self.arrived_ms.unwrap_or(self.modified_ms)
    }

    /// Returns `None` for a directory.
    pub(super) fn of(inode: &Inode) -> Result<Option<Self>> {
        let (attributes, digest) = Attributes::of(&inode.xattrs)?;
        Ok(Self::with(inode, attributes, digest))
    }

    fn with(inode: &Inode, attributes: Attributes, digest: Option<Digest>) -> Option<Self> {
        let version = Version::of(inode.file()?);
        let digest = digest.unwrap_or(Digest { etag: Etag::of(version), ..Digest::default() });
        let id = inode.id;
        let modified_ms = inode.modified_ms;
        let owner = inode.owner.as_str().into();
        let arrived_ms = inode.arrived_ms().filter(|it| *it > modified_ms);
        Some(Self { id, version, modified_ms, arrived_ms, owner, digest, attributes })
    }

    pub(super) fn listed(inode: &Inode) -> Result<Option<Self>> {
        let digest = Stored::digest_of(&inode.xattrs)?.map(|it| Digest { parts: None, ..it });
        Ok(Self::with(inode, Attributes::default(), digest))
    }
}
