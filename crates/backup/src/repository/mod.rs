//! A store of backups. These rules keep earlier backups safe through any crash:
//!
//! 1. An object appears only when it is complete, and only a repair writes it again.
//! 2. A backup is listed after its pieces are durable, and unlisted before they are removed.
//! 3. In a directory, only the holder of the exclusive lock removes pieces. A bucket has no locks,
//!    and follows the rules in `sharing`.
//!
//! | file | what it does |
//! | --- | --- |
//! | here | creates and opens a repository |
//! | `sealing` | compression, encryption and checksums |
//! | `pieces` | data, stored under its hash |
//! | `manifest`, `ranges`, `index` | what a backup consists of |
//! | `listing` | which backups there are |
//! | `adding` | adds a backup |
//! | `damage` | marks damaged pieces, and replaces damaged copies |
//! | `sharing` | removes pieces while other commands run |

mod adding;
mod damage;
mod index;
mod listing;
mod manifest;
mod pieces;
mod ranges;
mod sealing;
mod sharing;

use std::io::{self, ErrorKind};
use std::sync::Mutex;

pub use adding::NewBackup;
pub use index::{Index, Stored};
pub use listing::Survey;
pub(crate) use manifest::Journal;
pub use manifest::{Manifest, Part, SCHEDULED};
pub(crate) use pieces::Pieces;
pub use pieces::{PIECE_BYTES, PieceId};
pub(crate) use ranges::RangeWriter;
use sealing::{Format, Keys};

use crate::shell::random_u64;
use crate::store::reached;
use crate::{RepositoryStore, SharedBucket, Shell, StoreKind};

/// The folder of the configuration.
pub const CONFIG: &str = "config";
/// The folder that has one folder for each backup.
pub const BACKUPS: &str = "backups";
/// The folder of the pieces.
pub const PIECES: &str = "pieces";
/// The folder of the journals, which list the pieces that unfinished backups have stored.
pub const JOURNALS: &str = "journals";
/// The configuration and each manifest are stored twice. No other object refers to them, so only a second
/// copy reveals that one is lost.
pub const COPIES: [&str; 2] = ["copy-1", "copy-2"];

/// The kind of access that a command needs to a repository.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Access {
    /// Adds and removes no backup.
    Read,
    /// Adds a backup, and creates the repository if necessary.
    Add,
    /// Removes backups.
    Prune,
}

/// An open repository.
pub struct Repository {
    store: Box<dyn RepositoryStore>,
    shell: Box<dyn Shell>,
    format: Format,
    keys: Keys,
    /// A cache of the pieces in the folders listed so far. Some may have been deleted since.
    seen: Mutex<Pieces>,
}

type Parse<'a, T> = &'a dyn Fn(Vec<u8>) -> io::Result<T>;

impl Repository {
    /// Opens a repository, and creates it if necessary for [`Access::Add`]. A new repository is encrypted if
    /// there is a password.
    pub fn open(
        store: Box<dyn RepositoryStore>,
        shell: Box<dyn Shell>,
        password: Option<&[u8]>,
        access: Access,
    ) -> io::Result<Self> {
        if !exists(&*store)? {
            if access != Access::Add {
                let cause = format!("it has no folder `{CONFIG}`, so it is not a repository");
                return Err(io::Error::other(cause));
            }
            create(&*store, &*shell, password)?;
        }
        let (format, config) = read_either(&*store, CONFIG, &sealing::check_config)?;
        let keys = Keys::open(&config, password)?;
        format.check(store.kind(), access)?;
        match store.kind() {
            StoreKind::Directory(directory) => directory.lock(access)?,
            StoreKind::Bucket(bucket) if access == Access::Add => copy_config(&*store, bucket)?,
            StoreKind::Bucket(_) => {}
        }
        Ok(Self { store, shell, format, keys, seen: Mutex::default() })
    }

    /// The path or URL, for messages.
    pub fn address(&self) -> String {
        self.store.address()
    }

    pub(crate) fn shell(&self) -> &dyn Shell {
        &*self.shell
    }

    /// Describes each copy of the configuration that cannot be read.
    pub(crate) fn damaged_config(&self) -> io::Result<Vec<String>> {
        self.damaged_copies(CONFIG, &sealing::check_config)
    }

    fn damaged_copies<T>(&self, folder: &str, parse: Parse<'_, T>) -> io::Result<Vec<String>> {
        let mut found = Vec::new();
        for key in copies_in(folder) {
            found.extend(reached(read(&*self.store, &key, parse))?.err().map(|it| it.to_string()));
        }
        Ok(found)
    }

    fn seal(&self, bytes: Vec<u8>) -> io::Result<Vec<u8>> {
        self.keys.seal(bytes, self.shell())
    }

    /// Generates a unique key in a folder.
    fn new_key(&self, folder: &str) -> io::Result<String> {
        Ok(key_of(folder, random_u64(self.shell())?))
    }
}

fn exists(store: &dyn RepositoryStore) -> io::Result<bool> {
    Ok(!store.list(CONFIG)?.is_empty())
}

fn create(
    store: &dyn RepositoryStore,
    shell: &dyn Shell,
    password: Option<&[u8]>,
) -> io::Result<()> {
    let config = sealing::new_config(Format::of(store.kind()), password, shell)?;
    let created = match (store.any_name()?, store.kind()) {
        (Some(name), _) => Err(io::Error::other(format!(
            "it holds `{name}` but no folder `{CONFIG}`, so it is neither empty nor a repository"
        ))),
        (None, StoreKind::Directory(directory)) => directory.put_twice(CONFIG, &config),
        (None, StoreKind::Bucket(bucket)) => bucket.put_new(&copies_in(CONFIG)[0], &config),
    };
    // Ignore a failure if another backup has created the repository first.
    if exists(store)? { Ok(()) } else { created }
}

/// Creates the configuration's second copy from the first, if it is missing. If several backups create a
/// repository at once, the one that writes the first copy wins.
fn copy_config(store: &dyn RepositoryStore, bucket: &dyn SharedBucket) -> io::Result<()> {
    let [first, second] = copies_in(CONFIG);
    if store.list(CONFIG)?.iter().any(|it| it.key == second) {
        return Ok(());
    }
    bucket.put_new(&second, &store.get(&first)?)
}

fn key_of(folder: &str, id: u64) -> String {
    format!("{folder}/{id:016x}")
}

fn parse_id(name: &str) -> Option<u64> {
    u64::from_str_radix(name, 16).ok().filter(|id| format!("{id:016x}") == name)
}

fn copies_in(folder: &str) -> [String; 2] {
    COPIES.map(|copy| format!("{folder}/{copy}"))
}

/// Reads an object. An error names it, and keeps its kind.
fn read<T>(store: &dyn RepositoryStore, key: &str, parse: Parse<'_, T>) -> io::Result<T> {
    reached(store.get(key))?.and_then(parse).map_err(|error| named(store, key, error))
}

fn named(store: &dyn RepositoryStore, key: &str, error: io::Error) -> io::Error {
    let is_missing = error.kind() == ErrorKind::NotFound;
    let cause = if is_missing { "it is missing".into() } else { error.to_string() };
    io::Error::new(error.kind(), format!("{}/{key}: {cause}", store.address()))
}

/// Fails with `NotFound` only if both copies are missing.
fn read_either<T>(store: &dyn RepositoryStore, folder: &str, parse: Parse<'_, T>) -> io::Result<T> {
    let [first, second] = copies_in(folder);
    reached(read(store, &first, parse))?.or_else(|earlier| {
        let is_missing = |error: &io::Error| error.kind() == ErrorKind::NotFound;
        read(store, &second, parse)
            .map_err(|error| if is_missing(&error) { earlier } else { error })
    })
}
