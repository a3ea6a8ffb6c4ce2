//! The attributes of files and directories. There are no hard links, so an inode is stored in its directory entry.

use quorate_contracts::{Malformed, WireFormat, WireReader, WireWriter, wire_format};
use smol_str::SmolStr;

use crate::acl::AclEntry;
use crate::codec::Ordered;
use crate::xattrs::Xattrs;

/// A file or directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Inode {
    /// The epoch in which this version of the entry was written (see `versions.rs`).
    pub(crate) born: u64,
    /// The file id. It survives renames and is never reused.
    pub id: u64,
    /// The owning user.
    pub owner: SmolStr,
    /// The owning group.
    pub group: SmolStr,
    /// POSIX permission bits and the sticky bit. If the inode has an access ACL, the group bits
    /// hold the ACL mask.
    pub permission: u16,
    /// The ACL entries that the permission bits cannot express, in canonical order.
    pub acl: Vec<AclEntry>,
    /// When the file's content or the directory's entries last changed.
    pub modified_ms: i64,
    /// The access time. Reads do not update it.
    pub accessed_ms: i64,
    /// The attributes that are specific to a file or to a directory.
    pub kind: Kind,
    /// The extended attributes.
    pub xattrs: Xattrs,
}

/// A marker that replaces the kind's tag in the encoding if extended attributes precede the kind.
const XATTRS_TAG: u8 = 3;

impl WireFormat<Ordered> for Inode {
    fn encode(&self, out: &mut WireWriter) {
        macro_rules! fields {
            ($($field:ident),*) => { $(WireFormat::<Ordered>::encode(&self.$field, out);)* };
        }
        fields!(born, id, owner, group, permission, acl, modified_ms, accessed_ms);
        if !self.xattrs.is_empty() {
            out.u8(XATTRS_TAG);
            fields!(xattrs);
        }
        fields!(kind);
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        Ok(Self {
            born: field(input)?,
            id: field(input)?,
            owner: field(input)?,
            group: field(input)?,
            permission: field(input)?,
            acl: field(input)?,
            modified_ms: field(input)?,
            accessed_ms: field(input)?,
            xattrs: if input.clone().u8() == Ok(XATTRS_TAG) {
                input.u8()?;
                field(input)?
            } else {
                Xattrs::new()
            },
            kind: field(input)?,
        })
    }
}

pub(crate) fn field<T: WireFormat<Ordered>>(input: &mut WireReader<'_>) -> Result<T, Malformed> {
    T::decode(input)
}

/// The type of an inode.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// A file.
    File(File),
    /// A directory.
    Directory(Directory),
}
wire_format!(Ordered: enum Kind { 1 => File(file), 2 => Directory(directory) });

/// The attributes of a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct File {
    /// The id of an extent list (see `contents.rs`). The file consists of the first `length` bytes
    /// of that list.
    pub(crate) content: u64,
    /// The number of bytes.
    pub length: u64,
    /// The target number of replicas.
    pub replication: u16,
    /// HDFS's block size.
    pub block_size: u64,
}
wire_format!(Ordered: struct File { content, length, replication, block_size });

/// The attributes of a directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Directory {
    /// The number of entries.
    pub children: u64,
    /// The totals of the subtree, including this directory.
    pub usage: Usage,
    /// The limit on `usage.names()`.
    pub name_quota: Option<u64>,
    /// The limit on `usage.space`.
    pub space_quota: Option<u64>,
    /// Whether snapshots can be taken.
    pub snapshottable: bool,
}
wire_format!(Ordered: struct Directory { children, usage, name_quota, space_quota, snapshottable });

/// The totals of a subtree. Data that exists only in snapshots or the trash is not counted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Usage {
    /// The number of files.
    pub files: u64,
    /// The number of directories.
    pub directories: u64,
    /// The sum of the files' lengths.
    pub length: u64,
    /// The sum of each file's length times its replication factor.
    pub space: u64,
    /// The number of snapshots.
    pub snapshots: u64,
}
wire_format!(Ordered: struct Usage { files, directories, length, space, snapshots });

impl Usage {
    /// The number of files and directories.
    pub fn names(self) -> u64 {
        self.files + self.directories
    }

    /// The totals after replacing `old` with `new`. Byte totals use wrapping arithmetic, because
    /// cloning files can easily make them overflow.
    pub(crate) fn replacing(self, old: Self, new: Self) -> Self {
        Self {
            files: self.files - old.files + new.files,
            directories: self.directories - old.directories + new.directories,
            length: self.length.wrapping_sub(old.length).wrapping_add(new.length),
            space: self.space.wrapping_sub(old.space).wrapping_add(new.space),
            snapshots: self.snapshots - old.snapshots + new.snapshots,
        }
    }

    pub(crate) fn of(inode: Option<&Inode>) -> Self {
        inode.map(Inode::usage).unwrap_or_default()
    }
}

impl Kind {
    pub(crate) fn empty_directory() -> Self {
        let usage = Usage { directories: 1, ..Usage::default() };
        Self::Directory(Directory { usage, ..Directory::default() })
    }

    pub(crate) fn usage(self) -> Usage {
        match self {
            Self::Directory(directory) => directory.usage,
            Self::File(File { length, replication, .. }) => {
                let space = length.saturating_mul(replication.into());
                Usage { files: 1, length, space, ..Usage::default() }
            }
        }
    }
}

impl Inode {
    /// The file's attributes, if this is a file.
    pub fn file(&self) -> Option<File> {
        if let Kind::File(file) = self.kind { Some(file) } else { None }
    }

    /// The directory's attributes, if this is a directory.
    pub fn directory(&self) -> Option<Directory> {
        if let Kind::Directory(directory) = self.kind { Some(directory) } else { None }
    }

    /// Whether this is a directory.
    pub fn is_directory(&self) -> bool {
        matches!(self.kind, Kind::Directory(_))
    }

    /// The totals of this file, or of this directory and everything below it.
    pub fn usage(&self) -> Usage {
        self.kind.usage()
    }

    pub(crate) fn has_children(&self) -> bool {
        self.directory().is_some_and(|directory| directory.children > 0)
    }
}
