//! Replaces a file in a user's folder.

use std::fs::Metadata;
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::Path;

use quorate_runtime::disk::write_then_rename;

/// Replaces the file atomically. It keeps its owner and its mode, so that the application can still read it.
/// A new file is private.
pub(crate) fn replace(path: &Path, text: &str) -> io::Result<()> {
    let name = path.file_name().unwrap_or_default().display();
    let draft = path.with_file_name(format!(".{name}.{}", quorate_runtime::os::random_u64()?));
    write_then_rename(&draft, path, 0o600, |file| {
        if let Some(old) = path.symlink_metadata().ok().filter(Metadata::is_file) {
            fchown(&*file, Some(old.uid()), Some(old.gid()))?;
            file.set_permissions(old.permissions())?;
        }
        file.write_all(text.as_bytes())
    })
}
