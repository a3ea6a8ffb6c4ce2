//! Where a repository's objects are: in a directory, or in a bucket. A key is a relative path.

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

    /// Succeeds also if there is no such object.
    fn delete(&self, key: &str) -> io::Result<()>;

    /// Everything below a folder. It may lack what is written meanwhile.
    fn list(&self, folder: &str) -> io::Result<Vec<ObjectInfo>>;

    /// Any name at the top level, unless the store is empty.
    fn any_name(&self) -> io::Result<Option<String>>;

    /// What else the store can do.
    fn kind(&self) -> StoreKind<'_>;
}

/// The two kinds of store differ in how commands share them.
#[derive(Clone, Copy)]
pub enum StoreKind<'a> {
    /// A prune excludes all other commands.
    Directory(&'a dyn LockedDirectory),
    /// Nothing excludes anything.
    Bucket(&'a dyn SharedBucket),
}

/// A store with locks, and with folders that appear and vanish at once.
pub trait LockedDirectory {
    /// Waits for a lock that lasts as long as the store, and prepares for writes if there are any.
    fn lock(&self, access: Access) -> io::Result<()>;

    /// Durably creates a folder that holds the bytes under each name of [`crate::COPIES`].
    fn put_twice(&self, folder: &str, bytes: &[u8]) -> io::Result<()>;

    /// Makes the names of all pieces durable, also of those that an interrupted backup has left.
    fn sync_pieces(&self) -> io::Result<()>;

    /// Durably removes folders of backups, and what interrupted commands have left.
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
    /// What has happened.
    pub cause: String,
    /// What to do next.
    pub help: String,
    /// Whether it may pass by itself.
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

/// Separates an error of the whole store, which is the outer one, from that of one object.
pub(crate) fn reached<T>(result: io::Result<T>) -> io::Result<io::Result<T>> {
    match result {
        Err(error) if StoreError::of(&error).is_some() => Err(error),
        result => Ok(result),
    }
}
