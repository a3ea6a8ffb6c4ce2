//! Replaces files atomically: each is written under a temporary name (the draft), synced, and then renamed.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Lets `write` fill a new file at `draft`, which then replaces `path`. No link at either name is
/// followed, and a failure leaves no draft. The name is durable once the caller has synced its directory.
pub fn write_then_rename(
    draft: &Path,
    path: &Path,
    mode: u32,
    write: impl FnOnce(&mut File) -> io::Result<()>,
) -> io::Result<()> {
    let mut file = create_draft(draft, mode)?;
    let written = write(&mut file).and_then(|()| file.sync_all());
    written.and_then(|()| fs::rename(draft, path)).inspect_err(|_| _ = fs::remove_file(draft))
}

/// A crashed process may have left a draft of the same name.
fn create_draft(draft: &Path, mode: u32) -> io::Result<File> {
    let create = || File::options().write(true).create_new(true).mode(mode).open(draft);
    match create() {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {
            fs::remove_file(draft).and_then(|()| create())
        }
        created => created,
    }
}

/// Gives a synced file or folder its final name, and syncs that name.
pub fn rename_durably(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to).and_then(|()| sync_parent(to))
}

/// Makes the name of a file or folder durable.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    std::path::absolute(path)?.parent().map_or(Ok(()), |parent| File::open(parent)?.sync_all())
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn no_link_is_followed_and_a_failure_changes_nothing() {
        let scratch = tempfile::tempdir().unwrap();
        let [draft, path, other] = ["draft", "file", "other"].map(|name| scratch.path().join(name));
        symlink(&other, &draft).and_then(|()| symlink(&other, &path)).unwrap();
        write_then_rename(&draft, &path, 0o600, |file| file.write_all(b"whole")).unwrap();
        write_then_rename(&draft, &path, 0o600, |_| Err(ErrorKind::StorageFull.into()))
            .unwrap_err();
        assert_eq!(fs::read(&path).unwrap(), b"whole");
        assert!(!draft.exists() && !other.exists());
    }
}
