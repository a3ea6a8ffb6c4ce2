//! Writes an export's file atomically. Root writes as the owner of the directory, so that the
//! server which keeps its data there can read the file.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use quorate_cli::data_dir::{as_owner_of, create_private, unwritable};
use quorate_cli::failure::Failure;
use quorate_runtime::disk::rename_durably;

/// A file under a temporary name. It is removed unless it is published.
pub(super) struct Output {
    pub(super) file: File,
    temporary: PathBuf,
    to: PathBuf,
}

impl Output {
    pub(super) fn create(to: &Path) -> Result<Self, Failure> {
        let temporary = to.with_file_name(format!(".{}.unfinished", std::process::id()));
        let file = as_owner(&temporary, to, || {
            create_private(&temporary)?;
            File::options().read(true).write(true).open(&temporary)
        })?;
        Ok(Self { file, temporary, to: to.into() })
    }

    /// Renames the file to its final name, and returns its size.
    pub(super) fn publish(self) -> Result<u64, Failure> {
        as_owner(&self.temporary, &self.to, || {
            self.file.sync_all()?;
            rename_durably(&self.temporary, &self.to)?;
            Ok(self.file.metadata()?.len())
        })
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        _ = as_owner(&self.temporary, &self.to, || std::fs::remove_file(&self.temporary));
    }
}

fn as_owner<T>(
    temporary: &Path,
    to: &Path,
    work: impl FnOnce() -> io::Result<T>,
) -> Result<T, Failure> {
    let directory = temporary.with_file_name(".");
    as_owner_of(&directory, || work().map_err(|error| unwritable(to, error)))
}
