//! Decides where in a chunk directory a file is. Once the directory is crowded, a new chunk file goes
//! into one of 256 subdirectories, which is named after the last two digits of its id. No file moves.

use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_storage::is_shortage;

/// A directory with this many files is crowded.
const CROWD: usize = 10_000;

/// Whether a chunk directory has been seen crowded, or with subdirectories.
#[derive(Default)]
pub(super) struct Spreading(AtomicBool);

/// The contents of a chunk directory.
#[derive(Default)]
pub(super) struct Listing {
    /// The name and size of each file, also of those in subdirectories.
    pub(super) files: Vec<(String, u64)>,
    pub(super) subdirectories: Vec<PathBuf>,
}

fn is_subdirectory_name(name: &str) -> bool {
    name.len() == 2 && name.bytes().all(|digit| digit.is_ascii_hexdigit())
}

impl Listing {
    fn add(&mut self, directory: &Path) -> io::Result<()> {
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            // Skip unreadable entries, so that the remaining files are still listed.
            match (entry.file_name().into_string(), entry.metadata()) {
                (Ok(name), Ok(found)) if found.is_dir() && is_subdirectory_name(&name) => {
                    self.subdirectories.push(entry.path());
                }
                (Ok(name), Ok(file)) => self.files.push((name, file.len())),
                (_, Err(error)) if is_shortage(&error) => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }
}

impl Spreading {
    /// Lists a chunk directory. That must happen before any of its files is used.
    pub(super) fn list(&self, directory: &Path) -> io::Result<Listing> {
        let mut listing = Listing::default();
        listing.add(directory)?;
        let is_spread = listing.files.len() >= CROWD || !listing.subdirectories.is_empty();
        self.0.fetch_or(is_spread, Ordering::Relaxed);
        for subdirectory in listing.subdirectories.clone() {
            listing
                .add(&subdirectory)
                .or_else(|it| if is_shortage(&it) { Err(it) } else { Ok(()) })?;
        }
        Ok(listing)
    }

    /// Runs an operation on an existing file.
    pub(super) fn find<T>(
        &self,
        directory: &Path,
        name: &str,
        operation: impl Fn(&Path) -> io::Result<T>,
    ) -> io::Result<T> {
        match self.subdirectory(directory, name).map(|it| operation(&it.join(name))) {
            Some(Err(error)) if error.kind() == ErrorKind::NotFound => {}
            Some(result) => return result,
            None => {}
        }
        operation(&directory.join(name))
    }

    /// The subdirectory for a file that is created, if it goes into one. A file that exists already is
    /// replaced where it is.
    pub(super) fn place(&self, directory: &Path, name: &str) -> io::Result<Option<PathBuf>> {
        let Some(subdirectory) = self.subdirectory(directory, name) else { return Ok(None) };
        if subdirectory.join(name).try_exists()? {
            return Ok(Some(subdirectory));
        }
        if directory.join(name).try_exists()? {
            return Ok(None);
        }
        match DirBuilder::new().mode(0o700).create(&subdirectory) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
            _ => Ok(Some(subdirectory)),
        }
    }

    fn subdirectory(&self, directory: &Path, name: &str) -> Option<PathBuf> {
        let id = name.strip_suffix(".chunk")?;
        if !self.0.load(Ordering::Relaxed) {
            return None;
        }
        Some(directory.join(id.get(id.len().checked_sub(2)?..)?))
    }
}
