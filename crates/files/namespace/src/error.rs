//! Errors for refused requests. Messages use HDFS's wording where HDFS has an equivalent, because
//! clients match on the text.

use std::fmt;

use quorate_contracts::wire_format;

use crate::codec::Ordered;

/// Why a command or query was refused.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Error {
    /// The machine-readable cause.
    pub kind: ErrorKind,
    /// The human-readable message.
    pub message: String,
}
wire_format!(Ordered: struct Error { kind, message });

/// The cause of a refusal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ErrorKind {
    /// The path does not exist, or is a directory where a file is needed.
    NotFound,
    /// The name is taken.
    Exists,
    /// A directory is needed, but the path is a file.
    NotDirectory,
    /// The directory has entries.
    NotEmpty,
    /// The caller lacks permission.
    Denied,
    /// The path is not a legal name.
    InvalidPath,
    /// An argument is not valid for this file.
    InvalidArgument,
    /// A name is too long.
    NameTooLong,
    /// A directory would exceed its name quota.
    NameQuota,
    /// A directory would exceed its space quota.
    SpaceQuota,
    /// The access control list is invalid.
    Acl,
    /// A snapshot is missing, or an existing snapshot prevents the operation.
    Snapshot,
    /// The path is inside a read-only snapshot.
    ReadOnly,
    /// An extent refers to a sealed or unknown chunk, so the data must be rewritten to another
    /// chunk. The request can be retried with the same id.
    Fenced,
    /// Any other cause, such as an exceeded limit.
    Other,
    /// The namespace has used up its memory.
    MemoryFull,
    /// A [`Command::Step`](crate::Command::Step) has made progress, and must be repeated.
    Unfinished,
    /// The bucket does not exist.
    NoBucket,
    /// The multipart upload does not exist.
    NoUpload,
    /// A condition does not hold for the object.
    Precondition,
    /// The source of a write has changed since the gateway read it.
    Stale,
    /// The key has no version with this id.
    NoVersion,
    /// The version is a delete marker, where an object is needed.
    DeleteMarker,
    /// Object lock protects the version.
    Locked,
    /// The bucket does not have object lock.
    NoLocks,
    /// The bucket's policy is not the one that the gateway has assumed.
    OtherPolicy,
}
wire_format!(Ordered: enum ErrorKind {
    1 => NotFound, 2 => Exists, 3 => NotDirectory, 4 => NotEmpty, 5 => Denied, 6 => InvalidPath, 7 => InvalidArgument,
    8 => NameTooLong, 9 => NameQuota, 10 => SpaceQuota, 11 => Acl, 12 => Snapshot, 13 => ReadOnly, 14 => Fenced, 15 => Other,
    16 => MemoryFull, 17 => Unfinished, 18 => NoBucket, 19 => NoUpload, 20 => Precondition, 21 => Stale,
    22 => NoVersion, 23 => DeleteMarker, 24 => Locked, 25 => NoLocks, 26 => OtherPolicy,
});

/// How the message about a malformed value starts.
const MALFORMED: &str = "A stored value is malformed: ";

impl Error {
    /// The refusal of a request that depends on a stored value which does not decode.
    pub fn malformed(what: impl fmt::Display) -> Self {
        Self { kind: ErrorKind::Other, message: format!("{MALFORMED}{what}") }
    }

    /// Whether this comes from [`Self::malformed`].
    pub fn is_malformed(&self) -> bool {
        self.kind == ErrorKind::Other && self.message.starts_with(MALFORMED)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Error {}

pub(crate) type Result<T> = std::result::Result<T, Error>;

/// Builds an error from a kind and a formatted message.
macro_rules! error {
    ($kind:ident, $($message:tt)+) => {
        $crate::error::Error { kind: $crate::error::ErrorKind::$kind, message: format!($($message)+) }
    };
}

/// Returns an error unless the condition holds.
macro_rules! ensure {
    ($condition:expr, $($error:tt)+) => {
        let holds: bool = $condition;
        if !holds {
            return Err($crate::error::error!($($error)+));
        }
    };
}

pub(crate) use {ensure, error};
