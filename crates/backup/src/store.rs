//! The storage backend of a repository: a directory or a bucket. A key is a relative path.

use std::io;

use crate::Access;

/// An entry of a listing.
#[derive(Clone, Debug)]
pub struct ObjectInfo {
    /// The whole key. That of a folder ends with a slash.
    pub key: String,
    /// The object's size.
    pub bytes: u64,
    /// When it was written, by the store's clock.
    pub modified_ms: u64,
}

/// Objects by key. Each call must see the effect of all calls that have returned, in any process.
pub trait RepositoryStore: Send + Sync {
    /// The path or URL, for messages.
    fn address(&self) -> String;

    /// Fails with `NotFound` if there is no such object.
    fn get(&self, key: &str) -> io::Result<Vec<u8>>;

    /// Writes an object, which appears whole or not at all.
    fn put(&self, key: &str, bytes: &[u8]) -> io::Result<()>;

    /// Deletes an object. It is no error if the object does not exist.
    fn delete(&self, key: &str) -> io::Result<()>;

    /// Lists all objects below a folder, recursively. Objects that are written during the listing may be
    /// missing.
    fn list(&self, folder: &str) -> io::Result<Vec<ObjectInfo>>;

    /// Any name at the top level, unless the store is empty.
    fn any_name(&self) -> io::Result<Option<String>>;

    /// The kind of store, with the operations that only that kind has.
    fn kind(&self) -> StoreKind<'_>;
}

/// The two kinds of store differ in how commands share them.
#[derive(Clone, Copy)]
pub enum StoreKind<'a> {
    /// A directory, in which a prune locks out all other commands.
    Directory(&'a dyn LockedDirectory),
    /// A bucket, which has no locks, so any commands may run concurrently.
    Bucket(&'a dyn SharedBucket),
}

/// A store that has locks, and can create and remove whole folders atomically.
pub trait LockedDirectory {
    /// Acquires a lock that is held until the store is dropped. Also prepares the store for writes, if
    /// `access` needs them.
    fn lock(&self, access: Access) -> io::Result<()>;

    /// Durably creates a folder that holds the bytes under each name of [`crate::COPIES`].
    fn put_twice(&self, folder: &str, bytes: &[u8]) -> io::Result<()>;

    /// Makes the names of all pieces durable, also of those that an interrupted backup has left.
    fn sync_pieces(&self) -> io::Result<()>;

    /// Durably removes the folders of backups, and any leftovers of interrupted commands.
    fn remove_backups(&self, folders: &[String]) -> io::Result<()>;
}

/// A store whose writes are durable when they return.
pub trait SharedBucket {
    /// Writes an object unless it exists.
    fn put_new(&self, key: &str, bytes: &[u8]) -> io::Result<()>;

    /// The clock of [`ObjectInfo::modified_ms`], as of the latest call.
    fn now_ms(&self) -> u64;
}

/// The store as a whole cannot be used, which says nothing about the object that was asked for.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{cause}")]
pub struct StoreError {
    /// The cause of the failure.
    pub cause: String,
    /// What to do next.
    pub help: String,
    /// Whether the failure may be temporary.
    pub is_transient: bool,
}

impl StoreError {
    /// The store's error within an I/O error.
    pub fn of(error: &io::Error) -> Option<&Self> {
        error.get_ref()?.downcast_ref()
    }
}

impl From<StoreError> for io::Error {
    fn from(error: StoreError) -> Self {
        Self::other(error)
    }
}

/// Splits a result in two. The outer error means that the whole store failed, and the inner one that only
/// this object did.
pub(crate) fn reached<T>(result: io::Result<T>) -> io::Result<io::Result<T>> {
    match result {
        Err(error) if StoreError::of(&error).is_some() => Err(error),
        result => Ok(result),
    }
}
