//! Downloads from the cluster. An interrupted download resumes after the last byte received.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Seek, SeekFrom};

use quorate_client::files::{Files, Result, Status, parent};

use super::progress::Progress;
use super::session::{at, invalid};
use super::streams::pump;
use super::transfer::{Direction, Existing, Transfer, fingerprint, staging_path};

/// A transfer from the cluster to this machine.
pub(crate) struct Download<'a>(pub(crate) &'a Files);

impl Download<'_> {
    /// Copies the sources to a local path, which may be relative.
    pub(crate) fn run(
        &self,
        sources: Vec<Status>,
        to: &str,
        existing: Existing,
        threads: u8,
    ) -> Result<Progress> {
        let path = std::path::absolute(to).map_err(at(to))?;
        let path = path.to_str().ok_or_else(|| invalid(to, "The directory's name is not UTF-8"))?;
        Transfer { direction: self, existing, threads }.run(sources, path, to)
    }

    fn fetch(&self, file: &Status, to: &str, progress: &Progress) -> io::Result<()> {
        let partial = format!("{}-{}", staging_path(to), fingerprint(std::slice::from_ref(file)));
        let start = fs::metadata(&partial).map_or(0, |found| found.len());
        let mut reader = self.0.open_same(file, start..file.length)?;
        fs::create_dir_all(parent(to))?;
        let mut local = File::options().write(true).create(true).truncate(false).open(&partial)?;
        local.seek(SeekFrom::Start(start))?;
        progress.skip(start);
        if start + pump(&mut reader, &mut local, progress)? != file.length {
            fs::remove_file(&partial)?;
            return Err(invalid(&file.path, "The file shrank during the download").into());
        }
        fs::rename(&partial, to)
    }
}

impl Direction for Download<'_> {
    fn scan(&self, top: Status) -> Result<Vec<Status>> {
        let entries: Vec<Status> = self.0.walk(top).collect::<Result<_>>()?;
        match entries.iter().find(|entry| entry.path.split('/').any(|name| name == "..")) {
            Some(entry) => Err(invalid(&entry.path, "The name leads out of the destination")),
            None => Ok(entries),
        }
    }

    fn is_directory(&self, path: &str) -> Result<Option<bool>> {
        match fs::metadata(path) {
            Ok(found) if found.is_dir() => Ok(Some(true)),
            // Accept only regular files, because the final rename would replace a device or a
            // symlink such as /dev/stdout.
            Ok(found) if found.is_file() && fs::read_link(path).is_err() => Ok(Some(false)),
            Ok(_) => Err(invalid(path, "Is not a regular file; use cat to write to it")),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(at(path)(error)),
        }
    }

    fn mkdirs(&self, path: &str) -> Result<()> {
        fs::create_dir_all(path).map_err(at(path))
    }

    fn publish(&self, staged: &str, to: &str) -> Result<()> {
        fs::rename(staged, to).and_then(|()| fs::remove_dir_all(parent(staged))).map_err(at(to))
    }

    fn copy(&self, file: &Status, to: &str, _overwrite: bool, progress: &Progress) -> Result<()> {
        self.fetch(file, to, progress).map_err(at(to))
    }
}
