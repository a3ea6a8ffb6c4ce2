//! Copies files into and out of a guest.

use quorate_contracts::{Malformed, WireFormat};
use quorate_guests::{Content, Tree, TreeEntry};

use crate::abi::Errno;
use crate::files::{Files, Kind, PATH_BYTES_MAX, ROOT};
use crate::kernel::Kernel;

impl Kernel {
    /// Adds a tree at the root.
    pub fn add_files(&mut self, tree: &Tree) -> Result<(), String> {
        tree.0.iter().filter(|entry| !entry.path.is_empty()).try_for_each(|entry| {
            add(&mut self.files, entry).map_err(|errno| match errno {
                Errno::NoSpace => "its files exceed their limit, which --memory sets".into(),
                other => format!("cannot create /{}: {other:?}", entry.path.escape_ascii()),
            })
        })
    }

    /// Copies everything at and below a path, except what is nested too deeply for a path to name.
    pub fn copy_files(&self, path: &str) -> Option<Tree> {
        let top = self.files.resolve(ROOT, path.as_bytes(), true).ok()?.inode?;
        let mut tree = Tree::default();
        let mut pending = vec![(Vec::new(), top)];
        while let Some((path, id)) = pending.pop() {
            let inode = self.files.get(id).ok()?;
            let content = match &inode.kind {
                Kind::File => Content::File(inode.data.clone().into()),
                Kind::Link => Content::Link(inode.data.clone().into()),
                Kind::Directory(entries) => {
                    let slash = &b"/"[..path.len().min(1)];
                    let below =
                        entries.iter().rev().map(|(name, id)| ([&path, slash, name].concat(), *id));
                    pending.extend(below.filter(|(path, _)| path.len() <= PATH_BYTES_MAX));
                    Content::Directory
                }
            };
            tree.0.push(TreeEntry { path: path.into(), modified_ns: inode.modified_ns, content });
        }
        Some(tree)
    }

    /// Saves the file system of a kernel that runs no program.
    pub fn save_files(&self) -> Vec<u8> {
        self.files.encoded()
    }

    /// Restores the files of a kernel that runs no program from the result of [`Self::save_files`].
    pub fn restore_files(&mut self, saved: &[u8]) -> Result<(), Malformed> {
        Files::from_slice(saved).map(|files| self.files = files)
    }
}

fn add(files: &mut Files, entry: &TreeEntry) -> Result<(), Errno> {
    let place = files.resolve(ROOT, &entry.path, false)?;
    let time_ns = entry.modified_ns;
    match &entry.content {
        Content::Directory if place.inode.is_some() => Ok(()),
        Content::Directory => files.create(place, true, time_ns).map(drop),
        Content::File(data) => files.create_with(place, Kind::File, data, time_ns),
        Content::Link(target) => files.create_with(place, Kind::Link, target, time_ns),
    }
}
