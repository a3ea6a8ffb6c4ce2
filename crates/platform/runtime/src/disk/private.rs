//! Makes a directory inaccessible to other Unix users.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

const PRIVATE: u32 = 0o700;
const OTHERS: u32 = 0o007;
const STICKY: u32 = 0o1000;

/// Creates a directory with mode 700, or gives an existing one that mode. Its name is durable
/// afterwards. A directory of another owner keeps its mode if only its group can use it.
pub fn make_private_directory(path: &Path) -> io::Result<()> {
    if !path.exists() {
        fs::create_dir_all(path)?;
        super::sync_parent(path)?;
    }
    let mode = fs::metadata(path)?.permissions().mode();
    let is_open = || io::Error::other("other Unix users share it; name a new directory inside it");
    if mode & STICKY != 0 {
        return Err(is_open());
    }
    if mode & 0o777 == PRIVATE {
        return Ok(());
    }
    match fs::set_permissions(path, Permissions::from_mode(PRIVATE)) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            if mode & OTHERS == 0 {
                Ok(())
            } else {
                Err(is_open())
            }
        }
        changed => changed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_becomes_private_unless_it_is_shared_like_tmp() {
        let scratch = tempfile::tempdir().unwrap();
        let path = scratch.path().join("private");
        let mode = || fs::metadata(&path).unwrap().permissions().mode() & 0o7777;
        make_private_directory(&path).unwrap();
        assert_eq!(mode(), 0o700);
        for (before, after) in [(0o755, 0o700), (0o1777, 0o1777)] {
            fs::set_permissions(&path, Permissions::from_mode(before)).unwrap();
            assert_eq!(make_private_directory(&path).is_ok(), after == 0o700);
            assert_eq!(mode(), after);
        }
    }
}
