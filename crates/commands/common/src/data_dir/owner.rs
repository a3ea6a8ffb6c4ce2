//! Lets root work in a node's directory as the directory's owner. New files then belong to the node's user,
//! and that user cannot plant a symbolic link to make root write elsewhere.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use quorate_runtime::disk::absolute;
use rustix::process::{Gid, Uid, getegid, geteuid, getgroups};
use rustix::thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid};

use crate::failure::{Failure, Kind};

/// Runs `work`. If the caller is root, this thread and those that it starts act as the owner of
/// `path`. A path that does not exist yet has the owner of the directory that will hold it.
pub fn as_owner_of<T>(
    path: &Path,
    work: impl FnOnce() -> Result<T, Failure>,
) -> Result<T, Failure> {
    let Some((user, group)) = other_owner(path) else { return work() };
    let failed = |error: io::Error| {
        let what = format!("act as user {}, who owns {}", user.as_raw(), path.display());
        let help = "nothing was changed; that user must be able to enter every directory above it";
        Failure::new(Kind::Data, what, error, help)
    };
    let _root = Root::leave(user, group).map_err(failed)?;
    absolute(path).try_exists().map_err(failed)?;
    work()
}

/// Like [`as_owner_of`], for several paths. Root is refused if their owners differ.
pub fn as_owner_of_all<T>(
    paths: &[PathBuf],
    work: impl FnOnce() -> Result<T, Failure>,
) -> Result<T, Failure> {
    let Some(first) = paths.first() else { return work() };
    let user = |path: &Path| other_owner(path).map(|(user, _)| user);
    if let Some(other) = paths.iter().find(|path| user(path) != user(first)) {
        let cause =
            format!("{} and {} belong to different users", first.display(), other.display());
        let help =
            "nothing was changed; give them one owner, and change it afterwards with `chown -R`";
        return Err(Failure::new(Kind::Usage, "write the data directories", cause, help));
    }
    as_owner_of(first, work)
}

/// The owner of a path, if the caller is root and the owner is not.
fn other_owner(path: &Path) -> Option<(Uid, Gid)> {
    const STICKY: u32 = 0o1000;
    let found = absolute(path).ancestors().find_map(|it| it.metadata().ok())?;
    // A sticky directory such as /tmp is shared, so its owner is not the intended owner of new files in it.
    let is_other = geteuid().is_root() && found.uid() != 0 && found.mode() & STICKY == 0;
    is_other.then(|| (Uid::from_raw(found.uid()), Gid::from_raw(found.gid())))
}

/// A guard that holds root's groups, and restores the thread's root identity when dropped.
struct Root {
    group: Gid,
    groups: Vec<Gid>,
}

impl Root {
    fn leave(user: Uid, group: Gid) -> io::Result<Self> {
        let root = Self { group: getegid(), groups: getgroups()? };
        set_thread_groups(&[])?;
        set_thread_res_gid(None, group, None)?;
        set_thread_res_uid(None, user, None)?;
        Ok(root)
    }
}

impl Drop for Root {
    fn drop(&mut self) {
        // Errors can be ignored, because they leave the thread with fewer privileges.
        _ = set_thread_res_uid(None, Uid::ROOT, None);
        _ = set_thread_res_gid(None, self.group, None);
        _ = set_thread_groups(&self.groups);
    }
}
