//! A store in a directory, whose files and folders appear whole or not at all.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use quorate_bulk::{rename_durably, sync_parent, write_then_rename};

use crate::shell::random_u64;
use crate::{
    Access, BACKUPS, COPIES, JOURNALS, LockedDirectory, ObjectInfo, PIECES, RepositoryStore, Shell,
    StoreKind,
};

const TEMPORARY: &str = "temporary";
const LOCK: &str = "lock";

/// A store in a directory.
pub struct Directory {
    root: PathBuf,
    lock: OnceLock<File>,
    shell: Box<dyn Shell>,
}

fn make_folder(path: &Path) -> io::Result<()> {
    match DirBuilder::new().mode(0o700).create(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        made => made.and_then(|()| sync_parent(path)),
    }
}

/// The names in a folder. A folder that does not exist has none.
fn names(folder: &Path) -> io::Result<Vec<String>> {
    match fs::read_dir(folder) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            Ok(Vec::new())
        }
        entries => entries?.map(|it| Ok(it?.file_name().to_string_lossy().into())).collect(),
    }
}

impl Directory {
    /// The directory need not exist yet.
    pub fn new(root: &Path, shell: Box<dyn Shell>) -> Self {
        Self { root: root.into(), lock: OnceLock::new(), shell }
    }

    fn temporary(&self) -> io::Result<PathBuf> {
        Ok(self.root.join(TEMPORARY).join(format!("{:016x}", random_u64(&*self.shell)?)))
    }

    /// Writes a file. Its name is durable once the caller has synced its folder.
    fn write(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        write_then_rename(&self.temporary()?, path, 0o600, |file| file.write_all(bytes))
    }

    /// Opens the lock file. A reader may go without it, because the repository may be a copy on read-only
    /// storage.
    fn open_lock(&self, access: Access) -> io::Result<Option<File>> {
        let path = self.root.join(LOCK);
        match File::options().read(true).append(true).create(true).open(&path) {
            Err(_) if access == Access::Read => match File::open(&path) {
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
                file => file.map(Some),
            },
            file => file.map(Some),
        }
    }
}

impl RepositoryStore for Directory {
    fn address(&self) -> String {
        self.root.components().as_path().display().to_string()
    }

    fn get(&self, key: &str) -> io::Result<Vec<u8>> {
        fs::read(self.root.join(key))
    }

    fn put(&self, key: &str, bytes: &[u8]) -> io::Result<()> {
        let path = self.root.join(key);
        make_folder(path.parent().expect("an object has a folder"))?;
        self.write(&path, bytes)
    }

    fn delete(&self, key: &str) -> io::Result<()> {
        match fs::remove_file(self.root.join(key)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    fn list(&self, folder: &str) -> io::Result<Vec<ObjectInfo>> {
        let mut found = Vec::new();
        for name in names(&self.root.join(folder))? {
            let mut key = format!("{folder}/{name}");
            let metadata = match fs::metadata(self.root.join(&key)) {
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                metadata => metadata?,
            };
            if metadata.is_dir() {
                found.append(&mut self.list(&key)?);
                key.push('/');
            }
            let modified_ms = metadata.mtime().max(0).cast_unsigned().saturating_mul(1_000);
            found.push(ObjectInfo { key, bytes: metadata.len(), modified_ms });
        }
        Ok(found)
    }

    fn any_name(&self) -> io::Result<Option<String>> {
        let is_foreign = |name: &String| ![TEMPORARY, "lost+found"].contains(&name.as_str());
        Ok(names(&self.root)?.into_iter().find(is_foreign))
    }

    fn kind(&self) -> StoreKind<'_> {
        StoreKind::Directory(self)
    }
}

impl LockedDirectory for Directory {
    /// Locks the repository. The kernel releases the lock when its process ends, so it is never stale.
    fn lock(&self, access: Access) -> io::Result<()> {
        let Some(file) = self.open_lock(access)? else { return Ok(()) };
        let is_exclusive = access == Access::Prune;
        match if is_exclusive { file.try_lock() } else { file.try_lock_shared() } {
            Err(TryLockError::WouldBlock) => {
                self.shell
                    .print_message("waiting for another command to finish with the repository");
                if is_exclusive { file.lock() } else { file.lock_shared() }?;
            }
            result => result?,
        }
        self.lock.get_or_init(|| file);
        if access != Access::Read {
            // Some copying tools leave out empty folders.
            for folder in [BACKUPS, PIECES, JOURNALS, TEMPORARY] {
                make_folder(&self.root.join(folder))?;
            }
        }
        Ok(())
    }

    fn put_twice(&self, folder: &str, bytes: &[u8]) -> io::Result<()> {
        let temporary = self.temporary()?;
        [&self.root, &self.root.join(TEMPORARY), &temporary]
            .into_iter()
            .try_for_each(|it| make_folder(it))?;
        COPIES.iter().try_for_each(|copy| self.write(&temporary.join(copy), bytes))?;
        File::open(&temporary)?.sync_all()?;
        rename_durably(&temporary, &self.root.join(folder))
    }

    fn sync_pieces(&self) -> io::Result<()> {
        let folder = self.root.join(PIECES);
        let mut names = names(&folder)?.into_iter().chain([".".into()]);
        names.try_for_each(|name| File::open(folder.join(name))?.sync_all())
    }

    /// Moves the folders out of `backups`, syncs that folder, and then deletes them. The sync also covers the
    /// moves of an interrupted earlier call.
    fn remove_backups(&self, folders: &[String]) -> io::Result<()> {
        folders.iter().try_for_each(|it| fs::rename(self.root.join(it), self.temporary()?))?;
        File::open(self.root.join(BACKUPS))?.sync_all()?;
        for entry in fs::read_dir(self.root.join(TEMPORARY))? {
            let path = entry?.path();
            if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }?;
        }
        Ok(())
    }
}
