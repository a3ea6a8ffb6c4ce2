//! Files and folders that appear whole or not at all.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use quorate_cli::data_dir::{create_private, rename_durably, sync_parent};
use quorate_runtime::os::random_u64;

use super::TEMPORARY;

/// Nothing refers to the configuration or to a manifest, so only a second copy reveals its loss.
pub(super) const COPIES: [&str; 2] = ["copy-1", "copy-2"];

type Parse<'a, T> = &'a dyn Fn(Vec<u8>) -> io::Result<T>;

pub(super) fn make_folder(path: &Path) -> io::Result<()> {
    match DirBuilder::new().mode(0o700).create(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        made => made.and_then(|()| sync_parent(path)),
    }
}

/// The names in a folder. A folder that does not exist has none.
pub(super) fn names(folder: &Path) -> io::Result<Vec<String>> {
    match fs::read_dir(folder) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            Ok(Vec::new())
        }
        entries => entries?.map(|it| Ok(it?.file_name().to_string_lossy().into())).collect(),
    }
}

pub(super) fn temporary(root: &Path) -> io::Result<PathBuf> {
    Ok(root.join(TEMPORARY).join(format!("{:016x}", random_u64()?)))
}

/// Writes a file. Its name is durable once the caller has synced its folder.
pub(super) fn write(root: &Path, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temporary = temporary(root)?;
    let mut file = create_private(&temporary)?;
    let written = file.write_all(bytes).and_then(|()| file.sync_all());
    let renamed = written.and_then(|()| fs::rename(&temporary, path));
    renamed.inspect_err(|_| drop(fs::remove_file(&temporary)))
}

/// Creates a folder with two copies of a file.
pub(super) fn write_twice(root: &Path, folder: &Path, bytes: &[u8]) -> io::Result<()> {
    let temporary = temporary(root)?;
    make_folder(&temporary)?;
    COPIES.iter().try_for_each(|copy| write(root, &temporary.join(copy), bytes))?;
    File::open(&temporary)?.sync_all()?;
    rename_durably(&temporary, folder)
}

/// Reads a file. An error names it.
pub(super) fn read<T>(path: &Path, parse: Parse<'_, T>) -> io::Result<T> {
    fs::read(path).and_then(parse).map_err(|error| match error.kind() {
        ErrorKind::NotFound => io::Error::other(format!("{}: it is missing", path.display())),
        _ => io::Error::other(format!("{}: {error}", path.display())),
    })
}

pub(super) fn read_either<T>(folder: &Path, parse: Parse<'_, T>) -> io::Result<T> {
    read(&folder.join(COPIES[0]), parse).or_else(|_| read(&folder.join(COPIES[1]), parse))
}
