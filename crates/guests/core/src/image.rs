//! An image is what a guest starts from, and what its primary exports. Its first byte tells whether
//! a tree of files or a checkpoint follows.

use bytes::Bytes;
use quorate_contracts::{Malformed, WireFormat, wire_format};

use crate::Leb128;

/// The maximum size of the files that `quorate guest run` uploads.
pub const FILES_BYTES_MAX: usize = 256 << 20;

/// A file, or a directory with everything below it. A directory comes before its entries.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Tree(pub Vec<TreeEntry>);

wire_format!(Leb128: struct Tree { 0 });

impl Tree {
    /// The first byte of an image that holds only files.
    pub const TAG: u8 = 1;

    /// Encodes the files as an image.
    pub fn to_image(&self) -> Vec<u8> {
        let mut image = vec![Self::TAG];
        self.append_to(&mut image);
        image
    }

    /// The inverse of [`Self::to_image`].
    pub fn from_image(image: &Bytes) -> Result<Self, Malformed> {
        let rest = image.strip_prefix(&[Self::TAG]).ok_or(Malformed("it holds no files"))?;
        Self::from_bytes(&image.slice_ref(rest))
    }
}

/// One name in a tree.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TreeEntry {
    /// The path from the top of the tree. It is empty for the top itself.
    pub path: Bytes,
    /// The time of the last change, since 1970.
    pub modified_ns: u64,
    /// What the name refers to.
    pub content: Content,
}

wire_format!(Leb128: struct TreeEntry { path, modified_ns, content });

/// What a name refers to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Content {
    /// A directory.
    Directory,
    /// A file with its data.
    File(Bytes),
    /// A symbolic link with its target.
    Link(Bytes),
}

wire_format!(Leb128: enum Content { 1 => Directory, 2 => File(data), 3 => Link(target) });

/// A request for an image. The primary answers with a 64-bit length and the image. The length is 0
/// if the path does not exist.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Export {
    /// A checkpoint, or all files if the guest cannot be captured.
    State,
    /// The files at this path.
    Files(String),
}

wire_format!(Leb128: enum Export { 1 => State, 2 => Files(path) });
