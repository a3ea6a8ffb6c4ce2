//! Reads the directory that `--files` names. `quorate-guest solo` includes this file too.

use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::Path;
use std::time::UNIX_EPOCH;
use std::{fs, io};

use quorate_guests::{Content, FILES_BYTES_MAX, Tree, TreeEntry};

pub(super) fn read(top: &Path) -> io::Result<Tree> {
    let mut tree = Tree::default();
    add(top, Path::new(""), &mut tree, &mut (FILES_BYTES_MAX as u64))?;
    Ok(tree)
}

fn add(top: &Path, below: &Path, tree: &mut Tree, room: &mut u64) -> io::Result<()> {
    for entry in fs::read_dir(top.join(below))? {
        let entry = entry?;
        let name = below.join(entry.file_name());
        let metadata = entry.metadata()?;
        *room = room
            .checked_sub(metadata.len())
            .ok_or_else(|| io::Error::other("the files exceed 256 MiB"))?;
        let content = match metadata.file_type() {
            it if it.is_dir() => Content::Directory,
            it if it.is_file() => Content::File(fs::read(entry.path())?.into()),
            it if it.is_symlink() => {
                Content::Link(fs::read_link(entry.path())?.into_os_string().into_vec().into())
            }
            _ => return Err(io::Error::other(format!("{} is a special file", name.display()))),
        };
        let modified_ns =
            metadata.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos() as u64;
        tree.0.push(TreeEntry {
            path: name.as_os_str().as_bytes().to_vec().into(),
            modified_ns,
            content,
        });
        if metadata.is_dir() {
            add(top, &name, tree, room)?;
        }
    }
    Ok(())
}
