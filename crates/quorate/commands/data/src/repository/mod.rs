//! A directory of backups (docs/internals/backup-repository.md). These rules keep earlier backups
//! safe through any crash:
//!
//! 1. A file gets its name only when it is complete and synced, and never changes afterwards.
//! 2. A manifest is written after its pieces are durable, and removed before they are.
//! 3. Only the holder of the exclusive lock removes pieces.
//!
//! | file | what it does |
//! | --- | --- |
//! | here | creates, opens and locks a repository |
//! | `disk` | durable files and folders |
//! | `sealing` | compression, encryption and checksums |
//! | `pieces` | data, stored under its hash |
//! | `manifest`, `index` | what a backup consists of |

mod disk;
mod index;
mod manifest;
mod pieces;
mod sealing;
#[cfg(test)]
mod tests;

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use quorate_cli::failure::say;

use disk::COPIES;
pub(crate) use index::{Index, Stored};
pub(crate) use manifest::{Journal, Manifest, Part};
pub(crate) use pieces::{PIECE_BYTES, PieceId};
use sealing::Keys;

const CONFIG: &str = "config";
const BACKUPS: &str = "backups";
const PIECES: &str = "pieces";
const JOURNALS: &str = "journals";
const TEMPORARY: &str = "temporary";
const LOCK: &str = "lock";

/// What a command does with a repository.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    /// Adds a backup, and creates the repository if necessary.
    Add,
    /// Removes backups, and so excludes all other commands.
    Prune,
}

pub(crate) struct Repository {
    pub(crate) root: PathBuf,
    keys: Keys,
    _lock: Option<File>,
}

impl Repository {
    /// A new repository is encrypted if there is a password.
    pub(crate) fn open(root: &Path, password: Option<&[u8]>, access: Access) -> io::Result<Self> {
        if !Self::exists(root) {
            if access != Access::Add {
                return Err(io::Error::other(format!(
                    "it has no folder `{CONFIG}`, so it is not a repository"
                )));
            }
            create(root, password)?;
        }
        let config = disk::read_either(&root.join(CONFIG), &sealing::check_config)?;
        let (keys, _lock) = (Keys::open(&config, password)?, lock(root, access)?);
        if access != Access::Read {
            // Some copying tools leave out empty folders.
            for folder in [BACKUPS, PIECES, JOURNALS, TEMPORARY] {
                disk::make_folder(&root.join(folder))?;
            }
        }
        Ok(Self { root: root.into(), keys, _lock })
    }

    pub(crate) fn exists(root: &Path) -> bool {
        fs::exists(root.join(CONFIG)).unwrap_or(true)
    }

    /// The copies of the configuration and of the manifests that cannot be read.
    pub(crate) fn damaged_copies(&self) -> io::Result<Vec<io::Error>> {
        let mut found = Vec::new();
        for copy in COPIES {
            let config = disk::read(&self.root.join(CONFIG).join(copy), &sealing::check_config);
            found.extend(config.err());
            for id in self.backup_ids()? {
                let manifest = disk::read(&self.folder_of(id).join(copy), &|it| self.parse(id, it));
                found.extend(manifest.err());
            }
        }
        Ok(found)
    }

    /// Removes what interrupted commands have left. This needs [`Access::Prune`].
    pub(crate) fn clear_temporary(&self) -> io::Result<()> {
        for entry in fs::read_dir(self.root.join(TEMPORARY))? {
            let path = entry?.path();
            if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }?;
        }
        Ok(())
    }
}

fn create(root: &Path, password: Option<&[u8]>) -> io::Result<()> {
    disk::make_folder(root)?;
    let is_foreign = |name: &String| ![TEMPORARY, "lost+found"].contains(&name.as_str());
    let created = match disk::names(root)?.into_iter().find(is_foreign) {
        Some(name) => Err(io::Error::other(format!(
            "it holds `{name}` but no folder `{CONFIG}`, so it is neither empty nor a repository"
        ))),
        None => {
            disk::make_folder(&root.join(TEMPORARY))?;
            disk::write_twice(root, &root.join(CONFIG), &sealing::new_config(password)?)
        }
    };
    // Another backup may have created it first.
    if Repository::exists(root) { Ok(()) } else { created }
}

/// The kernel releases the lock when its process ends, so it is never stale.
fn lock(root: &Path, access: Access) -> io::Result<Option<File>> {
    let path = root.join(LOCK);
    let file = match File::options().read(true).append(true).create(true).open(&path) {
        Err(_) if access == Access::Read => match File::open(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            file => file?,
        },
        file => file?,
    };
    let is_exclusive = access == Access::Prune;
    match if is_exclusive { file.try_lock() } else { file.try_lock_shared() } {
        Err(TryLockError::WouldBlock) => {
            say("waiting for another command to finish with the repository");
            if is_exclusive { file.lock() } else { file.lock_shared() }?;
        }
        result => result?,
    }
    Ok(Some(file))
}
